//! When an Etcd is reconciled again if nothing changes.

use std::time::Duration;

use druid_core::api::conditions::{Kind, find};
use druid_core::operator::etcds::scale_in::ScaleInBlocker;
use druid_core::operator::etcds::{Pace, StatusWrite, moves, ready};
use druid_core::operator::status::operation::Outcome;
use druid_core::upgrade::Step;
use jiff::{SignedDuration, Timestamp};

use super::Context;
use super::cache::Idle;
use super::members::Clients;
use super::progress::{Progress, WaitingFor};
use super::reconcile::Reconcile;
use super::report::Reported;
use crate::clock::now;
use crate::operator::object_key::ObjectKey;
use crate::operator::workqueue::Next;

/// For so long something that has changed is reconciled often.
const NEWS: SignedDuration = SignedDuration::from_mins(1);

/// When to reconcile again, if the members of an idle Etcd have renewed their Leases and nothing
/// else is due. This is all that an idle Etcd costs. `renewed`: when a Lease was, as its watch knows.
pub(super) fn stay_idle(
    context: &Context,
    key: &ObjectKey,
    renewed: impl Fn(&ObjectKey) -> Option<Timestamp>,
) -> Option<Next> {
    let idle = context.idle(key)?;
    let at = now();
    let mut first = idle.until;
    for name in idle.leases {
        let old = renewed(&key.sibling(&name))?
            .checked_add(context.config.thresholds.unknown)
            .ok()?;
        first = Some(first.map_or(old, |first| first.min(old)));
    }
    let wait = first?.duration_since(at);
    wait.is_positive()
        .then(|| Next::RequeueAfter(wait.unsigned_abs() + Duration::from_millis(1)))
}

impl Reconcile<'_> {
    /// Whether all members that there are to be are ready, as people are told.
    fn is_well(&self) -> bool {
        self.desired.spec.replicas == 0 || !self.desired.spec.runtime_components || self.ready().0
    }

    /// Whether it was otherwise a while ago: what changed may soon change again.
    fn is_news(&self) -> bool {
        let since = self.ready().1;
        since.is_none_or(|since| now().duration_since(since) < NEWS)
    }

    /// Whether all members are ready, and since when it is so.
    fn ready(&self) -> (bool, Option<Timestamp>) {
        let status = self.desired.etcd.status.as_ref();
        let condition = status.and_then(|it| find(it, Kind::AllMembersReady));
        let since = condition.and_then(|it| it.last_transition_time.0.parse().ok());
        (condition.is_some_and(|it| it.status == "True"), since)
    }

    fn pace(&self, progress: &Progress) -> Pace {
        let serving = self.observed.objects.pods.values().filter(|it| ready(it));
        let mut pace = match &progress.step {
            None => Pace::Idle,
            Some(step) if serving.count() < self.desired.spec.replicas.into() => {
                Pace::with_a_pod_away(step)
            }
            Some(step) => Pace::of(step),
        };
        if !progress.failures.is_empty()
            || matches!(progress.waiting_for, Some(WaitingFor::Others(_)))
        {
            pace = pace.or(Pace::Seldom);
        }
        // No watch reports the end of the update that a scale-out waits for.
        if progress.deferred_scale_out.is_some() && progress.step == Some(Step::Done) {
            pace = pace.or(Pace::Soon);
        }
        if progress.image_check.is_some() {
            pace = pace.or(Pace::Often);
        }
        if self.impossible(progress).next().is_some() {
            pace = pace.or(Pace::Rarely);
        }
        if let Some(scales) = &progress.scales {
            pace = pace.or(scales
                .waits
                .as_ref()
                .map_or(Pace::Often, ScaleInBlocker::pace));
        }
        let is_settled = match self.outcome(progress) {
            Outcome::Succeeded | Outcome::Approved(_) => true,
            // Whoever waits for its turn is told when it comes, and what cannot be was looked at above.
            Outcome::Waiting(_) => matches!(progress.waiting_for, Some(WaitingFor::Turn(_))),
            Outcome::Failed(_) => progress.failures.is_empty() && progress.shown.is_none(),
            Outcome::Processing(_) => false,
        };
        if !(is_settled && self.is_well()) && progress.step.is_none() {
            pace = pace.or(if self.is_news() {
                Pace::Often
            } else {
                Pace::Seldom
            });
        }
        pace
    }

    pub(super) fn requeue(&mut self, progress: &Progress, reported: Reported) -> Next {
        let Reported {
            writing,
            until,
            idle_until,
        } = reported;
        let pace = self.pace(progress);
        // Without a step, the StatefulSet's controller may just be behind.
        if progress
            .step
            .as_ref()
            .map_or(pace != Pace::Often, |it| !moves(it, false))
        {
            self.cache.write_gap = None;
        }
        let is_rolling = progress.step.is_some() && matches!(pace, Pace::Soon | Pace::Often);
        if !is_rolling {
            self.cache.clients = Clients::default();
        }
        let idle = pace == Pace::Idle && !matches!(writing, StatusWrite::At(_));
        if idle {
            self.cache.image_checks.clear();
        }
        self.cache.idle = idle.then(|| Idle {
            leases: self.desired.spec.members().collect(),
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
}
