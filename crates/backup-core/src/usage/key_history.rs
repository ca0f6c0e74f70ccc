//! Reduces the versions of one key to its figures.

use std::ops::RangeInclusive;

use super::figures::{Figures, Live, Stored, Written};
use super::version::{Version, VersionSource};

/// The revisions that decide which figures a version belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Boundaries {
    /// The last revision that the end chain takes from its full snapshot.
    pub snapshot: i64,
    /// The period starts after this revision.
    pub start: i64,
    /// The revisions between `start` and `snapshot` that no intact delta contains.
    pub missing: Vec<RangeInclusive<i64>>,
}

impl Boundaries {
    /// Counts each write of the period once. Before the full snapshot, the deltas are preferred, because the snapshot
    /// may be compacted. Where they are missing, the snapshot has at least some of the writes.
    fn counts_as_write(&self, version: Version) -> bool {
        if version.revision <= self.start {
            return false;
        }

        let lacks_delta = self
            .missing
            .iter()
            .any(|range| range.contains(&version.revision));
        match version.source {
            VersionSource::EndChain => version.revision > self.snapshot || lacks_delta,
            VersionSource::EarlierDelta => !lacks_delta,
            VersionSource::StartChain => false,
        }
    }

    /// The end chain has the complete state of every revision from its full snapshot on.
    fn source_of_start(&self) -> VersionSource {
        if self.start >= self.snapshot {
            VersionSource::EndChain
        } else {
            VersionSource::StartChain
        }
    }
}

/// The versions of a key up to one revision.
#[derive(Clone, Copy, Debug, Default)]
struct KeyState {
    versions: u64,
    bytes: u64,
    last_number: u64,
    live: Live,
}

impl KeyState {
    fn push(&mut self, version: Version) {
        self.versions += 1;
        self.bytes += version.bytes;
        self.last_number = version.number;

        let is_deletion = version.number == 0;
        self.live = if is_deletion {
            Live::default()
        } else {
            Live {
                keys: 1,
                live_bytes: version.bytes,
            }
        };
    }

    fn history_bytes(&self) -> u64 {
        self.bytes - self.live.live_bytes
    }
}

#[derive(Clone, Debug, Default)]
pub struct KeyHistory {
    at_start: KeyState,
    at_snapshot: KeyState,
    at_end: KeyState,
    writes: u64,
    written_bytes: u64,
}

impl KeyHistory {
    /// The versions of each source must arrive in revision order.
    pub fn push(&mut self, version: Version, boundaries: &Boundaries) {
        if version.source == boundaries.source_of_start() && version.revision <= boundaries.start {
            self.at_start.push(version);
        }

        if version.source == VersionSource::EndChain {
            self.at_end.push(version);
            if version.revision <= boundaries.snapshot {
                self.at_snapshot.push(version);
            }
        }

        if boundaries.counts_as_write(version) {
            self.writes += 1;
            self.written_bytes += version.bytes;
        }
    }

    pub fn figures(&self) -> Figures {
        let live_at_start = self.at_start.live.live_bytes.cast_signed();
        let live_at_end = self.at_end.live.live_bytes.cast_signed();

        Figures {
            snapshot: Stored {
                keys: self.at_snapshot.live.keys,
                live_bytes: self.at_snapshot.live.live_bytes,
                history_bytes: self.at_snapshot.history_bytes(),
                revisions: self.at_snapshot.versions,
                lifetime_puts: self.at_snapshot.last_number,
            },
            end: self.at_end.live,
            period: Written {
                writes: self.writes,
                written_bytes: self.written_bytes,
                growth_bytes: live_at_end - live_at_start,
                superseded_bytes: self.at_end.history_bytes() - self.at_snapshot.history_bytes(),
            },
        }
    }
}
