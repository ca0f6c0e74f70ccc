//! Finds the snapshots that a user has excluded from restores with the tag `x-etcd-snapshot-exclude`.
//!
//! Only a tag that was read excludes a snapshot. Other services tag objects too, and reading tags needs a permission
//! that many roles lack. Unreadable tags therefore cause a warning, and never keep an intact backup from being restored.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use druid_backup_core::names::{Key, Prefix};
use futures_util::future::join_all;

use crate::{ErrorKind, Listed, Store, StoreError};

const PARALLEL_TAG_REQUESTS: usize = 32;

/// What a listing shows about the exclude tag of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExcludeTag {
    Absent,
    Present,
    /// The object may have the tag. [`Store::is_excluded`] reads it, which costs a request.
    NotListed,
}

/// The keys of the snapshots that are, or may be, excluded from restores.
#[derive(Debug, Default)]
pub struct Exclusions {
    pub excluded: BTreeSet<String>,
    /// The snapshots whose tags are unreadable.
    pub unknown: BTreeSet<String>,
    first_refusal: Option<StoreError>,
}

impl Exclusions {
    /// Reads the tags of the snapshots among `listed`.
    ///
    /// # Errors
    /// Fails if a retry may be able to read the tags, so that an outage does not restore an excluded snapshot.
    pub async fn read(
        store: &dyn Store,
        prefix: &Prefix,
        listed: &[Listed],
    ) -> Result<Self, StoreError> {
        let keys_with = |tag: ExcludeTag| {
            let objects = listed
                .iter()
                .filter(move |object| object.exclude_tag == tag);
            let keys = objects.map(|object| object.key.clone());
            keys.filter(|key| Key::parse(prefix, key).is_ok())
        };
        let mut exclusions = Self {
            excluded: keys_with(ExcludeTag::Present).collect(),
            unknown: keys_with(ExcludeTag::NotListed).collect(),
            first_refusal: None,
        };

        // The newest snapshots come first, because restores use them.
        let mut candidates: Vec<String> = exclusions.unknown.iter().cloned().collect();
        candidates.sort_by_cached_key(|key| {
            Reverse(Key::parse(prefix, key).ok().map(|it| it.name.last()))
        });

        for batch in candidates.chunks(PARALLEL_TAG_REQUESTS) {
            let results = join_all(batch.iter().map(|key| store.is_excluded(key))).await;
            let is_all_refused = results.iter().all(Result::is_err);
            for (key, result) in batch.iter().zip(results) {
                exclusions.record(key, result)?;
            }

            // A malware scanner tags every object, so a missing permission would cost one request for each of them.
            if is_all_refused {
                break;
            }
        }
        Ok(exclusions)
    }

    fn record(&mut self, key: &str, result: Result<bool, StoreError>) -> Result<(), StoreError> {
        match result {
            Ok(is_excluded) => {
                self.unknown.remove(key);
                if is_excluded {
                    self.excluded.insert(key.to_owned());
                }
            }
            Err(error) if matches!(error.kind, ErrorKind::TagsUnreadable { .. }) => {
                self.first_refusal.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the warning about unreadable tags. It names no object, so it stays the same while the store changes.
    pub fn warning(&self) -> Option<String> {
        let cause = &self.first_refusal.as_ref()?.kind;
        Some(format!(
            "the tags of snapshots are unreadable, so restores ignore the tag x-etcd-snapshot-exclude on them: {cause}"
        ))
    }
}
