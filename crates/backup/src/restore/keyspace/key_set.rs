//! Identifies keys and values by their digests, whose size does not depend on theirs.

use druid_util::sha256::Sha256;

/// The first half of a SHA-256.
pub(super) type Digest = [u8; 16];

pub(super) fn digest(bytes: &[u8]) -> Digest {
    let full = Sha256::digest(bytes);
    std::array::from_fn(|index| full[index])
}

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
