//! The steps of a recovery, and their descriptions in the task's status.

use std::collections::BTreeMap;
use std::fmt;

use druid_api::TaskResult;
use druid_sidecar_core::recovery::{Instruction, Order};
use druid_upgrade::etcd::member::MemberName;

use super::observation::Phase;

/// The instructions to write to the member Leases. `None` removes a member's instruction.
pub(super) type Instructions = BTreeMap<MemberName, Option<Instruction>>;

/// The next recovery step.
#[derive(Clone, Debug, PartialEq)]
pub enum RecoveryStep {
    /// Run a test restore in a sidecar.
    VerifyBackup,
    /// Write these instructions to the member Leases. `None` removes an instruction.
    Instruct(Instructions),
    /// Delete these pods and PVCs in one batch. Without quorum, each observation takes seconds, so one deletion per
    /// observation would exhaust the stop timeout.
    Delete(Vec<Deletion>),
    /// Write this result to the status before any further step.
    Record(Box<TaskResult>),
    /// Compare the members' hashes.
    Compare,
    /// Observe again shortly. The text completes the phrase "waiting for".
    Wait(String),
    Finished,
}

/// An object of a member that must be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The pod with this UID.
    Pod(MemberName, String),
    /// The PVC with this UID.
    Pvc(MemberName, String),
}

impl RecoveryStep {
    /// Returns whether the timeouts of the phase restart with this step. A member that gets a second hold stops only then, so
    /// it needs the whole time to stop and to report.
    pub fn restarts_timeouts(&self, phase: Phase) -> bool {
        let Self::Instruct(instructions) = self else {
            return false;
        };
        let stops_pod = |instruction: &Instruction| {
            instruction.order == Order::Hold && instruction.pod.is_some()
        };
        phase == Phase::Holding && instructions.values().flatten().any(stops_pod)
    }

    pub(super) fn instruct(member: MemberName, instruction: Instruction) -> Self {
        Self::Instruct(Instructions::from([(member, Some(instruction))]))
    }

    pub(super) fn remove_instruction(member: MemberName) -> Self {
        Self::Instruct(Instructions::from([(member, None)]))
    }
}

impl fmt::Display for RecoveryStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::VerifyBackup => f.write_str("Running a test restore of the backup"),
            Self::Instruct(instructions) => fmt_instructions(f, instructions),
            Self::Delete(deletions) => {
                let objects: Vec<_> = deletions.iter().map(Deletion::object).collect();
                write!(f, "Replacing {}", objects.join(", "))
            }
            Self::Record(result) => fmt_result(f, result),
            Self::Compare => f.write_str("Comparing the members' hashes"),
            Self::Wait(awaited) => write!(f, "Waiting for {awaited}"),
            Self::Finished => f.write_str("Finished"),
        }
    }
}

impl Deletion {
    fn object(&self) -> String {
        match self {
            Self::Pod(name, _) => format!("the pod of {name}"),
            Self::Pvc(name, _) => format!("the volume of {name}"),
        }
    }
}

impl fmt::Display for Deletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replacing {}", self.object())
    }
}

pub(super) fn fmt_instructions(
    f: &mut fmt::Formatter<'_>,
    instructions: &Instructions,
) -> fmt::Result {
    let orders: Vec<String> = instructions
        .iter()
        .map(|(name, instruction)| match instruction {
            Some(instruction) => format!("{name} to {}", instruction.order),
            None => format!("{name} to resume normal operation"),
        })
        .collect();
    write!(f, "Instructing {}", orders.join(", "))
}

/// Describes how far the task that records `result` has progressed.
pub(super) fn fmt_result(f: &mut fmt::Formatter<'_>, result: &TaskResult) -> fmt::Result {
    if let Some(restore) = &result.restore {
        return write!(f, "Restoring {restore}");
    }
    if let Some(seed) = &result.recovered_from
        && let Some(revision) = result.recovered_revision
    {
        return write!(f, "Recovering from {seed} at revision {revision}");
    }
    if let Some(etcd) = &result.joined_etcd
        && result.backup_revision.is_none()
        && result.recovered_from.is_none()
    {
        return write!(f, "Including the members of Etcd {etcd}");
    }

    let revision = result.backup_revision.unwrap_or_default();
    write!(f, "The backup can be restored up to revision {revision}")
}
