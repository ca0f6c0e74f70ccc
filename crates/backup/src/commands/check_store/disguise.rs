//! A store wrapper that keeps one snapshot under a name that no tool takes for a backup.
//!
//! The code for backups and restores handles only snapshot names. With this wrapper, `druid check-store` runs that code on a
//! live store, and no member can restore its scratch snapshot.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use druid_store::{Body, Listed, Store, StoreFuture};

/// A store that contains only the scratch snapshot and its parts.
#[derive(Debug)]
pub(super) struct Disguise {
    pub(super) inner: Arc<dyn Store>,
    /// The key that callers use.
    pub(super) snapshot_key: String,
    /// The key in the inner store.
    pub(super) stored_key: String,
}

impl Store for Disguise {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(async move {
            let listed = self.inner.list(prefix).await?;
            let own = listed.into_iter().filter_map(|object| {
                let part = object.key.strip_prefix(&self.stored_key)?;
                let key = format!("{}{part}", self.snapshot_key);
                Some(Listed { key, ..object })
            });
            Ok(own.collect())
        })
    }

    fn head<'a>(&'a self, _key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        self.inner.head(&self.stored_key)
    }

    fn get<'a>(&'a self, _key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.inner.get(&self.stored_key, range)
    }

    fn put<'a>(&'a self, _key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        self.inner.put(&self.stored_key, body)
    }

    fn delete<'a>(&'a self, _key: &'a str) -> StoreFuture<'a, ()> {
        self.inner.delete(&self.stored_key)
    }
}
