//! The start rules that follow the operator's orders in the member Lease. [`crate::recovery`] has the protocol.
//!
//! A recovery or a restore task puts the members on *hold*, which keeps etcd stopped. It then orders one member, the *seed*,
//! to create a single-member cluster, and the others to join that cluster.

use std::time::Duration;

use super::decision::{Action, Decision, Refusal, Wait};
use super::inputs::{LeaseInstruction, Probe, StartInputs};
use super::rule::{NEXT_RULE, RuleResult, refuse, wait};
use crate::membership::MembershipStatus;
use crate::recovery::{Instruction, InstructionAction, Order, OrderProgress};

/// Whether the volume records that an order was started before.
#[derive(Clone, Copy)]
enum Attempt {
    First,
    Resumed,
}

/// Keeps the source of a finished move stopped, even if it is ordered to restore or to join.
pub(super) fn stay_retired(inputs: &StartInputs) -> RuleResult {
    // A hold also keeps the member stopped, and reports its data to the recovery.
    let is_ordered_to_hold = inputs.ordered_action() == Some(InstructionAction::Hold);

    if inputs.sharing.is_retired && !is_ordered_to_hold {
        return wait(Wait::Retired);
    }
    NEXT_RULE
}

/// Follows the instruction of a recovery, regardless of the state of the data.
///
/// An unreadable Lease stops the member here only if the volume records a hold or an interrupted order. Otherwise a
/// member with data must be able to start without the API server, which may itself depend on this etcd.
///
/// Such a member can miss an order to join, and start on data that the recovery has replaced. [`crate::fence`] stops it
/// afterwards.
pub(super) fn follow_recovery_order(inputs: &StartInputs) -> RuleResult {
    match &inputs.instruction {
        LeaseInstruction::Order(instruction) => follow_instruction(inputs, instruction),
        LeaseInstruction::Unknown(why) | LeaseInstruction::Malformed { why, .. } => {
            if volume_records_unfinished_recovery(inputs) {
                wait(Wait::HoldUnverified { why: why.clone() })
            } else {
                NEXT_RULE
            }
        }
        // A leaving member counts toward quorum until it is removed, so it starts like any other member.
        LeaseInstruction::Nothing | LeaseInstruction::Leave | LeaseInstruction::KeepVolumes(_) => {
            NEXT_RULE
        }
    }
}

fn volume_records_unfinished_recovery(inputs: &StartInputs) -> bool {
    let has_interrupted_order = inputs
        .order_record
        .as_ref()
        .is_some_and(|record| record.is_incomplete);
    inputs.is_on_hold || has_interrupted_order
}

fn follow_instruction(inputs: &StartInputs, instruction: &Instruction) -> RuleResult {
    let (order, attempt) = match instruction.follow(inputs.order_record.as_ref()) {
        // An order takes effect once per volume, so a later restart is a normal start.
        InstructionAction::Done => return NEXT_RULE,
        InstructionAction::Hold => (Order::Hold, Attempt::First),
        InstructionAction::Execute(order) => (order, Attempt::First),
        InstructionAction::Resume(order) => (order, Attempt::Resumed),
    };

    match order {
        Order::Hold => wait(Wait::Held {
            task: instruction.task.clone(),
        }),
        Order::Alone => seed_cluster(inputs, order, Action::Alone, attempt),
        Order::Restore | Order::Rewind | Order::Fork => {
            seed_cluster(inputs, order, Action::Restore, attempt)
        }
        Order::Join => join_recovered_cluster(inputs),
    }
}

/// Creates a single-member cluster, but only while no cluster responds.
///
/// The old cluster can regain its quorum after the operator has written the order. A second cluster next to it would cause
/// a split brain, so the member ignores the order and starts normally. If an interrupted attempt may already have changed
/// the data, the member cannot return to the old cluster either.
fn seed_cluster(
    inputs: &StartInputs,
    order: Order,
    action: Action,
    attempt: Attempt,
) -> RuleResult {
    if inputs.cluster == MembershipStatus::NotYet {
        return Err(Probe::Cluster);
    }
    if inputs.cluster == MembershipStatus::Silent {
        return obey(order, action);
    }

    match attempt {
        Attempt::First => NEXT_RULE,
        Attempt::Resumed => refuse(Refusal::InterruptedRecovery),
    }
}

/// Joins the seed's cluster. The recovery has superseded the local data, so data with other IDs is no reason to refuse.
fn join_recovered_cluster(inputs: &StartInputs) -> RuleResult {
    let action = match inputs.cluster {
        MembershipStatus::NotYet => return Err(Probe::Cluster),
        MembershipStatus::Silent => return wait(Wait::NoClusterToJoin),
        MembershipStatus::Taken => return refuse(Refusal::NameTaken),
        MembershipStatus::NotListed | MembershipStatus::OtherCluster => Action::Join,
        MembershipStatus::Added => Action::Follow,
        MembershipStatus::Listed
        | MembershipStatus::SetBack
        | MembershipStatus::OtherData
        | MembershipStatus::Elsewhere => Action::Rejoin,
    };
    obey(Order::Join, action)
}

fn obey(order: Order, action: Action) -> RuleResult {
    Ok(Some(Decision::Obey(order, action)))
}

/// Returns why the decision cannot execute the order, if the task should report that.
fn order_failure(decision: &Decision, waited: Duration) -> Option<String> {
    match decision {
        Decision::Refuse(refusal @ Refusal::InterruptedRecovery) => Some(refusal.to_string()),
        Decision::Wait(wait @ Wait::NoClusterToJoin) if !wait.is_expected(waited) => {
            Some(wait.to_string())
        }
        Decision::Do(_) | Decision::Obey(..) | Decision::Wait(_) | Decision::Refuse(_) => None,
    }
}

impl StartInputs {
    /// Returns what the recovery order in the Lease requires of this volume, or `None` without a readable order.
    fn ordered_action(&self) -> Option<InstructionAction> {
        let LeaseInstruction::Order(instruction) = &self.instruction else {
            return None;
        };
        Some(instruction.follow(self.order_record.as_ref()))
    }

    /// Returns the progress to report for a recovery order that `decision` does not execute, because the order is
    /// already complete or cannot be executed. The caller reports holds and executed orders itself.
    pub fn skipped_order_progress(
        &self,
        decision: &Decision,
        waited: Duration,
    ) -> Option<OrderProgress> {
        let ordered = self.ordered_action()?;

        if let Some(why) = order_failure(decision, waited) {
            return Some(OrderProgress::Failed { why });
        }

        let starts_normally = matches!(decision, Decision::Do(_));
        match ordered {
            InstructionAction::Done => Some(OrderProgress::Done),
            InstructionAction::Execute(_) if starts_normally => {
                let why = "the cluster responds, so this member stays in it".to_owned();
                Some(OrderProgress::Failed { why })
            }
            InstructionAction::Hold
            | InstructionAction::Execute(_)
            | InstructionAction::Resume(_) => None,
        }
    }
}
