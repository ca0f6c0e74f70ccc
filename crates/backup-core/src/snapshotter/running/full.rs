//! Starts full snapshots, and handles their results.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::flush_state::Flush;
use super::full_attempt::{FullAttempt, Stage};
use super::watch::Continuity;
use super::{RevisionRegressed, Running};
use crate::listing::Object;
use crate::snapshotter::failing::{Moment, Op};
use crate::snapshotter::shared::{PendingRequest, Role, Shared, created_at};
use crate::snapshotter::{Action, Answer, Denial, FullSnapshotReason, Lease, Schedule};

impl Running {
    pub(super) fn follow_schedule(&mut self, schedule: &impl Schedule, now: Timestamp) {
        if self.next_full.is_some_and(|next| next <= now) {
            self.full_due.get_or_insert(FullSnapshotReason::Scheduled);
            self.next_full = schedule.next_after(now);
        }
    }

    pub(super) fn on_full_required(&mut self, why: FullSnapshotReason) {
        if self.full.is_none() {
            self.full_due.get_or_insert(why);
        }
    }

    pub(super) fn start_full_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        let is_requested = shared.requests.iter().any(PendingRequest::wants_full);
        let why = match &self.full_due {
            Some(why) => why.clone(),
            None if is_requested => FullSnapshotReason::Requested,
            None => return,
        };
        if !self.can_start_full(shared, now) {
            return;
        }

        let is_final = shared.requests.iter().any(PendingRequest::wants_final);
        self.full = Some(FullAttempt {
            stage: Stage::Naming,
            is_final,
            sequence: shared.sequence,
            started_at: now,
            highest_observed: self.highest_observed(),
        });
        shared.emit(Action::TakeFull {
            why,
            is_final,
            skip_at_revision: self.reusable_final_revision(is_final),
        });
    }

    /// A seal in progress completes first, so that its delta is dated before the snapshot.
    fn can_start_full(&self, shared: &Shared, now: Timestamp) -> bool {
        self.full.is_none()
            && !self.watch.is_sealing
            && shared.role == Role::Leader
            && !shared.is_stopping()
            && shared.failing.may_attempt(Op::Full, now)
    }

    /// A stored final snapshot serves a repeated request for one, unless a snapshot is due for another reason.
    fn reusable_final_revision(&self, is_final: bool) -> Option<Revision> {
        let name = &self.coverage.base()?.key.name;
        let is_reusable = is_final && name.is_final() && self.full_due.is_none();
        is_reusable.then(|| name.last())
    }

    pub(super) fn on_full_named(
        &mut self,
        named: Revision,
        shared: &mut Shared,
        now: Timestamp,
    ) -> Result<(), RevisionRegressed> {
        let Some(full) = &mut self.full else {
            return Ok(());
        };
        if named < full.highest_observed {
            return Err(RevisionRegressed);
        }

        full.stage = if self.watch.is_closed() {
            Stage::AwaitingWatch(named)
        } else {
            Stage::Watched(named)
        };
        self.barriers.add_attempt(full.sequence, named, now);
        shared.emit(Action::SplitAfter(named));
        Ok(())
    }

    pub(super) fn on_full_stream_started(&mut self, upper_bound: Revision) {
        self.etcd_revision = self.etcd_revision.max(upper_bound);
        self.barriers.set_upper_bound(upper_bound);
    }

    pub(super) fn on_full_done(&mut self, object: Object, shared: &mut Shared, now: Timestamp) {
        // The store accepts uploads again, and the backoff of a delta can have grown to minutes.
        shared.failing.skip_backoff(Op::Upload, now);

        let Some(full) = self.full.take() else { return };
        shared.full_failed = false;
        shared.emit(Action::RenewLease(Lease::Full {
            last: object.key.name.last(),
            created: created_at(&object),
        }));
        full.answer_requests(&object, shared);

        self.coverage.add_full(object, full.started_at);
        self.watch.pending_base = None;

        // If the watch has ended in the meantime, revisions after this snapshot are missing.
        if shared.takes_deltas() && self.watch.is_closed() {
            let why = "the watch ended during the previous full snapshot".to_owned();
            self.full_due = Some(FullSnapshotReason::RevisionsMissed(why));
            return;
        }
        shared.failing.clear(Op::Full);
        self.watch.continuity = Continuity::Intact;
        self.full_due = None;
    }

    pub(super) fn on_full_skipped(&mut self, shared: &mut Shared) {
        let Some(full) = self.full.take() else { return };
        full.release_watch(shared);

        if let Some(base) = self.coverage.base() {
            full.answer_requests(base, shared);
        }
    }

    pub(super) fn on_full_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        let Some(full) = self.full.take() else { return };
        self.discard_full(&full, shared);

        shared.full_failed = true;
        self.full_due.get_or_insert(FullSnapshotReason::Failed);
        shared.record_failure(Op::Full, why.clone(), moment);
        shared.answer(&Answer::Refused(Denial::Failed(why)), |request| {
            request.wants_full() && request.precedes(full.sequence)
        });

        // Requests that arrived during the failed attempt get their own attempt without backoff.
        if shared.requests.iter().any(PendingRequest::wants_full) {
            shared.failing.skip_backoff(Op::Full, moment.now);
        }
    }

    pub(in crate::snapshotter) fn cancel_full(&mut self, shared: &mut Shared) {
        if let Some(full) = self.full.take() {
            shared.emit(Action::CancelFull);
            self.discard_full(&full, shared);
        }
    }

    /// Discards the events that depended on a failed or canceled full snapshot.
    fn discard_full(&mut self, full: &FullAttempt, shared: &mut Shared) {
        full.release_watch(shared);
        self.barriers.remove_attempt(full.sequence);

        let Some(pending_base) = self.watch.pending_base.take() else {
            return;
        };
        // Earlier deltas have reached the snapshot's revision in the meantime, so the events connect without it.
        if self.coverage.covers(pending_base) {
            return;
        }

        self.watch.sealed_through = None;
        if !self.watch.is_closed() {
            self.watch.abandon(shared);
            self.flush = Flush::Idle;
        }
        self.discard_deltas_after(pending_base, shared);
    }
}
