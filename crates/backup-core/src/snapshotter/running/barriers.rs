//! Constrains the deltas around a full snapshot, so that etcd-backup-restore can restore the chain.
//!
//! A full snapshot is named after etcd's revision before its stream starts, but its content can reach a later revision, up
//! to an *upper bound*.
//!
//! - The first delta after the name must reach that upper bound.
//! - A delta that starts at or before the name must be dated before the full snapshot.

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::Coverage;
use crate::snapshotter::shared::created_at;
use crate::snapshotter::{Sealed, Spool};

/// A delta is dated at least this long before a full snapshot that covers it. Names have a resolution of one second,
/// and etcd-backup-restore applies every delta that sorts after the full snapshot.
const DELTA_BACKDATE: SignedDuration = SignedDuration::from_secs(1);

/// One barrier for each full snapshot whose upper bound no sealed delta has reached.
#[derive(Debug, Default)]
pub(super) struct SealBarriers(Vec<SealBarrier>);

#[derive(Clone, Copy, Debug)]
struct SealBarrier {
    origin: Origin,
    named: Revision,
    named_at: Timestamp,
    /// `None` until the snapshot's stream has started.
    upper_bound: Option<Revision>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Survey,
    /// The sequence number identifies the attempt, because two snapshots may share a revision.
    Attempt(u64),
}

impl SealBarrier {
    fn is_reached_by(&self, revision: Revision) -> bool {
        self.upper_bound.is_some_and(|bound| bound <= revision)
    }

    /// Returns whether the full snapshot has the first revision of a delta.
    fn covers_start(&self, start: Revision) -> bool {
        start <= self.named
    }
}

impl SealBarriers {
    /// The content of a stored full snapshot that no delta follows is unknown, so etcd's revision is its upper bound.
    pub(super) fn from_survey(coverage: &Coverage, etcd: Revision) -> Self {
        let Some(base) = coverage.base() else {
            return Self::default();
        };
        let named = base.key.name.last();
        if coverage.covered() != Some(named) {
            return Self::default();
        }

        Self(vec![SealBarrier {
            origin: Origin::Survey,
            named,
            named_at: created_at(base),
            upper_bound: Some(etcd),
        }])
    }

    pub(super) fn add_attempt(&mut self, sequence: u64, named: Revision, now: Timestamp) {
        self.0.push(SealBarrier {
            origin: Origin::Attempt(sequence),
            named,
            named_at: now,
            upper_bound: None,
        });
    }

    pub(super) fn remove_attempt(&mut self, sequence: u64) {
        self.0
            .retain(|barrier| barrier.origin != Origin::Attempt(sequence));
    }

    pub(super) fn set_upper_bound(&mut self, upper_bound: Revision) {
        for barrier in &mut self.0 {
            barrier.upper_bound.get_or_insert(upper_bound);
        }
    }

    /// Lets any spool be sealed. At the end of a shutdown, a short delta is better than the loss of its writes.
    pub(super) fn lift(&mut self) {
        for barrier in &mut self.0 {
            barrier.upper_bound = Some(barrier.named);
        }
    }

    /// A spool that starts at or before the name is split there, so it is not the first delta after the snapshot.
    pub(super) fn allow_seal(&self, spool: Spool) -> bool {
        self.0
            .iter()
            .all(|barrier| barrier.covers_start(spool.start) || barrier.is_reached_by(spool.to))
    }

    /// Returns the timestamp for a delta's name. The watch may reach a full snapshot's revision long after that snapshot
    /// has started, so the delta is backdated.
    pub(super) fn date(&self, delta: &Sealed, now: Timestamp) -> Timestamp {
        let mut date = now;
        for barrier in &self.0 {
            if barrier.covers_start(delta.start) {
                let before_snapshot = barrier.named_at.saturating_sub(DELTA_BACKDATE);
                date = date.min(before_snapshot.unwrap_or(now));
            }
        }
        date
    }

    pub(super) fn remove_reached(&mut self, delta: &Sealed) {
        self.0.retain(|barrier| !barrier.is_reached_by(delta.last));
    }
}
