//! Finds bursts of deletions, which usually mark the mistake that a restore should undo.
//!
//! A pause ends a burst. A busy cluster never pauses, so a sharp rise above its usual rate starts a burst too.

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::{Entry, Escaped, Operation};
use crate::timeline::TimelineId;

/// A longer pause between two deletions ends a burst.
pub(super) const BURST_PAUSE: SignedDuration = SignedDuration::from_secs(10);

/// The rate of deletions is counted in intervals of this length.
const INTERVAL: SignedDuration = SignedDuration::from_secs(2);
/// Deletions that continue for this long establish the usual rate.
const BASELINE_PERIOD: SignedDuration = SignedDuration::from_mins(1);
/// The multiple of the usual rate that starts a burst. Half of it continues the burst.
const SURGE_FACTOR: u64 = 4;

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
    /// The last revision before any of the deletions began.
    pub restore_revision: Revision,
    /// The change after `restore_revision`, unless that is the first deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_start: Option<DeletionStart>,
}

/// The change that marked a Kubernetes object for deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeletionStart {
    pub key: Escaped,
    pub revision: Revision,
    pub time: Timestamp,
    /// Whether a change that was not read may have set the mark.
    #[serde(skip)]
    pub may_be_earlier: bool,
}

impl Burst {
    fn from_deletion(entry: &Entry, time: Timestamp, start: Option<DeletionStart>) -> Self {
        let began = start
            .as_ref()
            .map_or(entry.revision, |start| start.revision);

        Self {
            timeline: entry.timeline,
            first: entry.revision,
            last: entry.revision,
            started: time,
            ended: time,
            deletions: 1,
            prefix: entry.key.clone(),
            restore_revision: Revision::new(began.get() - 1).unwrap_or(Revision::FIRST),
            deletion_start: start,
        }
    }

    /// Returns the deletions per [`INTERVAL`], if they have continued long enough to be the usual rate.
    fn baseline(&self) -> Option<u64> {
        let duration = self.ended.duration_since(self.started);
        let intervals = (duration.as_secs() / INTERVAL.as_secs()).unsigned_abs();
        (duration >= BASELINE_PERIOD).then(|| self.deletions.div_ceil(intervals))
    }
}

fn append(burst: &mut Option<Burst>, later: Option<Burst>) {
    match (burst.as_mut(), later) {
        (Some(burst), Some(later)) => {
            burst.last = later.last;
            burst.ended = later.ended;
            burst.deletions += later.deletions;

            if later.restore_revision < burst.restore_revision {
                burst.restore_revision = later.restore_revision;
                burst.deletion_start = later.deletion_start;
            }

            let common = burst
                .prefix
                .0
                .iter()
                .zip(&later.prefix.0)
                .take_while(|(a, b)| a == b)
                .count();
            burst.prefix.0.truncate(common);
        }
        (Some(_), None) => {}
        (None, later) => *burst = later,
    }
}

#[derive(Clone, Debug, Default)]
pub struct Bursts {
    min_deletions: u64,
    open: Option<Burst>,
    /// The last complete interval. It joins `open` later, because a surge can start at its end.
    previous: Option<Burst>,
    current: Option<Burst>,
    /// The usual rate, while `open` is a surge above it.
    baseline: Option<u64>,
    closed: Vec<Burst>,
    omitted: u64,
}

impl Bursts {
    pub fn new(min_deletions: u64) -> Self {
        Self {
            min_deletions,
            ..Self::default()
        }
    }

    /// `start` is the earlier change with which a deletion began, if there is one.
    pub fn push(&mut self, entry: &Entry, start: Option<DeletionStart>) {
        let Entry {
            operation: Operation::Delete,
            time: Some(time),
            ..
        } = *entry
        else {
            return;
        };

        if let Some(current) = &self.current {
            if current.timeline != entry.timeline
                || time.duration_since(current.ended) > BURST_PAUSE
            {
                self.pause();
            } else if entry.revision > current.last
                && time.duration_since(current.started) >= INTERVAL
            {
                self.end_interval();
            }
        }
        append(
            &mut self.current,
            Some(Burst::from_deletion(entry, time, start)),
        );
    }

    fn end_interval(&mut self) {
        let rate = self.current.as_ref().map_or(0, |it| it.deletions);
        let usual = self.open.as_ref().and_then(Burst::baseline);
        if rate >= self.min_deletions && usual.is_some_and(|it| rate > it * SURGE_FACTOR) {
            self.close();
            self.baseline = usual;
        }
        append(&mut self.open, self.previous.take());
        if self
            .baseline
            .is_some_and(|it| rate <= it * SURGE_FACTOR / 2)
        {
            self.close();
        }
        self.previous = self.current.take();
    }

    fn pause(&mut self) {
        self.end_interval();
        append(&mut self.open, self.previous.take());
        self.close();
    }

    fn close(&mut self) {
        self.baseline = None;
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
        self.pause();
        (self.closed, self.omitted)
    }
}
