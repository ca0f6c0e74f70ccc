//! Sorts the selected changes of a replay by key, and reduces those of each key to its state.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use druid_backup_core::changes::Phase;
use druid_etcd_format::mvcc::{KeyValue, RowKey};

use super::key_set::{Digest, digest};
use super::key_state::{Change, KeptValue, KeyState};
use super::records::{Records, Slot};
use super::rows::RowVisitor;
use super::{Keep, RecordFilter};
use crate::restore::progress::Observer;
use crate::sorted::{Merge, Sorter, Table, TableWriter};

/// As many as fit into a hash table of about 12 MiB.
const MAX_RECENT_KEYS: usize = 229_376;

pub(super) struct Indexer<'a> {
    filter: RecordFilter<'a>,
    temp_dir: &'a Path,
    changes: Sorter<Change>,
    records: Records,
    /// The keys that were kept recently, each with the slot of its last active version. The next version overwrites that slot,
    /// so a key that is written often needs no more space than others.
    recent: HashMap<Digest, Option<Slot>>,
    /// Whether `recent` lacks keys that were kept.
    has_forgotten_keys: bool,
}

impl<'a> Indexer<'a> {
    pub(super) fn new(filter: RecordFilter<'a>, temp_dir: &'a Path) -> io::Result<Self> {
        Ok(Self {
            filter,
            temp_dir,
            changes: Sorter::new(temp_dir)?,
            records: Records::create(temp_dir)?,
            recent: HashMap::new(),
            has_forgotten_keys: false,
        })
    }

    pub(super) fn finish(self, progress: &dyn Observer) -> io::Result<(Table<KeyState>, Records)> {
        drop(self.recent);
        let mut changes = Merge::new(self.changes.finish()?)?;
        let mut index = TableWriter::new(self.temp_dir)?;
        progress.start_stage("sorting the keys", None)?;

        let mut key = Vec::new();
        while let Some(next_key) = changes.next_key() {
            next_key.clone_into(&mut key);

            let mut state = None;
            while let Some(change) = changes.next_value_of(&key)? {
                state = KeyState::after(state, change);
            }
            if let Some(state) = state {
                index.push(&key, &state)?;
            }
        }
        Ok((index.finish()?, self.records))
    }

    fn may_have_kept(&self, key: &[u8]) -> bool {
        self.has_forgotten_keys || self.recent.contains_key(&digest(key))
    }

    /// Remembers the key of a put, and returns what remains of its value.
    fn keep_put(&mut self, record: &KeyValue<'_>, keep: Keep) -> io::Result<Option<KeptValue>> {
        if self.recent.len() >= MAX_RECENT_KEYS {
            self.recent.clear();
            self.has_forgotten_keys = true;
        }
        let active = self.recent.entry(digest(record.key)).or_default();

        Ok(match keep {
            Keep::Nothing | Keep::Key => None,
            Keep::Digest => Some(KeptValue::Digest(digest(record.value))),
            Keep::Value => {
                let slot = self.records.write(record, *active)?;
                Some(KeptValue::Record(*active.insert(slot)))
            }
            Keep::TerminatingValue => Some(KeptValue::Record(self.records.write(record, None)?)),
        })
    }
}

impl RowVisitor for Indexer<'_> {
    fn visit(&mut self, row: RowKey, record: &KeyValue<'_>) -> io::Result<()> {
        let keep = (self.filter)(record);
        let is_selected = keep != Keep::Nothing;

        // A filter that selects by value cannot recognize a deletion, which has none.
        let may_count = is_selected || row.is_tombstone() && self.may_have_kept(record.key);
        if !may_count {
            return Ok(());
        }

        let (phase, value) = if row.is_tombstone() {
            (Phase::Deleted, None)
        } else if keep == Keep::TerminatingValue {
            (Phase::Terminating, self.keep_put(record, keep)?)
        } else {
            (Phase::Active, self.keep_put(record, keep)?)
        };
        let change = Change {
            phase,
            revision: row.main(),
            created: record.create_revision,
            value,
            is_selected,
        };
        self.changes.push(record.key, &change)
    }
}

#[cfg(test)]
mod tests {
    use druid_etcd_format::Revision;

    use super::*;
    use crate::restore::progress::Unobserved;

    #[test]
    fn forgotten_keys_still_get_their_later_changes() {
        let temp_dir = std::env::temp_dir();
        let by_value = |record: &KeyValue<'_>| Keep::value_if(record.value.starts_with(b"wanted"));
        let mut indexer = Indexer::new(&by_value, &temp_dir).unwrap();

        let mut revision = Revision::FIRST;
        let mut change = |key: &str, value: &str| {
            revision = revision.next();
            let record = KeyValue {
                key: key.as_bytes(),
                value: value.as_bytes(),
                ..KeyValue::default()
            };
            let row = RowKey::new(revision, 0, value.is_empty());
            indexer.visit(row, &record).unwrap();
        };
        change("changed", "wanted");
        change("deleted", "wanted");
        change("other", "unwanted");
        for number in 0..MAX_RECENT_KEYS {
            change(&number.to_string(), "wanted");
        }
        change("changed", "wanted again");
        change("deleted", "");
        change("other", "");

        let (index, records) = indexer.finish(&Unobserved).unwrap();
        let state = |key: &str| index.get(key.as_bytes()).unwrap();
        assert!(!state("deleted").unwrap().lifecycle.exists());
        assert!(state("other").is_none());

        let Some(KeptValue::Record(slot)) = state("changed").unwrap().value else {
            panic!("the value was not kept");
        };
        let mut buffer = Vec::new();
        let record = records.read(slot, &mut buffer).unwrap();
        assert_eq!(record.value, b"wanted again");
    }
}
