//! `status.upgrade.record`: the wire format of [`druid_upgrade::Record`]. `crate::stored_record` converts in both
//! directions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use crate::Time;

/// Internal state from which the operator resumes an upgrade. Do not edit.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeRecord {
    /// Sequence number of the attempt.
    pub attempt: i64,
    /// etcd version at the start of the attempt.
    pub from: String,
    /// Fingerprint of the initial pod template, excluding the etcd version.
    pub from_template: Option<String>,
    /// Target etcd version.
    pub to: String,
    /// Fingerprint of the target pod template, excluding the etcd version.
    pub to_template: Option<String>,
    /// Phase of the attempt.
    pub phase: String,
    /// Start time of the attempt.
    pub started: Time,
    /// The two etcd versions that members may run after an unfinished attempt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mixed: Vec<String>,
    /// Last time the preflight checks passed.
    pub cleared: Option<Time>,
    /// State of the pre-upgrade snapshot.
    pub snapshot: SnapshotRecord,
    /// Whether the attempt has restarted a member.
    pub touched: bool,
    /// The number of restarts since a member last reached the target.
    pub restarts: Option<i64>,
    /// Member that is being updated.
    pub current: Option<ReplacementRecord>,
    /// Progress of each member.
    pub members: Vec<MemberRecord>,
    /// Condition that the attempt is waiting for.
    pub waiting: Option<WaitRecord>,
    /// Reason why the attempt has halted and needs manual intervention.
    pub halt: Option<HaltRecord>,
}

/// The snapshot of an attempt.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotRecord {
    /// Number of snapshots requested.
    pub tries: i64,
    /// Number of snapshots that failed.
    pub failures: i64,
    /// State of the snapshot: `Missing`, `Asked` (requested) or `Verified`.
    pub state: String,
    /// Minimum revision of a requested snapshot, or actual revision of a verified snapshot.
    pub revision: Option<i64>,
    /// SHA-256 digest of the verified snapshot.
    pub sha256: Option<String>,
    /// Time at which the snapshot entered this state.
    pub at: Option<Time>,
}

/// The member that is being updated.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementRecord {
    /// Name of the member.
    pub member: String,
    /// Previous etcd version of the member.
    pub from: String,
    /// Fingerprint of the previous pod template, excluding the etcd version.
    pub from_template: Option<String>,
    /// Target etcd version of the member.
    pub to: String,
    /// Fingerprint of the target pod template, excluding the etcd version.
    pub to_template: Option<String>,
    /// Time of the last restart request.
    pub since: Time,
    /// Failure for which the member is being reverted.
    pub failed: Option<ProblemRecord>,
}

/// Progress of one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberRecord {
    /// Name of the member.
    pub name: String,
    /// Phase of the member: `Replacing`, `Replaced` or `PutBack` (reverted).
    pub phase: String,
}

/// A condition that an attempt is waiting for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitRecord {
    /// Machine-readable reason for the wait.
    pub code: String,
    /// Start time of the wait.
    pub since: Time,
}

/// A member's failure. The code determines which other fields are set.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProblemRecord {
    /// Machine-readable type of the failure.
    pub code: String,
    /// Error message.
    pub text: Option<String>,
    /// Number of times the etcd process exited.
    pub exits: Option<i64>,
    /// Replication lag of the member, in raft entries.
    pub behind: Option<i64>,
    /// etcd version that the member runs.
    pub version: Option<String>,
}

/// The reason for a halt. The code determines which other fields are set.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HaltRecord {
    /// Machine-readable reason for the halt.
    pub code: String,
    /// The number of failed snapshots or restarts.
    pub failures: Option<i64>,
    /// Last error message, or the hashes that differ.
    pub text: Option<String>,
    /// Name of the affected member.
    pub member: Option<String>,
    /// etcd version on which the member failed.
    pub version: Option<String>,
    /// etcd version to which the member was reverted.
    pub back: Option<String>,
    /// Failure of the member.
    #[serde(rename = "trouble")]
    pub problem: Option<ProblemRecord>,
    /// Revision at which the members' hashes were compared.
    pub revision: Option<i64>,
}
