//! Replays a chain into an index of selected keys instead of a database. The keys are in memory, and their values in a
//! temporary file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;

use druid_backup_core::point::{Point, TimeWarning};
use druid_backup_core::replay::Plan;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{DrainError, Sink};
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket};

use super::database::{Output, RestoreError, replay_into};
use super::progress::Observer;
use super::read::PIECE;
use super::source::RestoreSource;

#[derive(Debug)]
pub(crate) struct Keyspace {
    /// Includes the deleted keys, unless the deletion was compacted.
    pub(crate) index: BTreeMap<Box<[u8]>, LastChange>,
    records: File,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct LastChange {
    pub(crate) revision: Revision,
    pub(crate) is_deletion: bool,
    offset: u64,
    length: usize,
}

impl Keyspace {
    /// Has the same result and the same refusals as a restore, for the keys that `is_wanted` accepts.
    pub(crate) fn replay(
        source: &RestoreSource<'_>,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        progress: &dyn Observer,
    ) -> Result<(Point, Option<TimeWarning>, Self), RestoreError> {
        let open = || {
            Ok(Indexer {
                is_wanted,
                index: BTreeMap::new(),
                records: BufWriter::with_capacity(PIECE, tempfile::tempfile_in(source.spool)?),
                offset: 0,
                in_history: false,
            })
        };
        let finish = |indexer: Indexer| {
            let keyspace = Self {
                index: indexer.index,
                records: indexer.records.into_inner()?,
            };
            Ok((indexer.offset, keyspace))
        };
        let output = Output {
            open: &open,
            finish: &finish,
        };
        let (replayed, keyspace) =
            replay_into(source, &Plan::without_members(), &output, progress)?;
        Ok((replayed.point, replayed.time_warning, keyspace))
    }

    /// Returns the existing keys in ascending order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.index
            .iter()
            .filter(|(_, it)| !it.is_deletion)
            .map(|(key, _)| &**key)
    }

    pub(crate) fn get<'a>(
        &self,
        key: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<Option<KeyValue<'a>>> {
        let Some(change) = self.index.get(key).filter(|it| !it.is_deletion) else {
            return Ok(None);
        };
        buffer.resize(change.length, 0);
        self.records.read_exact_at(buffer, change.offset)?;
        KeyValue::decode(buffer).map(Some).map_err(io::Error::other)
    }
}

struct Indexer<'a> {
    is_wanted: &'a dyn Fn(&[u8]) -> bool,
    index: BTreeMap<Box<[u8]>, LastChange>,
    records: BufWriter<File>,
    offset: u64,
    in_history: bool,
}

impl Sink for Indexer<'_> {
    type Error = DrainError<io::Error>;

    fn bucket(&mut self, name: &[u8]) -> Result<(), Self::Error> {
        self.in_history = name == bucket::KEY;
        Ok(())
    }

    /// The replay has validated the row. A revision bump writes the empty key.
    fn row(&mut self, row: &[u8], record: &[u8]) -> Result<(), Self::Error> {
        if let Some(row) = RowKey::parse(row).filter(|_| self.in_history)
            && let Ok(KeyValue {
                key: key @ [_, ..], ..
            }) = KeyValue::decode(record)
            && (self.is_wanted)(key)
        {
            let change = LastChange {
                revision: row.main(),
                is_deletion: row.is_tombstone(),
                offset: self.offset,
                length: record.len(),
            };
            self.index.insert(key.into(), change);
            self.records.write_all(record).map_err(DrainError::Drain)?;
            self.offset += record.len() as u64;
        }
        Ok(())
    }
}
