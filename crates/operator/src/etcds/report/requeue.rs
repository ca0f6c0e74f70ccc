//! Decides when an Etcd is reconciled again if no watch reports a change.

use std::time::Duration;

use druid_api::Condition;
use druid_api::conditions::{Kind, find};
use druid_common::clock::now;
use druid_operator_core::etcds::scale_in::ScaleInBlocker;
use druid_operator_core::etcds::{Pace, StatusWrite, is_progressing, ready};
use druid_operator_core::leases::LeaseClocks;
use druid_operator_core::status::has_broken_link;
use druid_operator_core::status::operation::Outcome;
use druid_operator_core::tls::Handshakes;
use druid_upgrade::Step;
use jiff::{SignedDuration, Timestamp};

use super::outcome::{outcome, spec_errors};
use super::status::Reported;
use crate::etcds::cache::{Idle, Retention, WriteGapRetention};
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::plan::scale_out::scaling_reason;
use crate::workqueue::Next;

/// How long an unsettled Etcd is polled frequently after its readiness has changed.
const RECENT_CHANGE: SignedDuration = SignedDuration::from_mins(1);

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
    (condition.is_some_and(Condition::is_true), since)
}

fn pace(view: &EtcdView<'_>, progress: Progress<'_>) -> Pace {
    let serving = view.pods().filter(|it| ready(it));
    let mut pace = match &progress.update.step {
        None => Pace::Idle,
        Some(step) if serving.count() < view.spec().replicas.into() => Pace::with_unready_pod(step),
        Some(step) => Pace::of(step),
    };
    if progress.is_blocked()
        || progress
            .waiting_for()
            .is_some_and(WaitingFor::requires_polling)
    {
        pace = pace.or(Pace::Seldom);
    }
    // No watch reports the end of the update that a scale-out waits for.
    if progress.deferred_scale_out().is_some() && progress.update.step == Some(Step::Done) {
        pace = pace.or(Pace::Soon);
    }
    // New pods are withdrawn when a member has been unscheduled for some time.
    if scaling_reason(view.etcd).is_some() || progress.deferred_scale_out().is_some() {
        pace = pace.or(Pace::Seldom);
    }
    // No watch reports that kubelet has refreshed a certificate.
    if !view.observed.objects.pods.is_empty() && view.status().is_some_and(Handshakes::are_failing)
    {
        pace = pace.or(Pace::Seldom);
    }
    // A link that was down only between two heartbeats has changed no Lease.
    if view.status().is_some_and(has_broken_link) {
        pace = pace.or(Pace::Seldom);
    }
    // No watch reports what the other Etcd of a move does.
    if view.role().is_shared() && view.spec().replicas > 0 {
        pace = pace.or(Pace::Seldom);
    }
    if progress.sync.pending_check.is_some() {
        pace = pace.or(Pace::Often);
    }
    if spec_errors(view, progress).next().is_some() {
        pace = pace.or(Pace::Rarely);
    }
    if let Some(scale_in) = &progress.scale_in.status {
        pace = pace.or(scale_in
            .waits
            .as_ref()
            .map_or(Pace::Often, ScaleInBlocker::pace));
    }
    let is_settled = match outcome(view, progress) {
        Outcome::Succeeded | Outcome::Approved(_) => true,
        // An Etcd is queued when its turn comes, and spec errors are handled above.
        Outcome::Waiting(_) => matches!(progress.waiting_for(), Some(WaitingFor::Turn(_))),
        Outcome::Failed(_) => !progress.is_blocked() && progress.update.summary.is_none(),
        Outcome::Processing(_) => false,
    };
    if !(is_settled && is_healthy(view)) && progress.update.step.is_none() {
        pace = pace.or(if has_changed_recently(view) {
            Pace::Often
        } else {
            Pace::Seldom
        });
    }
    pace
}

/// When the Etcd is reconciled again, and what its cache keeps until then.
pub(crate) struct Requeue {
    pub(crate) next: Next,
    /// `None` keeps everything.
    pub(crate) retention: Option<Retention>,
}

impl Requeue {
    /// Ends a reconcile early. The next one continues its work.
    pub(crate) fn after(delay: Duration) -> Self {
        Self {
            next: Next::RequeueAfter(delay),
            retention: None,
        }
    }
}

/// Ends a complete reconcile.
pub(crate) fn requeue(
    view: &EtcdView<'_>,
    progress: Progress<'_>,
    reported: Reported,
    clocks: &LeaseClocks,
) -> Requeue {
    let pace = pace(view, progress);
    let batched_write = match reported.writing {
        StatusWrite::At(at) => Some(at),
        StatusWrite::Nothing | StatusWrite::Now => None,
    };

    let is_idle = pace == Pace::Idle && batched_write.is_none();
    let retention = Retention {
        keeps_clients: progress.update.step.is_some() && matches!(pace, Pace::Soon | Pace::Often),
        write_gap: write_gap_retention(progress.update.step.as_ref(), pace),
        idle: is_idle.then(|| Idle {
            leases: view
                .spec()
                .members()
                .map(|member| (member.clone(), clocks.offset(&member)))
                .collect(),
            until: reported.validity.idle_until,
        }),
    };

    let deadline = reported
        .validity
        .until
        .into_iter()
        .chain(batched_write)
        .min();
    let until_deadline = deadline.map(|at| {
        let wait = at.duration_since(now()).max(SignedDuration::from_millis(1));
        wait.unsigned_abs() + Duration::from_millis(1)
    });
    let until_poll = pace.after().map(SignedDuration::unsigned_abs);
    let delay = until_deadline.into_iter().chain(until_poll).min();

    Requeue {
        next: delay.map_or(Next::AwaitChange, Next::RequeueAfter),
        retention: Some(retention),
    }
}

fn write_gap_retention(step: Option<&Step>, pace: Pace) -> WriteGapRetention {
    match step {
        // The StatefulSet controller may be lagging.
        None if pace == Pace::Often => WriteGapRetention::Keep,
        Some(step) if is_progressing(step, false) => WriteGapRetention::Keep,
        None | Some(Step::Done) => WriteGapRetention::Drop,
        Some(_) => WriteGapRetention::KeepWhileOpen,
    }
}
