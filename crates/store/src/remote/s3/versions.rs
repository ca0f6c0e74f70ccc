//! Caches the oldest version of each object from the most recent listing.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use druid_backup_core::versions::{Version, originals};

use crate::Listed;
use crate::exclusions::ExcludeTag;

/// A refused version listing is retried after this time, because permissions may be restored.
const RETRY_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(super) struct Versions(Mutex<Bucket>);

#[derive(Debug, Default)]
struct Bucket {
    /// When a version listing was last refused.
    refused: Option<Instant>,
    /// The version ID and the obsolete delete markers of each key. They remain in use after a refusal.
    known: BTreeMap<String, (String, Vec<String>)>,
    is_versioned: bool,
}

impl Versions {
    /// Returns whether a version listing should be attempted.
    pub(super) fn may_be_listed(&self, now: Instant) -> bool {
        let refused = self.bucket().refused;
        refused.is_none_or(|at| now.duration_since(at) >= RETRY_INTERVAL)
    }

    /// Records a refusal. Returns whether it is the first since the last successful listing.
    pub(super) fn record_refusal(&self, now: Instant) -> bool {
        self.bucket().refused.replace(now).is_none()
    }

    /// Replaces the cached versions under `prefix`, and returns the objects.
    pub(super) fn replace(&self, prefix: &str, all: Vec<Version>) -> Vec<Listed> {
        let mut bucket = self.bucket();
        bucket.refused = None;
        bucket.is_versioned |= all.iter().any(Version::proves_versioning);
        bucket.known.retain(|key, _| !key.starts_with(prefix));
        let objects = originals(all).map(|it| {
            let Version {
                key,
                id,
                bytes,
                written,
                ..
            } = it.version;
            if bucket.is_versioned && !id.is_empty() {
                bucket.known.insert(key.clone(), (id, it.obsolete_markers));
            }
            // As in etcd-backup-restore, the tag counts only below a delete marker.
            let exclude_tag = if it.has_marker {
                ExcludeTag::NotListed
            } else {
                ExcludeTag::Absent
            };
            Listed {
                exclude_tag,
                ..Listed::new(key, bytes, Some(written))
            }
        });
        objects.collect()
    }

    /// Forgets a deleted version, and returns its obsolete delete markers.
    pub(super) fn remove(&self, key: &str) -> Vec<String> {
        self.bucket().known.remove(key).unwrap_or_default().1
    }

    /// Returns the ID of the object's oldest version, if it is versioned.
    pub(super) fn of(&self, key: &str) -> Option<String> {
        self.bucket().known.get(key).map(|it| it.0.clone())
    }

    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {

    use jiff::Timestamp;

    use super::*;

    #[test]
    fn refusal_keeps_known_versions_and_is_retried() {
        let versions = Versions::default();
        let [version, unversioned] =
            [("p/a", "genuine"), ("p/b", "null")].map(|(key, id)| Version {
                key: key.to_owned(),
                id: id.to_owned(),
                bytes: None,
                written: Timestamp::UNIX_EPOCH,
                is_marker: false,
            });
        versions.replace("p/", vec![unversioned.clone()]);
        assert_eq!(versions.of("p/b"), None);
        versions.replace("p/", vec![version, unversioned]);
        assert_eq!(versions.of("p/b").as_deref(), Some("null"));
        let now = Instant::now();
        assert!(versions.may_be_listed(now));
        assert!(versions.record_refusal(now));
        assert!(!versions.may_be_listed(now));
        assert_eq!(versions.of("p/a").as_deref(), Some("genuine"));
        let later = now + RETRY_INTERVAL;
        assert!(versions.may_be_listed(later));
        assert!(!versions.record_refusal(later), "it is known");
        versions.replace("p/", Vec::new());
        assert!(versions.may_be_listed(later));
        assert_eq!(versions.of("p/a"), None);
    }
}
