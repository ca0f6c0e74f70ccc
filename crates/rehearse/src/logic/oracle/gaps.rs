//! Measures write gaps, stalls and latency.
//!
//! A *gap* is the time between two consecutive acknowledgements, across all clients. A *stall* is the same for a single
//! client: after a leader change, a client whose write was dropped waits for its timeout while the others continue. The
//! start and the end of the load count as acknowledgements, which exposes writes that never resume. A gap or stall that
//! overlaps a window counts with its full length.

use std::collections::BTreeMap;
use std::ops::Range;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ledger::Acknowledged;

pub(super) const MS: u64 = 1_000_000;

/// A gap longer than this is counted.
pub const LONG_GAP_MS: u64 = 100;

/// The width of a [`Bucket`].
pub const BUCKET_MS: u64 = 100;

/// A half-open time interval, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Window {
    pub from: u64,
    pub to: u64,
}

impl Window {
    /// Converts a time range. Times before `origin` count as `origin`.
    pub fn since(origin: Timestamp, range: Range<Timestamp>) -> Self {
        let nanoseconds =
            |at: Timestamp| u64::try_from(at.duration_since(origin).as_nanos()).unwrap_or(0);
        Self {
            from: nanoseconds(range.start),
            to: nanoseconds(range.end),
        }
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.from < other.to && other.from < self.to
    }
}

/// Write gap statistics for a window. Milliseconds are rounded up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    /// The number of writes acknowledged within the window.
    pub acknowledged: u64,
    pub longest_gap_ms: u64,
    /// The start of the longest gap, relative to the load's time origin.
    pub longest_gap_at_ms: u64,
    /// How many gaps were longer than [`LONG_GAP_MS`].
    pub gaps_over_100ms: u64,
    /// The total duration of the gaps longer than [`LONG_GAP_MS`].
    pub gaps_over_100ms_total_ms: u64,
    /// The longest stall of a client.
    pub longest_stall_ms: u64,
    /// The latency of acknowledged writes.
    pub latency: Latency,
}

/// The time from sending a write to its acknowledgement, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
}

/// Write statistics for a 100 ms interval of a chart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Bucket {
    /// The start of the interval, relative to the load's time origin.
    pub at_ms: u64,
    pub acknowledged: u32,
    /// The highest write latency, or 0 if there were no writes.
    pub max_latency_us: u64,
}

/// Measures `writes`, which may be unsorted, within `window`. Stalls are measured for the write-only clients, whose IDs
/// are below `clients`. `load` is the time in which the clients ran.
pub fn measure(writes: &[Acknowledged], clients: u16, load: Window, window: Window) -> Gaps {
    let during = |window: Window| {
        writes
            .iter()
            .filter(move |write| (window.from..window.to).contains(&write.ack))
    };
    let within: Vec<_> = during(window).collect();
    let mut all: Vec<_> = during(load).collect();
    all.sort_unstable_by_key(|write| write.ack);
    let mut gaps = Gaps {
        acknowledged: within.len() as u64,
        latency: latency(&within),
        ..Gaps::default()
    };
    let times: Vec<u64> = all.iter().map(|write| write.ack).collect();
    let mut longest = 0;
    for (from, to) in silences(&times, load, window) {
        let length = to - from;
        if length > longest {
            longest = length;
            gaps.longest_gap_at_ms = from / MS;
        }
        if length > LONG_GAP_MS * MS {
            gaps.gaps_over_100ms += 1;
            gaps.gaps_over_100ms_total_ms += length.div_ceil(MS);
        }
    }
    gaps.longest_gap_ms = longest.div_ceil(MS);
    let mut by_client: BTreeMap<u16, Vec<u64>> =
        (0..clients).map(|client| (client, Vec::new())).collect();
    for write in all {
        if let Some(times) = by_client.get_mut(&write.writer) {
            times.push(write.ack);
        }
    }
    let stalls = by_client
        .values()
        .flat_map(|times| silences(times, load, window))
        .map(|(from, to)| to - from);
    gaps.longest_stall_ms = stalls.max().unwrap_or(0).div_ceil(MS);
    gaps
}

/// Returns consecutive buckets from the time origin to `until`.
pub fn series(writes: &[Acknowledged], until: u64) -> Vec<Bucket> {
    let width = BUCKET_MS * MS;
    let mut buckets: Vec<Bucket> = (0..until.div_ceil(width))
        .map(|at| Bucket {
            at_ms: at * BUCKET_MS,
            ..Bucket::default()
        })
        .collect();
    for write in writes {
        let at = usize::try_from(write.ack / width).unwrap_or(usize::MAX);
        if let Some(bucket) = buckets.get_mut(at) {
            let took = write.ack.saturating_sub(write.call) / 1_000;
            bucket.acknowledged += 1;
            bucket.max_latency_us = bucket.max_latency_us.max(took);
        }
    }
    buckets
}

/// Divides `load` at the sorted `times`, and returns the intervals that overlap `window`.
fn silences(times: &[u64], load: Window, window: Window) -> Vec<(u64, u64)> {
    let ends = times.iter().copied().chain([load.to.max(load.from)]);
    let mut from = load.from;
    ends.map(|to| (std::mem::replace(&mut from, to), to))
        .filter(|&(from, to)| window.overlaps(Window { from, to }))
        .collect()
}

fn latency(writes: &[&Acknowledged]) -> Latency {
    let mut took: Vec<u64> = writes
        .iter()
        .map(|write| write.ack.saturating_sub(write.call) / 1_000)
        .collect();
    took.sort_unstable();
    let rank = |percent: usize| {
        let at = (took.len() * percent).div_ceil(100).saturating_sub(1);
        took.get(at).copied().unwrap_or(0)
    };
    Latency {
        p50_us: rank(50),
        p99_us: rank(99),
        max_us: rank(100),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Change, Key, Tag};
    use super::*;

    fn acknowledged(writer: u16, call_ms: u64, ack_ms: u64) -> Acknowledged {
        let tag = Tag { writer, seq: 1 };
        Acknowledged {
            writer,
            key: Key::Unique(tag),
            change: Change::Put(tag),
            revision: 1,
            call: call_ms * MS,
            ack: ack_ms * MS,
        }
    }

    fn whole(writes: &[Acknowledged], clients: u16, load: Window) -> Gaps {
        measure(writes, clients, load, load)
    }

    fn window(from_ms: u64, to_ms: u64) -> Window {
        Window {
            from: from_ms * MS,
            to: to_ms * MS,
        }
    }

    #[test]
    fn gaps_span_all_writers_and_stalls_are_per_writer() {
        let mut writes: Vec<_> = (0..100)
            .map(|at| acknowledged(0, at * 10, at * 10 + 5))
            .collect();
        writes.extend([acknowledged(1, 0, 5), acknowledged(1, 10, 900)]);
        let gaps = whole(&writes, 2, window(0, 1_000));
        assert_eq!(gaps.acknowledged, 102);
        assert_eq!((gaps.longest_gap_ms, gaps.gaps_over_100ms), (10, 0));
        assert_eq!(gaps.longest_stall_ms, 895);
        assert_eq!(gaps.latency.p50_us, 5_000);
        assert_eq!(gaps.latency.max_us, 890_000);
        // Writer 1 is not a write-only client, so its idle time is not a stall.
        assert_eq!(whole(&writes, 1, window(0, 1_000)).longest_stall_ms, 10);
        // A client without a successful write stalls for the entire window.
        assert_eq!(whole(&writes, 3, window(0, 1_000)).longest_stall_ms, 1_000);
    }

    #[test]
    fn gaps_that_cross_an_edge_of_the_window_count_in_full() {
        let writes = [
            acknowledged(0, 90, 95),
            acknowledged(0, 250, 260),
            acknowledged(0, 300, 310),
            acknowledged(0, 700, 710),
        ];
        let gaps = measure(&writes, 1, window(0, 5_000), window(100, 600));
        assert_eq!(gaps.acknowledged, 2);
        assert_eq!((gaps.longest_gap_ms, gaps.longest_gap_at_ms), (400, 310));
        assert_eq!(gaps.gaps_over_100ms, 2);
        assert_eq!(gaps.gaps_over_100ms_total_ms, 165 + 400);
        let never_resumed = measure(&writes, 1, window(0, 5_000), window(800, 900));
        assert_eq!(never_resumed.longest_gap_ms, 4_290);
        assert_eq!(whole(&[], 1, window(0, 50)).longest_gap_ms, 50);
        let exactly = [acknowledged(0, 0, 100)];
        assert_eq!(whole(&exactly, 1, window(0, 200)).gaps_over_100ms, 0);
    }

    #[test]
    fn a_stall_that_starts_before_the_window_counts_in_full() {
        // A write sent at 950 ms times out at 1,950 ms, and the next write succeeds.
        let writes = [acknowledged(0, 940, 950), acknowledged(0, 1_960, 1_970)];
        let stall =
            |from| measure(&writes, 1, window(0, 2_000), window(from, 2_000)).longest_stall_ms;
        assert_eq!(stall(1_000), 1_020);
        assert_eq!(stall(1_980), 30);
    }

    #[test]
    fn series_has_one_bucket_per_100_ms() {
        let writes = [
            acknowledged(0, 0, 10),
            acknowledged(0, 20, 99),
            acknowledged(0, 100, 250),
        ];
        let chart = series(&writes, 301 * MS);
        let shown: Vec<_> = chart
            .iter()
            .map(|b| (b.at_ms, b.acknowledged, b.max_latency_us))
            .collect();
        assert_eq!(
            shown,
            [(0, 2, 79_000), (100, 0, 0), (200, 1, 150_000), (300, 0, 0)]
        );
    }
}
