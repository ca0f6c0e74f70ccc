//! Replaces one member: removes it from etcd, and deletes its pod and its PVC. The StatefulSet recreates both, and the new
//! sidecar joins the cluster as any unlisted member does.
//!
//! # Invariant
//!
//! A replacement removes the member and deletes its PVC only while the other members alone are a quorum with identical
//! data. It never removes the member on the new volume, and never deletes the new PVC.
//!
//! The first part holds because the checks in [`safety`] run at the admission, and again before each of these steps. Only the
//! comparison of the data is reused, while the member IDs and the CORRUPT alarms stay the same. It lasts between a minute
//! and an hour, depending on how long it took, even if a member restarts in that time.
//!
//! The second part holds because the admission *pins* the member ID, the pod UID and the PVC UID: it records them in the
//! task's status before anything is changed. The successors have the same names but other IDs, so any operator process can
//! distinguish them.
//!
//! # Interruptions
//!
//! The task leaves no instruction for the sidecar, so it can be deleted after any step. In return, the old pod may rejoin
//! on the old volume before it is deleted; [`removal`] then removes that member too. The tests in `model` search these
//! interleavings.
//!
//! An operator without the RBAC permission to delete PVCs removes the member and deletes only its pod. The member then
//! joins again on its old volume, unless an administrator deletes the PVC.

mod blocker;
mod completion;
#[cfg(test)]
mod model;
mod observed;
mod removal;
mod safety;
mod step;
#[cfg(test)]
mod tests;

use druid_api::{ReplaceMember, ReplacementResult};
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::size::MAX_ALLOWANCE;

use super::PvcRemoval;
use super::policy::{Policy, Requirement, Timed, seconds};
use crate::arbiter::Activity;
pub use blocker::ReplacementBlocker;
pub use observed::{
    Comparison, Health, MemberPod, MemberPvc, Observed, Peer, PodPhase, VersionLimit,
};
use safety::DataCheck;
pub use step::{Step, missing_snapshot_warning, replacement_summary};

const DEFAULT_TIMEOUT_SECONDS: i64 = 900;

pub(super) const POLICY: Policy = Policy {
    activity: Activity::Replacement,
    requires: &[Requirement::Pods],
};

pub(super) fn parse(config: &ReplaceMember) -> Timed<String> {
    let timeout = seconds(config.timeout_seconds, DEFAULT_TIMEOUT_SECONDS);
    let size_allowance = MAX_ALLOWANCE.try_into().unwrap_or_default();
    (config.member.clone(), timeout + size_allowance)
}

#[derive(Clone, Copy, Debug)]
pub struct ReplacementInputs<'a> {
    pub observed: &'a Observed,
    /// What the task's status has recorded. `None` until the task is admitted.
    pub pinned: Option<&'a ReplacementResult>,
    /// The last result of [`Step::Compare`], which can be up to an hour old.
    pub comparison: Option<&'a Comparison>,
    pub pvc_removal: PvcRemoval,
}

type Decision = Result<Step, ReplacementBlocker>;

/// Returns the next step.
///
/// # Errors
/// Returns what blocks the replacement.
pub fn decide(inputs: &ReplacementInputs<'_>) -> Decision {
    let replacement = Replacement::from_inputs(inputs)?;
    let Some(pinned) = inputs.pinned else {
        return replacement.admit();
    };

    if let Some(step) = replacement.remove_old_member(pinned)? {
        return Ok(step);
    }
    if let Some(step) = replacement.delete_old_objects(pinned)? {
        return Ok(step);
    }
    if let Some(step) = replacement.disarm_corrupt_alarm()? {
        return Ok(step);
    }
    replacement.await_new_member(pinned)
}

/// The basis of one decision, for which etcd's member list is known.
struct Replacement<'a> {
    observed: &'a Observed,
    member_list: &'a [Peer],
    comparison: Option<&'a Comparison>,
    pvc_removal: PvcRemoval,
}

impl<'a> Replacement<'a> {
    fn from_inputs(inputs: &ReplacementInputs<'a>) -> Result<Self, ReplacementBlocker> {
        match &inputs.observed.peers {
            Answered::Known(member_list) => Ok(Self {
                observed: inputs.observed,
                member_list,
                comparison: inputs.comparison,
                pvc_removal: inputs.pvc_removal,
            }),
            Answered::Unknown(why) => Err(ReplacementBlocker::MembersUnknown(why.clone())),
        }
    }

    /// Checks that the cluster can lose the member, and pins the member and its objects.
    fn admit(&self) -> Decision {
        let Observed {
            member, pod, pvc, ..
        } = self.observed;

        // Two tasks for one member run in turn. The second must not delete the volume that the first has provided.
        if pvc.as_ref().is_some_and(|pvc| pvc.is_newer_than_task) {
            return Err(ReplacementBlocker::AlreadyReplaced(member.clone()));
        }

        if let DataCheck::Due(members) = self.require_dispensable_member()? {
            return Ok(Step::Compare(members));
        }

        Ok(Step::Pin(ReplacementResult {
            member: member.0.clone(),
            old_member_id: self.listed_member().map(|listed| listed.id.to_string()),
            old_pod_uid: pod.as_ref().map(|pod| pod.uid.clone()),
            old_claim_uid: pvc.as_ref().map(|pvc| pvc.uid.clone()),
            ..ReplacementResult::default()
        }))
    }

    /// Returns the entry of the member list that has the replaced member's name: the old member or the new one.
    fn listed_member(&self) -> Option<&Peer> {
        self.member_list
            .iter()
            .find(|peer| peer.name == self.observed.member)
    }

    fn other_members(&self) -> impl Iterator<Item = &Peer> {
        self.member_list
            .iter()
            .filter(|peer| peer.name != self.observed.member)
    }
}
