//! Decides the next step of a member replacement.
//!
//! The task records the member ID, the pod UID and the PVC UID. It then removes the member from etcd, and deletes the
//! pod and the PVC. The StatefulSet recreates both, and the sidecar joins as any unlisted member does.
//!
//! No instruction is left for the sidecar, so the task can be deleted after any step. In return, the old pod may rejoin
//! on the old volume while the operator is down; that member is then removed too. `model` searches the interleavings.

mod blocker;
#[cfg(test)]
mod model;
mod observed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use druid_api::{ReplaceMember, ReplacementResult, TaskResult, names};
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::size::MAX_ALLOWANCE;

use super::ClaimRemoval;
use super::policy::{Policy, Requirement, Timed, seconds};
use crate::arbiter::Activity;
pub use blocker::ReplacementBlocker;
pub use observed::{
    Comparison, Health, MemberClaim, MemberPod, Observed, Peer, PodPhase, VersionLimit,
};

pub(super) const POLICY: Policy = Policy {
    activity: Activity::Replacement,
    requires: &[Requirement::Pods],
};

pub(super) fn parse(config: &ReplaceMember) -> Timed<String> {
    let limit = seconds(config.timeout_seconds, 900) + MAX_ALLOWANCE.try_into().unwrap_or_default();
    (config.member.clone(), limit)
}

#[derive(Clone, Copy, Debug)]
pub struct ReplacementInputs<'a> {
    pub seen: &'a Observed,
    /// What the task's status has recorded. `None` until the task is admitted.
    pub pinned: Option<&'a ReplacementResult>,
    /// A recent result of [`Step::Compare`].
    pub comparison: Option<&'a Comparison>,
    pub claim_removal: ClaimRemoval,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Compare the data of these members.
    Compare(BTreeMap<MemberName, MemberId>),
    /// Write this to the task's status.
    Pin(ReplacementResult),
    MoveLeader {
        from: MemberName,
        to: MemberId,
    },
    Remove {
        id: MemberId,
        through: MemberName,
    },
    /// Delete the observed pod, and then the observed PVC. In the other order, an interruption could leave a member
    /// running on a PVC that disappears at its next restart.
    Delete {
        pod: bool,
        claim: bool,
    },
    /// Delete the observed pod without waiting for its kubelet. Its etcd may still run, but is no longer a member.
    ForceDeletePod,
    /// Disarm the CORRUPT alarm that names the member `id`.
    Disarm {
        id: MemberId,
        through: MemberName,
    },
    Wait(String),
    /// Another member keeps the new member from joining. If that lasts, end with this result, so that the next task can
    /// replace that member.
    Defer(ReplacementResult),
    Finished(ReplacementResult),
}

type Decision = Result<Step, ReplacementBlocker>;

/// Returns the next step.
///
/// # Errors
/// Returns what blocks the replacement.
pub fn decide(inputs: &ReplacementInputs<'_>) -> Decision {
    let seen = inputs.seen;
    let peers = match &seen.peers {
        Answered::Known(peers) => peers,
        Answered::Unknown(why) => return Err(ReplacementBlocker::MembersUnknown(why.clone())),
    };
    let round = Round {
        inputs,
        peers,
        listed: peers.iter().find(|it| it.name == seen.member),
    };
    let Some(pinned) = inputs.pinned else {
        return round.admit();
    };
    round
        .remove_old_member(pinned)
        .or_else(|| round.delete_old_objects(pinned))
        .or_else(|| round.disarm())
        .unwrap_or_else(|| round.await_new_member(pinned))
}

struct Round<'a> {
    inputs: &'a ReplacementInputs<'a>,
    peers: &'a [Peer],
    /// The entry with the member's name: the old member or the new one.
    listed: Option<&'a Peer>,
}

impl Round<'_> {
    fn others(&self) -> impl Iterator<Item = &Peer> + Clone {
        self.peers
            .iter()
            .filter(|it| it.name != self.inputs.seen.member)
    }

    fn quorum(&self) -> usize {
        self.peers.iter().filter(|it| !it.learner).count() / 2 + 1
    }

    fn old_claim(&self, pinned: &ReplacementResult) -> Option<&MemberClaim> {
        let claim = self.inputs.seen.claim.as_ref();
        claim.filter(|it| Some(&it.uid) == pinned.old_claim_uid.as_ref())
    }

    /// Returns the old PVC if it is going to be deleted. Without the RBAC permission, an administrator decides that.
    fn discarded_claim(&self, pinned: &ReplacementResult) -> Option<&MemberClaim> {
        let deletes = self.inputs.claim_removal == ClaimRemoval::Automatic;
        self.old_claim(pinned).filter(|it| deletes || it.deleting)
    }

    /// Returns whether the member's volume is gone or going, so that a listed member cannot be the replacement.
    fn loses_volume(&self, pinned: &ReplacementResult) -> bool {
        self.inputs.seen.claim.is_none() || self.discarded_claim(pinned).is_some()
    }

    fn admit(&self) -> Decision {
        let seen = self.inputs.seen;
        if seen.claim.as_ref().is_some_and(|it| it.is_newer_than_task) {
            return Err(ReplacementBlocker::AlreadyReplaced(seen.member.clone()));
        }
        self.if_dispensable(|_, _| {
            Step::Pin(ReplacementResult {
                member: seen.member.0.clone(),
                old_member_id: self.listed.map(|it| it.id.to_string()),
                old_pod_uid: seen.pod.as_ref().map(|it| it.uid.clone()),
                old_claim_uid: seen.claim.as_ref().map(|it| it.uid.clone()),
                ..ReplacementResult::default()
            })
        })
    }

    /// Removes the pinned member, or a member that has rejoined on the old volume. The leader sends the new member its
    /// database, so a leader with different data hands over too.
    fn remove_old_member(&self, pinned: &ReplacementResult) -> Option<Decision> {
        let id = self.listed?.id;
        if pinned.old_member_id != Some(id.to_string()) && !self.loses_volume(pinned) {
            return None;
        }
        Some(self.under_agreeing_leader(|through| Step::Remove { id, through }))
    }

    /// Deletes the pod and the PVC, but never those of a listed member.
    fn delete_old_objects(&self, pinned: &ReplacementResult) -> Option<Decision> {
        if self.listed.is_some() {
            return None;
        }
        let seen = self.inputs.seen;
        let discarded = self.discarded_claim(pinned);
        let loses_volume = self.loses_volume(pinned);
        let is_old = |pod: &MemberPod| {
            Some(&pod.uid) == pinned.old_pod_uid.as_ref() && self.old_claim(pinned).is_some()
        };
        let pod = seen.pod.as_ref().is_some_and(|pod| match pod.phase {
            PodPhase::Scheduled => is_old(pod) || loses_volume,
            // The old pod may have an outdated template. A pod that the StatefulSet created beside the old PVC gets no
            // new PVC before Kubernetes 1.27, and later only at the next sync.
            PodPhase::Unscheduled => is_old(pod) || seen.claim.is_none(),
            PodPhase::Terminating | PodPhase::Stuck => false,
        });
        let claim = discarded.is_some_and(|it| !it.deleting);
        if pod || claim {
            return Some(self.under_agreeing_leader(|_| Step::Delete { pod, claim }));
        }
        // If the volume were kept, two pods could mount it.
        let is_stuck = seen.pod.as_ref()?.phase == PodPhase::Stuck;
        (is_stuck && loses_volume).then_some(Ok(Step::ForceDeletePod))
    }

    /// Disarms a CORRUPT alarm once all remaining members have identical data. The member that the alarm names proves
    /// nothing, because a diverged leader accuses its followers.
    fn disarm(&self) -> Option<Decision> {
        let id = *self.inputs.seen.corrupt.first()?;
        let through = self.others().next()?.name.clone();
        if !self.others().all(Peer::serves) {
            return None;
        }
        match self.agreeing(self.peers.iter()) {
            Ok(agreeing) => {
                let mut serving = self.peers.iter().filter(|it| it.serves());
                let all_agree = serving.all(|it| agreeing.contains(&it.id));
                all_agree.then_some(Ok(Step::Disarm { id, through }))
            }
            Err(decision) => Some(*decision),
        }
    }

    fn await_new_member(&self, pinned: &ReplacementResult) -> Decision {
        let mut result = ReplacementResult {
            volume_kept: self.old_claim(pinned).map(|_| true),
            ..pinned.clone()
        };
        let is_discarding = self.discarded_claim(pinned).is_some();
        if self.inputs.seen.version_limit == Some(VersionLimit::Exceeded)
            && !is_discarding
            && !self.listed.is_some_and(Peer::responds)
        {
            return Ok(Step::Finished(result));
        }
        let Some(new) = self.listed else {
            // etcd adds no member while a voter is disconnected or another learner exists. During a move, a member
            // with data assumes that the end of the move has removed it.
            let has_data = result.volume_kept.is_some();
            let blocker = self
                .others()
                .find(|it| !it.responds() || !it.is_configured && has_data);
            result.join_blocked_by = blocker.map(|it| it.name.0.clone());
            return Ok(if blocker.is_some() && !is_discarding {
                Step::Defer(result)
            } else {
                Step::Wait(self.awaited(pinned))
            });
        };
        if !new.serves() {
            return Ok(Step::Wait(format!(
                "the new member {} to catch up",
                new.name
            )));
        }
        match self.agreeing(self.peers.iter()) {
            Ok(agreeing) if agreeing.contains(&new.id) && agreeing.len() >= self.quorum() => {
                result.new_member_id = Some(new.id.to_string());
                Ok(Step::Finished(result))
            }
            Ok(_) if self.peers.iter().filter(|it| it.serves()).count() < self.quorum() => {
                Err(self.no_quorum())
            }
            Ok(_) => Err(ReplacementBlocker::NewMemberDiffers),
            Err(decision) => *decision,
        }
    }

    fn awaited(&self, pinned: &ReplacementResult) -> String {
        let seen = self.inputs.seen;
        let pod = seen.pod.as_ref().map(|it| (&it.name, it.phase));
        match (self.old_claim(pinned), pod) {
            (Some(claim), _) if !claim.deleting => format!(
                "{} to rejoin on its old volume, because the operator may not delete PVCs; if the volume or its node \
                 is lost, run kubectl delete pvc {} --wait=false (the webhook requires the annotation {} on the Etcd)",
                seen.member,
                claim.name,
                names::DISABLE_PROTECTION
            ),
            (_, Some((pod, PodPhase::Terminating | PodPhase::Stuck))) => {
                format!("pod {pod} to terminate")
            }
            (Some(claim), _) => format!("PVC {} to be deleted", claim.name),
            (None, None) => "the StatefulSet to create a new pod".to_owned(),
            (None, Some((pod, PodPhase::Unscheduled))) => {
                format!("pod {pod} to get a node and a volume")
            }
            (None, Some((pod, PodPhase::Scheduled))) => format!("pod {pod} to join the cluster"),
        }
    }

    /// Like [`Self::if_dispensable`], but first transfers leadership to a member with the majority's data.
    fn under_agreeing_leader(&self, step: impl FnOnce(MemberName) -> Step) -> Decision {
        self.if_dispensable(|trusted, agreeing| {
            let leader = self.peers.iter().find(|it| it.health == Health::Leader);
            let must_hand_over =
                |it: &&Peer| it.name == self.inputs.seen.member || !agreeing.contains(&it.id);
            match leader.filter(must_hand_over) {
                Some(leader) => Step::MoveLeader {
                    from: leader.name.clone(),
                    to: trusted.id,
                },
                None => step(trusted.name.clone()),
            }
        })
    }

    /// Returns `step` if the other members alone are a quorum with identical data. `step` gets one of these members, and
    /// the IDs of all.
    fn if_dispensable(&self, step: impl FnOnce(&Peer, &BTreeSet<MemberId>) -> Step) -> Decision {
        let seen = self.inputs.seen;
        let serving = self.others().filter(|it| it.serves());
        if serving.clone().count() < self.quorum() {
            return Err(self.no_quorum());
        }
        if self.listed.is_some_and(Peer::serves) {
            if let Some(down) = self.others().find(|it| !it.serves()) {
                return Err(ReplacementBlocker::PeerDown(down.name.clone()));
            }
            if let Some(foreign) = self.others().find(|it| !it.is_configured) {
                return Err(ReplacementBlocker::Moving(foreign.name.clone()));
            }
        }
        if let Some(VersionLimit::Held(version)) = seen.version_limit {
            return Err(ReplacementBlocker::LastOnVersion(version));
        }
        let agreeing = match self.agreeing(self.others()) {
            Ok(agreeing) => agreeing,
            Err(decision) => return *decision,
        };
        let trusted: Vec<_> = serving.filter(|it| agreeing.contains(&it.id)).collect();
        match trusted.first() {
            Some(first) if trusted.len() >= self.quorum() => Ok(step(first, agreeing)),
            Some(_) | None => Err(ReplacementBlocker::NoAgreement),
        }
    }

    fn no_quorum(&self) -> ReplacementBlocker {
        ReplacementBlocker::NoQuorum {
            serving: self.others().filter(|it| it.serves()).count(),
            needed: self.quorum(),
            down: self
                .others()
                .filter(|it| !it.serves())
                .map(Peer::problem)
                .collect(),
        }
    }

    /// Returns the largest group with identical data among the serving `members`, or the decision if it is unknown.
    fn agreeing<'p>(
        &self,
        members: impl Iterator<Item = &'p Peer>,
    ) -> Result<&BTreeSet<MemberId>, Box<Decision>> {
        let serving = members.filter(|it| it.serves());
        let serving: BTreeMap<_, _> = serving.map(|it| (it.name.clone(), it.id)).collect();
        let is_current = |it: &&Comparison| it.compared == serving.values().copied().collect();
        match self
            .inputs
            .comparison
            .filter(is_current)
            .map(|it| &it.agreeing)
        {
            None => Err(Box::new(Ok(Step::Compare(serving)))),
            Some(Answered::Unknown(why)) => Err(Box::new(Err(ReplacementBlocker::NotComparable(
                why.clone(),
            )))),
            Some(Answered::Known(agreeing)) => Ok(agreeing),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compare(_) => f.write_str("Comparing the members' data"),
            Self::Pin(pinned) => write!(f, "Recording the IDs of {}", pinned.member),
            Self::MoveLeader { from, .. } => write!(f, "Transferring leadership from {from}"),
            Self::Remove { id, .. } => write!(f, "Removing member {id} from the cluster"),
            Self::Delete { claim: false, .. } => f.write_str("Deleting the pod"),
            Self::Delete { pod: false, .. } => f.write_str("Deleting the PVC"),
            Self::Delete { .. } => f.write_str("Deleting the pod and the PVC"),
            Self::ForceDeletePod => {
                f.write_str("Force-deleting the pod, because its node does not respond")
            }
            Self::Disarm { .. } => f.write_str("Clearing the CORRUPT alarm"),
            Self::Wait(what) => write!(f, "Waiting for {what}"),
            Self::Defer(result) => {
                let blocker = result.join_blocked_by.as_deref().unwrap_or_default();
                write!(f, "Waiting for {blocker}, which blocks the join")
            }
            Self::Finished(_) => f.write_str("Finished"),
        }
    }
}

/// Summarizes a replacement.
pub fn replacement_summary(result: &TaskResult) -> String {
    let replacement = result.replacement.clone().unwrap_or_default();
    let member = &replacement.member;
    let mut parts = vec![match &replacement.join_blocked_by {
        None if replacement.new_member_id.is_none() => format!(
            "Member {member} was removed; its replacement joins on the etcd version of the other members"
        ),
        None => format!("Member {member} was replaced"),
        Some(blocker) => format!(
            "Member {member} was removed, but {blocker} blocks the join of its replacement; if {blocker} is \
             down, start or replace it; if it belongs to another Etcd, delete the PVC and the pod of {member}, or end \
             the move"
        ),
    }];
    if replacement.volume_kept == Some(true) {
        parts.push("the PVC was kept, because the operator may not delete PVCs".to_owned());
    }
    if result.cleared_alarms.is_some() {
        parts.push("alarm CORRUPT cleared".to_owned());
    }
    parts.join("; ")
}
