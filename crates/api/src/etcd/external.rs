//! Members and URLs outside the Kubernetes cluster.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::EtcdSpec;
use crate::Time;
use crate::schema::{DNS_LABEL, DURATION, MEMBER, Rule, rule};

/// Members that another system starts, for example as static pods. The operator creates their Leases, their configuration
/// and a StatefulSet with zero replicas as a template, but no pods or Services.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    rule(
        "endpointsDiscovery may only be configured when addresses is non-empty",
        "!has(self.endpointsDiscovery) || !has(self.endpointsDiscovery.endpointsFilePath) || \
         has(self.addresses) && self.addresses.size() > 0",
    ),
    rule(
        "endpointsDiscovery cannot be enabled or disabled dynamically",
        "(has(self.endpointsDiscovery) && has(self.endpointsDiscovery.endpointsFilePath)) == \
         (has(oldSelf.endpointsDiscovery) && has(oldSelf.endpointsDiscovery.endpointsFilePath))",
    ),
    rule(
        "addresses field must only be set during creation",
        "has(self.addresses) == has(oldSelf.addresses)",
    ),
]))]
pub struct ExternallyManagedMembers {
    /// IPv4 addresses or host names of the members, one per replica.
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub addresses: Option<Vec<String>>,
    /// Lets each sidecar read the members' addresses from a file on its host, so that the configuration does not change
    /// with the members.
    pub endpoints_discovery: Option<EndpointsDiscovery>,
}

/// The file from which a sidecar reads the addresses of the members.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    rule(
        "refreshInterval, if specified, must be greater than zero when refreshEnabled is true",
        "!has(self.refreshEnabled) || !self.refreshEnabled || !has(self.refreshInterval) || \
         duration(self.refreshInterval) >= duration('1s')",
    ),
    rule(
        "endpointsFilePath must be set when refreshEnabled is true",
        "has(self.endpointsFilePath) || !has(self.refreshEnabled) || !self.refreshEnabled",
    ),
]))]
pub struct EndpointsDiscovery {
    /// Absolute path of a file with one IP address per line, on each member's host. The sidecar mounts its directory.
    /// Cannot be added or removed after creation.
    #[schemars(length(min = 1))]
    pub endpoints_file_path: Option<String>,
    /// Whether each sidecar keeps its file equal to the member list. Default: false.
    pub refresh_enabled: Option<bool>,
    /// Interval between refreshes. Default: 30s.
    #[schemars(extend("pattern" = DURATION))]
    pub refresh_interval: Option<String>,
}

/// The addresses of externally managed members, from either of the two fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExternalAddresses<'a> {
    /// The path of the field.
    pub field: &'static str,
    pub addresses: &'a [String],
}

impl EtcdSpec {
    /// Returns `None` unless the members are externally managed.
    pub fn external_addresses(&self) -> Option<ExternalAddresses<'_>> {
        if let Some(members) = &self.etcd.externally_managed_members {
            return Some(ExternalAddresses {
                field: "spec.etcd.externallyManagedMembers",
                addresses: members.addresses.as_deref().unwrap_or_default(),
            });
        }
        Some(ExternalAddresses {
            field: "spec.externallyManagedMemberAddresses",
            addresses: self.externally_managed_member_addresses.as_deref()?,
        })
    }
}

/// Additional URLs that members advertise to external clients and peers.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdvertisedUrls {
    /// Additional client URLs.
    #[serde(rename = "clientURLs")]
    pub client_urls: Option<UrlsOfMembers>,
    /// Additional peer URLs.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Option<UrlsOfMembers>,
}

/// Additional URLs, by member.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UrlsOfMembers {
    /// Members that advertise additional URLs.
    #[schemars(length(min = 1, max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<MemberUrls>,
    /// Whether the listed members advertise only these URLs. If false, the URL of the pod is advertised first.
    #[serde(default, rename = "overrideDefaultURL")]
    #[schemars(extend("default" = false))]
    pub override_default_url: Option<bool>,
}

/// Additional URLs of one member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberUrls {
    /// Name of the member.
    #[schemars(length(max = 253), extend("pattern" = MEMBER))]
    pub name: String,
    /// URLs to advertise. Each must include a port.
    #[schemars(schema_with = "advertised")]
    pub urls: Vec<String>,
}

/// An existing etcd cluster that the members join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExistingCluster {
    /// Client URLs of the existing cluster.
    #[schemars(schema_with = "client_endpoints")]
    pub client_endpoints: Vec<String>,
    /// Members of the existing cluster.
    #[schemars(length(min = 1, max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<ExistingMember>,
}

/// A member of the existing cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExistingMember {
    /// Name of the member.
    #[schemars(length(min = 1, max = 253), extend("pattern" = DNS_LABEL))]
    pub name: String,
    /// Peer URLs of the member.
    #[schemars(schema_with = "peer_urls")]
    pub peer_urls: Vec<String>,
}

/// The cluster that the members have joined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinedCluster {
    /// Time at which all members had joined.
    pub joined_at: Time,
    /// Original members of the joined cluster.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<JoinedMember>,
}

/// An original member of the joined cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinedMember {
    /// Name of the member.
    pub name: String,
    /// Peer URLs of the member.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub peer_urls: Vec<String>,
}

const URL: &str = "(self.startsWith('http://') || self.startsWith('https://')) && isURL(self)";

fn advertised(_: &mut SchemaGenerator) -> Schema {
    let message = "must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2379)";
    urls(5, rule(message, URL))
}

fn peer_urls(_: &mut SchemaGenerator) -> Schema {
    let message = "must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2380)";
    urls(5, rule(message, URL))
}

fn client_endpoints(_: &mut SchemaGenerator) -> Schema {
    let message = "must be a valid http:// or https:// URL (e.g., \
                   https://etcd-source-client.source-ns.svc:2379)";
    urls(10, rule(message, URL))
}

fn urls(max_items: u8, rule: Rule) -> Schema {
    json_schema!({
        "type": "array",
        "minItems": 1,
        "maxItems": max_items,
        "x-kubernetes-list-type": "set",
        "items": {
            "type": "string",
            "maxLength": 2048,
            "x-kubernetes-validations": [rule],
        },
    })
}
