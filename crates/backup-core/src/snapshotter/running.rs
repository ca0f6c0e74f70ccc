//! The active phase of the snapshotter, after a successful survey. It decides what counts as backed up.
//!
//! **A revision counts as backed up only if the store has a full snapshot, and deltas without a gap, up to that revision.**
//!
//! # Why the invariant holds
//!
//! - [`Coverage`] starts from the store's chain unless the survey has found it broken, or doubts that it is this cluster's.
//!   It then advances only when the driver reports a completed upload.
//! - Deltas are uploaded one at a time and in order, and only if they [connect](Coverage::connects) to the covered revision.
//! - A watch starts right after a revision that is covered, or after that of a full snapshot in progress. If that snapshot
//!   fails, the events that depended on it are discarded.
//! - After a [gap](watch::Continuity::Gap) in the watch, no watch starts from the covered revision until a full snapshot has
//!   succeeded.
//!
//! The backup is current as of a time only if etcd's revision, queried at that time, is covered. A quiet watch proves
//! nothing, because it may have stalled.
//!
//! # Races
//!
//! *Clients write during a full snapshot.* The snapshot's content lies between two revisions. A [barrier](barriers) keeps the
//! next delta open until it has reached the later one.
//!
//! *etcd is restored, and loses revisions.* The revision of each flush and of each full snapshot is compared with the highest
//! one that was known before the query began. A lower one is [`RevisionRegressed`], which ends this phase.
//!
//! *A request arrives during a flush or a full snapshot.* That operation may have missed the latest writes. Requests and
//! operations carry [`Shared::sequence`], and an operation answers only the requests that preceded it.
//!
//! *The result of an abandoned query or upload arrives.* It changes the coverage only if it belongs to the operation in progress.
//!
//! The test module `model` runs this state machine against a simulated etcd and store.

mod barriers;
mod collection;
mod coverage;
mod flush;
mod flush_state;
mod full;
mod full_attempt;
mod uploads;
mod watch;

use std::collections::VecDeque;

use druid_etcd_format::Revision;
use druid_util::duration::later;
use jiff::Timestamp;

use self::barriers::SealBarriers;
use self::collection::GarbageCollection;
pub(super) use self::coverage::Coverage;
use self::flush::WATCH_STALL_TIMEOUT;
use self::flush_state::{Flush, ReportedRevision};
use self::full_attempt::FullAttempt;
use self::uploads::QueuedDelta;
use self::watch::{Continuity, Watch};
use super::failing::Moment;
use super::shared::Shared;
use super::view::StoreView;
use super::{Event, FullSnapshotReason, Schedule};

#[derive(Debug)]
pub(super) struct Running {
    pub(super) started: Timestamp,
    pub(super) coverage: Coverage,
    /// The highest revision that etcd has reported.
    etcd_revision: Revision,

    watch: Watch,
    barriers: SealBarriers,
    /// The sealed deltas that are not stored yet, oldest first.
    queue: VecDeque<QueuedDelta>,

    flush: Flush,
    next_flush: Timestamp,
    /// The response to the latest flush that got one.
    last_reported: Option<ReportedRevision>,
    /// Whether a flush that started after the shutdown request has completed.
    has_final_flush: bool,
    /// Whether the watch was still delivering while the last revision query of a shutdown failed.
    may_have_backlog: bool,

    full: Option<FullAttempt>,
    /// Why a full snapshot is required. Stays set until one succeeds.
    full_due: Option<FullSnapshotReason>,
    pub(super) next_full: Option<Timestamp>,

    collection: GarbageCollection,
}

/// etcd has lost a revision that it reported earlier, for example because it was restored.
#[derive(Clone, Copy, Debug)]
pub(super) struct RevisionRegressed;

impl Running {
    /// `etcd` is the revision that etcd reported after the store was listed.
    pub(super) fn new(
        store: StoreView,
        etcd: Revision,
        full_due: Option<FullSnapshotReason>,
        next_full: Option<Timestamp>,
        shared: &Shared,
        now: Timestamp,
    ) -> Self {
        let is_extendable = !full_due.as_ref().is_some_and(forbids_extending_the_chain);
        let coverage = Coverage::from_store(store, is_extendable);

        Self {
            started: now,
            barriers: SealBarriers::from_survey(&coverage, etcd),
            coverage,
            etcd_revision: etcd,

            watch: Watch::default(),
            queue: VecDeque::new(),

            flush: Flush::Idle,
            // The first flush backs up the changes that were made while no watch was open.
            next_flush: now,
            last_reported: None,
            has_final_flush: false,
            may_have_backlog: false,

            full: None,
            full_due,
            next_full,

            collection: GarbageCollection::new(&shared.config, now),
        }
    }

    pub(super) fn handle_event(
        &mut self,
        event: Event,
        shared: &mut Shared,
        moment: Moment,
    ) -> Result<(), RevisionRegressed> {
        match event {
            Event::RevisionReceived(etcd) => self.on_revision_received(etcd, shared)?,
            Event::RevisionFailed(why) => self.on_revision_failed(why, shared, moment),

            Event::Spooled(spool) => self.watch.spool = Some(spool),
            Event::Sealed(sealed) => self.on_sealed(sealed, moment.now),
            Event::Split(sealed) => self.enqueue(sealed, moment.now),
            Event::WatchEnded(end) => self.on_watch_ended(end, shared, moment)?,
            Event::SpoolFailed(why) => self.on_spool_failed(why, shared, moment),

            Event::DeltaDone { id, object } => self.on_delta_done(id, object, shared),
            Event::DeltaFailed { id, why } => self.on_delta_failed(id, why, shared, moment),

            Event::FullRequired(why) => self.on_full_required(why),
            Event::FullNamed { named } => self.on_full_named(named, shared, moment.now)?,
            Event::FullStreamStarted { upper_bound } => self.on_full_stream_started(upper_bound),
            Event::FullDone(object) => self.on_full_done(object, shared, moment.now),
            Event::FullSkipped => self.on_full_skipped(shared),
            Event::FullFailed(why) => self.on_full_failed(why, shared, moment),

            Event::Collected => self.collection.on_collected(),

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

    /// Starts all work that is due. This runs after every event.
    pub(super) fn step<S: Schedule>(&mut self, shared: &mut Shared, schedule: &S, now: Timestamp) {
        self.follow_schedule(schedule, now);
        self.collection.start_if_due(shared, now);

        if shared.takes_deltas() {
            self.choose_watch_start(shared);
            self.watch.open_if_due(shared, now);
            self.apply_backpressure(shared);

            // The current flush completes first. A request that arrived during it must start the next flush in this step,
            // because no further event may follow.
            self.advance_flush(shared, now);
            self.start_flush_if_due(shared, now);

            self.seal_at_size_limit(shared);
            self.upload_next_delta(shared, now);
        }

        self.start_full_if_due(shared, now);
    }

    /// Returns the highest revision that etcd is known to have had.
    pub(super) fn highest_observed(&self) -> Revision {
        let queued = self.queue.back().map(|delta| delta.sealed.last);
        [self.watch.delivered(), self.coverage.covered(), queued]
            .into_iter()
            .flatten()
            .fold(self.etcd_revision, Revision::max)
    }

    pub(super) fn spooled_bytes(&self) -> u64 {
        self.watch.spool.map_or(0, |spool| spool.bytes)
    }

    pub(super) fn queued_deltas(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_taking_full(&self) -> bool {
        self.full.is_some()
    }

    pub(super) fn is_extending_chain(&self) -> bool {
        self.coverage.covered().is_some()
            && self.watch.continuity == Continuity::Intact
            && !self.watch.is_closed()
    }

    /// Returns whether a shutdown can finish: every event that can be uploaded is in the store.
    pub(super) fn is_flushed(&self, shared: &Shared) -> bool {
        let needs_flush = shared.takes_deltas() && !self.watch.is_closed();
        if needs_flush && !self.has_final_flush {
            return false;
        }

        // A delta that does not connect waits for a full snapshot, which a shutdown does not take.
        let can_upload = self
            .queue
            .front()
            .is_some_and(|delta| self.coverage.connects(&delta.sealed));
        !self.watch.is_sealing && !can_upload
    }

    /// Describes the known writes that are not in the store.
    pub(super) fn unstored(&self, has_periodic_deltas: bool) -> Option<String> {
        let Some(covered) = self.coverage.covered() else {
            return Some("no full snapshot was stored".to_owned());
        };

        let last = self.highest_observed();
        if has_periodic_deltas && covered < last {
            let first = covered.next();
            return Some(format!("revisions {first} to {last} were not stored"));
        }
        if self.may_have_backlog {
            return Some(format!(
                "revisions after {covered} may not have been stored"
            ));
        }

        // Deltas have the same writes as a full snapshot, except for users and roles.
        let due = self.full_due.as_ref()?;
        let is_only_copy = !has_periodic_deltas || *due == FullSnapshotReason::AuthChanged;
        is_only_copy.then(|| format!("a full snapshot was due ({due}) but was not stored"))
    }

    pub(super) fn timers(&self) -> Vec<Timestamp> {
        let mut times = vec![self.next_flush];
        times.extend(self.next_full);
        times.extend(self.collection.next);
        if let Flush::AwaitingWatch { start, .. } = self.flush {
            times.push(later(start.at, WATCH_STALL_TIMEOUT));
        }
        times
    }

    pub(super) fn shift_timers(&mut self, shift: impl Fn(&mut Timestamp)) {
        shift(&mut self.next_flush);
        shift(&mut self.started);
        self.coverage.shift_time(&shift);

        let optional_times = [
            self.next_full.as_mut(),
            self.collection.next.as_mut(),
            self.flush.started_at_mut(),
            self.last_reported.as_mut().map(|reported| &mut reported.at),
            self.full.as_mut().map(|full| &mut full.started_at),
        ];
        optional_times.into_iter().flatten().for_each(shift);
    }
}

/// A chain that is missing, is broken or may belong to another history is never extended.
fn forbids_extending_the_chain(due: &FullSnapshotReason) -> bool {
    matches!(
        due,
        FullSnapshotReason::NoBase
            | FullSnapshotReason::Broken(_)
            | FullSnapshotReason::Diverged
            | FullSnapshotReason::HistoryUnverified
    )
}
