//! Which member leaves a cluster that is to have fewer: [`decide`] looks at the cluster as it is and names the one
//! thing to do now. A member leaves etcd before its pod goes, so whoever is left always has a quorum. `model`
//! searches everything that can happen meanwhile.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::pace::Pace;
use crate::etcd::cluster::{Answered, DeepReads, Hashes, Listed, Observation, SnapshotWork};
use crate::etcd::member::{MemberId, MemberName};
pub use crate::operator::status::scale_in_blocker::ScaleInBlocker;

/// A cluster that is to have fewer members.
#[derive(Clone, Debug)]
pub struct ScaleInInputs<'a> {
    /// The cluster. Its `snapshot` is the one that is taken before the first member leaves, and `deep_reads` compares
    /// the data of the members that answer.
    pub seen: &'a Observation,
    /// The members that stay.
    pub stay: &'a BTreeSet<MemberName>,
    /// Those of which none may be left. Whoever is neither is somebody else's.
    pub leave: &'a BTreeSet<MemberName>,
    /// Whether somebody wants the Etcd to be left as it is.
    pub suspended: bool,
    /// The `EtcdOpsTask` that works on the members now, a recovery for example.
    pub task: Option<&'a str>,
    /// Whether an upgrade or another roll has begun to restart members and is not done.
    pub rolling: bool,
    /// Whether a snapshot is to be there first.
    pub snapshot: bool,
}

/// The one thing to do now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing: no member has to leave any more.
    Done,
    /// Nothing can be done now.
    Wait(ScaleInBlocker),
    /// Take the snapshot.
    TakeSnapshot,
    /// Compare the data of the members that answer, and decide again.
    Compare,
    /// Hand the leadership over to a member that stays.
    MoveLeader {
        /// Who leads now.
        from: MemberName,
        /// Who is to lead.
        to: MemberName,
    },
    /// Remove this member.
    Remove(Listed),
}

/// A rule decides, or leaves it to the next one.
type Rule = fn(&ScaleInInputs<'_>, &[Listed]) -> Option<Step>;

/// Every rule but the first and the last, the most cautious first.
const RULES: [Rule; 5] = [named, agreed, well, snapshotted, compared];

/// Decides. The same values always give the same decision.
pub fn decide(inputs: &ScaleInInputs<'_>) -> Step {
    if inputs.suspended {
        return Step::Wait(ScaleInBlocker::Suspended);
    }
    if let Some(task) = inputs.task {
        return Step::Wait(ScaleInBlocker::Task(task.to_owned()));
    }
    let listed = match &inputs.seen.etcd.membership {
        // Whatever a roll does: it may be waiting for a member that is wanted back, which joins once this is done.
        Answered::Known(listed) if listed.iter().all(|it| !goes(inputs, it)) => return Step::Done,
        Answered::Known(_) | Answered::Unknown(_) if inputs.rolling => {
            return Step::Wait(ScaleInBlocker::Roll);
        }
        Answered::Unknown(why) => return Step::Wait(ScaleInBlocker::MembersUnknown(why.clone())),
        Answered::Known(listed) => listed,
    };
    let decided = RULES.iter().find_map(|rule| rule(inputs, listed));
    decided.unwrap_or_else(|| next(inputs, listed))
}

/// Whether a member has to leave. One without a name has never started, and may yet be one of those.
fn goes(inputs: &ScaleInInputs<'_>, member: &Listed) -> bool {
    member.name.0.is_empty() || inputs.leave.contains(&member.name)
}

/// It is not known whose a member without a name is.
fn named(_: &ScaleInInputs<'_>, listed: &[Listed]) -> Option<Step> {
    let nameless = listed.iter().find(|it| it.name.0.is_empty())?;
    Some(Step::Wait(ScaleInBlocker::Nameless(nameless.id)))
}

/// Alarms are for a person: members that differ must all stay.
fn agreed(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    match &inputs.seen.etcd.alarms {
        Answered::Unknown(why) => Some(Step::Wait(ScaleInBlocker::MembersUnknown(why.clone()))),
        Answered::Known(alarms) => {
            let alarm = alarms.first()?;
            Some(Step::Wait(ScaleInBlocker::Alarm(alarm.kind)))
        }
    }
}

/// Whoever stays has to be well: all that is written is in their hands then.
fn well(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    let problem = |name: &MemberName| Some((name.clone(), inputs.seen.problem(name)?));
    let (member, problem) = inputs.stay.iter().find_map(problem)?;
    Some(Step::Wait(ScaleInBlocker::Unwell { member, problem }))
}

fn snapshotted(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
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

/// With fewer members there are fewer copies, and which is the right one cannot be told later.
fn compared(inputs: &ScaleInInputs<'_>, _: &[Listed]) -> Option<Step> {
    match &inputs.seen.deep_reads {
        DeepReads::Data(Hashes::Equal { .. }) => None,
        DeepReads::Data(Hashes::Different { revision, .. }) => {
            Some(Step::Wait(ScaleInBlocker::DataDiffers(*revision)))
        }
        DeepReads::Data(Hashes::Unknown(why)) => {
            Some(Step::Wait(ScaleInBlocker::NotComparable(why.clone())))
        }
        DeepReads::Nothing | DeepReads::Preflight(_) | DeepReads::Member { .. } => {
            Some(Step::Compare)
        }
    }
}

/// Who serves nobody leaves first, and the leader last. Whoever is left has a quorum of members that are well.
fn next(inputs: &ScaleInInputs<'_>, listed: &[Listed]) -> Step {
    let well = |it: &Listed| inputs.seen.problem(&it.name).is_none();
    let rank = |it: &&Listed| {
        let name = Reverse(it.name.clone());
        (leads(inputs, it.id), !it.learner, well(it), name)
    };
    let leaving = listed.iter().filter(|it| goes(inputs, it));
    let Some(member) = leaving.min_by_key(rank) else {
        return Step::Done;
    };
    if leads(inputs, member.id)
        && let Some(to) = inputs.stay.first()
    {
        // Only the leader itself can be asked for it.
        if inputs.seen.etcd.answers().all(|(_, it)| it.id != member.id) {
            return Step::Wait(ScaleInBlocker::MembersUnknown(format!(
                "{} leads, and the operator does not reach it",
                member.name
            )));
        }
        let (from, to) = (member.name.clone(), to.clone());
        return Step::MoveLeader { from, to };
    }
    let left = listed.iter().filter(|it| !it.learner && it.id != member.id);
    let left: Vec<_> = left.collect();
    let serve = left.iter().filter(|it| well(it)).count();
    if !member.learner && serve * 2 <= left.len() {
        let (member, voters) = (member.name.clone(), left.len());
        return Step::Wait(ScaleInBlocker::Quorum {
            member,
            serve,
            voters,
        });
    }
    Step::Remove(member.clone())
}

/// Whether anybody takes it for the leader.
fn leads(inputs: &ScaleInInputs<'_>, member: MemberId) -> bool {
    let mut answers = inputs.seen.etcd.answers();
    answers.any(|(_, status)| status.leader == member)
}

impl ScaleInBlocker {
    /// When to reconcile again: some take a read of all data.
    pub fn pace(&self) -> Pace {
        match self {
            Self::DataDiffers(_) => Pace::Rarely,
            Self::Suspended
            | Self::Task(_)
            | Self::Roll
            | Self::MembersUnknown(_)
            | Self::Nameless(_)
            | Self::Alarm(_)
            | Self::Unwell { .. }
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
