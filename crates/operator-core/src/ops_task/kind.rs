//! The list of task kinds. The module of each kind has its [`Policy`], its parser, its decisions and its summary. The
//! operator executes the decisions in its `ops_task` module.

use druid_api::EtcdOpsTaskConfig;
use druid_backup_core::restorable::Loss;
use jiff::SignedDuration;

use super::answer::SnapshotRequest;
use super::maintenance::{self, Maintenance};
use super::policy::{Policy, Timed};
use super::recovery::{self, Recovery};
use super::unsupported::Unsupported;
use super::{ca_rotation, compaction, replacement, snapshot, verification};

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
    accepted: Loss,
) -> Result<(&'static str, Result<Operation, Unsupported>), Unsupported> {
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
    let test = |takes_full_snapshot| Kind::Verification {
        takes_full_snapshot,
    };
    let recovery = recovery.map(|it| recovery::parse(&it, &confirms, accepted));
    let restore = restore.map(|it| recovery::restore::parse(&it, etcd, &confirms, accepted));
    let all = [
        field(
            "onDemandSnapshot",
            Kind::Snapshot,
            snapshot.map(|it| snapshot::parse(&it)),
        ),
        field(
            "onDemandMaintenance",
            Kind::Maintenance,
            maintenance.map(|it| maintenance::parse(&it)),
        ),
        field(
            "onDemandSnapshotCompaction",
            |()| Kind::SnapshotCompaction,
            compaction.map(|it| Ok(compaction::parse(&it))),
        ),
        field("recoverFromQuorumLoss", Kind::Recovery, recovery),
        field("restore", Kind::Recovery, restore),
        field(
            "replaceMember",
            Kind::Replacement,
            replace_member.map(|it| Ok(replacement::parse(&it))),
        ),
        field(
            "rotateCA",
            Kind::CaRotation,
            rotate_ca.map(|it| Ok(ca_rotation::parse(&it))),
        ),
        field(
            "verifyBackup",
            test,
            verify_backup.map(|it| Ok(verification::parse(&it))),
        ),
    ];
    let mut operations = all.into_iter().flatten();
    match (operations.next(), operations.next()) {
        (Some(one), None) => Ok(one),
        (None, _) => Err(Unsupported::Unknown),
        (Some(_), Some(_)) => Err(Unsupported::Several),
    }
}

fn field<T>(
    name: &'static str,
    kind: fn(T) -> Kind,
    parsed: Option<Result<Timed<T>, Unsupported>>,
) -> Option<(&'static str, Result<Operation, Unsupported>)> {
    let operation = parsed?.map(|(settings, limit)| Operation {
        kind: kind(settings),
        limit,
    });
    Some((name, operation))
}
