//! The list of task kinds. The module of each kind has its [`Policy`], its parser, its decisions and its summary. The
//! operator executes the decisions in a module of the same name.

use jiff::SignedDuration;

use super::answer::SnapshotRequest;
use super::maintenance::{self, Maintenance};
use super::recovery::{self, Recovery};
use super::unsupported::Unsupported;
use super::{ca_rotation, compaction, replacement, snapshot, verification};
use crate::api::{EtcdOpsTaskConfig, Int32};
use crate::operator::arbiter::Activity;

/// A validated `spec.config`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub kind: Kind,
    /// The timeout across all attempts.
    pub limit: SignedDuration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Takes a full or delta snapshot.
    Snapshot(SnapshotRequest),
    /// Compacts the key history, defragments the members, or both.
    Maintenance(Maintenance),
    /// Merges the latest full snapshot and its delta snapshots.
    SnapshotCompaction,
    /// Recovers from quorum loss, or restores an earlier state.
    Recovery(Recovery),
    /// Replaces the member with this pod name or member name.
    Replacement(String),
    /// Replaces the managed CAs, and gives clients this long to load each change.
    CaRotation(SignedDuration),
    /// Runs a restore test.
    Verification { takes_full_snapshot: bool },
}

/// When a task of one kind may run.
pub(super) struct Policy {
    /// Selects the row and the column of the concurrency table.
    pub(super) activity: Activity,
    pub(super) requires: &'static [Requirement],
}

#[derive(PartialEq, Eq)]
pub(super) enum Requirement {
    Store,
    /// The condition `Ready` is true.
    Ready,
    /// The members are not managed externally.
    Pods,
    /// The cluster has no members of another Etcd.
    NoMove,
}

pub(super) type Parsed = Result<Operation, Unsupported>;

impl Kind {
    pub(super) fn policy(&self) -> Policy {
        match self {
            Self::Snapshot(_) => snapshot::POLICY,
            Self::Maintenance(_) => maintenance::POLICY,
            Self::SnapshotCompaction => compaction::POLICY,
            Self::Recovery(it) if it.restore.is_some() => recovery::restore::POLICY,
            Self::Recovery(_) => recovery::POLICY,
            Self::Replacement(_) => replacement::POLICY,
            Self::CaRotation(_) => ca_rotation::POLICY,
            Self::Verification { .. } => verification::POLICY,
        }
    }
}

/// Returns the name and the value of the only field in `config`. `confirms` checks a confirmation annotation.
pub(super) fn parse_operation(
    config: EtcdOpsTaskConfig,
    etcd: &str,
    confirms: impl Fn(&str) -> bool,
) -> Result<(&'static str, Parsed), Unsupported> {
    let EtcdOpsTaskConfig {
        on_demand_snapshot: snapshot,
        on_demand_maintenance: maintenance,
        on_demand_snapshot_compaction: compaction,
        recover_from_quorum_loss: recovery,
        restore,
        replace_member,
        rotate_ca,
        verify_backup,
    } = config;
    let all = [
        snapshot.map(|it| ("onDemandSnapshot", snapshot::parse(&it))),
        maintenance.map(|it| ("onDemandMaintenance", maintenance::parse(&it))),
        compaction.map(|it| ("onDemandSnapshotCompaction", Ok(compaction::parse(&it)))),
        recovery.map(|it| ("recoverFromQuorumLoss", recovery::parse(&it, &confirms))),
        restore.map(|it| ("restore", recovery::restore::parse(&it, etcd, &confirms))),
        replace_member.map(|it| ("replaceMember", Ok(replacement::parse(&it)))),
        rotate_ca.map(|it| ("rotateCA", Ok(ca_rotation::parse(&it)))),
        verify_backup.map(|it| ("verifyBackup", Ok(verification::parse(&it)))),
    ];
    let mut operations = all.into_iter().flatten();
    match (operations.next(), operations.next()) {
        (Some(one), None) => Ok(one),
        (None, _) => Err(Unsupported::Unknown),
        (Some(_), Some(_)) => Err(Unsupported::Several),
    }
}

/// Converts seconds to a duration. A stored value that is not positive selects the default.
pub(super) fn seconds(number: Int32, default: i64) -> SignedDuration {
    SignedDuration::from_secs(if number.0 > 0 { number.0 } else { default })
}
