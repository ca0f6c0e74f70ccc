//! Decides when a running task is interrupted for more urgent work.
//!
//! Some operations wait for healthy members or for a rolling update. The work that would end their wait can be queued
//! behind them, and would then be blocked until their timeout.
//!
//! Tasks that have not started need no interruption: replacements and recoveries overtake them in the queue.

use super::failure::TaskFailure;
use super::inputs::{Cluster, Queue, Queued};
use super::task::{Kind, Purpose};

/// Work that can interrupt a running task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgent {
    Repair,
    Restore,
    /// Maintenance while the database is full.
    FullDatabase,
    /// The snapshot that an upgrade or a hibernation waits for.
    AwaitedSnapshot,
    /// A scale-in that waits for the running task while pods are not ready, such as the revert of a scale-out.
    ScaleIn,
}

/// Returns the work that interrupts an operation. Only an operation that is safe to cancel at any point may list any.
pub(super) fn interrupted_by(kind: &Kind) -> &'static [Urgent] {
    match kind {
        Kind::Maintenance(_) => &[Urgent::Repair, Urgent::ScaleIn],
        Kind::CaRotation(_) | Kind::Verification { .. } => &[
            Urgent::Repair,
            Urgent::Restore,
            Urgent::FullDatabase,
            Urgent::AwaitedSnapshot,
        ],
        Kind::Snapshot(_) | Kind::SnapshotCompaction | Kind::Recovery(_) | Kind::Replacement(_) => {
            &[]
        }
    }
}

/// Returns the failure with which a running operation ends, if urgent work is waiting for it.
pub(super) fn interruption(
    kind: &Kind,
    others: &[Queued],
    cluster: &Cluster,
) -> Option<TaskFailure> {
    let waiting = |purpose| {
        let mut all = others.iter();
        let task = all.find(|it| it.queue == Queue::Waiting && it.purpose == purpose)?;
        Some(format!("EtcdOpsTask {}", task.name))
    };
    let needs = cluster.needs;
    let work = interrupted_by(kind).iter().find_map(|it| match it {
        Urgent::Repair => waiting(Purpose::Repair),
        Urgent::Restore => waiting(Purpose::Restore),
        Urgent::FullDatabase => waiting(Purpose::Maintenance).filter(|_| needs.space),
        Urgent::AwaitedSnapshot => waiting(Purpose::Snapshot).filter(|_| needs.snapshot),
        Urgent::ScaleIn => needs.scale_in.then(|| "a scale-in".to_owned()),
    })?;
    Some(if matches!(kind, Kind::CaRotation(_)) {
        TaskFailure::CaRotationFailed(format!(
            "interrupted for {work}; create a new task, which continues the rotation"
        ))
    } else {
        TaskFailure::Interrupted(work)
    })
}
