//! Checks that the keys that existed before the load are unchanged.

use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;

/// A key as read from etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExistingKey<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// The `create_revision`.
    pub created: i64,
    /// The `mod_revision`.
    pub changed: i64,
    /// The number of writes to the key.
    pub version: i64,
    /// The lease ID, or 0 for none.
    pub lease: i64,
}

/// Computes a digest of keys, which must be added in key order.
#[derive(Clone, Debug, Default)]
pub struct KeyDigester {
    all: u64,
    counted: u64,
    digest: Sha256,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDigest {
    /// The total number of keys.
    pub all: u64,
    /// The number of keys without a lease.
    pub keys: u64,
    /// The SHA-256 of the keys without a lease, in hexadecimal.
    pub sha256: String,
}

impl KeyDigester {
    /// Adds the next key. A key with a lease is counted but not hashed, because it may expire.
    pub fn add(&mut self, it: ExistingKey<'_>) {
        self.all += 1;
        if it.lease != 0 {
            return;
        }
        self.counted += 1;
        for bytes in [it.key, it.value] {
            // The length prefix makes the field boundaries unambiguous.
            self.digest.update((bytes.len() as u64).to_be_bytes());
            self.digest.update(bytes);
        }
        for number in [it.created, it.changed, it.version] {
            self.digest.update(number.to_be_bytes());
        }
    }

    pub fn finish(self) -> KeyDigest {
        let digest = self.digest.finalize();
        KeyDigest {
            all: self.all,
            keys: self.counted,
            sha256: hex(&digest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: ExistingKey<'static> = ExistingKey {
        key: b"foo",
        value: b"bar",
        created: 2,
        changed: 3,
        version: 2,
        lease: 0,
    };

    fn count(keys: &[ExistingKey<'_>]) -> KeyDigest {
        let mut census = KeyDigester::default();
        for key in keys {
            census.add(*key);
        }
        census.finish()
    }

    #[test]
    fn any_key_change_alters_the_digest() {
        let whole = count(&[KEY]);
        assert_eq!((whole.all, whole.keys), (1, 1));
        assert_eq!(count(&[KEY]), whole);
        let changes = [
            ExistingKey {
                key: b"fo",
                value: b"obar",
                ..KEY
            },
            ExistingKey {
                value: b"baz",
                ..KEY
            },
            ExistingKey { created: 3, ..KEY },
            ExistingKey { changed: 4, ..KEY },
            ExistingKey { version: 3, ..KEY },
        ];
        for changed in changes {
            assert_ne!(count(&[changed]).sha256, whole.sha256, "{changed:?}");
        }
        assert_ne!(count(&[]), whole);
        assert_ne!(count(&[KEY, KEY]), whole);
    }

    #[test]
    fn a_key_with_a_lease_is_counted_and_not_compared() {
        let leased = ExistingKey {
            key: b"x",
            lease: 7,
            ..KEY
        };
        let with = count(&[KEY, leased]);
        assert_eq!((with.all, with.keys), (2, 1));
        assert_eq!(with.sha256, count(&[KEY]).sha256);
    }
}
