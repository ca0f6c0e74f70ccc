//! Opens, pauses and reopens the watch, and seals its spool.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::flush_state::Flush;
use super::full_attempt::FullAttempt;
use super::{RevisionRegressed, Running};
use crate::delta::DeltaDamage;
use crate::snapshotter::failing::{Moment, Op};
use crate::snapshotter::shared::Shared;
use crate::snapshotter::{Action, FullSnapshotReason, Spool, WatchEnd};

/// When this many deltas are queued and the spool is full, the watch is paused. etcd retains the unread events.
const MAX_QUEUED_DELTAS: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Watch {
    pub(super) state: WatchState,
    pub(super) continuity: Continuity,
    /// The revision of the full snapshot in progress, if the watch has started there. Its events then connect to the store
    /// only if that snapshot succeeds.
    pub(super) pending_base: Option<Revision>,
    /// Revisions up to this one are sealed or precede the watch.
    pub(super) sealed_through: Option<Revision>,
    pub(super) spool: Option<Spool>,
    /// Whether [`Action::Seal`] has no result yet.
    pub(super) is_sealing: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WatchState {
    /// There is no revision to watch from, or deltas are disabled.
    #[default]
    Closed,
    /// The watch is new or has failed, and is opened as soon as the backoff allows.
    Opening,
    Reading,
    /// The watch is open, but is not read until uploads catch up.
    Paused,
}

/// Whether etcd can deliver the revisions after the covered one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Continuity {
    #[default]
    Intact,
    /// Only a full snapshot can continue the backup.
    Gap,
}

impl Watch {
    pub(super) fn is_closed(&self) -> bool {
        self.state == WatchState::Closed
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, WatchState::Reading | WatchState::Paused)
    }

    /// Returns the last revision that the watch has delivered, or the revision after which it has started.
    pub(super) fn delivered(&self) -> Option<Revision> {
        let spooled = self.spool.map(|spool| spool.to);
        spooled.into_iter().chain(self.sealed_through).max()
    }

    /// Returns whether the watch has delivered anything since [`Self::delivered`] returned `earlier`.
    pub(super) fn has_advanced_since(&self, earlier: Option<Revision>) -> bool {
        self.delivered()
            .is_some_and(|delivered| earlier.is_none_or(|earlier| earlier < delivered))
    }

    /// Waits for a seal in progress, so that the next events go to a new spool.
    pub(super) fn open_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        let is_due =
            self.state == WatchState::Opening && shared.failing.may_attempt(Op::Watch, now);
        if !is_due || self.is_sealing {
            return;
        }

        self.state = WatchState::Reading;
        if let Some(delivered) = self.delivered() {
            let from = delivered.next();
            shared.emit(Action::OpenWatch { from });
        }
    }

    /// Closes the watch, and drops its spool.
    pub(super) fn abandon(&mut self, shared: &mut Shared) {
        shared.emit(Action::CloseWatch);
        self.state = WatchState::Closed;
        self.forget_spool();
    }

    fn forget_spool(&mut self) {
        self.spool = None;
        self.is_sealing = false;
    }

    fn seal(&mut self, shared: &mut Shared) {
        if self.spool.is_some() && !self.is_sealing {
            self.is_sealing = true;
            shared.emit(Action::Seal);
        }
    }
}

impl Running {
    /// A closed watch starts after the full snapshot in progress, or otherwise after the covered revision.
    pub(super) fn choose_watch_start(&mut self, shared: &Shared) {
        if !self.watch.is_closed() || shared.is_stopping() {
            return;
        }

        let pending_base = self.full.as_mut().and_then(FullAttempt::claim_watch_start);
        let covered = match self.watch.continuity {
            Continuity::Intact => self.coverage.covered(),
            Continuity::Gap => None,
        };

        if let Some(start_after) = pending_base.or(covered) {
            self.watch.sealed_through = Some(start_after);
            self.watch.pending_base = pending_base;
            self.watch.state = WatchState::Opening;
        }
    }

    pub(super) fn apply_backpressure(&mut self, shared: &mut Shared) {
        let is_congested = self.is_queue_full() && self.is_spool_full(shared);

        if self.watch.state == WatchState::Reading && is_congested {
            self.watch.state = WatchState::Paused;
            shared.emit(Action::PauseWatch);
        } else if self.watch.state == WatchState::Paused && !is_congested {
            self.watch.state = WatchState::Reading;
            shared.emit(Action::ResumeWatch);
        }
    }

    pub(super) fn seal_at_size_limit(&mut self, shared: &mut Shared) {
        if self.is_spool_full(shared) && !self.is_queue_full() {
            self.try_seal(shared);
        }
    }

    fn is_queue_full(&self) -> bool {
        self.queue.len() >= MAX_QUEUED_DELTAS
    }

    fn is_spool_full(&self, shared: &Shared) -> bool {
        self.spooled_bytes() >= shared.config.delta_limit
    }

    /// Requests a seal, unless the spool has yet to reach a barrier.
    pub(super) fn try_seal(&mut self, shared: &mut Shared) {
        let spool = self.watch.spool;
        if spool.is_some_and(|spool| self.barriers.allow_seal(spool)) {
            self.watch.seal(shared);
        }
    }

    pub(super) fn on_watch_ended(
        &mut self,
        end: WatchEnd,
        shared: &mut Shared,
        moment: Moment,
    ) -> Result<(), RevisionRegressed> {
        match end {
            WatchEnd::OtherHistory => return Err(RevisionRegressed),
            WatchEnd::Failed(why) => self.on_watch_failed(why, shared, moment),

            WatchEnd::Compacted => {
                let why = "etcd compacted revisions before the watch received them".to_owned();
                self.on_gap(why, shared, moment);
            }
            WatchEnd::Gap { after, found } => {
                let why = format!("the watch jumped from revision {after} to {found}");
                self.on_gap(why, shared, moment);
            }
            WatchEnd::Oversized(revision) => {
                let why = DeltaDamage::Oversized { revision }.to_string();
                self.on_gap(why, shared, moment);
            }
            WatchEnd::Stalled => {
                self.seal_or_drop_spool(shared);
                self.on_gap("the watch made no progress".to_owned(), shared, moment);
            }
        }
        Ok(())
    }

    pub(super) fn on_spool_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        self.watch.forget_spool();
        self.on_watch_failed(why, shared, moment);
    }

    /// The watch is reopened after the last revision that it has delivered.
    fn on_watch_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        if self.watch.is_open() {
            self.watch.state = WatchState::Opening;
            // The spooled events are uploaded now. If etcd has lost its data, it is about to be restored from the store.
            self.try_seal(shared);
        }
        shared.record_failure(Op::Watch, why, moment);
    }

    /// Events that are short of a barrier cannot be sealed, and the next full snapshot has them.
    fn seal_or_drop_spool(&mut self, shared: &mut Shared) {
        self.try_seal(shared);
        if !self.watch.is_sealing && self.watch.spool.is_some() {
            self.watch.abandon(shared);
        }
    }

    /// The events before the gap are still uploaded, and a full snapshot covers the rest.
    fn on_gap(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        // The first gap triggers a full snapshot immediately. Repeated gaps back off.
        if shared.failing.contains(Op::Watch) {
            shared.record_failure(Op::Full, format!("{why} (repeated)"), moment);
        }
        shared.record_failure(Op::Watch, why.clone(), moment);

        self.watch.state = WatchState::Closed;
        self.watch.continuity = Continuity::Gap;
        self.full_due = Some(FullSnapshotReason::RevisionsMissed(why));
        self.flush = Flush::Idle;

        // No further event can arrive, so waiting for a barrier is pointless.
        self.watch.seal(shared);
    }
}
