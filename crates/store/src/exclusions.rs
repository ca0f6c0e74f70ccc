//! Finds the snapshots that a user has excluded from restores with the tag `x-etcd-snapshot-exclude`.
//!
//! Only a tag that was read excludes a snapshot. Other services tag objects too, and reading tags needs a permission
//! that many roles lack. Unreadable tags therefore cause a warning, and never keep an intact backup from being restored.

use std::collections::BTreeSet;

use druid_backup_core::names::{Key, Prefix};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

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
    /// Reads the tags of the snapshots among `listed`. A permission can depend on the object, so a refusal is no reason to
    /// skip another snapshot.
    ///
    /// # Errors
    /// Fails if a retry may be able to read the tags, so that an outage does not restore an excluded snapshot.
    pub async fn read(
        store: &dyn Store,
        prefix: &Prefix,
        listed: &[Listed],
    ) -> Result<Self, StoreError> {
        let mut exclusions = Self::default();
        let mut requests = FuturesUnordered::new();

        for Listed {
            key, exclude_tag, ..
        } in listed
        {
            if *exclude_tag == ExcludeTag::Absent || Key::parse(prefix, key).is_err() {
                continue;
            }
            if *exclude_tag == ExcludeTag::Present {
                exclusions.excluded.insert(key.clone());
                continue;
            }

            requests.push(async move { (key, store.is_excluded(key).await) });
            if requests.len() == PARALLEL_TAG_REQUESTS
                && let Some((key, result)) = requests.next().await
            {
                exclusions.record(key, result)?;
            }
        }

        while let Some((key, result)) = requests.next().await {
            exclusions.record(key, result)?;
        }
        Ok(exclusions)
    }

    fn record(&mut self, key: &str, result: Result<bool, StoreError>) -> Result<(), StoreError> {
        match result {
            Ok(false) => {}
            Ok(true) => {
                self.excluded.insert(key.to_owned());
            }
            Err(error) if matches!(error.kind, ErrorKind::TagsUnreadable { .. }) => {
                self.unknown.insert(key.to_owned());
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
