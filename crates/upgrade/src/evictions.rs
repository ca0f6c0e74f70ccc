//! Kubernetes can recreate any pod at any time, from the one template that all members share. These rules keep that
//! safe: the template gets only checked images, returns to the old version while an upgrade is stopped, and a member
//! that an eviction has moved to a broken version is reverted like one that the engine restarted.

use super::refusal::Refusal;
use super::{Act, Halt, MemberPhase, Phase, Replacement, Round, Step, WaitReason};
use crate::etcd::cluster::{ImageCheck, Process};
use crate::etcd::member::MemberName;
use crate::etcd::member_template::TemplateHash;
use crate::etcd::version::{Direction, Version, can_join};

impl Round<'_> {
    /// Refuses the attempt if the image check has failed.
    pub(super) fn refuse_unusable_images(&mut self) -> Option<Step> {
        let ImageCheck::Failed(why) = &self.seen.images else {
            return None;
        };
        Some(Step::Refuse(vec![Refusal::ImageUnusable {
            version: self.record.to.version,
            why: why.clone(),
        }]))
    }

    /// The image check runs during the preflight and the snapshot, and must end before the template changes.
    pub(super) fn await_image_check(&mut self) -> Option<Step> {
        let ImageCheck::Pending(what) = &self.seen.images else {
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
            || self.seen.template.version <= old
            || !self.can_read(old.minor)
        {
            return None;
        }
        let mut answers = self.seen.etcd.answers();
        let is_running = answers
            .any(|(name, status)| status.version == old && self.created_on(name) == Some(old));
        // The preflight waits for a crashing old member, which can get a corrected spec only from the old template.
        let awaits_spec = self.seen.etcd.leader().is_some()
            && self.failing_on(old).any(|(name, _)| {
                self.seen.processes[name]
                    .member_template()
                    .is_some_and(|it| it.template != self.seen.template.template)
            });
        (is_running || awaits_spec).then_some(Step::Act(Act::SetTemplate(old)))
    }

    /// The cluster version rises while the last old member is out of the member list, which it leaves when it is replaced
    /// or loses its volume. If that member cannot join on its version, it gets the version of the others, whatever the
    /// target, a hold or a halt. It has no data that a preflight or a snapshot could protect.
    pub(super) fn follow_cluster_version(&mut self) -> Option<Step> {
        let etcd = &self.seen.etcd;
        let new = etcd.members.get(etcd.leader()?)?.status()?.version;
        let has_risen = etcd.answers().all(|(_, it)| {
            it.version == new && it.cluster_version == Some(new.minor) && it.downgrade.is_none()
        });
        let is_excluded = |name: &MemberName| {
            etcd.answers().all(|it| it.0 != name)
                && self.created_on(name).is_some_and(|it| !can_join(it, new))
        };
        let (member, process) = self
            .seen
            .processes
            .iter()
            .find(|it| has_risen && is_excluded(it.0))?;
        let (Process::Running { incarnation, .. }
        | Process::NotStarted { incarnation, .. }
        | Process::Failing { incarnation, .. }) = *process
        else {
            return None;
        };
        self.record.current.take_if(|it| it.member == *member);
        Some(Step::Act(if self.seen.template.version == new {
            Act::Restart {
                member: member.clone(),
                incarnation,
            }
        } else {
            Act::SetTemplate(new)
        }))
    }

    /// Treats a member that fails on the target as the current replacement, although the engine has not restarted it.
    /// Otherwise the upgrade would wait forever for that member to become healthy.
    pub(super) fn adopt_failed_member(&mut self) -> Option<Step> {
        if self.record.direction() != Direction::Upgrade || self.record.phase == Phase::Done {
            return None;
        }
        // Cancelling a rollback is an upgrade too, but from a version that no member may ever have run.
        let is_on_old = |name| self.created_on(name) == Some(self.record.from.version);
        if self.record.cleared.is_none() && !self.seen.processes.keys().any(is_on_old) {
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
        self.record.current = Some(Replacement {
            member,
            from: self.record.from.clone(),
            to: self.record.to.clone(),
            since: self.now,
            failed: None,
        });
        self.await_replacement()
    }

    /// During a revert or the rollback of an unfinished upgrade, restarts every other member that fails on the new
    /// version. Such a member serves no client, and the quorum or the hash comparison may depend on it.
    pub(super) fn revert_failed_members(&mut self) -> Option<Step> {
        let record = &self.record;
        let current = record.current.as_ref();
        let (from, to) = (record.from.version, record.to.version);
        let (old, new) = (from.min(to), from.max(to));
        let is_reverted = self.seen.template.version == old;
        let applies = match (&record.halt, record.direction()) {
            (Some(Halt::PutBack { .. } | Halt::PutBackFailed { .. }), Direction::Upgrade) => {
                is_reverted
            }
            (None, Direction::Upgrade) => {
                is_reverted && current.is_some_and(|it| it.failed.is_some())
            }
            (None, Direction::Downgrade) => {
                // With a leader and no replacement in progress, the ordinary rules restart the member.
                let is_blocked = current.is_some() || self.seen.etcd.leader().is_none();
                let may_revert = is_reverted || current.is_none() && self.is_storage_migrated();
                record.continues_unfinished_attempt()
                    && !self.want.policy.paused
                    && is_blocked
                    && may_revert
            }
            (Some(_), _) | (None, Direction::Same) => false,
        };
        if !applies {
            return None;
        }
        let (member, incarnation) = self
            .failing_on(new)
            .find(|(name, _)| current.is_none_or(|it| it.member != **name))?;
        let has_current_spec = self.seen.template.template == self.want.target.template;
        Some(Step::Act(if is_reverted && has_current_spec {
            Act::Restart {
                member: member.clone(),
                incarnation,
            }
        } else {
            Act::SetTemplate(old)
        }))
    }

    /// Returns the members that were created on this version and have exited too often, with their incarnations.
    fn failing_on(&self, version: Version) -> impl Iterator<Item = (&MemberName, u64)> {
        self.seen.processes.iter().filter_map(move |(name, it)| {
            let Process::Failing {
                incarnation, exits, ..
            } = it
            else {
                return None;
            };
            let fails = *exits >= self.want.limits.exits && self.created_on(name) == Some(version);
            fails.then_some((name, *incarnation))
        })
    }

    /// Returns the version that a member got from the template, or `None` if its image was changed manually.
    fn created_on(&self, member: &MemberName) -> Option<Version> {
        let created_from = self.seen.processes.get(member)?.member_template()?;
        (created_from.template != TemplateHash::manually_changed()).then_some(created_from.version)
    }
}
