//! Obtains, renews and releases the Etcd controller's grant.

use druid_common::clock::now;
use druid_operator_core::arbiter::{Activity, Grant, Grants, UPDATE_WAITS, update_keeps_grant};
use druid_operator_core::etcds::ready;
use druid_operator_core::etcds::scale_in::ScaleInBlocker;
use druid_upgrade::etcd::cluster::Process;

use super::progress::{Progress, WaitingFor};
use super::verdicts::task_claims;
use crate::etcds::observe::engine_inputs::processes_with_refusals;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// Requests the grant for a rolling update. If the update has to wait, `progress` gets the reason.
pub(crate) async fn request_update(
    view: &EtcdView<'_>,
    progress: &mut Progress,
) -> Result<Option<Grant>, ApiError> {
    let restarted = view.current_record().ok().and_then(|it| it.current);
    let is_urgent = restarted.is_some_and(|it| !view.pod_of(&it.member).is_some_and(ready))
        || processes_with_refusals(view)
            .await?
            .values()
            .any(Process::is_down);
    let tasks = task_claims(view.apis, view.key).await?;
    let verdict = progress.verdicts.request(
        Activity::Update,
        is_urgent,
        &view.state.current.grants,
        tasks,
    );
    if let Err(blocker) = &verdict {
        progress.waiting_for = Some(WaitingFor::Others(format!("{UPDATE_WAITS} for {blocker}")));
    }
    Ok(verdict.ok())
}

/// Renews or releases the controller's grant at the end of a reconcile. The status write stores the result.
pub(crate) fn settled_grants(view: &EtcdView<'_>, progress: &Progress) -> Grants {
    let mut grants = view.state.current.grants.clone();
    let verdicts = &progress.verdicts;
    let held = grants
        .holder()
        .filter(|it| it.task.is_none())
        .map(|it| it.activity);
    // An update in progress has no grant after an interruption, or if an older operator has started it.
    let is_resuming = progress.step.is_some()
        && (grants.is_waiting(Activity::Update)
            || view.current_record().is_ok_and(|it| it.current.is_some()));
    let is_scaling_in =
        verdicts.grant(Activity::ScaleIn).is_some() && continues(view, Activity::ScaleIn, progress);
    let active = held
        .or(is_scaling_in.then_some(Activity::ScaleIn))
        .or(is_resuming.then_some(Activity::Update));
    let kept = active.filter(|it| !verdicts.denied.contains(it) && continues(view, *it, progress));
    let interrupted = is_update_interrupted(view, progress)
        .then(|| grants.request(Activity::Update, false, now()));
    grants.set_waiting(verdicts.interrupting.clone().or(interrupted), now());
    // An update that could not observe the members lets its grant expire.
    let renewed = kept.filter(|it| *it != Activity::Update || progress.step.is_some());
    if let Some(grant) = renewed.and_then(|it| verdicts.grant(it)) {
        grants.hold(grant, now());
    } else if held.is_some() && (kept.is_none() || grants.expired(now()).is_some()) {
        grants.release();
    }
    grants
}

/// Returns whether an update that has restarted members is waiting for a task.
pub(crate) fn is_update_interrupted(view: &EtcdView<'_>, progress: &Progress) -> bool {
    progress.verdicts.denied.contains(&Activity::Update) && view.is_update_unfinished()
}

/// Returns whether the activity continues by itself.
fn continues(view: &EtcdView<'_>, activity: Activity, progress: &Progress) -> bool {
    if !progress.failures.is_empty() {
        return false;
    }
    if activity == Activity::ScaleIn {
        let waits = progress.scale_in.as_ref().map(|it| &it.waits);
        return !progress.has_removed_members
            && matches!(waits, Some(None | Some(ScaleInBlocker::Comparing(_))));
    }
    let is_observing = progress.verdicts.grant(activity).is_some()
        || view.observed.objects.update_revision().is_none();
    activity == Activity::Update
        && progress
            .step
            .as_ref()
            .map_or(is_observing, update_keeps_grant)
}
