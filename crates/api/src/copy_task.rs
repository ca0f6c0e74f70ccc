//! `EtcdCopyBackupsTask`: copies backups from one store to another.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration};
use kube_derive::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::common::{Condition, Store};
use super::number::Int32;
use super::schema::DURATION_OR_ZERO;

/// Source, target and scope of the copy.
#[skip_serializing_none]
#[derive(Clone, CustomResource, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "druid.gardener.cloud",
    version = "v1alpha1",
    kind = "EtcdCopyBackupsTask",
    plural = "etcdcopybackupstasks",
    namespaced,
    status = "EtcdCopyBackupsTaskStatus",
    derive = "PartialEq",
    doc = "Copies the backups of an etcd cluster from one store to another.",
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    crates(kube_core = "::kube_core")
)]
#[serde(rename_all = "camelCase")]
pub struct EtcdCopyBackupsTaskSpec {
    /// Additional labels of the copy Job's pod.
    pub pod_labels: Option<BTreeMap<String, String>>,
    /// Additional annotations of the copy Job's pod.
    pub pod_annotations: Option<BTreeMap<String, String>>,
    /// Labels that the node of the copy Job must have.
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Tolerations of the copy Job's pod.
    pub tolerations: Option<Vec<Toleration>>,
    /// Compute resources of the copy Job's containers. Default: no requests or limits.
    pub resources: Option<ResourceRequirements>,
    /// Service account of the copy Job, for workload identity. If this is set, the Job gets no token for the Kubernetes API.
    /// Default: `default`.
    pub service_account_name: Option<String>,
    /// Additional environment variables of the copy Job, by name. They do not replace the variables that the operator sets.
    pub env: Option<BTreeMap<String, String>>,
    /// Backup store to copy from.
    pub source_store: Store,
    /// Backup store to copy to.
    pub target_store: Store,
    /// Key with which encrypted snapshots are verified in transit. They stay encrypted. Default: they are copied
    /// without verification.
    pub encryption: Option<super::Decryption>,
    /// Maximum age of the backups to copy, in days. Default: no limit.
    #[schemars(range(min = 0))]
    pub max_backup_age: Option<Int32>,
    /// Maximum number of full snapshots to copy, counted from the newest. Their delta snapshots are included. Default:
    /// no limit.
    #[schemars(range(min = 0))]
    pub max_backups: Option<Int32>,
    /// Delays the copy until the source store has a final snapshot.
    pub wait_for_final_snapshot: Option<WaitForFinalSnapshot>,
}

/// Settings for waiting until the source store has a final snapshot.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitForFinalSnapshot {
    /// Whether to wait for a final snapshot.
    pub enabled: bool,
    /// Maximum time to wait. Default: 0, which means no timeout.
    #[schemars(extend("pattern" = DURATION_OR_ZERO))]
    pub timeout: Option<String>,
}

/// Observed state of the copy.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdCopyBackupsTaskStatus {
    /// Conditions of the task, of type `Succeeded` or `Failed`. For Helm and Flux, the task is also `Reconciling` until it
    /// ends, and `Stalled` if it has failed.
    pub conditions: Option<Vec<Condition>>,
    /// Generation of the task that this status describes.
    pub observed_generation: Option<i64>,
    /// Most recent error.
    pub last_error: Option<String>,
}
