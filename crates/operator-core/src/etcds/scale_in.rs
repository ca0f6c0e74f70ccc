//! Decides the next step of a scale-in.
//!
//! **A scale-in keeps the quorum, and removes no member while the data of the responding voters differs.**
//!
//! # Why the invariant holds
//!
//! - Members are removed one at a time, and a voter only if a majority of the other voters is healthy.
//! - Each member is removed from etcd before its pod is deleted, so a deleted pod never counts toward the quorum. The previous
//!   spec, and with it every pod, stays in effect until [`decide`] returns [`ScaleInStep::Done`].
//! - [`RULES`] lists the preconditions of every removal. They require that the remaining members are healthy (or a
//!   majority of them; see [`RequiredHealth`]), and that all responding voters have the same data. Learners, and leaving
//!   members that do not respond, are not compared.
//!
//! A removal deletes no data. The operator deletes the PVC of a removed member only after its pod is gone, and only if the
//! retention policy requests that.
//!
//! # Races
//!
//! *The cluster or the spec changes between two steps, or the operator restarts.* No progress is stored: [`decide`] derives
//! every step from the observed cluster, and checks all preconditions again. The test module `model` searches all
//! interleavings with pod failures and spec changes.
//!
//! *A removed member restarts before its pod is deleted.* Its sidecar would add it to the cluster again. The operator
//! therefore marks the member Lease before it executes [`ScaleInStep::Remove`], and a sidecar with that mark does not join.
//! This step marks only the Etcd's own Leases, not those of a source cluster.
//!
//! *The cluster changes while a member leaves the client Service.* Every reconcile of that [wait](ServiceExit) decides again.
//!
//! *Another activity stops a member.* The [arbiter](crate::arbiter) makes the scale-in wait for that activity.
//!
//! # Moves
//!
//! A move transfers a running cluster from one Etcd, the source, to another. It uses the same decision to remove the members
//! of the source, or the Etcd's own members if the move is reversed.

mod service_exit;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use druid_upgrade::etcd::cluster::{
    Answered, DeepReads, Hashes, Listed, Observation, SnapshotWork,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::quorum::is_majority;

pub use self::service_exit::ServiceExit;
use super::pace::Pace;
use crate::arbiter::Claim;
pub use crate::status::scale_in_blocker::ScaleInBlocker;

/// The observed cluster and its desired membership.
#[derive(Clone, Debug)]
pub struct ScaleInInputs<'a> {
    /// The observation. Its `snapshot` is the snapshot before the first removal, and `deep_reads` holds the hash
    /// comparison of the responding members.
    pub observed: &'a Observation,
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
    pub requires_snapshot: bool,
    pub required_health: RequiredHealth,
}

impl ScaleInInputs<'_> {
    /// Returns whether a member may have to be removed. An unnamed member counts, because it could be in `leave`.
    fn may_be_leaving(&self, member: &Listed) -> bool {
        is_unnamed(member) || self.leave.contains(&member.name)
    }

    /// A healthy member runs, responds, votes, has a leader, is ready and has caught up.
    fn is_healthy(&self, member: &MemberName) -> bool {
        self.observed.problem(member).is_none()
    }

    /// Returns whether any responding member reports `member` as the leader.
    fn is_leader(&self, member: MemberId) -> bool {
        let mut responses = self.observed.etcd.answers();
        responses.any(|(_, status)| status.leader == member)
    }

    fn responds(&self, member: MemberId) -> bool {
        let mut responses = self.observed.etcd.answers();
        responses.any(|(_, status)| status.id == member)
    }
}

/// How many of the remaining members must be healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredHealth {
    All,
    /// For the end of a move, where one failed member must not keep the cluster dependent on both Etcds, and for a
    /// revert that frees the node of a remaining member. Also for externally managed members, where one change of the
    /// addresses can replace a failed member: etcd refuses the new member until the failed one is removed.
    Majority,
}

/// The next step of a scale-in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScaleInStep {
    /// No member remains to be removed, so the surplus pods may be deleted.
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
type Rule = fn(&ScaleInInputs<'_>, &[Listed]) -> Option<ScaleInStep>;

/// The preconditions, in order. Checks without side effects come first, and the hash comparison, which reads all data,
/// comes last.
const RULES: [Rule; 6] = [
    require_named_members,
    require_no_alarms,
    require_healthy_remaining_members,
    require_connected_remaining_members,
    require_snapshot,
    require_matching_hashes,
];

/// Returns the next step of the scale-in.
pub fn decide(inputs: &ScaleInInputs<'_>) -> ScaleInStep {
    if inputs.suspended {
        return ScaleInStep::Wait(ScaleInBlocker::Suspended);
    }
    if is_done(inputs) {
        return ScaleInStep::Done;
    }
    if let Some(blocker) = inputs.blocker {
        return ScaleInStep::Wait(match &blocker.task {
            Some(task) => ScaleInBlocker::Task(task.clone()),
            None => ScaleInBlocker::RollingUpdate,
        });
    }

    let listed = match &inputs.observed.etcd.membership {
        Answered::Unknown(why) => {
            return ScaleInStep::Wait(ScaleInBlocker::MembersUnknown(why.clone()));
        }
        Answered::Known(listed) => listed,
    };
    for rule in RULES {
        if let Some(step) = rule(inputs, listed) {
            return step;
        }
    }

    remove_next_member(inputs, listed)
}

/// Returns whether all surplus members have left the cluster for good.
///
/// Most blockers do not delay this result. Deleting the pods of removed members disrupts nothing, and an update or
/// maintenance may be waiting for those pods.
///
/// A recovery, a replacement and a restore do delay it, because they take members out of the list temporarily. A surplus
/// member could rejoin just before its pod is deleted, and would then count toward the quorum without running.
fn is_done(inputs: &ScaleInInputs<'_>) -> bool {
    let Answered::Known(listed) = &inputs.observed.etcd.membership else {
        return false;
    };

    let lists_surplus_member = listed.iter().any(|member| inputs.may_be_leaving(member));
    let members_may_rejoin = inputs
        .blocker
        .is_some_and(|blocker| blocker.activity.rejoins_members());
    !lists_surplus_member && !members_may_rejoin
}

/// Waits while a member has no name. etcd learns the name when the member first starts; until then it is unknown
/// whether the member stays or leaves.
fn require_named_members(_: &ScaleInInputs<'_>, listed: &[Listed]) -> Option<ScaleInStep> {
    let unnamed = listed.iter().find(|member| is_unnamed(member))?;
    Some(ScaleInStep::Wait(ScaleInBlocker::Nameless(unnamed.id)))
}

/// Waits while an alarm is active. Alarms need manual intervention, and after a corruption alarm any member could hold
/// the only intact copy.
fn require_no_alarms(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<ScaleInStep> {
    match &inputs.observed.etcd.alarms {
        Answered::Unknown(why) => Some(ScaleInStep::Wait(ScaleInBlocker::MembersUnknown(
            why.clone(),
        ))),
        Answered::Known(alarms) => {
            let alarm = alarms.first()?;
            Some(ScaleInStep::Wait(ScaleInBlocker::Alarm(alarm.kind)))
        }
    }
}

/// Waits until the remaining members are healthy, because they will hold the only copies of the data. A leaving member
/// may be unhealthy.
fn require_healthy_remaining_members(
    inputs: &ScaleInInputs<'_>,
    _: &[Listed],
) -> Option<ScaleInStep> {
    let healthy = inputs
        .stay
        .iter()
        .filter(|member| inputs.is_healthy(member))
        .count();
    if inputs.required_health == RequiredHealth::Majority && is_majority(healthy, inputs.stay.len())
    {
        return None;
    }

    for member in inputs.stay {
        if let Some(problem) = inputs.observed.problem(member) {
            let member = member.clone();
            return Some(ScaleInStep::Wait(ScaleInBlocker::Unhealthy {
                member,
                problem,
            }));
        }
    }
    None
}

/// Waits while two remaining members cannot reach each other, because a leaving member may be the only leader that both
/// can follow. A scale-in that tolerates a failed member is a repair, and does not wait.
fn require_connected_remaining_members(
    inputs: &ScaleInInputs<'_>,
    _: &[Listed],
) -> Option<ScaleInStep> {
    if inputs.required_health == RequiredHealth::Majority {
        return None;
    }

    let mut links = inputs.observed.etcd.blocking_links().into_iter();
    let link = links.find(|link| link.ends.iter().all(|end| inputs.stay.contains(end)))?;
    Some(ScaleInStep::Wait(if link.is_down() {
        ScaleInBlocker::LinkDown(link)
    } else {
        ScaleInBlocker::LinkSettling(link)
    }))
}

/// Takes a full snapshot before redundancy is reduced. Unlike an upgrade, a scale-in does not wait for verification.
fn require_snapshot(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<ScaleInStep> {
    if !inputs.requires_snapshot {
        return None;
    }

    let name = inputs.observed.snapshot_name.clone();
    match &inputs.observed.snapshot {
        SnapshotWork::Taken | SnapshotWork::Verifying | SnapshotWork::Verified { .. } => None,
        SnapshotWork::Absent => Some(ScaleInStep::TakeSnapshot),
        SnapshotWork::Queued(_) | SnapshotWork::Taking => {
            Some(ScaleInStep::Wait(ScaleInBlocker::SnapshotTaking(name)))
        }
        SnapshotWork::Rejected(why) | SnapshotWork::Failed(why) | SnapshotWork::Damaged(why) => {
            let why = why.clone();
            Some(ScaleInStep::Wait(ScaleInBlocker::SnapshotFailed {
                name,
                why,
            }))
        }
    }
}

/// Requires identical data on all responding voters. After a removal, too few copies may remain to determine which is
/// correct.
fn require_matching_hashes(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<ScaleInStep> {
    match &inputs.observed.deep_reads {
        DeepReads::Data(Hashes::Equal { .. }) => None,
        DeepReads::Data(Hashes::Different { revision, .. }) => {
            Some(ScaleInStep::Wait(ScaleInBlocker::DataDiffers(*revision)))
        }
        DeepReads::Data(Hashes::Unknown(why)) => Some(ScaleInStep::Wait(
            ScaleInBlocker::NotComparable(why.clone()),
        )),
        DeepReads::Comparing(progress) => Some(ScaleInStep::Wait(ScaleInBlocker::Comparing(
            progress.clone(),
        ))),
        DeepReads::Nothing | DeepReads::Preflight(_) | DeepReads::Member { .. } => {
            Some(ScaleInStep::Compare)
        }
    }
}

/// Selects the member to remove, and checks the two preconditions that depend on that member.
fn remove_next_member(inputs: &ScaleInInputs<'_>, listed: &[Listed]) -> ScaleInStep {
    let next = listed
        .iter()
        .filter(|member| inputs.may_be_leaving(member))
        .min_by_key(|member| RemovalOrder::new(inputs, member));
    let Some(member) = next else {
        return ScaleInStep::Done;
    };

    if let Some(step) = require_leadership_transfer(inputs, member) {
        return step;
    }
    if let Some(step) = require_quorum_without(inputs, listed, member) {
        return step;
    }
    ScaleInStep::Remove(member.clone())
}

/// Sorts the leaving members: learners first, then unhealthy voters, then healthy followers, and the leader last. The fields
/// are compared in order, and `false` comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RemovalOrder<'a> {
    is_leader: bool,
    /// The removal of a learner does not affect the quorum.
    is_voter: bool,
    /// An unhealthy voter counts toward the size of the quorum, but may not help to reach it.
    is_healthy: bool,
    /// Ties are broken by descending name.
    name: Reverse<&'a MemberName>,
}

impl<'a> RemovalOrder<'a> {
    fn new(inputs: &ScaleInInputs<'_>, member: &'a Listed) -> Self {
        Self {
            is_leader: inputs.is_leader(member.id),
            is_voter: !member.learner,
            is_healthy: inputs.is_healthy(&member.name),
            name: Reverse(&member.name),
        }
    }
}

/// Transfers the leadership of a leaving member to the first healthy remaining member. Removing the leader would block writes
/// until the next election.
fn require_leadership_transfer(
    inputs: &ScaleInInputs<'_>,
    leaving: &Listed,
) -> Option<ScaleInStep> {
    if !inputs.is_leader(leaving.id) {
        return None;
    }
    let successor = inputs
        .stay
        .iter()
        .find(|member| inputs.is_healthy(member))?;

    // Only the leader can transfer leadership.
    if !inputs.responds(leaving.id) {
        let why = format!("the operator cannot reach the leader, {}", leaving.name);
        return Some(ScaleInStep::Wait(ScaleInBlocker::MembersUnknown(why)));
    }

    Some(ScaleInStep::MoveLeader {
        from: leaving.name.clone(),
        to: successor.clone(),
    })
}

/// Removes a voter only if a majority of the other voters is healthy. Healthy remaining members do not imply that, because
/// the other voters include members that leave later, and members that this Etcd does not manage.
fn require_quorum_without(
    inputs: &ScaleInInputs<'_>,
    listed: &[Listed],
    leaving: &Listed,
) -> Option<ScaleInStep> {
    if leaving.learner {
        return None;
    }

    let other_voters = listed
        .iter()
        .filter(|member| !member.learner && member.id != leaving.id);
    let voters = other_voters.clone().count();
    let healthy = other_voters
        .filter(|voter| inputs.is_healthy(&voter.name))
        .count();
    if is_majority(healthy, voters) {
        return None;
    }

    Some(ScaleInStep::Wait(ScaleInBlocker::Quorum {
        member: leaving.name.clone(),
        serve: healthy,
        voters,
    }))
}

fn is_unnamed(member: &Listed) -> bool {
    member.name.0.is_empty()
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
            | Self::LinkDown(_)
            | Self::LinkSettling(_)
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
