//! A flush: query etcd's revision, wait until the watch has reached it, and seal the spool.

use druid_etcd_format::Revision;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::flush_state::{Flush, FlushStart, ReportedRevision};
use super::full_attempt::FullAttempt;
use super::watch::WatchState;
use super::{RevisionRegressed, Running};
use crate::snapshotter::failing::{Moment, Op};
use crate::snapshotter::shared::{PendingRequest, Shared};
use crate::snapshotter::{Action, Answer, Denial};

/// Time allowed for a watch that is behind etcd to deliver any revision.
pub(super) const WATCH_STALL_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

impl Running {
    pub(super) fn start_flush_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        let can_start = matches!(self.flush, Flush::Idle)
            && !self.watch.is_closed()
            && shared.failing.may_attempt(Op::Revision, now);
        if !can_start || !self.is_flush_due(shared, now) {
            return;
        }

        self.flush = Flush::QueryingRevision {
            start: FlushStart {
                at: now,
                sequence: shared.sequence,
            },
            highest_observed: self.highest_observed(),
            delivered: self.watch.delivered(),
        };
        shared.emit(Action::QueryRevision);
    }

    fn is_flush_due(&self, shared: &Shared, now: Timestamp) -> bool {
        let is_requested = shared.requests.iter().any(PendingRequest::awaits_flush);
        let needs_final_flush = shared.is_stopping() && !self.has_final_flush;
        is_requested || needs_final_flush || self.next_flush <= now
    }

    pub(super) fn on_revision_received(
        &mut self,
        revision: Revision,
        shared: &mut Shared,
    ) -> Result<(), RevisionRegressed> {
        let Flush::QueryingRevision {
            start,
            highest_observed,
            ..
        } = self.flush
        else {
            return Ok(());
        };

        shared.failing.clear(Op::Revision);
        self.may_have_backlog = false;
        if revision < highest_observed {
            return Err(RevisionRegressed);
        }

        self.etcd_revision = self.etcd_revision.max(revision);
        self.last_reported = Some(ReportedRevision {
            revision,
            at: start.at,
            sequence: start.sequence,
        });
        self.await_watch(start, revision);
        Ok(())
    }

    /// Normally the query is retried after a backoff. A shutdown retries it at once while the watch has a backlog, and
    /// otherwise continues without a response.
    pub(super) fn on_revision_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        let Flush::QueryingRevision {
            start,
            delivered: delivered_before,
            ..
        } = self.flush
        else {
            return;
        };
        shared.record_failure(Op::Revision, why, moment);
        self.flush = Flush::Idle;

        let Some(shutdown) = shared.shutdown else {
            return;
        };
        let Some(delivered) = self.watch.delivered() else {
            return;
        };

        // On a slow link, the response waits behind the events of the watch.
        self.may_have_backlog =
            self.watch.is_open() && self.watch.has_advanced_since(delivered_before);
        if self.may_have_backlog && moment.now < shutdown.catch_up_deadline {
            shared.failing.skip_backoff(Op::Revision, moment.now);
            return;
        }

        // The shutdown cannot wait for etcd, so it stores the events that were already received.
        self.await_watch(start, delivered);
    }

    fn await_watch(&mut self, start: FlushStart, goal: Revision) {
        self.flush = Flush::AwaitingWatch {
            start,
            goal,
            delivered: self.watch.delivered(),
        };
    }

    pub(super) fn advance_flush(&mut self, shared: &mut Shared, now: Timestamp) {
        let Flush::AwaitingWatch {
            start,
            mut goal,
            delivered,
        } = self.flush
        else {
            return;
        };

        if self.must_settle_for_received_events(shared, now) {
            self.barriers.lift();
            goal = self.watch.delivered().unwrap_or(goal);
        }

        if !self.has_caught_up(goal, shared) {
            if later(start.at, WATCH_STALL_TIMEOUT) <= now {
                self.give_up_flush(delivered, shared);
            }
            return;
        }

        // The flush keeps waiting during the seal, whose result brings it here again without a spool.
        if self.watch.spool.is_some() {
            self.try_seal(shared);
            return;
        }

        if !self.watch.is_sealing && !self.awaits_full(goal, shared) {
            self.complete_flush(start, shared, now);
        }
    }

    /// A shutdown stores what it has received if the watch has failed, or has not caught up in time.
    fn must_settle_for_received_events(&self, shared: &Shared, now: Timestamp) -> bool {
        shared
            .shutdown
            .is_some_and(|shutdown| !self.watch.is_open() || shutdown.catch_up_deadline <= now)
    }

    fn has_caught_up(&self, goal: Revision, shared: &Shared) -> bool {
        // Only reopening the watch verifies that etcd still has the history that the watch has delivered.
        if self.watch.state == WatchState::Opening && !shared.is_stopping() {
            return false;
        }

        self.has_received(goal)
    }

    fn has_received(&self, revision: Revision) -> bool {
        let is_delivered = self.watch.delivered().is_some_and(|last| revision <= last);
        is_delivered || self.coverage.covers(revision)
    }

    /// Returns whether only the full snapshot in progress has the goal. A shutdown has canceled that snapshot.
    fn awaits_full(&self, goal: Revision, shared: &Shared) -> bool {
        self.queue.is_empty() && !self.coverage.covers(goal) && !shared.is_stopping()
    }

    /// A slow watch stores what it has. A watch that has delivered nothing is ended, unless the snapshotter itself holds
    /// it back. The flush stays due in both cases.
    fn give_up_flush(&mut self, delivered_before: Option<Revision>, shared: &mut Shared) {
        self.flush = Flush::Idle;

        let is_held_for_full = self.full.as_ref().is_some_and(FullAttempt::holds_watch);
        if self.watch.has_advanced_since(delivered_before) {
            self.try_seal(shared);
        } else if self.watch.state == WatchState::Reading && !is_held_for_full {
            shared.emit(Action::EndWatch);
        }
    }

    /// Requests that preceded the flush wait for the last queued delta or, if the queue is empty, are answered with "no
    /// changes".
    fn complete_flush(&mut self, start: FlushStart, shared: &mut Shared, now: Timestamp) {
        self.flush = Flush::Idle;
        shared.failing.clear(Op::Watch);
        if let Some(period) = shared.config.delta_period {
            self.next_flush = later(start.at, period).max(now);
        }
        if let Some(shutdown) = shared.shutdown
            && shutdown.sequence <= start.sequence
        {
            self.has_final_flush = true;
        }

        let is_served =
            |request: &PendingRequest| request.wants_delta() && request.precedes(start.sequence);
        if !self.has_all_writes_before(start) {
            shared.answer(&Answer::Refused(Denial::Stopping), is_served);
            return;
        }

        if let Some(last) = self.queue.back() {
            for request in &mut shared.requests {
                if is_served(request) {
                    request.delta.get_or_insert(last.sealed.id);
                }
            }
            return;
        }

        if self.is_reported_revision_covered() {
            self.coverage.confirm_current(start.at);
            self.renew_delta_lease(shared);
        }
        shared.answer(&Answer::Nothing, is_served);
    }

    /// Only the flush of a shutdown can complete without etcd's revision, or before the watch has reached it.
    fn has_all_writes_before(&self, start: FlushStart) -> bool {
        self.last_reported.is_some_and(|reported| {
            reported.sequence == start.sequence && self.has_received(reported.revision)
        })
    }

    fn is_reported_revision_covered(&self) -> bool {
        self.last_reported
            .is_some_and(|reported| self.coverage.covers(reported.revision))
    }
}
