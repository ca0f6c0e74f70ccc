//! Selects the authoritative version of an object in a versioned bucket, such as a bucket with object lock.
//!
//! The oldest version wins, as in etcd-backup-restore. Any writer can add a newer version or a delete marker, but
//! cannot remove the locked original.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use jiff::Timestamp;

/// The S3 version ID of an object that was written while versioning was disabled.
const UNVERSIONED_ID: &str = "null";

/// A version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub key: String,
    pub id: String,
    pub bytes: u64,
    pub written: Timestamp,
}

impl Version {
    /// Returns the version ID for reads and deletions, or `None` for an unversioned object.
    #[must_use]
    pub fn named(&self) -> Option<&str> {
        Some(self.id.as_str()).filter(|it| *it != UNVERSIONED_ID)
    }
}

/// Returns the oldest version of each object. On equal timestamps the later entry wins, because S3 lists the newest
/// version first.
#[must_use]
pub fn oldest(versions: impl IntoIterator<Item = Version>) -> BTreeMap<String, Version> {
    let mut oldest = BTreeMap::new();
    for version in versions {
        match oldest.entry(version.key.clone()) {
            Entry::Vacant(place) => {
                place.insert(version);
            }
            Entry::Occupied(mut place) => {
                let older: &Version = place.get();
                if version.written <= older.written {
                    place.insert(version);
                }
            }
        }
    }
    oldest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(key: &str, id: &str, written: i64) -> Version {
        Version {
            key: key.to_owned(),
            id: id.to_owned(),
            bytes: 1,
            written: Timestamp::from_second(written).unwrap(),
        }
    }

    #[test]
    fn oldest_version_wins() {
        let listed = [
            version("a", "forged", 9),
            version("a", "genuine", 5),
            version("b", "late", 7),
            version("b", "early", 7),
            version("c", "null", 3),
            version("c", "second", 8),
        ];
        let oldest = oldest(listed);
        let ids = oldest.values().map(Version::named).collect::<Vec<_>>();
        assert_eq!(ids, [Some("genuine"), Some("early"), None]);
        assert_eq!(oldest.keys().collect::<Vec<_>>(), ["a", "b", "c"]);
    }
}
