//! Finds bursts of deletions, which usually mark the mistake that a restore should undo.

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::{Entry, Escaped, Operation};
use crate::backup::timeline::TimelineId;
use crate::etcd::Revision;

/// A longer pause between two deletions ends a burst.
pub(super) const BURST_PAUSE: SignedDuration = SignedDuration::from_secs(10);

/// Only the largest bursts are kept, which bounds the memory and the length of the summary.
pub(super) const MAX_BURSTS: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Burst {
    pub timeline: TimelineId,
    /// The revision of the first deletion.
    pub first: Revision,
    /// The revision of the last deletion.
    pub last: Revision,
    pub started: Timestamp,
    pub ended: Timestamp,
    pub deletions: u64,
    /// The longest common prefix of the deleted keys.
    pub prefix: Escaped,
    /// The last revision before the burst.
    pub restore_revision: Revision,
}

#[derive(Clone, Debug)]
pub struct Bursts {
    min_deletions: u64,
    open: Option<Burst>,
    closed: Vec<Burst>,
    omitted: u64,
}

impl Bursts {
    pub fn new(min_deletions: u64) -> Self {
        Self {
            min_deletions,
            open: None,
            closed: Vec::new(),
            omitted: 0,
        }
    }

    pub fn push(&mut self, entry: &Entry) {
        if entry.operation == Operation::Put {
            return;
        }
        let has_ended = |it: &Burst| {
            it.timeline != entry.timeline || entry.time.duration_since(it.ended) > BURST_PAUSE
        };
        if self.open.as_ref().is_some_and(has_ended) {
            self.close();
        }
        let burst = self.open.get_or_insert_with(|| Burst {
            timeline: entry.timeline,
            first: entry.revision,
            last: entry.revision,
            started: entry.time,
            ended: entry.time,
            deletions: 0,
            prefix: entry.key.clone(),
            restore_revision: Revision::new(entry.revision.get() - 1).unwrap_or(Revision::FIRST),
        });
        (burst.last, burst.ended) = (entry.revision, entry.time);
        burst.deletions += 1;
        let common = burst
            .prefix
            .0
            .iter()
            .zip(&entry.key.0)
            .take_while(|(a, b)| a == b)
            .count();
        burst.prefix.0.truncate(common);
    }

    fn close(&mut self) {
        self.closed.extend(
            self.open
                .take()
                .filter(|it| it.deletions >= self.min_deletions),
        );
        if self.closed.len() > MAX_BURSTS
            && let Some((smallest, _)) = self
                .closed
                .iter()
                .enumerate()
                .min_by_key(|it| it.1.deletions)
        {
            self.closed.remove(smallest);
            self.omitted += 1;
        }
    }

    /// Returns the largest bursts, oldest first, and the number of the others.
    pub fn finish(mut self) -> (Vec<Burst>, u64) {
        self.close();
        (self.closed, self.omitted)
    }
}
