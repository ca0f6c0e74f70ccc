//! Decides when an Etcd is reconciled again if no watch reports a change.

use std::time::Duration;

use druid_api::conditions::{Kind, find};
use druid_common::clock::now;
use druid_operator_core::etcds::scale_in::ScaleInBlocker;
use druid_operator_core::etcds::{Pace, StatusWrite, is_progressing, ready};
use druid_operator_core::status::operation::Outcome;
use druid_operator_core::tls::Handshakes;
use druid_upgrade::Step;
use druid_upgrade_engine::checks::Checks;
use jiff::{SignedDuration, Timestamp};

use super::outcome::{outcome, spec_errors};
use super::status::Reported;
use crate::etcds::Context;
use crate::etcds::cache::Idle;
use crate::etcds::members::clients::Clients;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::plan::scale_out::scaling_reason;
use crate::object_key::ObjectKey;
use crate::workqueue::Next;

/// How long an unsettled Etcd is polled frequently after its readiness has changed.
const RECENT_CHANGE: SignedDuration = SignedDuration::from_mins(1);

/// Skips the reconcile of an idle Etcd whose members have renewed their Leases, and returns when to check again.
/// Returns `None` if a reconcile is due. `renewed` reads the watch cache, so an idle Etcd causes no request.
pub(crate) fn stay_idle(
    context: &Context,
    key: &ObjectKey,
    renewed: impl Fn(&ObjectKey) -> Option<Timestamp>,
) -> Option<Next> {
    let idle = context.idle(key)?;
    let at = now();
    let mut first = idle.until;
    for (name, offset) in idle.leases {
        let expires = renewed(&key.sibling(&name))?
            .checked_add(context.config.thresholds.unknown.saturating_add(offset))
            .ok()?;
        first = Some(first.map_or(expires, |first| first.min(expires)));
    }
    let wait = first?.duration_since(at);
    wait.is_positive()
        .then(|| Next::RequeueAfter(wait.unsigned_abs() + Duration::from_millis(1)))
}

/// Returns whether the status reports all desired members as ready.
fn is_healthy(view: &EtcdView<'_>) -> bool {
    view.spec().replicas == 0 || !view.spec().runtime_components || readiness(view).0
}

/// A recent change of readiness makes another change likely.
fn has_changed_recently(view: &EtcdView<'_>) -> bool {
    let since = readiness(view).1;
    since.is_none_or(|since| now().duration_since(since) < RECENT_CHANGE)
}

/// Returns whether `AllMembersReady` is true, and its last transition time.
fn readiness(view: &EtcdView<'_>) -> (bool, Option<Timestamp>) {
    let status = view.status();
    let condition = status.and_then(|it| find(it, Kind::AllMembersReady));
    let since = condition.and_then(|it| it.last_transition_time.0.parse().ok());
    (condition.is_some_and(|it| it.status == "True"), since)
}

fn pace(view: &EtcdView<'_>, progress: &Progress) -> Pace {
    let serving = view.pods().filter(|it| ready(it));
    let mut pace = match &progress.step {
        None => Pace::Idle,
        Some(step) if serving.count() < view.spec().replicas.into() => Pace::with_unready_pod(step),
        Some(step) => Pace::of(step),
    };
    if !progress.failures.is_empty() || matches!(progress.waiting_for, Some(WaitingFor::Others(_)))
    {
        pace = pace.or(Pace::Seldom);
    }
    // No watch reports the end of the update that a scale-out waits for.
    if progress.deferred_scale_out.is_some() && progress.step == Some(Step::Done) {
        pace = pace.or(Pace::Soon);
    }
    // New pods are withdrawn when a member has been unscheduled for some time.
    if scaling_reason(&view.desired.etcd).is_some() || progress.deferred_scale_out.is_some() {
        pace = pace.or(Pace::Seldom);
    }
    // No watch reports that kubelet has refreshed a certificate.
    if !view.observed.objects.pods.is_empty() && view.status().is_some_and(Handshakes::are_failing)
    {
        pace = pace.or(Pace::Seldom);
    }
    // No watch reports what the other Etcd of a move does.
    if view.role().is_shared() && view.spec().replicas > 0 {
        pace = pace.or(Pace::Seldom);
    }
    if progress.pending_check.is_some() {
        pace = pace.or(Pace::Often);
    }
    if spec_errors(view, progress).next().is_some() {
        pace = pace.or(Pace::Rarely);
    }
    if let Some(scale_in) = &progress.scale_in {
        pace = pace.or(scale_in
            .waits
            .as_ref()
            .map_or(Pace::Often, ScaleInBlocker::pace));
    }
    let is_settled = match outcome(view, progress) {
        Outcome::Succeeded | Outcome::Approved(_) => true,
        // An Etcd is queued when its turn comes, and spec errors are handled above.
        Outcome::Waiting(_) => matches!(progress.waiting_for, Some(WaitingFor::Turn(_))),
        Outcome::Failed(_) => progress.failures.is_empty() && progress.shown.is_none(),
        Outcome::Processing(_) => false,
    };
    if !(is_settled && is_healthy(view)) && progress.step.is_none() {
        pace = pace.or(if has_changed_recently(view) {
            Pace::Often
        } else {
            Pace::Seldom
        });
    }
    pace
}

pub(crate) fn requeue(view: &mut EtcdView<'_>, progress: &Progress, reported: Reported) -> Next {
    let Reported {
        writing,
        until,
        idle_until,
    } = reported;
    let pace = pace(view, progress);
    // If no step is pending, the StatefulSet controller may be lagging.
    if progress
        .step
        .as_ref()
        .map_or(pace != Pace::Often, |it| !is_progressing(it, false))
    {
        // An outage stops the upgrade, and is measured to its end.
        let is_unfinished = progress.step.as_ref().is_some_and(|it| *it != Step::Done);
        view.cache
            .write_gap
            .take_if(|it| !(is_unfinished && it.is_open()));
    }
    let is_rolling = progress.step.is_some() && matches!(pace, Pace::Soon | Pace::Often);
    if !is_rolling {
        view.cache.clients = Clients::default();
    }
    let idle = pace == Pace::Idle && !matches!(writing, StatusWrite::At(_));
    if idle {
        view.cache.image_checks.clear();
        view.cache.checks = Checks::default();
    }
    view.cache.idle = idle.then(|| Idle {
        leases: view
            .spec()
            .members()
            .map(|it| {
                let offset = view.cache.clocks.offset(&it);
                (it, offset)
            })
            .collect(),
        until: idle_until,
    });
    let at = match writing {
        StatusWrite::At(at) => Some(until.map_or(at, |until| until.min(at))),
        StatusWrite::Nothing | StatusWrite::Now => until,
    };
    let timed = at.map(|at| {
        let wait = at.duration_since(now()).max(SignedDuration::from_millis(1));
        wait.unsigned_abs() + Duration::from_millis(1)
    });
    let paced = pace.after().map(SignedDuration::unsigned_abs);
    match (timed, paced) {
        (None, None) => Next::AwaitChange,
        (Some(one), None) | (None, Some(one)) => Next::RequeueAfter(one),
        (Some(one), Some(other)) => Next::RequeueAfter(one.min(other)),
    }
}
