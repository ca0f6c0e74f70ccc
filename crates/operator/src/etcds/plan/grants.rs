//! Renews or releases the Etcd controller's grant at the end of a reconcile.

use druid_common::clock::now;
use druid_operator_core::arbiter::{Activity, Grants, update_keeps_grant};
use druid_operator_core::etcds::scale_in::ScaleInBlocker;

use super::progress::Progress;
use crate::etcds::observe::view::EtcdView;

/// Returns the grants that the status write is to store.
pub(crate) fn settled_grants(view: &EtcdView<'_>, progress: Progress<'_>) -> Grants {
    let mut grants = view.state.grants.clone();
    let held = grants
        .holder()
        .filter(|claim| claim.task.is_none())
        .map(|claim| claim.activity);
    let kept = held
        .or_else(|| activity_without_grant(view, progress))
        .filter(|activity| !progress.is_denied(*activity) && continues(view, *activity, progress));

    let interrupted_update = is_update_interrupted(view, progress)
        .then(|| grants.request(Activity::Update, false, now()));
    grants.set_waiting(
        progress.interrupting().cloned().or(interrupted_update),
        now(),
    );

    // An update that could not observe the members lets its grant expire.
    let renewed =
        kept.filter(|activity| *activity != Activity::Update || progress.update.step.is_some());
    if let Some(grant) = renewed.and_then(|activity| progress.grant(activity)) {
        grants.hold(grant, now());
    } else if held.is_some() && (kept.is_none() || grants.expired(now()).is_some()) {
        grants.release();
    }
    grants
}

/// Returns the activity that is in progress although the controller has stored no grant.
fn activity_without_grant(view: &EtcdView<'_>, progress: Progress<'_>) -> Option<Activity> {
    if progress.grant(Activity::ScaleIn).is_some() && continues(view, Activity::ScaleIn, progress) {
        return Some(Activity::ScaleIn);
    }

    // An update in progress has no grant after an interruption, or if an older operator has started it.
    let is_resuming = view.state.grants.is_waiting(Activity::Update)
        || view
            .current_record()
            .is_ok_and(|record| record.current.is_some());
    let has_engine_run = progress.update.step.is_some();
    (is_resuming && has_engine_run).then_some(Activity::Update)
}

/// Returns whether an update that has restarted members is waiting for a task.
pub(crate) fn is_update_interrupted(view: &EtcdView<'_>, progress: Progress<'_>) -> bool {
    progress.is_denied(Activity::Update) && view.is_update_unfinished()
}

/// Returns whether the activity continues by itself.
fn continues(view: &EtcdView<'_>, activity: Activity, progress: Progress<'_>) -> bool {
    if progress.is_blocked() {
        return false;
    }
    if activity == Activity::ScaleIn {
        let waits = progress.scale_in.status.as_ref().map(|it| &it.waits);
        return !progress.scale_in.has_removed_members
            && matches!(waits, Some(None | Some(ScaleInBlocker::Comparing(_))));
    }
    let is_observing =
        progress.grant(activity).is_some() || view.observed.objects.update_revision().is_none();
    activity == Activity::Update
        && progress
            .update
            .step
            .as_ref()
            .map_or(is_observing, update_keeps_grant)
}
