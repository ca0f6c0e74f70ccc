//! Identifies keys and values by their digests, whose size does not depend on theirs.

pub(super) use druid_etcd_format::offline_hash::short_digest as digest;

/// The first half of a SHA-256.
pub(super) type Digest = [u8; 16];

/// A set that needs 16 bytes per key, and cannot list its keys.
#[derive(Debug)]
pub(crate) struct KeySet(Vec<Digest>);

pub(super) struct KeySetBuilder(Vec<Digest>);

impl KeySetBuilder {
    pub(super) fn insert(&mut self, key: &[u8]) {
        self.0.push(digest(key));
    }

    pub(super) fn finish(mut self) -> KeySet {
        self.0.sort_unstable();
        KeySet(self.0)
    }
}

impl KeySet {
    pub(super) fn builder() -> KeySetBuilder {
        KeySetBuilder(Vec::new())
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.0.binary_search(&digest(key)).is_ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
