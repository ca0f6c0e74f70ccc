//! The figures of a key, or their sums for a group of keys. Sizes count keys and values, without etcd's overhead.

use serde::Serialize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Figures {
    pub snapshot: Stored,
    pub end: Live,
    pub period: Written,
}

/// What the full snapshot contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Stored {
    pub keys: u64,
    pub live_bytes: u64,
    /// Superseded versions and deletions, which a compaction discards.
    pub history_bytes: u64,
    /// The retained versions, including the live ones and the deletions.
    pub revisions: u64,
    /// The puts since the live keys were created. A compaction does not reset this count.
    pub lifetime_puts: u64,
}

/// The keys that exist at one revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Live {
    pub keys: u64,
    pub live_bytes: u64,
}

/// What happened during the period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Written {
    /// Puts and deletions.
    pub writes: u64,
    pub written_bytes: u64,
    /// The change of the live data.
    pub growth_bytes: i64,
    /// The versions that became history after the full snapshot. etcd may have compacted them since.
    pub superseded_bytes: u64,
}

impl Stored {
    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }
}

impl Written {
    /// Ranks a group by its writes, or by its growth if that is larger, as after deletions or with missing deltas.
    pub fn weight(&self) -> u64 {
        self.written_bytes.max(self.growth_bytes.unsigned_abs())
    }
}

impl Figures {
    pub(super) fn add(&mut self, other: &Self) {
        let stored = &mut self.snapshot;
        stored.keys += other.snapshot.keys;
        stored.live_bytes += other.snapshot.live_bytes;
        stored.history_bytes += other.snapshot.history_bytes;
        stored.revisions += other.snapshot.revisions;
        // The size of the input bounds every sum but this one.
        stored.lifetime_puts = stored
            .lifetime_puts
            .saturating_add(other.snapshot.lifetime_puts);

        self.end.keys += other.end.keys;
        self.end.live_bytes += other.end.live_bytes;

        self.period.writes += other.period.writes;
        self.period.written_bytes += other.period.written_bytes;
        self.period.growth_bytes += other.period.growth_bytes;
        self.period.superseded_bytes += other.period.superseded_bytes;
    }
}
