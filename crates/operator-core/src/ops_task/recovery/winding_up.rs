//! Cleanup after a recovery has finished, failed or been deleted. Afterwards, no member is on hold, and no seed order
//! remains that a later volume could execute.
//!
//! - If no seed was selected, all members restart with their existing data.
//! - If the seed serves, the other members join it.
//! - In between, the seed may or may not have started a new cluster, and the others must not start next to such a
//!   cluster. The order is revoked and the seed's pod is replaced. The new pod reports which case applies.

use std::collections::BTreeMap;
use std::fmt;

use druid_api::TaskResult;
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};
use druid_upgrade::etcd::member::MemberName;

use super::member_resources::uid;
use super::{
    ClaimRemoval, Deletion, MemberResources, RecoveryCluster, awaited_replacement, deletion,
    deletions, seed_result, serving_seed_revision,
};

/// The next cleanup step.
#[derive(Clone, Debug, PartialEq)]
pub enum WindUp {
    /// Write these instructions to the member Leases. `None` removes an instruction.
    Instruct(BTreeMap<MemberName, Option<Instruction>>),
    Delete(Deletion),
    /// Write this result to the status before any further step.
    Record(Box<TaskResult>),
    /// Observe again shortly. The text completes the phrase "waiting for".
    Wait(String),
    Done,
}

/// Returns the next cleanup step.
pub fn wind_up(cluster: &RecoveryCluster<'_>, removal: ClaimRemoval) -> WindUp {
    if cluster.result.recovered_from.is_some() {
        return complete_joins(cluster, removal);
    }
    match cluster.seed() {
        Some((name, resources)) => resolve_seed(cluster, name, resources),
        None => release_members(cluster),
    }
}

/// Instructs the remaining members to join the seed. A pending join instruction is kept: it is harmless, and its member
/// needs it whenever it starts.
fn complete_joins(cluster: &RecoveryCluster<'_>, removal: ClaimRemoval) -> WindUp {
    if let Some(deletion) = deletions(cluster, removal).next() {
        return WindUp::Delete(deletion);
    }
    let mut instructions = BTreeMap::new();
    let mut is_replacing = false;
    for (name, resources) in cluster.resources {
        let Some(instruction) = resources.instruction_of(cluster.task) else {
            continue;
        };
        let done = resources.progress(cluster.task) == Some(&OrderProgress::Done);
        if resources.seed_order(cluster.task).is_some()
            || (instruction.order == Order::Join && done)
        {
            instructions.insert(name.clone(), None);
        } else if instruction.order == Order::Hold && resources.is_being_replaced(cluster.task) {
            is_replacing = true;
        } else if instruction.order == Order::Hold {
            let join = Instruction::new(cluster.task, Order::Join);
            instructions.insert(name.clone(), Some(join));
        }
    }
    if !instructions.is_empty() {
        return WindUp::Instruct(instructions);
    }
    let awaited = awaited_replacement(cluster, removal).filter(|_| is_replacing);
    awaited.map_or(WindUp::Done, WindUp::Wait)
}

/// Determines whether the seed has started a new cluster, and revokes its order if it has not reported so.
fn resolve_seed(
    cluster: &RecoveryCluster<'_>,
    seed: &MemberName,
    resources: &MemberResources,
) -> WindUp {
    if let Some(revision) = serving_seed_revision(cluster, seed, resources) {
        return WindUp::Record(Box::new(seed_result(
            cluster, seed, resources, revision, None,
        )));
    }
    let progress = resources.progress(cluster.task);
    if progress == Some(&OrderProgress::Done) {
        return WindUp::Wait(format!("{seed} to serve"));
    }
    let Some(instruction) = resources.instruction_of(cluster.task) else {
        return release_members(cluster);
    };
    if instruction.revokes.is_none() {
        let revoking = Instruction {
            plan: instruction.plan,
            unused: instruction.unused.clone(),
            ..Instruction::revoking(cluster.task, instruction.order, uid(resources.pod.as_ref()))
        };
        return WindUp::Instruct(BTreeMap::from([(seed.clone(), Some(revoking))]));
    }
    if let Some(deletion) = deletion(cluster.task, seed, resources) {
        return WindUp::Delete(deletion);
    }
    if resources.is_stopping(cluster.task) {
        return WindUp::Wait(format!("the pod of {seed} to stop"));
    }
    match progress {
        Some(OrderProgress::Holds { .. }) => release_members(cluster),
        Some(OrderProgress::Failed { why }) => {
            WindUp::Wait(format!("{seed}, which cannot start: {why}"))
        }
        Some(OrderProgress::Done) | None => WindUp::Wait(format!(
            "{seed} to report whether it has started the new cluster"
        )),
    }
}

/// Removes all instructions of the task, so that the members restart with their existing data.
fn release_members(cluster: &RecoveryCluster<'_>) -> WindUp {
    let is_instructed =
        |resources: &MemberResources| resources.instruction_of(cluster.task).is_some();
    let all = cluster
        .resources
        .iter()
        .filter(|(_, resources)| is_instructed(resources));
    let removals: BTreeMap<_, _> = all.map(|(name, _)| (name.clone(), None)).collect();
    if removals.is_empty() {
        WindUp::Done
    } else {
        WindUp::Instruct(removals)
    }
}

impl fmt::Display for WindUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Instruct(all) => super::fmt_instructions(f, all),
            Self::Delete(deletion) => fmt::Display::fmt(deletion, f),
            Self::Record(result) => super::fmt_result(f, result),
            Self::Wait(what) => write!(f, "Waiting for {what}"),
            Self::Done => f.write_str("Cleanup finished"),
        }
    }
}

#[cfg(test)]
mod model;
