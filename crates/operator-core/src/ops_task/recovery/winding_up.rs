//! Cleanup after a recovery has finished, failed or been deleted. Afterwards, no member is on hold, and no seed order
//! remains that a later volume could execute.
//!
//! - If no seed was selected, all members restart with their existing data.
//! - If the seed serves, the other members join it.
//! - In between, the seed may or may not have started a new cluster, and the others must not start next to such a
//!   cluster. The order is revoked and the seed's pod is replaced. The new pod reports which case applies.

use std::fmt;

use druid_api::TaskResult;
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};

use super::deletions::{awaited_replacement, due_deletions, next_deletion};
use super::observation::Seed;
use super::outcome::seed_result;
use super::seeding::serving_seed_revision;
use super::step::{Instructions, fmt_instructions, fmt_result};
use super::{Deletion, PvcRemoval, RecoveryCluster};

/// The next cleanup step.
#[derive(Clone, Debug, PartialEq)]
pub enum WindUp {
    /// Write these instructions to the member Leases. `None` removes an instruction.
    Instruct(Instructions),
    Delete(Deletion),
    /// Write this result to the status before any further step.
    Record(Box<TaskResult>),
    /// Observe again shortly. The text completes the phrase "waiting for".
    Wait(String),
    Done,
}

/// Returns the next cleanup step.
pub fn wind_up(cluster: &RecoveryCluster<'_>, removal: PvcRemoval) -> WindUp {
    if cluster.result.recovered_from.is_some() {
        return complete_joins(cluster, removal);
    }
    match cluster.seed() {
        Some(seed) => resolve_seed(cluster, seed),
        None => release_members(cluster),
    }
}

/// Instructs the remaining members to join the seed. The cleanup completes the volume replacements that the task has
/// started, but starts no other.
fn complete_joins(cluster: &RecoveryCluster<'_>, removal: PvcRemoval) -> WindUp {
    if let Some(deletion) = due_deletions(cluster, removal).into_iter().next() {
        return WindUp::Delete(deletion);
    }

    let task = cluster.task;
    let mut instructions = Instructions::new();
    let mut is_replacing = false;
    for (name, member) in cluster.resources {
        let Some(instruction) = member.instruction_of(task) else {
            continue;
        };
        let is_seed = member.seed_order(task).is_some();
        let is_on_hold = instruction.order == Order::Hold;

        // A pending join instruction is kept, because its member needs it whenever it starts. The Etcd's reconcile
        // removes it afterwards.
        if is_seed || member.has_joined(task) {
            instructions.insert(name.clone(), None);
        } else if is_on_hold && member.is_being_replaced(task) {
            is_replacing = true;
        } else if is_on_hold {
            instructions.insert(name.clone(), Some(Instruction::new(task, Order::Join)));
        }
    }
    if !instructions.is_empty() {
        return WindUp::Instruct(instructions);
    }

    if is_replacing && let Some(awaited) = awaited_replacement(cluster, removal) {
        return WindUp::Wait(awaited);
    }
    WindUp::Done
}

/// Determines whether the seed has started a new cluster. The other members stay on hold until that is known, without a
/// timeout.
///
/// The seed's sidecar may have read the order, and may start it at any moment, so removing the order would prove nothing.
/// The operator revokes the order and deletes the pod instead. The new pod completes the order if the volume records its
/// start. Otherwise the pod reports that it holds, and the order can never start.
fn resolve_seed(cluster: &RecoveryCluster<'_>, seed: Seed<'_>) -> WindUp {
    let task = cluster.task;
    let Seed { name, resources } = seed;

    if let Some(revision) = serving_seed_revision(cluster, seed) {
        return WindUp::Record(Box::new(seed_result(cluster, seed, revision, None)));
    }
    if resources.has_completed_order(task) {
        return WindUp::Wait(format!("{name} to serve"));
    }

    let Some(instruction) = resources.instruction_of(task) else {
        return release_members(cluster);
    };
    if instruction.revokes.is_none() {
        // If the order has started, the sidecar still needs its plan, and the result needs the unused copies.
        let revocation = Instruction {
            plan: instruction.plan,
            unused: instruction.unused.clone(),
            ..Instruction::revoking(task, instruction.order, resources.pod_uid())
        };
        return WindUp::Instruct(Instructions::from([(name.clone(), Some(revocation))]));
    }

    if let Some(deletion) = next_deletion(task, name, resources) {
        return WindUp::Delete(deletion);
    }
    if resources.is_stopping(task) {
        return WindUp::Wait(format!("the pod of {name} to stop"));
    }

    match resources.progress(task) {
        Some(OrderProgress::Holds { .. }) => release_members(cluster),
        Some(OrderProgress::Failed { why }) => {
            WindUp::Wait(format!("{name}, which cannot start: {why}"))
        }
        Some(OrderProgress::Done) | None => WindUp::Wait(format!(
            "{name} to report whether it has started the new cluster"
        )),
    }
}

/// Removes all instructions of the task, so that the members restart with their existing data.
fn release_members(cluster: &RecoveryCluster<'_>) -> WindUp {
    let removals: Instructions = cluster
        .resources
        .iter()
        .filter(|(_, member)| member.instruction_of(cluster.task).is_some())
        .map(|(name, _)| (name.clone(), None))
        .collect();

    if removals.is_empty() {
        WindUp::Done
    } else {
        WindUp::Instruct(removals)
    }
}

impl fmt::Display for WindUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Instruct(instructions) => fmt_instructions(f, instructions),
            Self::Delete(deletion) => fmt::Display::fmt(deletion, f),
            Self::Record(result) => fmt_result(f, result),
            Self::Wait(what) => write!(f, "Waiting for {what}"),
            Self::Done => f.write_str("Cleanup finished"),
        }
    }
}

#[cfg(test)]
mod model;
