//! The active phase of the snapshotter, after a successful survey: the watch, deltas and full snapshots.

use std::collections::VecDeque;

use druid_etcd_format::Revision;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::super::listing::Object;
use super::failing::{Moment, Op};
use super::shared::{PendingRequest, Role, Shared, created_at};
use super::view::StoreView;
use super::{
    Action, Answer, Denial, Event, FullSnapshotReason, Lease, RequestedSnapshot, Schedule, Sealed,
    Spool, WatchEnd,
};

/// When this many deltas are queued and the spool is full, the watch is paused. etcd retains the unread events.
const MAX_QUEUED_DELTAS: usize = 4;
/// Time allowed for a watch that is behind etcd to deliver any revision.
const WATCH_STALL_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// A delta is dated at least this long before a full snapshot that covers it. Names have a resolution of one second,
/// and etcd-backup-restore applies every delta that sorts after the full snapshot.
const DELTA_BACKDATE: SignedDuration = SignedDuration::from_secs(1);

#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags track independent operations"
)]
pub(super) struct Running {
    pub(super) base: Option<Object>,
    /// The store can restore everything up to this revision.
    pub(super) covered: Option<Revision>,
    pub(super) as_of: Option<Timestamp>,
    pub(super) started: Timestamp,
    pub(super) newest_delta: Option<Revision>,
    pub(super) queue: VecDeque<QueuedDelta>,
    pub(super) full: Option<FullAttempt>,
    pub(super) next_full: Option<Timestamp>,
    /// The highest revision that etcd has reported.
    etcd_revision: Revision,
    watch: WatchState,
    /// Revisions up to this one are sealed or precede the watch.
    sealed_through: Option<Revision>,
    spool: Option<Spool>,
    sealing: bool,
    paused: bool,
    /// etcd can no longer deliver the revisions after `covered`, so only a full snapshot can close the gap.
    has_gap: bool,
    /// Set if the watch started at the revision of a full snapshot in progress. The watched events connect to the store
    /// only if that snapshot succeeds.
    pending_base: Option<Revision>,
    /// Why a full snapshot is required. Stays set until one succeeds.
    full_due: Option<FullSnapshotReason>,
    seal_barriers: Vec<SealBarrier>,
    flush: Flush,
    /// Whether a flush that started after the shutdown request has completed.
    shutdown_flushed: bool,
    /// Whether the watch was still delivering while the last revision query of a shutdown failed.
    may_have_backlog: bool,
    /// The revision returned for the latest flush, and the time of the query.
    last_query: Option<(Revision, Timestamp)>,
    next_delta: Timestamp,
    next_collection: Option<Timestamp>,
    collecting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchState {
    /// There is no revision to watch from, or deltas are disabled.
    Closed,
    Open,
    /// The watch is new or has failed, and is opened as soon as the backoff allows.
    Opening,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct QueuedDelta {
    sealed: Sealed,
    /// The timestamp in the delta's name.
    created: Timestamp,
    uploading: bool,
}

/// A full snapshot in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct FullAttempt {
    /// The revision in the name, once etcd has reported it.
    named: Option<Revision>,
    is_final: bool,
    sequence: u64,
    started_at: Timestamp,
    /// The highest revision observed before this snapshot started. Used to detect a regression.
    highest_observed: Option<Revision>,
    /// Whether a watch has already been started for the revisions after `named`.
    watch_started: bool,
}

/// Constrains the first delta after a full snapshot. The snapshot's content lies between `named` and `upper_bound`, so
/// that delta must not be sealed before it reaches `upper_bound`.
#[derive(Clone, Copy, Debug)]
struct SealBarrier {
    /// [`FullAttempt::sequence`], because two snapshots may share a revision. `None` for a snapshot found by the
    /// survey.
    sequence: Option<u64>,
    named: Revision,
    /// When the full snapshot was named.
    started_at: Timestamp,
    upper_bound: Option<Revision>,
}

/// The progress of a flush: query etcd's revision, wait for the watch to reach it, then seal.
#[derive(Clone, Copy, Debug)]
enum Flush {
    None,
    QueryingRevision {
        at: Timestamp,
        sequence: u64,
        /// The highest revision observed before the query. Used to detect a regression.
        highest_observed: Option<Revision>,
        /// The last delivered revision when the query began.
        watched: Option<Revision>,
    },
    AwaitingWatch {
        at: Timestamp,
        sequence: u64,
        goal: Revision,
        /// The last delivered revision when the wait began.
        watched: Option<Revision>,
    },
}

/// etcd has lost a revision that it reported earlier, for example because it was restored.
#[derive(Clone, Copy, Debug)]
pub(super) struct RevisionRegressed;

impl Running {
    pub(super) fn new(
        store: StoreView,
        extend_chain: bool,
        full_due: Option<FullSnapshotReason>,
        next_full: Option<Timestamp>,
        shared: &Shared,
        now: Timestamp,
        etcd: Revision,
    ) -> Self {
        let covered = store.covered.filter(|_| extend_chain);
        // The actual revision of a full snapshot without deltas is unknown, so etcd's revision is the upper bound.
        let base = store.base.as_ref();
        let base = base.filter(|it| Some(it.key.name.last()) == covered);
        let barrier = base.map(|it| SealBarrier {
            sequence: None,
            named: it.key.name.last(),
            started_at: created_at(it),
            upper_bound: Some(etcd),
        });
        Self {
            base: store.base,
            covered,
            as_of: None,
            started: now,
            newest_delta: store.newest_delta,
            queue: VecDeque::new(),
            full: None,
            next_full,
            etcd_revision: etcd,
            watch: WatchState::Closed,
            sealed_through: None,
            spool: None,
            sealing: false,
            paused: false,
            has_gap: false,
            pending_base: None,
            full_due,
            seal_barriers: barrier.into_iter().collect(),
            flush: Flush::None,
            shutdown_flushed: false,
            may_have_backlog: false,
            last_query: None,
            // Flush immediately to back up the changes made while no watch was open.
            next_delta: now,
            next_collection: shared.config.collection_period.map(|it| later(now, it)),
            collecting: false,
        }
    }

    pub(super) fn spooled(&self) -> u64 {
        self.spool.map_or(0, |it| it.bytes)
    }

    pub(super) fn timers(&self) -> Vec<Timestamp> {
        let mut times = vec![self.next_delta];
        times.extend(self.next_full);
        times.extend(self.next_collection);
        if let Flush::AwaitingWatch { at, .. } = self.flush {
            times.push(later(at, WATCH_STALL_TIMEOUT));
        }
        times
    }

    pub(super) fn shift_timers(&mut self, shift: impl Fn(&mut Timestamp)) {
        shift(&mut self.next_delta);
        shift(&mut self.started);
        self.next_full.iter_mut().for_each(&shift);
        self.next_collection.iter_mut().for_each(&shift);
        self.as_of.iter_mut().for_each(&shift);
        match &mut self.flush {
            Flush::None => {}
            Flush::QueryingRevision { at, .. } | Flush::AwaitingWatch { at, .. } => shift(at),
        }
        if let Some((_, at)) = &mut self.last_query {
            shift(at);
        }
        if let Some(full) = &mut self.full {
            shift(&mut full.started_at);
        }
    }

    /// Returns whether shutdown can finish: every event that can be uploaded is in the store.
    pub(super) fn is_flushed(&self, shared: &Shared) -> bool {
        let nothing_to_do =
            shared.config.delta_period.is_none() || self.watch == WatchState::Closed;
        let flushed = self.shutdown_flushed || nothing_to_do;
        let stuck = self
            .queue
            .front()
            .is_some_and(|it| !self.connects_to_store(&it.sealed));
        flushed && !self.sealing && (self.queue.is_empty() || stuck)
    }

    /// Describes the known writes that are not in the store.
    pub(super) fn unstored(&self, takes_deltas: bool) -> Option<String> {
        match (self.covered, self.highest_observed()) {
            (None, _) => Some("no full snapshot was stored".to_owned()),
            (Some(covered), Some(last)) if takes_deltas && covered < last => Some(format!(
                "revisions {} to {last} were not stored",
                covered.next()
            )),
            (Some(covered), _) if self.may_have_backlog => Some(format!(
                "revisions after {covered} may not have been stored"
            )),
            (Some(_), _) => {
                let is_only_copy = |it: &&FullSnapshotReason| {
                    !takes_deltas || **it == FullSnapshotReason::AuthChanged
                };
                let due = self.full_due.as_ref().filter(is_only_copy)?;
                Some(format!(
                    "a full snapshot was due ({due}) but was not stored"
                ))
            }
        }
    }

    pub(super) fn handle_event(
        &mut self,
        event: Event,
        shared: &mut Shared,
        moment: Moment,
    ) -> Result<(), RevisionRegressed> {
        match event {
            Event::RevisionReceived(etcd) => return self.on_revision_received(etcd, shared),
            Event::RevisionFailed(why) => self.on_revision_failed(why, shared, moment),
            Event::Spooled(spool) => self.spool = Some(spool),
            Event::Sealed(sealed) => {
                self.sealing = false;
                self.enqueue(sealed, moment.now);
            }
            Event::Split(sealed) => self.enqueue(Some(sealed), moment.now),
            Event::WatchEnded(end) => return self.on_watch_ended(end, shared, moment),
            Event::SpoolFailed(why) => {
                self.spool = None;
                self.sealing = false;
                self.on_watch_failed(why, shared, moment);
            }
            Event::FullNamed { named } => return self.on_full_named(named, shared, moment.now),
            Event::FullStreamStarted { upper_bound } => {
                self.etcd_revision = self.etcd_revision.max(upper_bound);
                let unknown = |it: &&mut SealBarrier| it.upper_bound.is_none();
                for barrier in self.seal_barriers.iter_mut().filter(unknown) {
                    barrier.upper_bound = Some(upper_bound);
                }
            }
            Event::FullDone(object) => {
                // The store accepts uploads again, and the backoff of a delta can have grown to minutes.
                shared.failing.skip_backoff(Op::Upload, moment.now);
                self.on_full_done(object, shared);
            }
            Event::FullRequired(why) => {
                if self.full.is_none() {
                    self.full_due.get_or_insert(why);
                }
            }
            Event::FullSkipped => self.on_full_skipped(shared),
            Event::FullFailed(why) => self.on_full_failed(why, shared, moment),
            Event::DeltaDone { id, object } => self.on_delta_done(id, object, shared),
            Event::DeltaFailed { id, why } => self.on_delta_failed(id, &why, shared, moment),
            Event::Collected => self.collecting = false,
            // The outer state machine handles these events.
            Event::Tick
            | Event::BecameLeader
            | Event::BecameFollower
            | Event::LeaderUnknown
            | Event::Surveyed { .. }
            | Event::SurveyFailed(_)
            | Event::Audited { .. }
            | Event::AuditFailed(_)
            | Event::TimelineLost
            | Event::Requested { .. }
            | Event::Stop { .. } => {}
        }
        Ok(())
    }

    /// Starts all work that is due.
    pub(super) fn step<S: Schedule>(&mut self, shared: &mut Shared, schedule: &S, moment: Moment) {
        let now = moment.now;
        if self.next_full.is_some_and(|it| it <= now) {
            self.full_due.get_or_insert(FullSnapshotReason::Scheduled);
            self.next_full = schedule.next_after(now);
        }
        self.collect_garbage_if_due(shared, now);
        if shared.config.delta_period.is_some() {
            self.manage_watch(shared, now);
            // Complete the current flush first. A request that arrived during it must start the next flush in this
            // step, because no further event may follow.
            self.advance_flush(shared, moment);
            self.start_flush_if_due(shared, now);
            self.seal_at_size_limit(shared);
            self.upload_next_delta(shared, now);
        }
        self.start_full_if_due(shared, now);
    }

    fn collect_garbage_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        let Some(period) = shared.config.collection_period else {
            return;
        };
        if self.next_collection.is_none_or(|it| it > now) {
            return;
        }
        self.next_collection = Some(later(now, period));
        if !self.collecting && shared.stop_deadline.is_none() {
            self.collecting = true;
            shared.emit(Action::CollectGarbage);
        }
    }

    /// Opens or reopens the watch, and applies backpressure when uploads fall behind.
    fn manage_watch(&mut self, shared: &mut Shared, now: Timestamp) {
        if self.watch == WatchState::Closed && shared.stop_deadline.is_none() {
            let full = self.full.as_mut().filter(|it| !it.watch_started);
            let named = full.and_then(|full| {
                full.watch_started = full.named.is_some();
                full.named
            });
            let sealed_through = named.or(self.covered.filter(|_| !self.has_gap));
            if sealed_through.is_some() {
                self.sealed_through = sealed_through;
                self.pending_base = named;
                self.watch = WatchState::Opening;
            }
        }
        let ready = shared.failing.may_attempt(Op::Watch, now);
        if self.watch == WatchState::Opening && ready && !self.sealing {
            self.watch = WatchState::Open;
            self.paused = false;
            if let Some(watched) = self.watched_through() {
                shared.emit(Action::OpenWatch {
                    from: watched.next(),
                });
            }
        }
        let pause =
            self.queue.len() >= MAX_QUEUED_DELTAS && self.spooled() >= shared.config.delta_limit;
        if self.watch == WatchState::Open && pause != self.paused {
            self.paused = pause;
            shared.emit(if pause {
                Action::PauseWatch
            } else {
                Action::ResumeWatch
            });
        }
    }

    /// Returns the last revision that the watch has delivered.
    fn watched_through(&self) -> Option<Revision> {
        self.spool.map(|it| it.to).max(self.sealed_through)
    }

    /// Returns the highest revision that etcd is known to have had.
    pub(super) fn highest_observed(&self) -> Option<Revision> {
        let cut = self.queue.back().map(|it| it.sealed.last);
        self.watched_through()
            .max(self.covered)
            .max(cut)
            .max(Some(self.etcd_revision))
    }

    fn start_flush_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        match self.flush {
            Flush::None => {}
            Flush::QueryingRevision { .. } | Flush::AwaitingWatch { .. } => return,
        }
        let wants_delta =
            |it: &PendingRequest| it.wanted == RequestedSnapshot::Delta && it.delta.is_none();
        let stop = shared.stop_deadline.is_some() && !self.shutdown_flushed;
        let wanted = stop || self.next_delta <= now || shared.requests.iter().any(wants_delta);
        if self.watch == WatchState::Closed
            || !wanted
            || !shared.failing.may_attempt(Op::Revision, now)
        {
            return;
        }
        self.flush = Flush::QueryingRevision {
            at: now,
            sequence: shared.sequence,
            highest_observed: self.highest_observed(),
            watched: self.watched_through(),
        };
        shared.emit(Action::QueryRevision);
    }

    fn on_revision_received(
        &mut self,
        etcd: Revision,
        shared: &mut Shared,
    ) -> Result<(), RevisionRegressed> {
        let Flush::QueryingRevision {
            at,
            sequence,
            highest_observed,
            ..
        } = self.flush
        else {
            return Ok(());
        };
        shared.failing.clear(Op::Revision);
        self.may_have_backlog = false;
        if Some(etcd) < highest_observed {
            return Err(RevisionRegressed);
        }
        self.etcd_revision = self.etcd_revision.max(etcd);
        self.last_query = Some((etcd, at));
        self.flush = Flush::AwaitingWatch {
            at,
            sequence,
            goal: etcd,
            watched: self.watched_through(),
        };
        Ok(())
    }

    fn on_revision_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        let Flush::QueryingRevision {
            at,
            sequence,
            watched,
            ..
        } = self.flush
        else {
            return;
        };
        shared.record_failure(Op::Revision, why, moment);
        self.flush = Flush::None;

        let (Some(deadline), Some(goal)) = (shared.catch_up_deadline, self.watched_through())
        else {
            return;
        };

        // On a slow link, the response waits behind the events of the watch.
        self.may_have_backlog = self.watch == WatchState::Open && Some(goal) > watched;
        if self.may_have_backlog && moment.now < deadline {
            shared.failing.skip_backoff(Op::Revision, moment.now);
            return;
        }

        // The shutdown cannot wait for etcd, so it stores the events that were already received.
        self.flush = Flush::AwaitingWatch {
            at,
            sequence,
            goal,
            watched: Some(goal),
        };
    }

    fn advance_flush(&mut self, shared: &mut Shared, moment: Moment) {
        let Flush::AwaitingWatch {
            at,
            sequence,
            goal,
            watched,
        } = self.flush
        else {
            return;
        };
        // A shutdown stores what it has received if the watch has failed, or has not caught up in time.
        let stops_waiting = shared
            .catch_up_deadline
            .is_some_and(|deadline| self.watch != WatchState::Open || deadline <= moment.now);
        let goal = if stops_waiting {
            for barrier in &mut self.seal_barriers {
                barrier.upper_bound = Some(barrier.named);
            }
            self.watched_through().unwrap_or(goal)
        } else {
            goal
        };
        // Only reopening the watch verifies that etcd still has the history that the watch delivered.
        let awaits_reopen = self.watch == WatchState::Opening && shared.stop_deadline.is_none();
        if awaits_reopen || self.watched_through().max(self.covered) < Some(goal) {
            if later(at, WATCH_STALL_TIMEOUT) <= moment.now {
                self.flush = Flush::None;
                let is_held = self.paused || self.full.is_some_and(|it| it.named.is_none());
                if self.watched_through() > watched {
                    self.try_seal(shared);
                } else if !is_held && self.watch == WatchState::Open {
                    shared.emit(Action::EndWatch);
                }
            }
            return;
        }
        if self.spool.is_some() {
            self.try_seal(shared);
            return;
        }
        // If no delta is queued, the full snapshot in progress will cover the remaining revisions.
        let awaits_full = self.queue.is_empty() && self.covered < Some(goal);
        if !self.sealing && (!awaits_full || shared.stop_deadline.is_some()) {
            self.complete_flush(at, sequence, shared, moment.now);
        }
    }

    /// Completes a flush. Requests that preceded it wait for the last queued delta or, if the queue is empty, are
    /// answered with "no changes".
    fn complete_flush(
        &mut self,
        at: Timestamp,
        sequence: u64,
        shared: &mut Shared,
        now: Timestamp,
    ) {
        self.flush = Flush::None;
        self.shutdown_flushed |= shared.stop_deadline.is_some() && sequence >= shared.stop_sequence;
        shared.failing.clear(Op::Watch);
        if let Some(period) = shared.config.delta_period {
            self.next_delta = later(at, period).max(now);
        }
        if let Some(id) = self.queue.back().map(|it| it.sealed.id) {
            let wants_delta = |it: &&mut PendingRequest| {
                it.wanted == RequestedSnapshot::Delta && it.sequence <= sequence
            };
            for request in shared.requests.iter_mut().filter(wants_delta) {
                request.delta.get_or_insert(id);
            }
            return;
        }
        if self.covered >= self.last_query.map(|it| it.0) {
            self.as_of = self.as_of.max(Some(at));
            self.renew_delta_lease(shared);
        }
        shared.answer(&Answer::Nothing, |it| {
            it.wanted == RequestedSnapshot::Delta && it.sequence <= sequence
        });
    }

    /// Requests a seal, unless the spool has yet to reach a [`SealBarrier`].
    fn try_seal(&mut self, shared: &mut Shared) {
        let Some(spool) = self.spool else { return };
        let allowed = self.seal_barriers.iter().all(|barrier| {
            spool.start <= barrier.named || barrier.upper_bound.is_some_and(|it| spool.to >= it)
        });
        if allowed && !self.sealing {
            self.sealing = true;
            shared.emit(Action::Seal);
        }
    }

    fn seal_at_size_limit(&mut self, shared: &mut Shared) {
        if self.spooled() >= shared.config.delta_limit && self.queue.len() < MAX_QUEUED_DELTAS {
            self.try_seal(shared);
        }
    }

    fn enqueue(&mut self, sealed: Option<Sealed>, now: Timestamp) {
        // `None` means that the spool was already sealed. The recorded state describes the next spool and stays valid.
        let Some(sealed) = sealed else { return };
        self.spool = None;
        self.sealed_through = self.sealed_through.max(Some(sealed.last));
        // The watch may reach a full snapshot's revision long after that snapshot started, so backdate the delta.
        let covering = self
            .seal_barriers
            .iter()
            .filter(|it| sealed.start <= it.named);
        let backdated =
            covering.map(|it| it.started_at.saturating_sub(DELTA_BACKDATE).unwrap_or(now));
        let created = backdated.fold(now, Timestamp::min);
        let open = |it: &SealBarrier| {
            it.upper_bound
                .is_none_or(|upper_bound| sealed.last < upper_bound)
        };
        self.seal_barriers.retain(open);
        self.queue.push_back(QueuedDelta {
            sealed,
            created,
            uploading: false,
        });
    }

    fn connects_to_store(&self, delta: &Sealed) -> bool {
        self.covered.is_some_and(|it| delta.start <= it.next())
    }

    fn upload_next_delta(&mut self, shared: &mut Shared, now: Timestamp) {
        let ready = shared.failing.may_attempt(Op::Upload, now);
        let Some(front) = self.queue.front().copied() else {
            return;
        };
        if front.uploading || !ready || !self.connects_to_store(&front.sealed) {
            return;
        }
        if let Some(front) = self.queue.front_mut() {
            front.uploading = true;
        }
        shared.emit(Action::Upload {
            id: front.sealed.id,
            created: front.created,
        });
    }

    fn on_delta_done(&mut self, id: u64, object: Object, shared: &mut Shared) {
        if self.queue.front().is_none_or(|it| it.sealed.id != id) {
            return;
        }
        self.queue.pop_front();
        shared.failing.clear(Op::Upload);
        let last = object.key.name.last();
        self.covered = self.covered.max(Some(last));
        self.newest_delta = self.newest_delta.max(Some(last));
        if let Some((revision, at)) = self.last_query
            && self.covered >= Some(revision)
        {
            self.as_of = self.as_of.max(Some(at));
        }
        self.renew_delta_lease(shared);
        let answer = Answer::Taken(Box::new(object));
        shared.answer(&answer, |it| it.delta == Some(id));
    }

    /// Omits a delta that a full snapshot covers. etcd-backup-restore stores no delta together with a full snapshot.
    fn renew_delta_lease(&self, shared: &mut Shared) {
        let stored = self.base.as_ref().map(|it| it.key.name.last());
        let full = stored.max(self.full.and_then(|it| it.named));
        let last = self.newest_delta.filter(|it| Some(*it) > full);
        shared.emit(Action::RenewLease(Lease::Delta { last }));
    }

    fn on_delta_failed(&mut self, id: u64, why: &str, shared: &mut Shared, moment: Moment) {
        let Some(front) = self.queue.front_mut().filter(|it| it.sealed.id == id) else {
            return;
        };
        front.uploading = false;
        shared.record_failure(Op::Upload, why.to_owned(), moment);
        let answer = Answer::Refused(Denial::Failed(why.to_owned()));
        shared.answer(&answer, |it| it.wanted == RequestedSnapshot::Delta);
    }

    fn on_watch_ended(
        &mut self,
        end: WatchEnd,
        shared: &mut Shared,
        moment: Moment,
    ) -> Result<(), RevisionRegressed> {
        let why = match end {
            WatchEnd::Failed(why) => {
                self.on_watch_failed(why, shared, moment);
                return Ok(());
            }
            WatchEnd::OtherHistory => return Err(RevisionRegressed),
            WatchEnd::Compacted => {
                "etcd compacted revisions before the watch received them".to_owned()
            }
            WatchEnd::Stalled => {
                self.try_seal(shared);
                if !self.sealing && self.spool.take().is_some() {
                    // The events cannot be sealed short of a barrier, and the next full snapshot has them.
                    shared.emit(Action::CloseWatch);
                }
                "the watch made no progress".to_owned()
            }
            WatchEnd::Gap { after, found } => {
                format!("the watch jumped from revision {after} to {found}")
            }
        };
        // The first gap triggers a full snapshot immediately. Repeated gaps back off.
        if shared.failing.0.contains_key(&Op::Watch) {
            shared.record_failure(Op::Full, format!("{why} (repeated)"), moment);
        }
        shared.record_failure(Op::Watch, why.clone(), moment);
        self.watch = WatchState::Closed;
        self.has_gap = true;
        self.full_due = Some(FullSnapshotReason::RevisionsMissed(why));
        self.flush = Flush::None;
        if self.spool.is_some() && !self.sealing {
            self.sealing = true;
            shared.emit(Action::Seal);
        }
        Ok(())
    }

    fn on_watch_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        if self.watch == WatchState::Open {
            self.watch = WatchState::Opening;
            // Upload the spooled events now. If etcd has lost its data, it is about to be restored from the store.
            self.try_seal(shared);
        }
        shared.record_failure(Op::Watch, why, moment);
    }

    fn start_full_if_due(&mut self, shared: &mut Shared, now: Timestamp) {
        let wants_final =
            |it: &PendingRequest| it.wanted == RequestedSnapshot::Full { is_final: true };
        let wants_full = |it: &PendingRequest| matches!(it.wanted, RequestedSnapshot::Full { .. });
        let why = match &self.full_due {
            Some(why) => why.clone(),
            None if shared.requests.iter().any(wants_full) => FullSnapshotReason::Requested,
            None => return,
        };
        let ready = shared.failing.may_attempt(Op::Full, now);
        let allowed = shared.role == Role::Leader && shared.stop_deadline.is_none();
        if self.full.is_some() || !ready || !allowed || self.sealing {
            return;
        }
        let is_final = shared.requests.iter().any(wants_final);
        let base = self.base.as_ref().map(|it| &it.key.name);
        let reusable_final = base.filter(|it| it.is_final() && is_final && self.full_due.is_none());
        self.full = Some(FullAttempt {
            named: None,
            is_final,
            sequence: shared.sequence,
            started_at: now,
            highest_observed: self.highest_observed(),
            watch_started: false,
        });
        shared.emit(Action::TakeFull {
            why,
            is_final,
            skip_at_revision: reusable_final.map(super::super::names::Name::last),
        });
    }

    fn on_full_named(
        &mut self,
        named: Revision,
        shared: &mut Shared,
        now: Timestamp,
    ) -> Result<(), RevisionRegressed> {
        let Some(full) = &mut self.full else {
            return Ok(());
        };
        if Some(named) < full.highest_observed {
            return Err(RevisionRegressed);
        }
        full.named = Some(named);
        // A closed watch is opened in the next step, starting after `named`.
        full.watch_started = self.watch != WatchState::Closed;
        self.seal_barriers.push(SealBarrier {
            sequence: Some(full.sequence),
            named,
            started_at: now,
            upper_bound: None,
        });
        shared.emit(Action::SplitAfter(named));
        Ok(())
    }

    fn on_full_done(&mut self, object: Object, shared: &mut Shared) {
        let Some(full) = self.full.take() else { return };
        shared.full_failed = false;
        let last = object.key.name.last();
        if self.covered.is_none_or(|it| it <= last) {
            self.as_of = self.as_of.max(Some(full.started_at));
        }
        self.covered = self.covered.max(Some(last));
        let created = created_at(&object);
        shared.emit(Action::RenewLease(Lease::Full { last, created }));
        answer_full_requests(&object, full, shared);
        self.base = Some(object);
        // If the watch ended in the meantime, revisions after this snapshot are missing and another is required.
        let open = self.watch != WatchState::Closed || shared.config.delta_period.is_none();
        if open {
            shared.failing.clear(Op::Full);
            self.has_gap = false;
            self.full_due = None;
        } else {
            let why = "the watch ended during the previous full snapshot".to_owned();
            self.full_due = Some(FullSnapshotReason::RevisionsMissed(why));
        }
        self.pending_base = None;
    }

    fn on_full_skipped(&mut self, shared: &mut Shared) {
        self.release_watch_hold(shared);
        let Some(full) = self.full.take() else { return };
        if let Some(base) = self.base.clone() {
            answer_full_requests(&base, full, shared);
        }
    }

    fn on_full_failed(&mut self, why: String, shared: &mut Shared, moment: Moment) {
        let Some(FullAttempt { sequence, .. }) = self.full else {
            return;
        };
        self.discard_full(shared);
        shared.full_failed = true;
        self.full_due.get_or_insert(FullSnapshotReason::Failed);
        let answer = Answer::Refused(Denial::Failed(why.clone()));
        let wants_full = |it: &PendingRequest| matches!(it.wanted, RequestedSnapshot::Full { .. });
        shared.answer(&answer, |it| wants_full(it) && it.sequence <= sequence);
        shared.record_failure(Op::Full, why, moment);
        // Requests that arrived during the failed attempt get their own attempt without backoff.
        if shared.requests.iter().any(wants_full) {
            shared.failing.skip_backoff(Op::Full, moment.now);
        }
    }

    pub(super) fn is_extending_chain(&self) -> bool {
        self.covered.is_some() && !self.has_gap && self.watch != WatchState::Closed
    }

    pub(super) fn cancel_full(&mut self, shared: &mut Shared) {
        if self.full.is_some() {
            shared.emit(Action::CancelFull);
            self.discard_full(shared);
        }
    }

    /// Forgets a failed or canceled full snapshot and discards the events that depended on it.
    fn discard_full(&mut self, shared: &mut Shared) {
        self.release_watch_hold(shared);
        let sequence = self.full.take().map(|it| it.sequence);
        self.seal_barriers
            .retain(|it| it.sequence.is_none() || it.sequence != sequence);
        let pending_base = self.pending_base.take();
        // If the store has reached the snapshot's revision in the meantime, the events still connect and are kept.
        let Some(named) = pending_base.filter(|it| self.covered < Some(*it)) else {
            return;
        };
        self.sealed_through = None;
        if self.watch != WatchState::Closed {
            shared.emit(Action::CloseWatch);
            self.watch = WatchState::Closed;
            self.spool = None;
            self.sealing = false;
            self.flush = Flush::None;
        }
        let (orphaned, kept): (VecDeque<QueuedDelta>, _) = std::mem::take(&mut self.queue)
            .into_iter()
            .partition(|it| it.sealed.start > named);
        self.queue = kept;
        for it in orphaned {
            shared.emit(Action::Discard { id: it.sealed.id });
        }
    }

    /// Releases the watch, which stays on hold until the full snapshot is named.
    fn release_watch_hold(&self, shared: &mut Shared) {
        if self.full.is_some_and(|it| it.named.is_none()) {
            shared.emit(Action::ReleaseWatch);
        }
    }
}

/// Answers the requests that preceded this full snapshot. Only a final snapshot satisfies a request for one.
fn answer_full_requests(object: &Object, full: FullAttempt, shared: &mut Shared) {
    let answer = Answer::Taken(Box::new(object.clone()));
    shared.answer(&answer, |it| match it.wanted {
        RequestedSnapshot::Delta => false,
        RequestedSnapshot::Full { is_final } => {
            it.sequence <= full.sequence && (full.is_final || !is_final)
        }
    });
}
