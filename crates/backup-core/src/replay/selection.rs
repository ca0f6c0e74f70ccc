//! Omits the rows that a compaction would delete, so that a restored database never holds them.
//!
//! Whether a row is still needed depends on later rows. The chain is therefore replayed twice: into a [`LiveRowScan`], which
//! writes nothing, and then into a [`SelectingSink`]. The result has the rows that etcd hashes, so the hashes match.
//!
//! A row is *live* if it is the last change of its key and is no deletion. The scan identifies the live rows by their
//! position in bucket `key`, so both passes must replay the same chain with the same plan.

use std::convert::Infallible;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::Sink;
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket};
use druid_etcd_format::offline_hash::LiveRows;

/// The part of the key history that a restored database contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retained {
    /// Every row of the full snapshot and of the deltas.
    Everything,
    /// The existing keys, and all rows of the last revision. All earlier revisions are marked as compacted.
    LiveKeys,
    /// The rows that a member hashes at `revision` if its history starts at `compacted`. Only a restore test reads such a
    /// database.
    Hashed {
        revision: Revision,
        compacted: Revision,
    },
}

/// Numbers the rows of bucket `key`. Both passes use it, so they agree on the positions.
#[derive(Debug, Default)]
struct HistoryCursor {
    in_history: bool,
    next_position: u64,
}

/// A row of bucket `key`.
struct HistoryRow {
    position: u64,
    revision: Revision,
    is_tombstone: bool,
}

impl HistoryCursor {
    fn enter_bucket(&mut self, name: &[u8]) {
        self.in_history = name == bucket::KEY;
    }

    /// Returns `None` for a row that is not part of the key history.
    fn advance(&mut self, row_key: &[u8]) -> Option<HistoryRow> {
        if !self.in_history {
            return None;
        }
        let row_key = RowKey::parse(row_key)?;

        let position = self.next_position;
        self.next_position += 1;
        Some(HistoryRow {
            position,
            revision: row_key.main(),
            is_tombstone: row_key.is_tombstone(),
        })
    }
}

/// Finds the rows to keep, in about 40 bytes of memory per key.
#[derive(Debug)]
pub struct LiveRowScan {
    retained: Retained,
    live: LiveRows,
    cursor: HistoryCursor,
}

impl LiveRowScan {
    /// Returns `None` if all rows are kept.
    pub fn new(retained: Retained) -> Option<Self> {
        (retained != Retained::Everything).then(|| Self {
            retained,
            live: LiveRows::default(),
            cursor: HistoryCursor::default(),
        })
    }

    /// `last` is the revision at which the replay ended.
    pub fn finish(self, last: Revision) -> RowSelection {
        let complete_from = match self.retained {
            Retained::Everything => None,
            Retained::LiveKeys => Some(last),
            Retained::Hashed { compacted, .. } => Some(compacted.next()),
        };
        RowSelection {
            live: self.live.positions(),
            complete_from,
        }
    }
}

impl Sink for LiveRowScan {
    type Error = Infallible;

    fn bucket(&mut self, name: &[u8]) -> Result<(), Infallible> {
        self.cursor.enter_bucket(name);
        Ok(())
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Infallible> {
        let Some(row) = self.cursor.advance(key) else {
            return Ok(());
        };

        // A change after the hashed revision must not supersede the row that was live at that revision.
        if let Retained::Hashed { revision, .. } = self.retained
            && row.revision > revision
        {
            return Ok(());
        }

        let etcd_key = KeyValue::decode(value).map_or(key, |record| record.key);
        self.live.push(row.position, etcd_key, row.is_tombstone);
        Ok(())
    }
}

/// The rows to keep. The default keeps all.
#[derive(Debug, Default)]
pub struct RowSelection {
    /// Ascending positions in bucket `key`.
    live: Vec<u64>,
    /// All rows from this revision on are kept too. `None` keeps the rows of every revision.
    complete_from: Option<Revision>,
}

impl RowSelection {
    fn keeps(&self, row: &HistoryRow) -> bool {
        let is_revision_kept = self.complete_from.is_none_or(|first| row.revision >= first);
        is_revision_kept || self.live.binary_search(&row.position).is_ok()
    }
}

/// Passes the selected rows of bucket `key`, and all other buckets, to another sink.
#[derive(Debug)]
pub struct SelectingSink<'a, K> {
    inner: &'a mut K,
    selection: RowSelection,
    cursor: HistoryCursor,
    kept: u64,
}

impl<'a, K> SelectingSink<'a, K> {
    pub fn new(inner: &'a mut K, selection: RowSelection) -> Self {
        Self {
            inner,
            selection,
            cursor: HistoryCursor::default(),
            kept: 0,
        }
    }

    /// Returns the number of rows that were written to bucket `key`.
    pub fn kept(&self) -> u64 {
        self.kept
    }
}

impl<K: Sink> Sink for SelectingSink<'_, K> {
    type Error = K::Error;

    fn bucket(&mut self, name: &[u8]) -> Result<(), K::Error> {
        self.cursor.enter_bucket(name);
        self.inner.bucket(name)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), K::Error> {
        if let Some(row) = self.cursor.advance(key) {
            if !self.selection.keeps(&row) {
                return Ok(());
            }
            self.kept += 1;
        }

        self.inner.row(key, value)
    }
}
