//! `status`: the observed state of an Etcd.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::bootstrap::BootstrapStatus;
use super::external::JoinedCluster;
use super::upgrade::UpgradeStatus;
use crate::{Condition, Int32, LastError, LastOperation, Time};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

/// Observed state of the etcd cluster.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdStatus {
    /// Generation of the Etcd that this status describes.
    pub observed_generation: Option<i64>,
    /// Spec of the observed generation. It stays in effect until a newer spec can be applied.
    #[serde(default)]
    #[schemars(schema_with = "any_object")]
    pub observed_spec: Option<serde_json::Value>,
    /// Reference to the StatefulSet.
    pub etcd: Option<CrossVersionObjectReference>,
    /// Current conditions of the cluster.
    pub conditions: Option<Vec<Condition>>,
    /// Errors of the last operation.
    pub last_errors: Option<Vec<LastError>>,
    /// The operator's current or most recent operation.
    pub last_operation: Option<LastOperation>,
    /// Number of pods at the StatefulSet's current revision.
    pub current_replicas: Option<Int32>,
    /// Total number of pods of the StatefulSet.
    pub replicas: Option<Int32>,
    /// Number of ready pods.
    pub ready_replicas: Option<Int32>,
    /// Whether all pods are ready and up to date.
    pub ready: Option<bool>,
    /// Deprecated and no longer set.
    pub label_selector: Option<LabelSelector>,
    /// Status of each member that has registered in its Lease.
    pub members: Option<Vec<EtcdMember>>,
    /// Deprecated and no longer set.
    #[serde(rename = "peerUrlTLSEnabled")]
    pub peer_url_tls_enabled: Option<bool>,
    /// Label selector of the pods, for the scale subresource.
    pub selector: Option<String>,
    /// Existing cluster that the members have joined. Set until all of its original members are removed.
    pub bootstrap_with_existing_cluster: Option<JoinedCluster>,
    /// etcd versions that the members last reported, in ascending order and separated by commas, such as `3.5.27` or, during
    /// an upgrade, `3.4.34,3.5.27`. A version is removed only when all members respond.
    pub version: Option<String>,
    /// Status of the current or most recent upgrade, rollback or rolling update.
    pub upgrade: Option<UpgradeStatus>,
    /// Progress and result of `spec.bootstrap`.
    pub bootstrap: Option<Box<BootstrapStatus>>,
}

/// Accepts any object, because the schema of the spec may have changed since the value was stored.
fn any_object(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
    })
}

/// Reference to an object by kind and name.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CrossVersionObjectReference {
    /// Kind of the object.
    pub kind: String,
    /// Name of the object.
    pub name: String,
    /// API group and version of the object.
    pub api_version: Option<String>,
}

/// Status of a member, derived from its Lease.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdMember {
    /// Name of the member.
    pub name: String,
    /// etcd member ID, in hexadecimal.
    pub id: Option<String>,
    /// Role of the member: `Leader` or `Member`.
    pub role: Option<String>,
    /// Status of the member: `Ready`, `NotReady` or `Unknown`.
    pub status: String,
    /// Machine-readable reason for the status.
    pub reason: String,
    /// Last time the status of the member changed.
    pub last_transition_time: Time,
}
