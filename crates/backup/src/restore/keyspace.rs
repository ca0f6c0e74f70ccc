//! Replays a chain into an index of selected keys instead of a database. The keys are in memory, and one version of
//! each is in a temporary file.

mod records;
pub(crate) mod rows;

use std::collections::BTreeMap;
use std::io;

use druid_backup_core::changes::{Lifecycle, Phase};
use druid_backup_core::point::{Point, TimeWarning};
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::{KeyValue, RowKey};

use self::records::{Records, Slot};
use self::rows::{RowVisitor, visit_rows};
use super::database::RestoreError;
use super::progress::Observer;
use super::source::RestoreSource;

/// What a keyspace keeps of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    Nothing,
    Key,
    Value,
    /// The value is marked for deletion, so it does not replace the last active version.
    TerminatingValue,
}

impl Keep {
    pub(crate) fn value_if(is_wanted: bool) -> Self {
        if is_wanted {
            Self::Value
        } else {
            Self::Nothing
        }
    }
}

pub(crate) type RecordFilter<'a> = &'a dyn Fn(&KeyValue<'_>) -> Keep;

#[derive(Debug)]
pub(crate) struct Keyspace {
    pub(crate) point: Point,
    pub(crate) time_warning: Option<TimeWarning>,
    /// Whether the replay accepted a loss, and may have ended before its target.
    pub(crate) is_truncated: bool,
    /// The keys that were deleted up to this revision may be unknown.
    pub(crate) compacted: Revision,
    index: BTreeMap<Box<[u8]>, IndexEntry>,
    records: Records,
}

#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    lifecycle: Lifecycle,
    slot: Option<Slot>,
    /// The revision that created the latest object with this key. Meaningless for a deleted key.
    created: i64,
    /// When the previous object with this key was deleted, if that is known.
    predecessor_deleted: Option<Revision>,
}

impl IndexEntry {
    fn new(phase: Phase, revision: Revision) -> Self {
        Self {
            lifecycle: Lifecycle::new(phase, revision),
            slot: None,
            created: 0,
            predecessor_deleted: None,
        }
    }

    fn advance(&mut self, phase: Phase, revision: Revision) {
        if !self.lifecycle.exists() {
            self.predecessor_deleted = Some(self.lifecycle.revision);
        }
        self.lifecycle.advance(phase, revision);
    }

    /// Returns when the predecessor of an existing key was deleted, given the key's entry in an earlier state.
    fn predecessor_deletion(&self, earlier: &Self) -> Option<Revision> {
        if !earlier.lifecycle.exists() {
            Some(earlier.lifecycle.revision)
        } else if earlier.created == self.created {
            earlier.predecessor_deleted
        } else {
            // The revision of a compacted deletion is unknown, but it precedes the creation.
            Revision::new(self.created - 1)
        }
    }
}

impl Keyspace {
    /// Has the same result and the same refusals as a restore, for the keys that the filter keeps.
    pub(crate) fn replay(
        source: &RestoreSource<'_>,
        filter: RecordFilter<'_>,
        progress: &dyn Observer,
    ) -> Result<Self, RestoreError> {
        let new_indexer = || {
            Ok(Indexer {
                filter,
                index: BTreeMap::new(),
                records: Records::create(source.spool)?,
            })
        };
        let visited = visit_rows(source, &new_indexer, progress)?;

        Ok(Self {
            point: visited.replayed.point,
            time_warning: visited.replayed.time_warning,
            is_truncated: visited.replayed.lost.is_some(),
            compacted: visited.compacted,
            index: visited.visitor.index,
            records: visited.visitor.records,
        })
    }

    /// Returns the existing and the deleted keys in ascending order.
    pub(crate) fn lifecycles(&self) -> impl Iterator<Item = (&[u8], Lifecycle)> {
        self.index
            .iter()
            .map(|(key, entry)| (&**key, entry.lifecycle))
    }

    pub(crate) fn lifecycle(&self, key: &[u8]) -> Option<Lifecycle> {
        self.index.get(key).map(|entry| entry.lifecycle)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.lifecycle(key).is_some_and(Lifecycle::exists)
    }

    /// Returns the existing keys in ascending order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.lifecycles()
            .filter(|(_, lifecycle)| lifecycle.exists())
            .map(|(key, _)| key)
    }

    /// Returns the record of an existing key.
    pub(crate) fn get<'a>(
        &self,
        key: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<Option<KeyValue<'a>>> {
        if !self.contains(key) {
            return Ok(None);
        }
        self.kept_version(key, buffer)
    }

    /// Returns the last active version of a key, even a deleted one, or else a terminating version.
    pub(crate) fn kept_version<'a>(
        &self,
        key: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<Option<KeyValue<'a>>> {
        let slot = self.index.get(key).and_then(|entry| entry.slot);
        slot.map(|slot| self.records.read(slot, buffer)).transpose()
    }

    /// Returns whether an earlier state can add to what is known about a key.
    pub(crate) fn needs_earlier_version(&self, key: &[u8]) -> bool {
        self.lifecycle(key)
            .is_none_or(Lifecycle::lacks_active_version)
    }

    /// Returns whether an existing key was deleted after a revision, and then created again.
    pub(crate) fn is_recreated_after(&self, key: &[u8], since: Revision) -> bool {
        self.index.get(key).is_some_and(|entry| {
            entry.lifecycle.exists() && entry.predecessor_deleted > Some(since)
        })
    }

    /// Returns whether an earlier state can change the result of [`Self::is_recreated_after`].
    pub(crate) fn may_have_predecessor(&self, key: &[u8], since: Revision) -> bool {
        self.index.get(key).is_some_and(|entry| {
            let is_new = entry.lifecycle.exists() && entry.created > since.get();
            is_new && entry.predecessor_deleted.is_none()
        })
    }

    /// Adds what the compaction has removed, from a state before that compaction. The filter of that state must not
    /// have kept a key that the filter of this keyspace has rejected, because such a key would count as deleted.
    pub(crate) fn prepend(&mut self, earlier: &Self) -> io::Result<()> {
        let mut buffer = Vec::new();

        for (key, earlier_entry) in &earlier.index {
            if let Some(entry) = self.index.get_mut(key)
                && entry.lifecycle.exists()
                && entry.predecessor_deleted.is_none()
            {
                entry.predecessor_deleted = entry.predecessor_deletion(earlier_entry);
            }

            let before = earlier_entry.lifecycle;
            let known = self.index.get(key).copied();
            // The revision of a compacted deletion is unknown, but the compaction revision is its upper bound.
            let mut entry = known.unwrap_or(IndexEntry::new(Phase::Deleted, self.compacted));

            if before.exists() && entry.lifecycle.lacks_active_version() {
                entry
                    .lifecycle
                    .continue_from(before, earlier.point.revision);
            } else if known.is_none() {
                entry.lifecycle = before;
            } else {
                continue;
            }

            if let Some(record) = earlier.kept_version(key, &mut buffer)? {
                entry.slot = Some(self.records.write(&record, entry.slot)?);
            }
            self.index.insert(key.clone(), entry);
        }

        self.compacted = earlier.compacted;
        Ok(())
    }
}

struct Indexer<'a> {
    filter: RecordFilter<'a>,
    index: BTreeMap<Box<[u8]>, IndexEntry>,
    records: Records,
}

impl RowVisitor for Indexer<'_> {
    fn visit(&mut self, row: RowKey, record: &KeyValue<'_>) -> io::Result<()> {
        let keep = (self.filter)(record);

        // A filter that selects by value cannot recognize a deletion, which has none.
        let deletes_kept_key = row.is_tombstone() && self.index.contains_key(record.key);
        if keep == Keep::Nothing && !deletes_kept_key {
            return Ok(());
        }

        let phase = if row.is_tombstone() {
            Phase::Deleted
        } else if keep == Keep::TerminatingValue {
            Phase::Terminating
        } else {
            Phase::Active
        };
        let entry = self
            .index
            .entry(record.key.into())
            .and_modify(|entry| entry.advance(phase, row.main()))
            .or_insert(IndexEntry::new(phase, row.main()));
        entry.created = record.create_revision;

        let keeps_value = match phase {
            Phase::Active => keep == Keep::Value,
            Phase::Terminating => entry.lifecycle.lacks_active_version(),
            Phase::Deleted => false,
        };
        if keeps_value {
            entry.slot = Some(self.records.write(record, entry.slot)?);
        }
        Ok(())
    }
}
