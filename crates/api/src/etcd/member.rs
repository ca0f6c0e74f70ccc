//! `spec.etcd`: the configuration of etcd and its container.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, VolumeMount};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::external::{AdvertisedUrls, ExistingCluster, ExternallyManagedMembers};
use super::tls::{PeerTls, Tls};
use crate::schema::{CRON, DURATION, MEMBER, rule};
use crate::{Int32, SecretReference};

/// Configuration of etcd and its container.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    rule(
        "when peerUrlTls is enabled, all additional advertise peer URLs must use https://",
        "!has(self.peerUrlTls) || !has(self.additionalAdvertisePeerURLs) || \
         self.additionalAdvertisePeerURLs.all(m, m.urls.all(u, u.startsWith('https://')))",
    ),
    rule(
        "when peerUrlTls is not enabled, all additional advertise peer URLs must use http://",
        "has(self.peerUrlTls) || !has(self.additionalAdvertisePeerURLs) || \
         self.additionalAdvertisePeerURLs.all(m, m.urls.all(u, u.startsWith('http://')))",
    ),
    rule(
        "when peerUrlTls is enabled, all additional advertise peer URLs must use https://",
        "!has(self.peerUrlTls) || !has(self.additionalAdvertisedURLs) || \
         !has(self.additionalAdvertisedURLs.peerURLs) || \
         self.additionalAdvertisedURLs.peerURLs.members.all(m, \
         m.urls.all(u, u.startsWith('https://')))",
    ),
    rule(
        "when peerUrlTls is not enabled, all additional advertise peer URLs must use http://",
        "has(self.peerUrlTls) || !has(self.additionalAdvertisedURLs) || \
         !has(self.additionalAdvertisedURLs.peerURLs) || \
         self.additionalAdvertisedURLs.peerURLs.members.all(m, \
         m.urls.all(u, u.startsWith('http://')))",
    ),
    rule(
        "when clientUrlTls is enabled, all additional advertise client URLs must use https://",
        "!has(self.clientUrlTls) || !has(self.additionalAdvertisedURLs) || \
         !has(self.additionalAdvertisedURLs.clientURLs) || \
         self.additionalAdvertisedURLs.clientURLs.members.all(m, \
         m.urls.all(u, u.startsWith('https://')))",
    ),
    rule(
        "when clientUrlTls is not enabled, all additional advertise client URLs must use http://",
        "has(self.clientUrlTls) || !has(self.additionalAdvertisedURLs) || \
         !has(self.additionalAdvertisedURLs.clientURLs) || \
         self.additionalAdvertisedURLs.clientURLs.members.all(m, \
         m.urls.all(u, u.startsWith('http://')))",
    ),
    rule(
        "when peerUrlTls is enabled, all bootstrapWithExistingCluster member peer URLs must use https://",
        "!has(self.peerUrlTls) || !has(self.bootstrapWithExistingCluster) || \
         self.bootstrapWithExistingCluster.members.all(m, \
         m.peerUrls.all(u, u.startsWith('https://')))",
    ),
    rule(
        "when clientUrlTls is enabled, all bootstrapWithExistingCluster clientEndpoints must use https://",
        "!has(self.clientUrlTls) || !has(self.bootstrapWithExistingCluster) || \
         self.bootstrapWithExistingCluster.clientEndpoints.all(u, u.startsWith('https://'))",
    ),
    rule(
        "etcd.spec.etcd.bootstrapWithExistingCluster cannot be added after the Etcd resource has been created",
        "has(oldSelf.bootstrapWithExistingCluster) || !has(self.bootstrapWithExistingCluster)",
    ),
    rule(
        "etcd.spec.etcd.externallyManagedMembers field must only be set during creation",
        "has(self.externallyManagedMembers) == has(oldSelf.externallyManagedMembers)",
    ),
]))]
pub struct EtcdConfig {
    /// Maximum size of the database (etcd's `quota-backend-bytes`). Default: 8Gi.
    pub quota: Option<Quantity>,
    /// Tuning keys of etcd, such as `heartbeat-interval`, `election-timeout`, `max-request-bytes` and `max-txn-ops`. The
    /// operator validates them and translates them for each etcd version. Default: etcd's defaults.
    #[schemars(extend("additionalProperties" = { "x-kubernetes-preserve-unknown-fields": true }))]
    pub config: Option<BTreeMap<String, serde_json::Value>>,
    /// Number of applied raft entries that triggers a raft snapshot. Default: 10000.
    pub snapshot_count: Option<i64>,
    /// Whether to enable etcd's gRPC gateway, which serves the API as JSON over HTTP. Default: false.
    #[serde(rename = "enableGRPCGateway")]
    pub enable_grpc_gateway: Option<bool>,
    /// Whether etcd accepts TLS clients without a certificate. Use `spec.auth` to restrict access. Default: false.
    #[serde(rename = "serverOnlyTLS")]
    pub server_only_tls: Option<bool>,
    /// Cron schedule of defragmentation, in the local time of the pod. Default: `0 0 */3 * *` (midnight of every third
    /// day).
    #[schemars(extend("pattern" = CRON))]
    pub defragmentation_schedule: Option<String>,
    /// Port for peer traffic. Default: 2380.
    pub server_port: Option<Int32>,
    /// Port for client traffic. Default: 2379.
    pub client_port: Option<Int32>,
    /// Port of the HTTP API of the wrapper process that starts etcd. Default: 9095.
    pub wrapper_port: Option<Int32>,
    /// Image of the etcd container. Default: the image from the operator's image vector.
    pub image: Option<String>,
    /// Ignored. Accepted for compatibility with etcd-druid.
    pub auth_secret_ref: Option<SecretReference>,
    /// Level of detail of etcd's metrics. Default: `basic`.
    #[schemars(extend("enum" = ["basic", "extensive"]))]
    pub metrics: Option<String>,
    /// Compute resources of the etcd container. Default: requests of 50m CPU and 128Mi memory, no limits.
    pub resources: Option<ResourceRequirements>,
    /// TLS configuration for client traffic. Default: TLS is disabled.
    pub client_url_tls: Option<Tls>,
    /// TLS configuration for peer traffic. Default: TLS is disabled.
    pub peer_url_tls: Option<PeerTls>,
    /// Timeout of a defragmentation. Default: 15m.
    #[schemars(extend("pattern" = DURATION))]
    pub etcd_defrag_timeout: Option<String>,
    /// Interval at which each sidecar renews its member's Lease. Default: 10s.
    #[schemars(extend("pattern" = DURATION))]
    pub heartbeat_duration: Option<String>,
    /// Configuration of the client Service.
    pub client_service: Option<ClientService>,
    /// Additional URLs that members advertise to external clients and peers.
    #[serde(rename = "additionalAdvertisedURLs")]
    pub additional_advertised_urls: Option<AdvertisedUrls>,
    /// Additional peer URLs, in the format of etcd-druid before v0.39. They are advertised before the URLs in
    /// `additionalAdvertisedURLs`.
    #[serde(rename = "additionalAdvertisePeerURLs")]
    #[schemars(length(max = 10))]
    pub additional_advertise_peer_urls: Option<Vec<AdditionalPeerUrls>>,
    /// Freelist type of the bbolt database. Default: `array`.
    #[schemars(extend("enum" = ["array", "map"]))]
    pub backend_bbolt_freelist_type: Option<String>,
    /// Existing etcd cluster that the members join instead of bootstrapping a new cluster. Use it to move a running
    /// cluster into this Etcd. The field cannot be added after creation.
    pub bootstrap_with_existing_cluster: Option<ExistingCluster>,
    /// Additional environment variables of the etcd container.
    #[schemars(length(max = 5), extend(
        "x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
    ))]
    pub env: Option<Vec<EnvVar>>,
    /// Additional volume mounts of the etcd container. Each must refer to a volume in `spec.volumes`.
    #[schemars(length(max = 5), extend(
        "x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["mountPath"],
    ))]
    pub volume_mounts: Option<Vec<VolumeMount>>,
    /// Members that another system starts. Cannot be added or removed after creation.
    pub externally_managed_members: Option<ExternallyManagedMembers>,
}

/// Additional peer URLs of one member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdditionalPeerUrls {
    /// Name of the member.
    #[schemars(length(max = 253), extend("pattern" = MEMBER))]
    pub member_name: String,
    /// Peer URLs to advertise.
    #[schemars(length(min = 1, max = 5), extend("x-kubernetes-list-type" = "atomic"))]
    pub urls: Vec<String>,
}

/// Configuration of the client Service.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// Annotations of the Service.
    pub annotations: Option<BTreeMap<String, String>>,
    /// Additional labels of the Service.
    pub labels: Option<BTreeMap<String, String>>,
    /// Routing preference of the Service (its `spec.trafficDistribution`). `PreferClose` requires Kubernetes 1.31, and the
    /// other values 1.34. Default: no preference.
    #[schemars(extend("enum" = ["PreferSameZone", "PreferSameNode", "PreferClose"]))]
    pub traffic_distribution: Option<String>,
}
