//! Decides the next step of a scale-in.
//!
//! Members are removed one at a time, and each is removed from etcd before its pod is deleted, so the remaining members
//! always have a quorum. No progress is stored: [`decide`] derives every step from the observed cluster. The test
//! module `model` searches all interleavings with pod failures and spec changes.
//!
//! `RULES` lists the preconditions of a removal. The previous spec stays in effect until all surplus members are
//! removed. A move uses the same decision to remove the members of the source, or the Etcd's own members if the move is
//! reversed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use druid_upgrade::etcd::cluster::{
    Answered, DeepReads, Hashes, Listed, Observation, SnapshotWork,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};

use super::pace::Pace;
use crate::arbiter::Claim;
pub use crate::status::scale_in_blocker::ScaleInBlocker;

/// The observed cluster and its desired membership.
#[derive(Clone, Debug)]
pub struct ScaleInInputs<'a> {
    /// The observation. Its `snapshot` is the snapshot before the first removal, and `deep_reads` holds the hash
    /// comparison of the responding members.
    pub seen: &'a Observation,
    /// The members that remain.
    pub stay: &'a BTreeSet<MemberName>,
    /// The members to remove. A member in neither set is not managed by this Etcd: it is never removed, but counts for
    /// quorum.
    pub leave: &'a BTreeSet<MemberName>,
    /// Whether reconciliation of the spec is suspended.
    pub suspended: bool,
    /// The activity that the arbiter makes the scale-in wait for.
    pub blocker: Option<&'a Claim>,
    /// Whether a full snapshot is required before the first removal.
    pub snapshot: bool,
    pub healthy: RequiredHealth,
}

/// How many of the remaining members must be healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredHealth {
    All,
    /// For the end of a move, where one failed member must not keep the cluster dependent on both Etcds, and for a
    /// revert that frees the node of a remaining member.
    Majority,
}

/// The next step of a scale-in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// No member remains to be removed.
    Done,
    Wait(ScaleInBlocker),
    TakeSnapshot,
    /// Compare the data hashes of the responding members, and decide again.
    Compare,
    /// Transfer leadership to a remaining member.
    MoveLeader {
        from: MemberName,
        to: MemberName,
    },
    /// Remove this member from etcd's member list.
    Remove(Listed),
}

/// A precondition for removing a member. Returns `None` if it holds, and otherwise the step to take instead.
type Rule = fn(&ScaleInInputs<'_>, &[Listed]) -> Option<Step>;

/// The preconditions, in order. Checks without side effects come first, and the hash comparison, which reads all data,
/// comes last.
const RULES: [Rule; 5] = [
    require_named_members,
    require_no_alarms,
    require_healthy_remaining_members,
    require_snapshot,
    require_matching_hashes,
];

/// Returns the next step of the scale-in.
pub fn decide(inputs: &ScaleInInputs<'_>) -> Step {
    if inputs.suspended {
        return Step::Wait(ScaleInBlocker::Suspended);
    }
    let membership = &inputs.seen.etcd.membership;
    let is_done = matches!(membership, Answered::Known(listed) if !listed.iter().any(|it| may_be_leaving(inputs, it)));
    // Deleting the pods of removed members disrupts nothing. An update or maintenance may be waiting for those pods.
    if is_done
        && inputs
            .blocker
            .is_none_or(|it| !it.activity.rejoins_members())
    {
        return Step::Done;
    }
    if let Some(blocker) = inputs.blocker {
        return Step::Wait(
            blocker
                .task
                .clone()
                .map_or(ScaleInBlocker::RollingUpdate, ScaleInBlocker::Task),
        );
    }
    let listed = match membership {
        Answered::Unknown(why) => return Step::Wait(ScaleInBlocker::MembersUnknown(why.clone())),
        Answered::Known(listed) => listed,
    };
    let decided = RULES.iter().find_map(|rule| rule(inputs, listed));
    decided.unwrap_or_else(|| remove_next_member(inputs, listed))
}

/// Returns whether a member may have to be removed. An unnamed member counts, because it could be in `leave`.
fn may_be_leaving(inputs: &ScaleInInputs<'_>, member: &Listed) -> bool {
    member.name.0.is_empty() || inputs.leave.contains(&member.name)
}

/// Waits while a member has no name. etcd learns the name when the member first starts; until then it is unknown
/// whether the member stays or leaves.
fn require_named_members(_: &ScaleInInputs<'_>, listed: &[Listed]) -> Option<Step> {
    let unnamed = listed.iter().find(|it| it.name.0.is_empty())?;
    Some(Step::Wait(ScaleInBlocker::Nameless(unnamed.id)))
}

/// Waits while an alarm is active. Alarms need manual intervention, and after a corruption alarm any member could hold
/// the only intact copy.
fn require_no_alarms(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    match &inputs.seen.etcd.alarms {
        Answered::Unknown(why) => Some(Step::Wait(ScaleInBlocker::MembersUnknown(why.clone()))),
        Answered::Known(alarms) => {
            let alarm = alarms.first()?;
            Some(Step::Wait(ScaleInBlocker::Alarm(alarm.kind)))
        }
    }
}

/// Waits until the remaining members are healthy, because they will hold the only copies of the data.
fn require_healthy_remaining_members(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    let problem = |name: &MemberName| Some((name.clone(), inputs.seen.problem(name)?));
    let unhealthy = inputs.stay.iter().filter_map(problem).count();
    if inputs.healthy == RequiredHealth::Majority && unhealthy * 2 < inputs.stay.len() {
        return None;
    }
    let (member, problem) = inputs.stay.iter().find_map(problem)?;
    Some(Step::Wait(ScaleInBlocker::Unhealthy { member, problem }))
}

/// Takes a full snapshot before redundancy is reduced. Unlike an upgrade, a scale-in does not wait for verification.
fn require_snapshot(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    if !inputs.snapshot {
        return None;
    }
    let name = inputs.seen.snapshot_name.clone();
    match &inputs.seen.snapshot {
        SnapshotWork::Taken | SnapshotWork::Verifying | SnapshotWork::Verified { .. } => None,
        SnapshotWork::Absent => Some(Step::TakeSnapshot),
        SnapshotWork::Queued(_) | SnapshotWork::Taking => {
            Some(Step::Wait(ScaleInBlocker::SnapshotTaking(name)))
        }
        SnapshotWork::Rejected(why) | SnapshotWork::Failed(why) | SnapshotWork::Damaged(why) => {
            let why = why.clone();
            Some(Step::Wait(ScaleInBlocker::SnapshotFailed { name, why }))
        }
    }
}

/// Requires identical data on all responding members. After a removal, too few copies may remain to determine which is
/// correct.
fn require_matching_hashes(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    match &inputs.seen.deep_reads {
        DeepReads::Data(Hashes::Equal { .. }) => None,
        DeepReads::Data(Hashes::Different { revision, .. }) => {
            Some(Step::Wait(ScaleInBlocker::DataDiffers(*revision)))
        }
        DeepReads::Data(Hashes::Unknown(why)) => {
            Some(Step::Wait(ScaleInBlocker::NotComparable(why.clone())))
        }
        DeepReads::Comparing(progress) => {
            Some(Step::Wait(ScaleInBlocker::Comparing(progress.clone())))
        }
        DeepReads::Nothing | DeepReads::Preflight(_) | DeepReads::Member { .. } => {
            Some(Step::Compare)
        }
    }
}

/// Selects the member to remove: learners first, then unhealthy voters, then healthy followers, and the leader last. A
/// voter is removed only if a majority of the other voters is healthy.
fn remove_next_member(inputs: &ScaleInInputs<'_>, listed: &[Listed]) -> Step {
    let is_healthy = |it: &Listed| inputs.seen.problem(&it.name).is_none();
    let removal_order = |it: &&Listed| {
        let name = Reverse(it.name.clone());
        (is_leader(inputs, it.id), !it.learner, is_healthy(it), name)
    };
    let leaving = listed.iter().filter(|it| may_be_leaving(inputs, it));
    let Some(member) = leaving.min_by_key(removal_order) else {
        return Step::Done;
    };
    if is_leader(inputs, member.id)
        && let Some(to) = inputs
            .stay
            .iter()
            .find(|it| inputs.seen.problem(it).is_none())
    {
        // Only the leader can transfer leadership.
        if inputs.seen.etcd.answers().all(|(_, it)| it.id != member.id) {
            return Step::Wait(ScaleInBlocker::MembersUnknown(format!(
                "the operator cannot reach the leader, {}",
                member.name
            )));
        }
        let (from, to) = (member.name.clone(), to.clone());
        return Step::MoveLeader { from, to };
    }
    let other_voters = listed.iter().filter(|it| !it.learner && it.id != member.id);
    let voters = other_voters.clone().count();
    let healthy = other_voters.filter(|it| is_healthy(it)).count();
    if !member.learner && healthy * 2 <= voters {
        return Step::Wait(ScaleInBlocker::Quorum {
            member: member.name.clone(),
            serve: healthy,
            voters,
        });
    }
    Step::Remove(member.clone())
}

/// Returns whether any responding member reports `member` as the leader.
fn is_leader(inputs: &ScaleInInputs<'_>, member: MemberId) -> bool {
    let mut answers = inputs.seen.etcd.answers();
    answers.any(|(_, status)| status.leader == member)
}

impl ScaleInBlocker {
    /// Returns how soon to check again. Differing data is rechecked rarely, because the comparison reads all data.
    pub fn pace(&self) -> Pace {
        match self {
            Self::DataDiffers(_) => Pace::Rarely,
            Self::Comparing(_) => Pace::Often,
            Self::Suspended
            | Self::Task(_)
            | Self::RollingUpdate
            | Self::MembersUnknown(_)
            | Self::Nameless(_)
            | Self::Alarm(_)
            | Self::Unhealthy { .. }
            | Self::Eviction(_)
            | Self::SnapshotTaking(_)
            | Self::SnapshotFailed { .. }
            | Self::NotComparable(_)
            | Self::Quorum { .. } => Pace::Seldom,
        }
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
