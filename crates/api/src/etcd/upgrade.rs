//! `spec.upgrade` and `status.upgrade`: the settings and progress of etcd version upgrades.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::record::UpgradeRecord;
use crate::Time;
use crate::schema::{DURATION, rule};

/// Settings for etcd version upgrades and rollbacks.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Upgrade {
    /// Overrides the operator's upgrade feature gate for this Etcd: `true` selects the newer etcd version, and `false`
    /// selects the older version, with a rollback if necessary. Default: the value of the feature gate. If neither is
    /// set, the cluster keeps its current version, and a new cluster gets the latest patch version of etcd 3.5.
    pub enabled: Option<bool>,
    /// etcd minor version to run, such as `"3.6"`. The operator upgrades or rolls back, one minor version at a time, to
    /// the latest patch version in its image vector. Takes precedence over `enabled` and the operator's configuration.
    #[schemars(extend("pattern" = r"^3\.[0-9]{1,2}$"))]
    pub version: Option<String>,
    /// Whether to pause before the next member is restarted. Default: false.
    pub paused: Option<bool>,
    /// Whether to keep the last member on the old version. The cluster version then does not rise, so a rollback only
    /// exchanges binaries. Ignored during a rollback. Default: false.
    pub hold_last: Option<bool>,
    /// Whether a version change recreates each pod, even if its images could be updated in place. Default: false.
    pub replace_pods: Option<bool>,
    /// How long a restarted member may take to become healthy before the operator reverts it or halts the update.
    /// The operator adds one minute per GiB of database.
    /// Default: the operator's `controllers.etcd.memberStartTimeout`.
    #[schemars(length(max = 32), extend("pattern" = DURATION, "x-kubernetes-validations" =
        [rule("memberStartTimeout must be greater than zero", "duration(self) > duration('0s')")]))]
    pub member_start_timeout: Option<String>,
}

/// Status of the current or most recent upgrade, rollback or rolling update.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// etcd version at the start of the attempt.
    pub from: Option<String>,
    /// etcd version at the end of the attempt.
    pub to: Option<String>,
    /// etcd version that the Etcd is to run in the end. It can be several attempts away.
    pub target_version: Option<String>,
    /// The versions that the members still have to reach, one per attempt, ending with `targetVersion`. Unset if no
    /// version change is outstanding.
    pub path: Option<Vec<String>>,
    /// The etcd versions that have an image in the operator's image vector, in ascending order.
    pub available_versions: Option<Vec<String>>,
    /// Type of the change: `Upgrade`, `Rollback`, or `Roll` (a rolling update on the same version).
    pub direction: Option<String>,
    /// Current phase: `Preflight`, `Snapshot`, `Rolling`, `Finalizing`, `Succeeded`, `PuttingBack` (reverting a
    /// member), `RolledBack`, `Blocked`, `Refused`, `Waiting` or `Paused`.
    pub phase: Option<String>,
    /// Machine-readable reason why the attempt is not progressing.
    pub reason: Option<String>,
    /// Human-readable explanation of `reason`, with the remedy.
    pub message: Option<String>,
    /// Start time of the current wait.
    pub waiting_since: Option<Time>,
    /// Time by which the current wait is expected to end. Investigate if it lasts longer. Unset if only manual
    /// intervention ends the wait.
    pub waiting_until: Option<Time>,
    /// Full snapshot taken before the upgrade.
    pub snapshot: Option<UpgradeSnapshot>,
    /// Number of failed snapshots in this attempt.
    pub attempts: Option<i64>,
    /// Version and progress of each member.
    pub members: Option<Vec<UpgradeMember>>,
    /// Start time of the attempt.
    pub started_at: Option<Time>,
    /// Completion time of the attempt.
    pub finished_at: Option<Time>,
    /// Last time the phase changed.
    pub last_transition_time: Option<Time>,
    /// etcd version to which the cluster will be upgraded when the operator's `rollout` admits it.
    pub pending_version: Option<String>,
    /// The earlier waves of the `rollout` that have selected an Etcd while the upgrade of this Etcd has been outstanding.
    pub awaited_waves: Option<Vec<String>>,
    /// The last upgrade and rollback. Rolling updates on the same version do not overwrite them.
    pub history: Option<UpgradeHistory>,
    /// Longest period without a committed write, measured during the last upgrade for which `rollout.stop.writeGap` was
    /// set.
    pub longest_write_gap_milliseconds: Option<i64>,
    /// Internal state from which the operator resumes the attempt. Do not edit.
    pub record: Option<UpgradeRecord>,
    /// etcd version and template fingerprint of each StatefulSet revision that is still in use.
    pub revisions: Option<Vec<RevisionRecord>>,
}

/// The last upgrade and rollback of an Etcd. A rollout opens its next wave on this evidence.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeHistory {
    /// The target version of the last upgrade that restarted a member. A rollback clears it.
    pub upgraded_to: Option<String>,
    /// The version at the start of the last upgrade attempt, even if that attempt was refused or withdrawn.
    /// `kubectl druid upgrade rollback` returns to its minor version. A rollback clears it.
    pub upgraded_from: Option<String>,
    /// When that upgrade started to restart members. Set only until the upgrade succeeds.
    pub started_at: Option<Time>,
    /// When that upgrade succeeded.
    pub finished_at: Option<Time>,
    /// The longest completed period since that upgrade in which all members were ready, apart from maintenance.
    pub longest_healthy_seconds: Option<i64>,
    /// The start of the current healthy period. Set only after a maintenance task has made a member unready in it.
    pub healthy_since: Option<Time>,
    /// The highest version that the Etcd was rolled back from and has not reached again.
    pub rolled_back_from: Option<String>,
}

/// The full snapshot taken before an upgrade.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeSnapshot {
    /// Name of the snapshot in the backup store.
    pub name: Option<String>,
    /// Name of the `EtcdOpsTask` that took the snapshot.
    pub task_name: Option<String>,
    /// Last etcd revision in the snapshot.
    pub revision: Option<i64>,
    /// Stored size of the snapshot, in bytes.
    pub size: Option<i64>,
    /// SHA-256 digest of the snapshot, in hexadecimal.
    pub sha256: Option<String>,
    /// Time at which the snapshot was verified to be intact and recent enough.
    pub verified_at: Option<Time>,
}

/// Version and progress of one member.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeMember {
    /// Name of the member.
    pub name: String,
    /// etcd version that the member runs.
    pub version: Option<String>,
    /// Phase of the member: `Pending`, `Replacing`, `Replaced` or `PutBack` (reverted).
    pub phase: Option<String>,
}

/// etcd version and template fingerprint of one StatefulSet revision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionRecord {
    /// Name of the revision, as in the pods' `controller-revision-hash` label.
    pub name: String,
    /// etcd version of the revision.
    pub version: String,
    /// Fingerprint of the pod template, excluding the etcd version. Empty if unknown.
    pub template: String,
}
