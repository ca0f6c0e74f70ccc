//! Decides whether a reconcile runs the upgrade engine, and towards which version.
//!
//! **A version change starts only with the rollout's permit, after the Etcd's objects are applied, and not during a move.**
//!
//! # Why the invariant holds
//!
//! - Only [`RollPlan::ChangeVersion`] lets the engine restart members on another version than the pod template has, and
//!   only [`Permit::Roll`] leads to that plan.
//! - [`RULES`] lists the preconditions of the engine, apart from the permit. All are checked before any plan that runs it.
//!
//! The plan selects no member. The engine decides which member may restart, and when, and it enforces a halt.
//!
//! # Races
//!
//! *The spec changes during a version change.* Normally one restart applies both. A blocked version change that has
//! restarted no member lets the spec change go first; see [`Goal::SpecOnly`].
//!
//! *A move begins while a member is being replaced.* The engine keeps running until that member is verified, so that the
//! move does not wait beside a member that is down.
//!
//! *The operator restarts.* No plan is stored. Each reconcile derives it from the pods and from the engine's record.

use druid_api::{Time, UpgradeStatus};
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

/// What the members are to be updated to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    /// The current spec on the version of the pod template. Any version change waits.
    SpecOnly,
    /// The pod template, which already has the next version. Members can still be on their way to that version.
    Template,
    /// Another version than the pod template has.
    OtherVersion,
}

/// A reason not to run the engine. Returns `None` if it does not apply, and otherwise the plan to follow instead.
type Rule = fn(&RollInputs<'_>, Goal) -> Option<RollPlan>;

/// The rules, in order.
const RULES: [Rule; 5] = [
    require_applied_spec,
    require_remaining_work,
    require_unshared_cluster,
    require_observable_members,
    require_first_pods,
];

impl RollInputs<'_> {
    /// Plans the reconcile.
    pub fn plan(&self, now: Timestamp) -> RollPlan {
        let goal = goal(self, now);
        RULES
            .iter()
            .find_map(|rule| rule(self, goal))
            .unwrap_or_else(|| engine_plan(self, goal))
    }

    fn has_outdated_pods(&self) -> bool {
        self.pods.iter().any(|pod| pod != self.template)
    }

    /// Returns whether every existing pod has the goal. The engine may still have to verify them.
    fn are_pods_updated(&self, goal: Goal) -> bool {
        goal != Goal::OtherVersion && !self.has_outdated_pods()
    }

    fn has_never_updated(&self) -> bool {
        self.record.attempt == 0
    }

    fn is_attempt_done(&self) -> bool {
        self.record.phase == Phase::Done
    }

    fn is_replacing_member(&self) -> bool {
        self.record.current.is_some()
    }
}

fn goal(inputs: &RollInputs<'_>, now: Timestamp) -> Goal {
    if inputs.permit == Permit::KeepVersion || is_spec_first(inputs, now) {
        Goal::SpecOnly
    } else if inputs.next == inputs.template.version {
        Goal::Template
    } else {
        Goal::OtherVersion
    }
}

/// A restarted pod would otherwise be created from an outdated StatefulSet, or not at all.
fn require_applied_spec(inputs: &RollInputs<'_>, _: Goal) -> Option<RollPlan> {
    let is_active = inputs.spec.replicas > 0 && !inputs.spec.suspended;
    (!inputs.is_applied || !is_active).then_some(RollPlan::Hold)
}

/// Updated pods are not enough: the engine must also have verified them, unless they were created with this template.
fn require_remaining_work(inputs: &RollInputs<'_>, goal: Goal) -> Option<RollPlan> {
    let is_verified = inputs.is_attempt_done()
        && !inputs.is_replacing_member()
        && inputs.record.to == *inputs.template;

    let needs_no_verification = is_verified || inputs.has_never_updated();
    (inputs.are_pods_updated(goal) && needs_no_verification).then_some(RollPlan::UpToDate)
}

/// The engine knows only this Etcd's members, so it cannot protect a quorum that depends on others.
fn require_unshared_cluster(inputs: &RollInputs<'_>, goal: Goal) -> Option<RollPlan> {
    if !inputs.role.is_shared() || inputs.is_replacing_member() {
        return None;
    }

    if inputs.are_pods_updated(goal) && inputs.is_attempt_done() {
        Some(RollPlan::UpToDate)
    } else {
        Some(RollPlan::WaitForMove)
    }
}

/// The engine would wait forever for members that it cannot observe, and it cannot verify an update that has bypassed it.
fn require_observable_members(inputs: &RollInputs<'_>, goal: Goal) -> Option<RollPlan> {
    let Some(readiness) = inputs.readiness else {
        return Some(RollPlan::TryReadinessUpdate);
    };

    let is_updated = inputs.are_pods_updated(goal);
    match readiness {
        ReadinessUpdate::InProgress if is_updated => Some(RollPlan::UpToDate),
        ReadinessUpdate::InProgress => Some(RollPlan::Hold),
        ReadinessUpdate::Done if is_updated && inputs.is_attempt_done() => Some(RollPlan::UpToDate),
        ReadinessUpdate::Done | ReadinessUpdate::NotApplicable => None,
    }
}

/// The first attempt waits until the StatefulSet has created all pods. A later one may itself have deleted a pod.
fn require_first_pods(inputs: &RollInputs<'_>, _: Goal) -> Option<RollPlan> {
    let lacks_pods = inputs.pods.len() < usize::from(inputs.spec.replicas);
    (inputs.has_never_updated() && lacks_pods).then_some(RollPlan::Hold)
}

/// Only a version change depends on the rollout.
fn engine_plan(inputs: &RollInputs<'_>, goal: Goal) -> RollPlan {
    let changes_version = match goal {
        Goal::SpecOnly => false,
        Goal::Template => !inputs.is_attempt_done() && inputs.record.direction() != Direction::Same,
        Goal::OtherVersion => true,
    };
    if !changes_version {
        return RollPlan::UpdateSpec;
    }

    match inputs.permit {
        Permit::KeepVersion => RollPlan::UpdateSpec,
        Permit::Nothing => RollPlan::WaitForRollout,
        Permit::Snapshot => RollPlan::Prepare(inputs.next),
        Permit::Roll => RollPlan::ChangeVersion(inputs.next),
    }
}

/// Returns whether a spec change goes before the version change. That requires an unfinished attempt, and that all pods
/// have the version of the pod template.
fn is_spec_first(inputs: &RollInputs<'_>, now: Timestamp) -> bool {
    let version = inputs.template.version;
    let has_one_version = inputs.pods.iter().all(|pod| pod.version == version);
    if inputs.is_attempt_done() || !has_one_version {
        return false;
    }

    if inputs.record.direction() == Direction::Same {
        continues_spec_update(inputs)
    } else {
        overtakes_version_change(inputs, now)
    }
}

/// A spec update in progress finishes first, except before the rollback of an unfinished upgrade. That rollback may be
/// what the failing members need.
fn continues_spec_update(inputs: &RollInputs<'_>) -> bool {
    let version = inputs.template.version;
    let has_unfinished_upgrade = inputs.record.mixed.is_some();
    let is_rollback = has_unfinished_upgrade && inputs.next < version;
    inputs.record.to.version == version && !is_rollback
}

/// The spec change may be the remedy for the blocker, or urgent in itself.
fn overtakes_version_change(inputs: &RollInputs<'_>, now: Timestamp) -> bool {
    let has_restarted_member = inputs.record.touched || inputs.is_replacing_member();
    if has_restarted_member || !inputs.has_outdated_pods() {
        return false;
    }

    match &inputs.record.halt {
        Some(halt) => may_end_halt(inputs, halt),
        None => inputs.permit != Permit::Roll || inputs.has_failing_pod || is_stuck(inputs, now),
    }
}

/// The spec update would be a new attempt, which ends the halt. That is acceptable only after a failed snapshot, and only if
/// the user has changed the spec since, or has acknowledged the halt.
fn may_end_halt(inputs: &RollInputs<'_>, halt: &Halt) -> bool {
    let halted_spec_hash = &inputs.record.to.template;
    let has_spec_changed = *halted_spec_hash != inputs.template.template;
    let has_intervened = has_spec_changed || inputs.record.is_acknowledged(inputs.acknowledged);

    matches!(halt, Halt::SnapshotFailed { .. }) && has_intervened
}

/// Returns whether the status reports that the attempt was refused, or is overdue.
fn is_stuck(inputs: &RollInputs<'_>, now: Timestamp) -> bool {
    let Some(status) = inputs.status else {
        return false;
    };

    let grace = match status.phase.as_deref().and_then(StatusPhase::read) {
        Some(StatusPhase::Refused) => return true,
        // The attempt waits for a precondition, which may never hold. The steps of the other phases end by themselves.
        Some(StatusPhase::Waiting) => SignedDuration::ZERO,
        Some(_) | None => SLOW_STEP,
    };
    let deadline = status.waiting_until.as_ref().and_then(Time::at);
    deadline.is_some_and(|deadline| now.duration_since(deadline) > grace)
}

/// Returns whether a member that is down gets the current spec although the update is blocked. That spec may be the fix
/// for the blocker, and the template is always safe for a recreated pod.
pub fn needs_spec_now(
    process: &Process,
    template: &MemberTemplate,
    spec: &Spec,
    cluster: &ClusterState,
) -> bool {
    let Some(old) = process.member_template() else {
        return false;
    };
    if !process.is_down() || spec.upgrade.paused || cluster.has_alarm(AlarmKind::Corrupt) {
        return false;
    }

    // A manual change of the pod is the user's own repair.
    let has_outdated_spec =
        old.template != template.template && old.template != TemplateHash::manually_changed();

    // The member gets a later version this way only to regain the quorum.
    let is_upgrade = old.version < template.version;
    let may_upgrade = cluster.leader().is_none() && !spec.upgrade.hold_last;

    has_outdated_spec && (!is_upgrade || may_upgrade)
}

#[cfg(test)]
mod tests;
