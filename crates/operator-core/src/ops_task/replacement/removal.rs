//! The destructive steps of a replacement: remove the old member from etcd, and then delete its pod and its PVC.

use druid_api::ReplacementResult;

use super::safety::Clearance;
use super::{MemberPvc, PodPhase, PvcRemoval, Replacement, ReplacementBlocker, Step};

impl Replacement<'_> {
    /// Removes the listed member, unless it is the new one.
    ///
    /// The old pod outlives the removal, for example while the operator is down. Its sidecar then finds its member unlisted,
    /// and joins again with a new ID. That member is about to lose its volume, so it is removed too.
    pub(super) fn remove_old_member(
        &self,
        pinned: &ReplacementResult,
    ) -> Result<Option<Step>, ReplacementBlocker> {
        let Some(listed) = self.listed_member() else {
            return Ok(None);
        };
        let has_pinned_id = pinned.old_member_id == Some(listed.id.to_string());
        if !has_pinned_id && !self.loses_volume(pinned) {
            return Ok(None);
        }

        Ok(Some(match self.clearance()? {
            Clearance::After(step) => step,
            Clearance::Granted { through } => Step::Remove {
                id: listed.id,
                through,
            },
        }))
    }

    /// Deletes the pod and the PVC, unless the last observation lists the member: a voter must not lose its raft log. If the
    /// old pod rejoins after that observation, its new member loses the volume, and must be removed too.
    pub(super) fn delete_old_objects(
        &self,
        pinned: &ReplacementResult,
    ) -> Result<Option<Step>, ReplacementBlocker> {
        if self.listed_member().is_some() {
            return Ok(None);
        }

        let pod = self.must_delete_pod(pinned);
        let pvc = self.must_delete_pvc(pinned);
        if pod || pvc {
            return Ok(Some(match self.clearance()? {
                Clearance::After(step) => step,
                Clearance::Granted { .. } => Step::Delete { pod, pvc },
            }));
        }

        // This step only completes deletions that have already been requested, so it needs no clearance.
        if self.must_force_delete_pod(pinned) {
            return Ok(Some(Step::ForceDeletePod));
        }
        Ok(None)
    }

    /// The StatefulSet can recreate the pod before the old PVC is gone, so a successor of the pinned pod may have to be
    /// deleted too. No pod is deleted once a new PVC exists.
    fn must_delete_pod(&self, pinned: &ReplacementResult) -> bool {
        let Some(pod) = &self.observed.pod else {
            return false;
        };
        let has_pinned_uid = pinned.old_pod_uid.as_ref() == Some(&pod.uid);
        let is_old_pod = has_pinned_uid && self.old_pvc(pinned).is_some();

        match pod.phase {
            // Kubernetes keeps a deleted PVC for as long as a scheduled pod uses it.
            PodPhase::Scheduled => is_old_pod || self.loses_volume(pinned),
            // The old pod may have an outdated template. A pod that the StatefulSet created beside the old PVC gets no
            // new PVC before Kubernetes 1.27, and later only at the next sync.
            PodPhase::Unscheduled => is_old_pod || self.observed.pvc.is_none(),
            PodPhase::Terminating | PodPhase::Stuck => false,
        }
    }

    fn must_delete_pvc(&self, pinned: &ReplacementResult) -> bool {
        self.discarded_pvc(pinned).is_some_and(|pvc| !pvc.deleting)
    }

    /// The pod on a lost node never finishes terminating. Its containers may still run, so if the volume were kept, two pods
    /// could mount it.
    fn must_force_delete_pod(&self, pinned: &ReplacementResult) -> bool {
        let pod = self.observed.pod.as_ref();
        let is_stuck = pod.is_some_and(|pod| pod.phase == PodPhase::Stuck);
        is_stuck && self.loses_volume(pinned)
    }

    /// Returns the pinned PVC, while it exists.
    pub(super) fn old_pvc(&self, pinned: &ReplacementResult) -> Option<&MemberPvc> {
        let pinned_uid = pinned.old_claim_uid.as_ref()?;
        self.observed
            .pvc
            .as_ref()
            .filter(|pvc| pvc.uid == *pinned_uid)
    }

    /// Returns the pinned PVC if it is going to be deleted. Without the RBAC permission, an administrator decides that.
    pub(super) fn discarded_pvc(&self, pinned: &ReplacementResult) -> Option<&MemberPvc> {
        let pvc = self.old_pvc(pinned)?;
        let is_discarded = self.pvc_removal == PvcRemoval::Automatic || pvc.deleting;
        is_discarded.then_some(pvc)
    }

    /// Returns whether the member has no PVC, or one that is going to be deleted. Neither a listed member nor a scheduled
    /// pod can then be the new one.
    fn loses_volume(&self, pinned: &ReplacementResult) -> bool {
        self.observed.pvc.is_none() || self.discarded_pvc(pinned).is_some()
    }
}
