//! `spec.upgrade` and `status.upgrade`: taking part in upgrades of etcd, and how far one is.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::record::UpgradeRecord;
use crate::api::Time;
use crate::api::schema::{DURATION, rule};

/// How this Etcd takes part in upgrades of etcd.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Upgrade {
    /// `true`: on the next release, whatever the operator's feature gate says. `false`: on the old
    /// one. Without it, as the gate says; if nobody names that either, it keeps the one that it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The series of etcd to run, such as `"3.6"`: the latest release of it in the operator's image vector, reached
    /// one series at a time, up or down. It goes before `enabled` and before what the operator says.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("pattern" = r"^3\.[0-9]{1,2}$"))]
    pub version: Option<String>,
    /// Touch no further member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Leave the last member on the old release: until it goes, the way back is free. The way back
    /// itself holds nobody.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_last: Option<bool>,
    /// Give each member a new pod for another release, even where its images could be changed in place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_pods: Option<bool>,
    /// How long a restarted member may take to become healthy before the operator reverts it or halts the update.
    /// Default: the operator's `controllers.etcd.memberStartTimeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("pattern" = DURATION, "x-kubernetes-validations" =
        [rule("memberStartTimeout must be greater than zero", "duration(self) > duration('0s')")]))]
    pub member_start_timeout: Option<String>,
}

/// The upgrade of etcd, or the way back, that is under way or was the last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The release that it set out from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The release that it goes to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// `Upgrade`, `Rollback`, or `Roll` if the release stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub direction: Option<String>,
    /// `Preflight`, `Snapshot`, `Rolling`, `Finalizing`, `Succeeded`, `PuttingBack`, `RolledBack`,
    /// `Blocked`, `Refused`, `Waiting` or `Paused`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Why it is not further, as a word.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Why it is not further, and what can be done about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Since when it waits, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<Time>,
    /// Until when that is no wonder; nothing if only a person ends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_until: Option<Time>,
    /// The snapshot that makes it safe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<UpgradeSnapshot>,
    /// How many snapshots of this attempt have failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<i64>,
    /// All members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<UpgradeMember>>,
    /// When it began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When it was done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// When the phase last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<Time>,
    /// The release that it goes to when its turn in the operator's `rollout` comes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_version: Option<String>,
    /// The earlier waves of the `rollout` that have selected an Etcd while the upgrade of this Etcd has been outstanding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited_waves: Option<Vec<String>>,
    /// The last upgrade and rollback. Rolling updates on the same version do not overwrite them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<UpgradeHistory>,
    /// The longest time in which the cluster committed nothing, in the last upgrade under `rollout.stop.writeGap`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longest_write_gap_milliseconds: Option<i64>,
    /// What the operator goes on from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<UpgradeRecord>,
    /// What pods of each revision of the StatefulSet are made from, as long as there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revisions: Option<Vec<RevisionRecord>>,
}

/// The last upgrade and rollback of an Etcd. A rollout opens its next wave on this evidence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeHistory {
    /// The target version of the last upgrade that restarted a member. A rollback clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgraded_to: Option<String>,
    /// When that upgrade started to restart members. Set only until the upgrade succeeds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When that upgrade succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The longest completed period since that upgrade in which all members were ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longest_healthy_seconds: Option<i64>,
    /// The highest version that the Etcd was rolled back from and has not reached again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolled_back_from: Option<String>,
}

/// The snapshot that makes an upgrade safe.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeSnapshot {
    /// Its name in the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The `EtcdOpsTask` that took it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_name: Option<String>,
    /// The last revision in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Its size in the store, bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<i64>,
    /// Its digest, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// When it was found to be whole and new enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
}

/// A member in an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeMember {
    /// Its name.
    pub name: String,
    /// The release that it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// `Pending`, `Replacing`, `Replaced` or `PutBack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
}

/// What the pods of one revision of the StatefulSet are made from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionRecord {
    /// The revision: the label `controller-revision-hash` of the pods.
    pub name: String,
    /// The release of etcd.
    pub version: String,
    /// The fingerprint of what else was asked for; empty if it is not known.
    pub template: String,
}
