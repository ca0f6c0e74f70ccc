//! Queues sealed deltas, and uploads them in order.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::Running;
use super::coverage::raise;
use super::full_attempt::FullAttempt;
use crate::listing::Object;
use crate::snapshotter::failing::{Moment, Op};
use crate::snapshotter::shared::{PendingRequest, Shared};
use crate::snapshotter::{Action, Answer, Denial, Lease, Sealed};

#[derive(Clone, Copy, Debug)]
pub(super) struct QueuedDelta {
    pub(super) sealed: Sealed,
    /// The timestamp in the delta's name.
    created: Timestamp,
    is_uploading: bool,
}

impl Running {
    /// `None` means that a split has already sealed that spool. The recorded spool is then the next one, and stays.
    pub(super) fn on_sealed(&mut self, sealed: Option<Sealed>, now: Timestamp) {
        self.watch.is_sealing = false;
        if let Some(sealed) = sealed {
            self.enqueue(sealed, now);
        }
    }

    pub(super) fn enqueue(&mut self, sealed: Sealed, now: Timestamp) {
        self.watch.spool = None;
        raise(&mut self.watch.sealed_through, sealed.last);

        self.queue.push_back(QueuedDelta {
            sealed,
            created: self.barriers.date(&sealed, now),
            is_uploading: false,
        });
        self.barriers.remove_reached(&sealed);
    }

    /// A delta that does not connect to the store waits for the full snapshot that precedes it.
    pub(super) fn upload_next_delta(&mut self, shared: &mut Shared, now: Timestamp) {
        let Some(delta) = self.queue.front_mut() else {
            return;
        };
        let is_due = !delta.is_uploading && shared.failing.may_attempt(Op::Upload, now);
        if !is_due || !self.coverage.connects(&delta.sealed) {
            return;
        }

        delta.is_uploading = true;
        shared.emit(Action::Upload {
            id: delta.sealed.id,
            created: delta.created,
        });
    }

    pub(super) fn on_delta_done(&mut self, id: u64, object: Object, shared: &mut Shared) {
        if self.queue.front().is_none_or(|delta| delta.sealed.id != id) {
            return;
        }
        self.queue.pop_front();
        shared.failing.clear(Op::Upload);

        self.coverage.add_delta(&object);
        if let Some(reported) = self.last_reported
            && self.coverage.covers(reported.revision)
        {
            self.coverage.confirm_current(reported.at);
        }

        self.renew_delta_lease(shared);
        let answer = Answer::Taken(Box::new(object));
        shared.answer(&answer, |request| request.delta == Some(id));
    }

    /// The delta stays queued for a retry. It blocks all later deltas, so every request for a delta fails.
    pub(super) fn on_delta_failed(
        &mut self,
        id: u64,
        why: String,
        shared: &mut Shared,
        moment: Moment,
    ) {
        let Some(delta) = self.queue.front_mut().filter(|delta| delta.sealed.id == id) else {
            return;
        };
        delta.is_uploading = false;

        shared.record_failure(Op::Upload, why.clone(), moment);
        let answer = Answer::Refused(Denial::Failed(why));
        shared.answer(&answer, PendingRequest::wants_delta);
    }

    /// Requests that waited for a discarded delta need another flush.
    pub(super) fn discard_deltas_after(&mut self, revision: Revision, shared: &mut Shared) {
        for delta in std::mem::take(&mut self.queue) {
            if delta.sealed.start > revision {
                let id = delta.sealed.id;
                shared.emit(Action::Discard { id });
                for request in &mut shared.requests {
                    request.delta.take_if(|awaited| *awaited == id);
                }
            } else {
                self.queue.push_back(delta);
            }
        }
    }

    /// The Lease names no revision if a full snapshot covers the newest delta, because etcd-backup-restore stores no delta
    /// together with a full snapshot.
    pub(super) fn renew_delta_lease(&self, shared: &mut Shared) {
        let stored = self.coverage.base().map(|base| base.key.name.last());
        let in_progress = self.full.as_ref().and_then(FullAttempt::named);
        let newest_full = stored.into_iter().chain(in_progress).max();

        let follows_full = |delta: &Revision| newest_full.is_none_or(|full| full < *delta);
        let last = self.coverage.newest_delta().filter(follows_full);
        shared.emit(Action::RenewLease(Lease::Delta { last }));
    }
}
