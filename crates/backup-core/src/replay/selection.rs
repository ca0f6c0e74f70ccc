//! Omits the rows that a compaction would delete, so that a restored database never holds them.
//!
//! Whether a row is still needed depends on later rows. The chain is therefore replayed twice: into a [`LiveRowScan`], which
//! writes nothing, and then into a [`SelectingSink`]. The result has the same rows as etcd keeps, so their hashes match.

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
    /// The existing keys, and the deletions of the last revision. All earlier revisions are marked as compacted.
    LiveKeys,
    /// The rows that a member hashes at `revision` if its history starts at `compacted`. Only a restore test reads such a
    /// database.
    Hashed {
        revision: Revision,
        compacted: Revision,
    },
}

/// Finds the rows to keep, in about 40 bytes of memory per key.
#[derive(Debug)]
pub struct LiveRowScan {
    retained: Retained,
    live: LiveRows,
    position: u64,
    in_history: bool,
}

impl LiveRowScan {
    /// Returns `None` if all rows are kept.
    pub fn new(retained: Retained) -> Option<Self> {
        (retained != Retained::Everything).then(|| Self {
            retained,
            live: LiveRows::default(),
            position: 0,
            in_history: false,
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
        self.in_history = name == bucket::KEY;
        Ok(())
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Infallible> {
        let Some(change) = RowKey::parse(key).filter(|_| self.in_history) else {
            return Ok(());
        };
        if !matches!(self.retained, Retained::Hashed { revision, .. } if change.main() > revision) {
            let key = KeyValue::decode(value).map_or(key, |it| it.key);
            self.live.push(self.position, key, change.is_tombstone());
        }
        self.position += 1;
        Ok(())
    }
}

/// The rows to keep. The default keeps all.
#[derive(Debug, Default)]
pub struct RowSelection {
    /// Ascending positions in bucket `key`.
    live: Vec<u64>,
    /// All rows from this revision on are kept too.
    complete_from: Option<Revision>,
}

/// Passes the selected rows of bucket `key`, and all other buckets, to another sink.
#[derive(Debug)]
pub struct SelectingSink<'a, K> {
    inner: &'a mut K,
    selection: RowSelection,
    position: u64,
    kept: u64,
    in_history: bool,
}

impl<'a, K> SelectingSink<'a, K> {
    pub fn new(inner: &'a mut K, selection: RowSelection) -> Self {
        Self {
            inner,
            selection,
            position: 0,
            kept: 0,
            in_history: false,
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
        self.in_history = name == bucket::KEY;
        self.inner.bucket(name)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), K::Error> {
        if let Some(change) = RowKey::parse(key).filter(|_| self.in_history) {
            let is_kept = Some(change.main()) >= self.selection.complete_from
                || self.selection.live.binary_search(&self.position).is_ok();
            self.position += 1;
            if !is_kept {
                return Ok(());
            }
            self.kept += 1;
        }
        self.inner.row(key, value)
    }
}
