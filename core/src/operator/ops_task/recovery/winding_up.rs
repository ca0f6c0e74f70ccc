//! What is left of a recovery that is over, however it ended, or whose task goes: no member waits for it any
//! longer, and no order is left that a later volume would follow.
//!
//! As long as no member was told what to begin with, all start as they were. Once the seed serves, the
//! others join it. In between it is not known whether the seed has begun, and if it has, the others must
//! not start beside it: the order is taken back, and its pod replaced, and the next one says.

use std::collections::BTreeMap;
use std::fmt;

use super::member_resources::uid;
use super::{
    ClaimRemoval, Deletion, MemberResources, RecoveryCluster, awaited_replacement, deletion,
    deletions, result, seeded,
};
use crate::api::TaskResult;
use crate::etcd::member::MemberName;
use crate::sidecar::recovery::{Instruction, Order, OrderProgress};

/// What comes next.
#[derive(Clone, Debug, PartialEq)]
pub enum WindUp {
    /// Write these into the leases; `None` takes away what is there.
    Instruct(BTreeMap<MemberName, Option<Instruction>>),
    /// Delete a pod or a claim.
    Delete(Deletion),
    /// Let the status say this before anything else is done.
    Record(Box<TaskResult>),
    /// Reconcile again soon; what it waits for.
    Wait(String),
    /// Nothing is left.
    Done,
}

/// Decides what is next.
pub fn wind_up(there: &RecoveryCluster<'_>, removal: ClaimRemoval) -> WindUp {
    if there.result.recovered_from.is_some() {
        return joining(there, removal);
    }
    match there.seed() {
        Some((name, objects)) => founding(there, name, objects),
        None => release(there),
    }
}

/// The seed has served: whoever is not told yet joins it all the same. An order to join that is not
/// carried out stays: its member needs it whenever it comes up, and nothing is lost by it.
fn joining(there: &RecoveryCluster<'_>, removal: ClaimRemoval) -> WindUp {
    if let Some(deletion) = deletions(there, removal).next() {
        return WindUp::Delete(deletion);
    }
    let mut instructions = BTreeMap::new();
    let mut is_replacing = false;
    for (name, objects) in there.resources {
        let Some(instruction) = objects.instruction_of(there.task) else {
            continue;
        };
        let done = objects.answer(there.task) == Some(&OrderProgress::Done);
        if objects.founds(there.task).is_some() || (instruction.order == Order::Join && done) {
            instructions.insert(name.clone(), None);
        } else if instruction.order == Order::Hold && objects.is_being_replaced(there.task) {
            is_replacing = true;
        } else if instruction.order == Order::Hold {
            let join = Instruction::new(there.task, Order::Join);
            instructions.insert(name.clone(), Some(join));
        }
    }
    if !instructions.is_empty() {
        return WindUp::Instruct(instructions);
    }
    let awaited = awaited_replacement(there, removal).filter(|_| is_replacing);
    awaited.map_or(WindUp::Done, WindUp::Wait)
}

fn founding(there: &RecoveryCluster<'_>, seed: &MemberName, objects: &MemberResources) -> WindUp {
    if let Some(revision) = seeded(there, seed, objects) {
        return WindUp::Record(Box::new(result(there, seed, objects, revision, None)));
    }
    let answer = objects.answer(there.task);
    if answer == Some(&OrderProgress::Done) {
        return WindUp::Wait(format!("{seed} to serve"));
    }
    let Some(instruction) = objects.instruction_of(there.task) else {
        return release(there);
    };
    if instruction.revokes.is_none() {
        let revoking =
            Instruction::revoking(there.task, instruction.order, uid(objects.pod.as_ref()));
        return WindUp::Instruct(BTreeMap::from([(seed.clone(), Some(revoking))]));
    }
    if let Some(deletion) = deletion(there.task, seed, objects) {
        return WindUp::Delete(deletion);
    }
    if objects.is_stopping(there.task) {
        return WindUp::Wait(format!("the pod of {seed} to stop"));
    }
    match answer {
        Some(OrderProgress::Holds { .. }) => release(there),
        Some(OrderProgress::Failed { why }) => {
            WindUp::Wait(format!("{seed}, which cannot start: {why}"))
        }
        Some(OrderProgress::Done) | None => WindUp::Wait(format!(
            "{seed} to say whether it has begun the cluster anew"
        )),
    }
}

/// All start as they were.
fn release(there: &RecoveryCluster<'_>) -> WindUp {
    let instruction = |objects: &MemberResources| objects.instruction_of(there.task).is_some();
    let all = there
        .resources
        .iter()
        .filter(|(_, objects)| instruction(objects));
    let nothing: BTreeMap<_, _> = all.map(|(name, _)| (name.clone(), None)).collect();
    if nothing.is_empty() {
        WindUp::Done
    } else {
        WindUp::Instruct(nothing)
    }
}

impl fmt::Display for WindUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Instruct(all) => super::fmt_instructions(f, all),
            Self::Delete(deletion) => fmt::Display::fmt(deletion, f),
            Self::Record(result) => super::records(f, result),
            Self::Wait(what) => write!(f, "Waits for {what}"),
            Self::Done => f.write_str("Nothing is left of it"),
        }
    }
}

#[cfg(test)]
mod tests;
