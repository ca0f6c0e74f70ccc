//! Decides when `upgrade start --wait` and `upgrade rollback --wait` end.
//!
//! # Outdated statuses
//!
//! Right after the patch, the status still describes the previous request, with its success, refusal or halt.
//! `observedGeneration` cannot tell: the upgrade annotation does not change the generation, and under manual
//! reconciliation the field takes effect while other changes of the spec stay unapproved.
//!
//! A status therefore counts only once it has the requested `targetVersion`. Its attempt counts only if it is the next step
//! of `path`, because the operator can report the new target before it has replaced the attempt.
//!
//! The status from before a withdrawn request also has the target of the withdrawal, and is still right. Before its first
//! action for a request, the operator writes the status on the condition that the Etcd is unchanged. A reconcile that has
//! read the withdrawn request therefore either shows in the status, or fails before it acts.

use std::time::Duration;

use druid_api::{Etcd, UpgradeStatus};
use druid_operator_core::rollout::{UnfinishedChange, is_image_missing};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::etcd::version::Version;

use super::versions::{ReportedVersions, missing_image, parse_all};
use super::{VersionChange, VersionRefusal};
use crate::logic::etcd_object::{
    is_halted, is_hibernated, updated_members, upgrade_phase, upgrade_status,
};
use crate::logic::stop::{Stop, StopTimer, operator_activity};
use crate::logic::target::command;

/// A running operator accepts a request within this time, unless the request needs an approval.
const ACCEPTANCE_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionProgress {
    /// All members run this version.
    Done(Version),
    Waiting(String),
    Stopped(Stop),
}

/// Follows a [`VersionChange`] through successive observations of its Etcd.
#[derive(Clone, Debug)]
pub struct VersionWait<'a> {
    change: &'a VersionChange,
    timer: StopTimer,
}

/// The part of a status that has the requested target.
struct Accepted<'a> {
    upgrade: &'a UpgradeStatus,
    target: Version,
    /// The versions that the members still have to reach.
    path: Vec<Version>,
}

impl<'a> VersionWait<'a> {
    pub fn new(change: &'a VersionChange) -> Self {
        Self {
            change,
            timer: StopTimer::default(),
        }
    }

    /// `elapsed` is the time since the start of the wait. Fails if the request no longer applies.
    pub fn observe(
        &mut self,
        etcd: &Etcd,
        elapsed: Duration,
    ) -> Result<VersionProgress, VersionRefusal> {
        let versions = ReportedVersions::from_etcd(etcd)?;
        if versions.field != self.change.version {
            return Err(VersionRefusal::RequestChanged(versions.field));
        }
        if let Some(refusal) = missing_image(etcd) {
            return Err(refusal);
        }

        let accepted = self.accepted(etcd, versions.target);
        if let Some(accepted) = &accepted
            && accepted.is_done(etcd)
        {
            return Ok(VersionProgress::Done(accepted.target));
        }

        let stop = self.find_stop(etcd, accepted.as_ref());
        let has_ended = self.timer.ends_wait(stop.as_ref(), elapsed);
        Ok(match (stop, accepted) {
            (Some(stop), _) if has_ended => VersionProgress::Stopped(stop),
            (Some(stop), _) => VersionProgress::Waiting(stop.describe_wait()),
            (None, Some(accepted)) => VersionProgress::Waiting(self.describe(etcd, &accepted)),
            (None, None) => VersionProgress::Waiting(self.describe_unaccepted(elapsed)),
        })
    }

    fn needs_restarts(&self) -> bool {
        self.change.path.len() > 1
    }

    /// The image vector can get a later patch version during the wait. The requested version has an image, so a refusal
    /// for a missing image belongs to the previous request.
    fn accepted<'e>(&self, etcd: &'e Etcd, target: Version) -> Option<Accepted<'e>> {
        let upgrade = upgrade_status(etcd)?;
        let planned = self.change.target_version;
        if target.minor != planned.minor || target < planned || is_image_missing(upgrade) {
            return None;
        }

        Some(Accepted {
            upgrade,
            target,
            path: upgrade.path.as_deref().map_or_default(parse_all),
        })
    }

    fn find_stop(&self, etcd: &Etcd, accepted: Option<&Accepted<'_>>) -> Option<Stop> {
        if is_hibernated(etcd) && self.needs_restarts() {
            return Some(Stop::Hibernated);
        }
        // A withdrawal is accepted also while reconciliation is suspended, and ends the error about the withdrawn request.
        if accepted.is_none() && !self.needs_restarts() {
            return None;
        }

        let is_attempt_current = accepted.is_some_and(Accepted::is_attempt_current);
        if is_attempt_current && let Some(stop) = Stop::from_attempt(etcd) {
            return Some(stop);
        }
        Stop::before_reconcile(etcd)
    }

    fn describe_unaccepted(&self, elapsed: Duration) -> String {
        let target = self.change.target_version;
        if elapsed < ACCEPTANCE_TIME {
            return format!("waiting for the operator to accept the target {target}");
        }
        let unaccepted =
            format!("the operator has not accepted the target {target}; check that it is running");
        let changes_only_patch =
            matches!(self.change.path[..], [from, to] if from.minor == to.minor);
        if !changes_only_patch {
            return unaccepted;
        }
        format!(
            "{unaccepted}. A patch version that has replaced the running one in the image vector can need an approval: {}",
            command("reconciliation trigger", &self.change.key())
        )
    }

    fn describe(&self, etcd: &Etcd, accepted: &Accepted<'_>) -> String {
        let Some(next) = accepted.path.first() else {
            return "waiting for the operator to cancel the previous attempt".to_owned();
        };

        let remaining = accepted.path.len();
        let steps = self.change.path.len().saturating_sub(1).max(remaining);
        let position = format!(
            "step {} of {steps} to {}",
            steps - remaining + 1,
            accepted.target
        );
        let activity = accepted.describe_step(etcd);
        if *next == accepted.target {
            format!("{position}: {activity}")
        } else {
            format!("{position}: {next}, {activity}")
        }
    }
}

impl Accepted<'_> {
    /// A withdrawn attempt stays in the status of a hibernated Etcd, because the upgrade engine does not run.
    fn is_done(&self, etcd: &Etcd) -> bool {
        let has_attempt = UnfinishedChange::from_status(self.upgrade).is_some();
        self.path.is_empty() && (!has_attempt || is_hibernated(etcd))
    }

    /// A rolling update on the same version finishes before the next step, so its refusal or halt stops the change too.
    /// Only the rollback of an unfinished upgrade goes first.
    fn is_attempt_current(&self) -> bool {
        let next = self.path.first().copied().unwrap_or(self.target);
        if let Some(change) = UnfinishedChange::from_status(self.upgrade) {
            return change.to == next;
        }

        let Some(record) = &self.upgrade.record else {
            return false;
        };
        let is_rollback = record
            .to
            .parse()
            .is_ok_and(|running: Version| next < running);
        let is_overtaken = is_rollback && !record.mixed.is_empty();
        record.from == record.to && !is_overtaken
    }

    fn describe_step(&self, etcd: &Etcd) -> String {
        let phase = upgrade_phase(etcd).filter(|phase| *phase != StatusPhase::Succeeded);
        let (Some(phase), true) = (phase, self.is_attempt_current()) else {
            let activity = operator_activity(etcd);
            return activity
                .unwrap_or("waiting for the operator to start")
                .to_owned();
        };
        if phase.is_halted() && !is_halted(etcd) {
            return "the halt is acknowledged; waiting for the operator".to_owned();
        }

        let members = self.upgrade.members.as_deref().unwrap_or_default();
        format!(
            "{} {}/{}: {}",
            phase.word(),
            updated_members(members),
            members.len(),
            self.upgrade.message.as_deref().unwrap_or_default()
        )
    }
}
