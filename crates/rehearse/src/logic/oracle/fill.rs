//! The data written before the load starts. It is derived from three numbers, so the checker needs no copy, and it is
//! never modified afterward.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::Serialize;

use super::filler;

/// The prefix of all prefilled keys.
pub const FILL_PREFIX: &str = "rehearse/fill/";

/// How many leases the leased keys share.
pub const LEASES: usize = 8;

/// The TTL of the shared leases, in seconds. The leases must outlive the run.
pub const LEASE_TTL: i64 = 6 * 3_600;

/// The data to prefill a cluster with. Of every 20 keys, two are overwritten twice, two have a lease and one is
/// deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FillSpec {
    /// The number of keys to write, including keys that are later deleted.
    pub keys: u32,
    /// The size of each value, in bytes.
    pub value_size: usize,
    pub seed: u64,
}

/// The write pattern of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Once,
    /// Written three times.
    Rewritten,
    /// Written once, with the lease at this index (less than [`LEASES`]).
    Leased(usize),
    /// Written, then deleted.
    Deleted,
}

impl FillSpec {
    pub fn key(&self, number: u32) -> String {
        format!("{FILL_PREFIX}{number:08}")
    }

    pub fn kind(&self, number: u32) -> Kind {
        match number % 20 {
            3 | 13 => Kind::Rewritten,
            5 | 15 => Kind::Leased(number as usize / 10 % LEASES),
            7 => Kind::Deleted,
            _ => Kind::Once,
        }
    }

    /// Returns how many times the key is written.
    pub fn writes(&self, number: u32) -> u32 {
        match self.kind(number) {
            Kind::Rewritten => 3,
            Kind::Once | Kind::Leased(_) | Kind::Deleted => 1,
        }
    }

    /// Returns the value for the key's write with the zero-based index `write`.
    pub fn value(&self, number: u32, write: u32) -> Vec<u8> {
        let place = u64::from(number) << 8 | u64::from(write);
        filler(
            self.seed ^ place.wrapping_mul(0xd6e8_feb8_6659_fd93),
            self.value_size,
        )
    }
}

/// The record of a completed prefill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    pub spec: FillSpec,
    /// The lease IDs, indexed by [`Kind::Leased`].
    pub leases: Vec<i64>,
    /// The revision of each key's last write, indexed by key number.
    pub revisions: Vec<i64>,
}

/// A key as read from etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    pub value: Vec<u8>,
    /// The `mod_revision`.
    pub revision: i64,
    /// The number of writes to the key.
    pub version: i64,
    /// The lease ID, or 0 for none.
    pub lease: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyMismatch {
    Gone,
    Value,
    /// The revision or the version differs.
    Revision,
    /// The lease differs or is missing.
    Lease,
    /// The key should not exist.
    NotGone,
}

impl fmt::Display for KeyMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone => "the key is missing",
            Self::Value => "the value changed",
            Self::Revision => "the revision changed",
            Self::Lease => "the key lost its lease",
            Self::NotGone => "the key should not exist",
        })
    }
}

/// The result of comparing the prefilled data with the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FillFindings {
    /// The expected number of keys.
    pub keys: u32,
    /// The mismatches by key.
    pub wrong: BTreeMap<String, KeyMismatch>,
    pub leases_gone: Vec<i64>,
}

impl FillFindings {
    /// Returns whether all prefilled data is intact.
    pub fn is_complete(&self) -> bool {
        self.wrong.is_empty() && self.leases_gone.is_empty()
    }
}

impl Filled {
    /// Returns the expected number of keys.
    pub fn present(&self) -> u32 {
        let deleted = |number: &u32| self.spec.kind(*number) == Kind::Deleted;
        self.spec.keys - u32::try_from((0..self.spec.keys).filter(deleted).count()).unwrap_or(0)
    }

    /// Compares the keys with these numbers with everything that is stored in their key range.
    pub fn verify_keys(
        &self,
        numbers: Range<u32>,
        mut stored: BTreeMap<String, StoredKey>,
        findings: &mut FillFindings,
    ) {
        for number in numbers {
            let key = self.spec.key(number);
            if let Some(wrong) = self.judge(number, stored.remove(&key).as_ref()) {
                findings.wrong.insert(key, wrong);
            }
        }
        let unexpected = stored.into_keys().map(|key| (key, KeyMismatch::NotGone));
        findings.wrong.extend(unexpected);
    }

    fn judge(&self, number: u32, stored: Option<&StoredKey>) -> Option<KeyMismatch> {
        let kind = self.spec.kind(number);
        let stored = match (kind, stored) {
            (Kind::Deleted, None) => return None,
            (Kind::Deleted, Some(_)) => return Some(KeyMismatch::NotGone),
            (Kind::Once | Kind::Rewritten | Kind::Leased(_), None) => {
                return Some(KeyMismatch::Gone);
            }
            (Kind::Once | Kind::Rewritten | Kind::Leased(_), Some(stored)) => stored,
        };
        let writes = self.spec.writes(number);
        let lease = match kind {
            Kind::Leased(index) => self.leases.get(index).copied(),
            Kind::Once | Kind::Rewritten | Kind::Deleted => Some(0),
        };
        let revision = self.revisions.get(number as usize).copied();
        if stored.value != self.spec.value(number, writes - 1) {
            Some(KeyMismatch::Value)
        } else if Some(stored.revision) != revision || stored.version != i64::from(writes) {
            Some(KeyMismatch::Revision)
        } else if Some(stored.lease) != lease {
            Some(KeyMismatch::Lease)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled() -> (Filled, BTreeMap<String, StoredKey>) {
        let spec = FillSpec {
            keys: 40,
            value_size: 32,
            seed: 1,
        };
        let filled = Filled {
            spec,
            leases: (100..108).collect(),
            revisions: (2..42).collect(),
        };
        let stored = (0..40)
            .filter(|number| spec.kind(*number) != Kind::Deleted)
            .map(|number| {
                let lease = match spec.kind(number) {
                    Kind::Leased(index) => filled.leases[index],
                    Kind::Once | Kind::Rewritten | Kind::Deleted => 0,
                };
                let stored = StoredKey {
                    value: spec.value(number, spec.writes(number) - 1),
                    revision: i64::from(number) + 2,
                    version: i64::from(spec.writes(number)),
                    lease,
                };
                (spec.key(number), stored)
            })
            .collect();
        (filled, stored)
    }

    #[test]
    fn values_differ_by_key_write_and_seed() {
        let (filled, _) = filled();
        let spec = filled.spec;
        let other = FillSpec { seed: 2, ..spec };
        assert_eq!(spec.value(3, 0).len(), 32);
        assert_eq!(spec.value(3, 0), spec.value(3, 0));
        assert_ne!(spec.value(3, 0), spec.value(3, 1));
        assert_ne!(spec.value(3, 0), spec.value(4, 0));
        assert_ne!(spec.value(3, 0), other.value(3, 0));
    }

    #[test]
    fn intact_prefilled_data_passes() {
        let (filled, stored) = filled();
        assert_eq!(filled.present(), 38);
        assert_eq!(stored.len(), 38);
        let mut findings = FillFindings::default();
        filled.verify_keys(0..40, stored, &mut findings);
        assert!(findings.is_complete(), "{findings:?}");
    }

    #[test]
    fn every_kind_of_mismatch_is_reported() {
        let (filled, whole) = filled();
        let damaged = |damage: &dyn Fn(&mut BTreeMap<String, StoredKey>)| {
            let mut stored = whole.clone();
            damage(&mut stored);
            let mut findings = FillFindings::default();
            filled.verify_keys(0..40, stored, &mut findings);
            assert!(!findings.is_complete());
            assert_eq!(findings.wrong.len(), 1);
            findings.wrong.into_iter().next().unwrap()
        };
        let key = |number| filled.spec.key(number);
        let get = |stored: &BTreeMap<String, StoredKey>, number| stored[&key(number)].clone();
        assert_eq!(
            damaged(&|stored| drop(stored.remove(&key(4)))),
            (key(4), KeyMismatch::Gone)
        );
        assert_eq!(
            damaged(&|stored| stored.get_mut(&key(4)).unwrap().value[9] ^= 1),
            (key(4), KeyMismatch::Value)
        );
        assert_eq!(
            damaged(&|stored| stored.get_mut(&key(4)).unwrap().revision += 1),
            (key(4), KeyMismatch::Revision)
        );
        assert_eq!(
            damaged(&|stored| stored.get_mut(&key(3)).unwrap().version = 2),
            (key(3), KeyMismatch::Revision)
        );
        assert_eq!(
            damaged(&|stored| stored.get_mut(&key(5)).unwrap().lease = 0),
            (key(5), KeyMismatch::Lease)
        );
        assert_eq!(
            damaged(&|stored| {
                let other = get(stored, 4);
                stored.insert(key(7), other);
            }),
            (key(7), KeyMismatch::NotGone)
        );
    }
}
