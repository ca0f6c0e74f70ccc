//! Kubernetes can recreate any pod at any time, from the one template that all members share. These rules keep that
//! safe:
//!
//! - The template gets only checked images, except to restart a member that is already unhealthy.
//! - The template returns to the old version while an upgrade is refused, paused or held. A halt changes nothing, so the
//!   template keeps the version that it had.
//! - A member that an eviction has moved to a broken version is reverted like one that the engine restarted.

use super::refusal::Refusal;
use super::{Act, Halt, MemberPhase, MemberRestart, Phase, Round, Step, WaitReason};
use crate::etcd::cluster::{ImageCheck, Process};
use crate::etcd::member::MemberName;
use crate::etcd::member_template::TemplateHash;
use crate::etcd::version::{Direction, Version, can_join};

impl Round<'_> {
    /// Refuses the attempt if the image check has failed.
    pub(super) fn refuse_unusable_images(&mut self) -> Option<Step> {
        let ImageCheck::Failed(why) = &self.observed.images else {
            return None;
        };
        Some(Step::Refuse(vec![Refusal::ImageUnusable {
            version: self.record.to.version,
            why: why.clone(),
        }]))
    }

    /// The image check runs during the preflight and the snapshot, and must end before the template changes.
    pub(super) fn await_image_check(&mut self) -> Option<Step> {
        let ImageCheck::Pending(what) = &self.observed.images else {
            return None;
        };
        Some(self.wait(WaitReason::Preparing(what.clone())))
    }

    /// Replaces a refusal, a pause or a hold while an eviction would still upgrade a member. An upgraded member can
    /// return on the old version instead, because the member that runs that version keeps the cluster version low.
    pub(super) fn withdraw_template(&self, step: &Step) -> Option<Step> {
        let is_stopped = match step {
            Step::Refuse(_) => true,
            Step::Wait(wait) => wait.why.is_requested_pause(),
            Step::Done | Step::Observe(_) | Step::Act(_) | Step::Halt(_) => false,
        };
        let old = self.record.from.version.min(self.record.to.version);
        let is_upgrade = self.record.direction() == Direction::Upgrade
            || self.record.continues_unfinished_attempt();
        if !is_stopped
            || !is_upgrade
            || self.observed.template.version <= old
            || !self.can_read(old.minor)
        {
            return None;
        }

        let mut answers = self.observed.etcd.answers();
        let is_running = answers
            .any(|(name, status)| status.version == old && self.created_on(name) == Some(old));
        // The preflight waits for a crashing old member, which can get a corrected spec only from the old template.
        let awaits_spec = self.observed.etcd.leader().is_some()
            && self.failing_on(old).any(|(name, _)| {
                self.observed.processes[name]
                    .member_template()
                    .is_some_and(|actual| actual.template != self.observed.template.template)
            });
        (is_running || awaits_spec).then_some(Step::Act(Act::SetTemplate(old)))
    }

    /// The cluster version rises while the last old member is out of the member list, which it leaves when it is replaced
    /// or loses its volume. If that member cannot join on its version, it gets the version of the others, whatever the
    /// target, a hold or a halt. It is assumed to have no data that a preflight or a snapshot could protect.
    pub(super) fn follow_cluster_version(&mut self) -> Option<Step> {
        let etcd = &self.observed.etcd;
        let new = etcd.members.get(etcd.leader()?)?.status()?.version;
        let has_risen = etcd.answers().all(|(_, status)| {
            status.version == new
                && status.cluster_version == Some(new.minor)
                && status.downgrade.is_none()
        });
        if !has_risen {
            return None;
        }

        let (member, process) = self
            .observed
            .processes
            .iter()
            .find(|(name, _)| self.is_unable_to_join(name, new))?;
        let (Process::Running { incarnation, .. }
        | Process::NotStarted { incarnation, .. }
        | Process::Failing { incarnation, .. }) = *process
        else {
            return None;
        };

        self.record.current.take_if(|it| it.member == *member);
        Some(Step::Act(if self.observed.template.version == new {
            Act::Restart {
                member: member.clone(),
                incarnation,
            }
        } else {
            Act::SetTemplate(new)
        }))
    }

    /// Whether a member does not respond, and was created on a version that cannot join members on `others`.
    fn is_unable_to_join(&self, member: &MemberName, others: Version) -> bool {
        let responds = self.observed.reported_version(member).is_some();
        !responds
            && self
                .created_on(member)
                .is_some_and(|version| !can_join(version, others))
    }

    /// Treats a member that fails on the target as the current member, although the engine has not restarted it.
    /// Otherwise the upgrade would wait forever for that member to become healthy.
    pub(super) fn adopt_failed_member(&mut self) -> Option<Step> {
        if self.record.direction() != Direction::Upgrade || self.record.phase == Phase::Done {
            return None;
        }

        // Cancelling a rollback is an upgrade too, but from a version that no member may ever have run.
        let is_on_old = |name| self.created_on(name) == Some(self.record.from.version);
        if self.record.cleared.is_none() && !self.observed.processes.keys().any(is_on_old) {
            return None;
        }

        let is_unconfirmed =
            |name: &MemberName| self.record.members.get(name) != Some(&MemberPhase::Replaced);
        let member = self
            .failing_on(self.record.to.version)
            .map(|(name, _)| name)
            .find(|name| is_unconfirmed(name))?
            .clone();

        self.record.touched = true;
        self.record
            .members
            .insert(member.clone(), MemberPhase::Replacing);
        self.record.current = Some(MemberRestart {
            member,
            from: self.record.from.clone(),
            to: self.record.to.clone(),
            since: self.now,
            failed: None,
        });
        self.await_restart()
    }

    /// During a revert or the rollback of an unfinished upgrade, restarts every other member that fails on the new
    /// version. Such a member serves no client, and the quorum or the hash comparison may depend on it.
    pub(super) fn revert_failed_members(&mut self) -> Option<Step> {
        let old = self.record.from.version.min(self.record.to.version);
        let new = self.record.from.version.max(self.record.to.version);
        let is_template_reverted = self.observed.template.version == old;
        if !self.may_revert_other_members(is_template_reverted) {
            return None;
        }

        let current_member = self.record.current.as_ref().map(|current| &current.member);
        let (member, incarnation) = self
            .failing_on(new)
            .find(|(name, _)| Some(*name) != current_member)?;

        let has_current_spec = self.observed.template.template == self.desired.target.template;
        Some(Step::Act(if is_template_reverted && has_current_spec {
            Act::Restart {
                member: member.clone(),
                incarnation,
            }
        } else {
            Act::SetTemplate(old)
        }))
    }

    /// Whether the attempt is already returning members to the old version, so that other failing members may follow.
    fn may_revert_other_members(&self, is_template_reverted: bool) -> bool {
        let current = self.record.current.as_ref();

        match (&self.record.halt, self.record.direction()) {
            (Some(Halt::PutBack { .. } | Halt::PutBackFailed { .. }), Direction::Upgrade) => {
                is_template_reverted
            }
            (None, Direction::Upgrade) => {
                is_template_reverted && current.is_some_and(MemberRestart::is_reverting)
            }
            (None, Direction::Downgrade) => {
                // With a leader and no restart in progress, the ordinary rules restart the member.
                let is_blocked = current.is_some() || self.observed.etcd.leader().is_none();
                let may_revert_template = current.is_none() && self.is_storage_migrated();

                self.record.continues_unfinished_attempt()
                    && !self.desired.policy.paused
                    && is_blocked
                    && (is_template_reverted || may_revert_template)
            }
            (Some(_), _) | (None, Direction::Same) => false,
        }
    }

    /// Returns the members that were created on this version and have exited too often, with their incarnations.
    fn failing_on(&self, version: Version) -> impl Iterator<Item = (&MemberName, u64)> {
        self.observed
            .processes
            .iter()
            .filter_map(move |(name, process)| {
                let Process::Failing {
                    incarnation, exits, ..
                } = process
                else {
                    return None;
                };
                let fails =
                    *exits >= self.desired.limits.exits && self.created_on(name) == Some(version);
                fails.then_some((name, *incarnation))
            })
    }

    /// Returns the version that a member got from the template, or `None` if its image was changed manually.
    fn created_on(&self, member: &MemberName) -> Option<Version> {
        let created_from = self.observed.processes.get(member)?.member_template()?;
        (created_from.template != TemplateHash::manually_changed()).then_some(created_from.version)
    }
}
