//! `EtcdOpsTask`: a one-time operation on an etcd cluster.
#![expect(
    clippy::duplicated_attributes,
    reason = "columns have the same type or priority"
)]

mod pruning;
mod replace;
mod restore;
mod verify;

use kube_derive::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

pub use pruning::InvalidConfigAnnotation;
pub use replace::{ReplaceMember, ReplacementResult};
pub use restore::{RestoreConfig, RestoreResult};
pub use verify::{VerificationResult, VerifyBackup};

use super::common::LastError;
use super::number::Int32;
use super::schema::{DURATION, immutable, rule};
use super::time::Time;

/// Operation to run and its target Etcd.
#[skip_serializing_none]
#[derive(Clone, CustomResource, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "druid.gardener.cloud",
    version = "v1alpha1",
    kind = "EtcdOpsTask",
    plural = "etcdopstasks",
    shortname = "eot",
    namespaced,
    status = "EtcdOpsTaskStatus",
    derive = "PartialEq",
    doc = "A one-time operation on an etcd cluster.",
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Etcd", type_ = "string", json_path = ".spec.etcdName"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Phase",
        type_ = "string",
        json_path = ".status.lastOperation.type",
        priority = 1
    ),
    printcolumn(
        name = "TTL",
        type_ = "integer",
        json_path = ".spec.ttlSecondsAfterFinished",
        priority = 1
    ),
    crates(kube_core = "::kube_core")
)]
#[serde(rename_all = "camelCase")]
pub struct EtcdOpsTaskSpec {
    /// Operation to run. Exactly one field must be set. Immutable.
    #[schemars(extend("x-kubernetes-validations" = [immutable("config is immutable")]))]
    pub config: EtcdOpsTaskConfig,
    /// Number of seconds after which a finished task is deleted. Immutable.
    #[serde(default = "an_hour")]
    #[schemars(range(min = 1), extend("x-kubernetes-validations" =
        [immutable("ttlSecondsAfterFinished is immutable")]))]
    pub ttl_seconds_after_finished: Int32,
    /// Name of the target Etcd in the namespace of the task. A task without this field is rejected. Immutable.
    #[schemars(extend("x-kubernetes-validations" = [immutable("etcdName is immutable")]))]
    pub etcd_name: Option<String>,
}

/// Operation to run. Exactly one field must be set.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub struct EtcdOpsTaskConfig {
    /// Takes a full or delta snapshot.
    pub on_demand_snapshot: Option<OnDemandSnapshot>,
    /// Compacts the key history, defragments the members, or both.
    pub on_demand_maintenance: Option<OnDemandMaintenance>,
    /// Recovers a cluster from permanent quorum loss. Requires the annotation `druid.gardener.cloud/confirm-recovery:
    /// "true"` on the task.
    pub recover_from_quorum_loss: Option<RecoverFromQuorumLoss>,
    /// Merges the latest full snapshot and its delta snapshots into a new full snapshot.
    pub on_demand_snapshot_compaction: Option<OnDemandSnapshotCompaction>,
    /// Restores the cluster to a revision or time in its backups. Requires the annotation
    /// `druid.gardener.cloud/confirm-restore: "true"` on the task.
    pub restore: Option<RestoreConfig>,
    /// Replaces a member that is dead, has diverged, or is bound to a lost node. The other members must have quorum.
    pub replace_member: Option<ReplaceMember>,
    /// Replaces the CAs of `spec.tls.managed`.
    #[serde(rename = "rotateCA")]
    pub rotate_ca: Option<RotateCa>,
    /// Runs a restore test: restores the latest snapshots to scratch space, and compares the result with the cluster.
    pub verify_backup: Option<VerifyBackup>,
}

/// Takes a snapshot.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [rule(
    "isFinal must be false (or omitted) when type is 'delta'",
    "!(self.type == 'delta' && has(self.isFinal) && self.isFinal)",
)]))]
pub struct OnDemandSnapshot {
    /// Type of the snapshot.
    #[serde(rename = "type")]
    #[schemars(extend("enum" = ["full", "delta"]))]
    pub kind: String,
    /// Whether to mark a full snapshot as the final snapshot of this cluster. Default: false.
    pub is_final: Option<bool>,
    /// Timeout of a delta snapshot, in seconds.
    #[serde(default = "a_minute")]
    #[schemars(range(min = 10))]
    pub timeout_seconds_delta: Int32,
    /// Timeout of a full snapshot, in seconds.
    #[serde(default = "quarter_of_an_hour")]
    #[schemars(range(min = 120))]
    pub timeout_seconds_full: Int32,
}

/// Compacts, defragments, or both, in this order.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    rule(
        "etcdCompaction or etcdDefragmentation must be true",
        "(has(self.etcdCompaction) && self.etcdCompaction) || \
         (has(self.etcdDefragmentation) && self.etcdDefragmentation)",
    ),
    rule(
        "compactionRevision and compactionAge require etcdCompaction",
        "(has(self.etcdCompaction) && self.etcdCompaction) || \
         !(has(self.compactionRevision) || has(self.compactionAge))",
    ),
    rule(
        "compactionRevision and compactionAge are mutually exclusive",
        "!(has(self.compactionRevision) && has(self.compactionAge))",
    ),
]))]
pub struct OnDemandMaintenance {
    /// Whether to compact the key history. Unless `compactionRevision` or `compactionAge` is set, the target is the
    /// newest backed-up revision, or the current revision if backups are disabled. Default: false.
    pub etcd_compaction: Option<bool>,
    /// Revision up to which the history is compacted. If backups are enabled, they must cover it. Mutually exclusive
    /// with `compactionAge`.
    #[schemars(range(min = 1))]
    pub compaction_revision: Option<i64>,
    /// Compacts the history up to the newest revision that was backed up at least this long ago. Requires a backup
    /// store.
    #[schemars(extend("pattern" = DURATION))]
    pub compaction_age: Option<String>,
    /// Whether to defragment the members, one at a time. The leader is last and transfers leadership first. Default:
    /// false.
    pub etcd_defragmentation: Option<bool>,
    /// Timeout of the entire maintenance, in seconds.
    #[serde(default = "quarter_of_an_hour")]
    #[schemars(range(min = 10))]
    pub timeout_seconds: Int32,
}

/// Restarts the cluster from one seed member, which the other members then join.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecoverFromQuorumLoss {
    /// Whether to proceed without an intact backup, or without the data of members whose pods do not start or whose
    /// disks are broken. This can lose more data than necessary. Default: false.
    pub allow_data_loss: Option<bool>,
    /// Whether to replace the PVCs of the members that rejoin. If false, their old data is moved aside on the same
    /// volume. A PVC in phase `Lost` is always replaced; any other only if its member has reported its data, and is not
    /// in `status.result.skippedMembers`. Default: false.
    pub remove_volumes: Option<bool>,
    /// Whether to recover without the members of a joined Etcd that the operator cannot reach, for example in another
    /// Kubernetes cluster. They must be stopped. Writes that only they or their backup have are lost. Default: false.
    pub abandon_other_etcd: Option<bool>,
    #[serde(flatten)]
    pub timeouts: RecoveryTimeouts,
}

/// Timeouts of the steps of a recovery or a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryTimeouts {
    /// Timeout for the members to stop.
    #[serde(rename = "scaleDownTimeout", default = "minute")]
    #[schemars(extend("pattern" = DURATION))]
    pub scale_down: String,
    /// Timeout for a pod to start. The seed member has twice this time to serve, and 30 minutes more unless it reports
    /// a failure.
    #[serde(rename = "podReadyTimeout", default = "three_minutes")]
    #[schemars(extend("pattern" = DURATION))]
    pub pod_ready: String,
    /// Timeout for all other members to rejoin after the seed member has started serving. The operator adds two
    /// minutes per GiB of database and member.
    #[serde(rename = "etcdReadyTimeout", default = "five_minutes")]
    #[schemars(extend("pattern" = DURATION))]
    pub etcd_ready: String,
}

/// Merges the latest full snapshot and its delta snapshots into a new full snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OnDemandSnapshotCompaction {
    /// Timeout of the snapshot compaction, in seconds.
    #[serde(default = "three_hours")]
    #[schemars(range(min = 60))]
    pub timeout_seconds: Int32,
}

/// Replaces the client CA and the peer CA of `spec.tls.managed`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RotateCa {
    /// Time for applications to load the Secret `NAME-client-tls`, in seconds. The task waits twice: after adding the
    /// new CA, and after issuing new certificates.
    #[serde(default = "default_client_wait")]
    #[schemars(range(min = 0))]
    pub client_wait_seconds: Int32,
    /// Timeout of the rotation, excluding the two waits, in seconds.
    #[serde(default = "half_an_hour")]
    #[schemars(range(min = 10))]
    pub timeout_seconds: Int32,
}

fn default_client_wait() -> Int32 {
    Int32(300)
}

fn half_an_hour() -> Int32 {
    Int32(1800)
}

fn an_hour() -> Int32 {
    Int32(3600)
}

fn three_hours() -> Int32 {
    Int32(10_800)
}

fn a_minute() -> Int32 {
    Int32(60)
}

fn quarter_of_an_hour() -> Int32 {
    Int32(900)
}

fn minute() -> String {
    "60s".to_owned()
}

fn three_minutes() -> String {
    "180s".to_owned()
}

fn five_minutes() -> String {
    "300s".to_owned()
}

/// Progress and result of the task.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EtcdOpsTaskStatus {
    /// State of the task. `Succeeded`, `Failed` and `Rejected` are final.
    #[schemars(extend("enum" = ["Pending", "InProgress", "Succeeded", "Failed", "Rejected"]))]
    pub state: Option<String>,
    /// The state for Helm and Flux: `Reconciling` until the task ends, and `Stalled` if it has failed or was rejected.
    pub conditions: Option<Vec<crate::Condition>>,
    /// Last time the state changed.
    pub last_transition_time: Option<Time>,
    /// Time at which the task entered the state `InProgress`.
    pub started_at: Option<Time>,
    /// Number of failed attempts.
    pub failed_attempts: Option<i64>,
    /// The three most recent errors, oldest first.
    #[schemars(length(max = 10))]
    pub last_errors: Option<Vec<LastError>>,
    /// Current or most recent step of the task.
    pub last_operation: Option<TaskOperation>,
    /// Result of the task. The operation determines which fields are set.
    pub result: Option<TaskResult>,
}

/// The current or most recent step of a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskOperation {
    /// Phase of the task.
    #[serde(rename = "type")]
    #[schemars(extend("enum" = ["Admit", "Execution", "Cleanup"]))]
    pub kind: String,
    /// State of the phase.
    #[schemars(extend("enum" = ["InProgress", "Completed", "Failed"]))]
    pub state: String,
    /// Human-readable description of the step.
    pub description: String,
    /// UID of the task, optionally followed by a JSON copy of the fields that etcd-druid's CRD prunes.
    #[serde(rename = "runID")]
    pub run_id: String,
    /// Last time the step was updated.
    pub last_update_time: Time,
}

/// Result of a task. The operation determines which fields are set.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskResult {
    /// Snapshot that the task created.
    pub snapshot: Option<TaskSnapshot>,
    /// Revision up to which the history was compacted.
    pub compacted_revision: Option<i64>,
    /// Total number of bytes that defragmentation reclaimed on all members.
    pub reclaimed_bytes: Option<i64>,
    /// Defragmented members, in the order of defragmentation.
    pub members: Option<Vec<TaskMember>>,
    /// Alarms that the task cleared.
    pub cleared_alarms: Option<Vec<String>>,
    /// Name of the seed member from which the cluster was recovered.
    pub recovered_from: Option<String>,
    /// Source of the seed member's data: `Member` (its own data directory) or `Backup`.
    #[schemars(extend("enum" = ["Member", "Backup"]))]
    pub recovered_with: Option<String>,
    /// Revision at which the recovered cluster started.
    pub recovered_revision: Option<i64>,
    /// Revision that the test restore of the backup reached before the recovery changed anything.
    pub backup_revision: Option<i64>,
    /// Minor version of etcd that wrote the backup. A recovery keeps the field only if it restores the backup on another version.
    pub backup_version: Option<String>,
    /// Human-readable description of the writes or the history that may have been lost.
    pub possible_loss: Option<String>,
    /// Etcd that shares the cluster, as `namespace/name`. The recovery includes its members and its backup.
    pub joined_etcd: Option<String>,
    /// Members whose volumes `possibleLoss` names, because their unused data may have writes that the recovered cluster
    /// lacks. The recovery keeps their PVCs even with `removeVolumes`, unless a PVC is in phase `Lost`.
    pub skipped_members: Option<Vec<String>>,
    /// Members that had not rejoined when the recovery ended, because their nodes are down or their disks are broken.
    pub missing_members: Option<Vec<String>>,
    /// Revision of the seed member's data before the revision bump. Absent if the revision was not bumped.
    pub source_revision: Option<i64>,
    /// Timeline that the recovery or restore started.
    pub timeline: Option<String>,
    /// State that a restore has chosen, and how to undo the restore.
    pub restore: Option<Box<RestoreResult>>,
    /// Member that the task replaces.
    pub replacement: Option<Box<ReplacementResult>>,
    /// Result of a restore test.
    pub verification: Option<Box<VerificationResult>>,
}

/// A member that was defragmented.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskMember {
    /// Name of the member.
    pub name: String,
    /// Database size before defragmentation, in bytes.
    pub bytes_before: i64,
    /// Database size after defragmentation, in bytes.
    pub bytes_after: i64,
}

/// A snapshot in the backup store.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskSnapshot {
    /// Name of the snapshot in the backup store.
    pub name: String,
    /// Last etcd revision in the snapshot.
    pub revision: i64,
    /// Stored size of the snapshot, in bytes.
    pub size: Option<i64>,
    /// SHA-256 digest of the stored snapshot, in hexadecimal.
    pub sha256: Option<String>,
    /// Time at which the snapshot was verified to be intact.
    pub verified_at: Option<Time>,
}
