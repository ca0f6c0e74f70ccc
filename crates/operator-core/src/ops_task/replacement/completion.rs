//! The steps after the removal: clear a CORRUPT alarm, wait for the new member, and verify its data.

use druid_api::{ReplacementResult, names};

use super::safety::DataCheck;
use super::{Decision, Peer, PodPhase, Replacement, ReplacementBlocker, Step, VersionLimit};

impl Replacement<'_> {
    /// Disarms a CORRUPT alarm once all other members serve, and all serving members have identical data. Otherwise the
    /// alarm stays, which does not keep the task from finishing. A comparison that keeps failing does fail the task.
    ///
    /// The member that the alarm names proves nothing, because a diverged leader accuses its followers.
    pub(super) fn disarm_corrupt_alarm(&self) -> Result<Option<Step>, ReplacementBlocker> {
        let Some(&accused) = self.observed.corrupt.first() else {
            return Ok(None);
        };
        let Some(recipient) = self.other_members().next() else {
            return Ok(None);
        };

        // A member that does not serve is not compared, and may be the corrupt one.
        if !self.other_members().all(Peer::serves) {
            return Ok(None);
        }

        let agreeing = match self.largest_agreeing_group(self.serving_members())? {
            DataCheck::Due(members) => return Ok(Some(Step::Compare(members))),
            DataCheck::Done(agreeing) => agreeing,
        };
        if !self
            .serving_members()
            .all(|peer| agreeing.contains(&peer.id))
        {
            return Ok(None);
        }

        Ok(Some(Step::Disarm {
            id: accused,
            through: recipient.name.clone(),
        }))
    }

    /// Waits until the new member serves with the data of a quorum. The task ends without the new member if only another
    /// operation can let it join, but never before a discarded PVC is gone.
    pub(super) fn await_new_member(&self, pinned: &ReplacementResult) -> Decision {
        let has_old_volume = self.old_pvc(pinned).is_some();
        let may_end_early = self.discarded_pvc(pinned).is_none();
        let mut result = ReplacementResult {
            volume_kept: has_old_volume.then_some(true),
            ..pinned.clone()
        };

        if may_end_early && self.needs_upgrade_to_join() {
            return Ok(Step::Finished(result));
        }

        let Some(new_member) = self.listed_member() else {
            if may_end_early && let Some(blocker) = self.member_that_blocks_join(has_old_volume) {
                result.join_blocked_by = Some(blocker.name.0.clone());
                return Ok(Step::Defer(result));
            }
            return Ok(Step::Wait(self.awaited_before_join(pinned)));
        };

        if !new_member.serves() {
            let awaited = format!("the new member {} to catch up", new_member.name);
            return Ok(Step::Wait(awaited));
        }
        self.verify_new_member(new_member, result)
    }

    /// A pod on the old version cannot join once the cluster version has risen. The upgrade engine changes the version of
    /// new pods only after this task, so the task must not wait for the pod.
    fn needs_upgrade_to_join(&self) -> bool {
        self.observed.version_limit == Some(VersionLimit::Exceeded)
            && !self.listed_member().is_some_and(Peer::responds)
    }

    /// etcd adds no member while a voter is disconnected or another learner exists, so any member that does not respond
    /// blocks the join.
    ///
    /// A member of another Etcd blocks it if the old volume was kept: during a move, an unlisted member with data assumes
    /// that the end of the move has removed it.
    fn member_that_blocks_join(&self, has_old_volume: bool) -> Option<&Peer> {
        self.other_members()
            .find(|peer| !peer.responds() || (has_old_volume && !peer.is_configured))
    }

    /// Finishes if the new member is part of a quorum with identical data. Members outside that quorum may differ.
    fn verify_new_member(&self, new_member: &Peer, mut result: ReplacementResult) -> Decision {
        let agreeing = match self.largest_agreeing_group(self.serving_members())? {
            DataCheck::Due(members) => return Ok(Step::Compare(members)),
            DataCheck::Done(agreeing) => agreeing,
        };

        if agreeing.contains(&new_member.id) && agreeing.len() >= self.quorum_size() {
            result.new_member_id = Some(new_member.id.to_string());
            Ok(Step::Finished(result))
        } else if self.serving_members().count() < self.quorum_size() {
            Err(self.no_quorum())
        } else {
            Err(self.disagreement(ReplacementBlocker::NewMemberDiffers))
        }
    }

    /// Describes what must happen next for the new member to join.
    fn awaited_before_join(&self, pinned: &ReplacementResult) -> String {
        let pod = self.observed.pod.as_ref().map(|pod| (&pod.name, pod.phase));

        match (self.old_pvc(pinned), pod) {
            (Some(pvc), _) if !pvc.deleting => format!(
                "{} to rejoin on its old volume, because the operator may not delete PVCs; if the volume or its node \
                 is lost, run kubectl delete pvc {} --wait=false (the webhook requires the annotation {} on the Etcd)",
                self.observed.member,
                pvc.name,
                names::DISABLE_PROTECTION
            ),
            (_, Some((pod, PodPhase::Terminating | PodPhase::Stuck))) => {
                format!("pod {pod} to terminate")
            }
            (Some(pvc), _) => format!("PVC {} to be deleted", pvc.name),
            (None, None) => "the StatefulSet to create a new pod".to_owned(),
            (None, Some((pod, PodPhase::Unscheduled))) => {
                format!("pod {pod} to get a node and a volume")
            }
            (None, Some((pod, PodPhase::Scheduled))) => format!("pod {pod} to join the cluster"),
        }
    }
}
