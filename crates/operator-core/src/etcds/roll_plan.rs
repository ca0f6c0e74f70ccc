//! Decides whether a reconcile runs the upgrade engine, and towards which version.

use druid_api::UpgradeStatus;
use druid_upgrade::etcd::cluster::{AlarmKind, ClusterState, Process};
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{Halt, Phase, Record};
use jiff::{SignedDuration, Timestamp};

use super::sharing::Role;
use crate::render::Spec;
use crate::rollout::Permit;
use crate::upgrade_summary::StatusPhase;

/// A step that normally ends by itself, such as an image pull, counts as blocked once it is this long overdue.
const SLOW_STEP: SignedDuration = SignedDuration::from_mins(5);

/// The state of the update that is used when the operator can reach neither the members nor their sidecars.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadinessUpdate {
    /// The upgrade engine can observe the members, or has an update in progress.
    NotApplicable,
    /// Pods are being replaced.
    InProgress,
    /// All pods are updated.
    Done,
}

/// What a reconcile knows after it has applied the Etcd's objects.
#[derive(Clone, Copy, Debug)]
pub struct RollInputs<'a> {
    /// The spec that is reconciled.
    pub spec: &'a Spec,
    pub role: Role,
    /// Whether the StatefulSet has this spec and its replica count, and its controller has observed it.
    pub is_applied: bool,
    /// What a new pod is created from.
    pub template: &'a MemberTemplate,
    /// What each existing pod was created from.
    pub pods: &'a [MemberTemplate],
    /// Whether a pod crash-loops. No preflight can pass then.
    pub has_failing_pod: bool,
    /// The last attempt.
    pub record: &'a Record,
    /// What the status last reported about that attempt.
    pub status: Option<&'a UpgradeStatus>,
    /// The number of the attempt whose halt is acknowledged.
    pub acknowledged: u32,
    /// The next version on the path to the target.
    pub next: Version,
    /// What the rollout permits.
    pub permit: Permit,
    /// `None` until [`RollPlan::TryReadinessUpdate`] has been carried out.
    pub readiness: Option<ReadinessUpdate>,
}

/// What the reconcile does about the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollPlan {
    /// The engine must not run: the Etcd is hibernated, suspended, scaling, starting or updated by other means.
    Hold,
    /// All pods have the target.
    UpToDate,
    /// Take a step of the update on pod readiness if it applies, and plan again.
    TryReadinessUpdate,
    /// The members share their cluster with those of another Etcd.
    WaitForMove,
    /// The rollout has not reached this Etcd.
    WaitForRollout,
    /// Apply the spec to the members, on the version that they run.
    UpdateSpec,
    /// Run the preflight and take the snapshot for this version, but restart no member.
    Prepare(Version),
    /// Move the members to this version. The Etcd needs one of the operator's upgrade slots.
    ChangeVersion(Version),
}

impl RollInputs<'_> {
    /// Plans the reconcile.
    pub fn plan(&self, now: Timestamp) -> RollPlan {
        let Self { spec, record, .. } = self;
        if !self.is_applied || spec.replicas == 0 || spec.suspended {
            return RollPlan::Hold;
        }
        let updates_spec = self.permit == Permit::KeepVersion || self.is_spec_first(now);
        let keeps_version = updates_spec || self.next == self.template.version;
        let is_updated = keeps_version && !self.has_outdated_pods();
        let is_done = record.phase == Phase::Done;
        let is_confirmed = is_done && record.current.is_none() && record.to == *self.template;
        if is_updated && (is_confirmed || record.attempt == 0) {
            return RollPlan::UpToDate;
        }
        if self.role.is_shared() && record.current.is_none() {
            return if is_updated && is_done {
                RollPlan::UpToDate
            } else {
                RollPlan::WaitForMove
            };
        }
        match self.readiness {
            None => return RollPlan::TryReadinessUpdate,
            Some(ReadinessUpdate::InProgress) if is_updated => return RollPlan::UpToDate,
            Some(ReadinessUpdate::InProgress) => return RollPlan::Hold,
            // The engine cannot confirm such an update.
            Some(ReadinessUpdate::Done) if is_updated && is_done => return RollPlan::UpToDate,
            Some(ReadinessUpdate::Done | ReadinessUpdate::NotApplicable) => {}
        }
        if record.attempt == 0 && self.pods.len() < usize::from(spec.replicas) {
            return RollPlan::Hold;
        }
        let continues_change = !is_done && record.direction() != Direction::Same;
        match self.permit {
            _ if updates_spec || keeps_version && !continues_change => RollPlan::UpdateSpec,
            Permit::KeepVersion => RollPlan::UpdateSpec,
            Permit::Nothing => RollPlan::WaitForRollout,
            Permit::Snapshot => RollPlan::Prepare(self.next),
            Permit::Roll => RollPlan::ChangeVersion(self.next),
        }
    }

    fn has_outdated_pods(&self) -> bool {
        self.pods.iter().any(|it| it != self.template)
    }

    /// Returns whether a spec change overtakes the version change. Normally one restart applies both. But if the
    /// version change is blocked, the spec change may be the remedy, or urgent in itself.
    fn is_spec_first(&self, now: Timestamp) -> bool {
        let (record, version) = (self.record, self.template.version);
        let has_one_version = self.pods.iter().all(|it| it.version == version);
        if record.phase == Phase::Done || !has_one_version {
            return false;
        }
        if record.direction() == Direction::Same {
            // The rollback of an unfinished upgrade may be what the failing members need.
            let is_rollback = record.mixed.is_some() && self.next < version;
            return record.to.version == version && !is_rollback;
        }
        let is_untouched = !record.touched && record.current.is_none();
        is_untouched && self.has_outdated_pods() && self.is_blocked(now)
    }

    fn is_blocked(&self, now: Timestamp) -> bool {
        let record = self.record;
        if let Some(halt) = &record.halt {
            // Another attempt ends the halt, so it takes manual intervention: a later spec, or an acknowledgement.
            let has_intervened = record.to.template != self.template.template
                || record.is_acknowledged(self.acknowledged);
            return matches!(halt, Halt::SnapshotFailed { .. }) && has_intervened;
        }
        let phase = self
            .status
            .and_then(|it| StatusPhase::read(it.phase.as_deref()?));
        let deadline = self.status.and_then(|it| it.waiting_until.as_ref()?.at());
        let grace = if phase == Some(StatusPhase::Waiting) {
            SignedDuration::ZERO
        } else {
            SLOW_STEP
        };
        self.permit != Permit::Roll
            || self.has_failing_pod
            || phase == Some(StatusPhase::Refused)
            || deadline.is_some_and(|it| now.duration_since(it) > grace)
    }
}

/// Returns whether a member that does not respond gets the current spec although the update is blocked. That spec may
/// be the fix for the blocker, and the template is always safe for a recreated pod. The member gets a later version
/// this way only to regain the quorum.
pub fn needs_spec_now(
    process: &Process,
    template: &MemberTemplate,
    spec: &Spec,
    cluster: &ClusterState,
) -> bool {
    let Some(old) = process.member_template().filter(|_| process.is_down()) else {
        return false;
    };
    let may_upgrade = cluster.leader().is_none() && !spec.upgrade.hold_last;
    !spec.upgrade.paused
        && !cluster.has_alarm(AlarmKind::Corrupt)
        && old.template != template.template
        && old.template != TemplateHash::manually_changed()
        && (old.version >= template.version || may_upgrade)
}

#[cfg(test)]
mod tests;
