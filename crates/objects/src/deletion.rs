//! Recognizes when the deletion of an object began.

use std::collections::BTreeMap;

use druid_backup_core::changes::{DeletionStart, Escaped};
use druid_backup_core::delta::{Change, Event};
use jiff::{SignedDuration, Timestamp};

use crate::decode::metadata;
use crate::encryption::EncryptionKeys;
use crate::key::Prefixes;

/// A `deletionTimestamp` has whole seconds, and the snapshotter receives the change a little later.
const MARK_TOLERANCE: SignedDuration = SignedDuration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionMark {
    DeletionTimestamp(Timestamp),
    /// `helm uninstall` changes the status of the release before it deletes anything, and `helm upgrade` refuses a
    /// release with that status.
    HelmUninstall,
}

/// Returns how a value shows that its deletion has begun. An unreadable value shows nothing.
pub fn deletion_mark(key: &[u8], value: &[u8], keys: &EncryptionKeys) -> Option<DeletionMark> {
    let metadata = metadata(key, value, keys).ok()?;
    if let Some(time) = metadata.deleted {
        return Some(DeletionMark::DeletionTimestamp(time));
    }

    let label = |name| metadata.labels.get(name).map(String::as_str);
    match (label("owner")?, label("status")?) {
        ("helm", "uninstalling" | "uninstalled") => Some(DeletionMark::HelmUninstall),
        _ => None,
    }
}

/// The objects that are terminating at a position in a sequence of events.
#[derive(Debug)]
pub struct PendingDeletions<'a> {
    prefixes: &'a Prefixes,
    keys: &'a EncryptionKeys,
    starts: BTreeMap<Vec<u8>, DeletionStart>,
    /// What `starts` had at the last commit, for each key that has changed since.
    committed: BTreeMap<Vec<u8>, Option<DeletionStart>>,
}

impl<'a> PendingDeletions<'a> {
    pub fn new(prefixes: &'a Prefixes, keys: &'a EncryptionKeys) -> Self {
        Self {
            prefixes,
            keys,
            starts: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    /// Makes the events so far final.
    pub fn commit(&mut self) {
        self.committed.clear();
    }

    /// Forgets the events since the last commit.
    pub fn roll_back(&mut self) {
        for (key, start) in std::mem::take(&mut self.committed) {
            match start {
                Some(start) => self.starts.insert(key, start),
                None => self.starts.remove(&key),
            };
        }
    }

    /// Takes the next event. For a deletion, returns the earliest change that marked the object, its Namespace or its
    /// CRD.
    pub fn apply(&mut self, event: &Event<'_>) -> Option<DeletionStart> {
        let Change::Put { value, .. } = event.change else {
            return self.finish(event.key);
        };

        match deletion_mark(event.key, value, self.keys) {
            Some(_) if self.starts.contains_key(event.key) => {}
            Some(mark) => {
                self.committed.entry(event.key.to_vec()).or_insert(None);
                self.starts
                    .insert(event.key.to_vec(), start_at(event, mark));
            }
            None => drop(self.remove(event.key)),
        }
        None
    }

    fn remove(&mut self, key: &[u8]) -> Option<DeletionStart> {
        let (key, start) = self.starts.remove_entry(key)?;
        self.committed
            .entry(key)
            .or_insert_with(|| Some(start.clone()));
        Some(start)
    }

    fn finish(&mut self, key: &[u8]) -> Option<DeletionStart> {
        let own = self.remove(key);
        let Some(object) = self.prefixes.parse(key) else {
            return own;
        };

        self.prefixes
            .parent_keys(&object)
            .iter()
            .filter_map(|parent| self.starts.get(parent.as_bytes()).cloned())
            .chain(own)
            .min_by_key(|start| start.revision)
    }
}

fn start_at(event: &Event<'_>, mark: DeletionMark) -> DeletionStart {
    let may_be_earlier = match mark {
        // The time of a late event is no evidence of when it was written.
        DeletionMark::DeletionTimestamp(marked) => {
            !event.is_late && event.time.duration_since(marked) > MARK_TOLERANCE
        }
        DeletionMark::HelmUninstall => false,
    };

    DeletionStart {
        key: Escaped(event.key.to_vec()),
        revision: event.revision,
        time: event.time,
        may_be_earlier,
    }
}

#[cfg(test)]
mod tests {
    use druid_etcd_format::Revision;

    use super::*;

    const TERMINATING: &[u8] = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"deletionTimestamp":"2020-01-01T00:00:00Z"}}"#;

    fn event<'a>(key: &'a str, revision: i64, value: Option<&'a [u8]>) -> Event<'a> {
        let put = |value| Change::Put {
            created: Revision::FIRST,
            version: 1,
            value,
            lease: 0,
            lease_ttl: None,
        };
        Event {
            key: key.as_bytes(),
            revision: Revision::new(revision).unwrap(),
            change: value.map_or(Change::Delete, put),
            time: Timestamp::UNIX_EPOCH,
            is_late: false,
        }
    }

    #[test]
    fn rollback_returns_to_the_last_commit() {
        let (prefixes, keys) = (Prefixes::new(&[]), EncryptionKeys::default());
        let mut pending = PendingDeletions::new(&prefixes, &keys);
        pending.apply(&event("/a", 2, Some(TERMINATING)));
        pending.commit();

        pending.apply(&event("/a", 3, None));
        pending.apply(&event("/a", 4, Some(TERMINATING)));
        pending.apply(&event("/b", 5, Some(TERMINATING)));
        pending.roll_back();

        let start = pending.apply(&event("/a", 6, None));
        assert_eq!(start.unwrap().revision.get(), 2);
        assert!(pending.apply(&event("/b", 7, None)).is_none());
    }
}
