//! Replays a chain into a sorted table of selected keys instead of a database. The table and one version of each key are in
//! temporary files.

mod indexer;
mod key_set;
mod key_state;
mod records;
pub(crate) mod rows;

use std::cmp::Ordering;
use std::io;
use std::iter::Peekable;
use std::path::PathBuf;

use druid_backup_core::point::{Point, TimeWarning};
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;

use self::indexer::Indexer;
pub(crate) use self::key_set::KeySet;
use self::key_state::KeptValue;
pub(crate) use self::key_state::KeyState;
use self::records::Records;
use self::rows::visit_rows;
use super::database::RestoreError;
use super::progress::Observer;
use super::source::RestoreSource;
use crate::sorted::{Table, TableWriter};

/// What a keyspace keeps of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    Nothing,
    Key,
    /// Enough to compare the value with another, without the space to store it.
    Digest,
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

pub(crate) type Entry = (Vec<u8>, KeyState);

#[derive(Debug)]
pub(crate) struct Keyspace {
    pub(crate) point: Point,
    pub(crate) time_warning: Option<TimeWarning>,
    /// Whether the replay accepted a loss, and may have ended before its target.
    pub(crate) is_truncated: bool,
    /// The keys that were deleted up to this revision may be unknown.
    pub(crate) compacted: Revision,
    pub(crate) temp_dir: PathBuf,
    index: Table<KeyState>,
    records: Records,
}

impl Keyspace {
    /// Has the same result and the same refusals as a restore, for the keys that the filter keeps.
    pub(crate) fn replay(
        source: &RestoreSource<'_>,
        filter: RecordFilter<'_>,
        progress: &dyn Observer,
    ) -> Result<Self, RestoreError> {
        let visited = visit_rows(source, &|| Indexer::new(filter, source.spool), progress)?;
        let (index, records) = visited
            .visitor
            .finish(progress)
            .map_err(RestoreError::in_directory(source.spool))?;

        Ok(Self {
            point: visited.replayed.point,
            time_warning: visited.replayed.time_warning,
            is_truncated: visited.replayed.lost.is_some(),
            compacted: visited.compacted,
            temp_dir: source.spool.to_owned(),
            index,
            records,
        })
    }

    /// Returns the existing and the deleted keys in ascending order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = io::Result<Entry>> + use<> {
        self.index.entries()
    }

    /// Searches the table's file, so [`Self::entries`] or [`Self::key_set`] is much faster for many keys.
    pub(crate) fn state(&self, key: &[u8]) -> io::Result<Option<KeyState>> {
        self.index.get(key)
    }

    /// Returns the keys whose state meets a condition.
    pub(crate) fn key_set(&self, condition: impl Fn(&KeyState) -> bool) -> io::Result<KeySet> {
        let mut keys = KeySet::builder();
        for entry in self.entries() {
            let (key, state) = entry?;
            if condition(&state) {
                keys.insert(&key);
            }
        }
        Ok(keys.finish())
    }

    /// Returns the record of an existing key.
    pub(crate) fn record<'a>(
        &self,
        state: &KeyState,
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<Option<KeyValue<'a>>> {
        if !state.lifecycle.exists() {
            return Ok(None);
        }
        self.kept_version(state, buffer)
    }

    /// Returns the last active version of a key, even a deleted one, or else a terminating version.
    pub(crate) fn kept_version<'a>(
        &self,
        state: &KeyState,
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<Option<KeyValue<'a>>> {
        match state.value {
            Some(KeptValue::Record(slot)) => self.records.read(slot, buffer).map(Some),
            Some(KeptValue::Digest(_)) | None => Ok(None),
        }
    }

    /// Returns each key of two keyspaces in ascending order, with its state in both.
    pub(crate) fn join(
        earlier: &Self,
        later: &Self,
    ) -> impl Iterator<Item = io::Result<JoinedKey>> + use<> {
        let mut earlier = earlier.entries().peekable();
        let mut later = later.entries().peekable();
        std::iter::from_fn(move || next_joined(&mut earlier, &mut later).transpose())
    }

    /// Adds what the compaction has removed, from a state before that compaction. The filter of that state must not
    /// have kept a key that the filter of this keyspace has rejected, because such a key would count as deleted.
    pub(crate) fn prepend(&mut self, earlier: &Self) -> io::Result<()> {
        let mut index = TableWriter::new(&self.temp_dir)?;
        for joined in Self::join(earlier, self) {
            let joined = joined?;
            let state = match &joined.earlier {
                Some(before) => Some(self.continue_key(earlier, before, joined.later)?),
                None => joined.later,
            };
            if let Some(state) = state {
                index.push(&joined.key, &state)?;
            }
        }

        self.index = index.finish()?;
        self.compacted = earlier.compacted;
        Ok(())
    }

    /// Completes what is `known` about a key with the state that it had `before`, in the keyspace `earlier`.
    fn continue_key(
        &mut self,
        earlier: &Self,
        before: &KeyState,
        known: Option<KeyState>,
    ) -> io::Result<KeyState> {
        // The revision of a compacted deletion is unknown, but the compaction revision is its upper bound.
        let mut state = known.unwrap_or(KeyState::deleted_at(self.compacted));
        state.learn_predecessor(before);

        if before.lifecycle.exists() && state.lifecycle.lacks_active_version() {
            state
                .lifecycle
                .continue_from(before.lifecycle, earlier.point.revision);
        } else if known.is_none() {
            state.lifecycle = before.lifecycle;
        } else {
            return Ok(state);
        }

        if let Some(record) = earlier.kept_version(before, &mut Vec::new())? {
            state.value = Some(KeptValue::Record(self.records.write(&record, None)?));
        }
        Ok(state)
    }
}

pub(crate) struct JoinedKey {
    pub(crate) key: Vec<u8>,
    pub(crate) earlier: Option<KeyState>,
    pub(crate) later: Option<KeyState>,
}

fn next_joined<I: Iterator<Item = io::Result<Entry>>>(
    earlier: &mut Peekable<I>,
    later: &mut Peekable<I>,
) -> io::Result<Option<JoinedKey>> {
    let order = match (earlier.peek(), later.peek()) {
        (Some(Ok((one, _))), Some(Ok((other, _)))) => one.cmp(other),
        // Taking from both sides reports an error, or continues with the side that has not ended.
        _ => Ordering::Equal,
    };
    let (earlier_key, earlier) = earlier.next_if(|_| order.is_le()).transpose()?.unzip();
    let (later_key, later) = later.next_if(|_| order.is_ge()).transpose()?.unzip();

    Ok(earlier_key.or(later_key).map(|key| JoinedKey {
        key,
        earlier,
        later,
    }))
}
