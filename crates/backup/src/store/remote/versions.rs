//! Caches the oldest version of each object from the most recent listing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use druid_core::backup::versions::Version;

/// A refused version listing is retried after this time, because permissions may be restored.
const RETRY_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(crate) struct Versions(Mutex<Bucket>);

#[derive(Debug, Default)]
struct Bucket {
    /// When a version listing was last refused.
    refused: Option<Instant>,
    /// Version IDs by key. They remain in use after a refusal.
    known: BTreeMap<String, String>,
    /// Objects that have a delete marker.
    hidden: BTreeSet<String>,
}

impl Versions {
    /// Returns whether a version listing should be attempted.
    pub(crate) fn may_be_listed(&self, now: Instant) -> bool {
        let refused = self.bucket().refused;
        refused.is_none_or(|at| now.duration_since(at) >= RETRY_INTERVAL)
    }

    /// Records a refusal. Returns whether it is the first since the last successful listing.
    pub(crate) fn record_refusal(&self, now: Instant) -> bool {
        self.bucket().refused.replace(now).is_none()
    }

    /// Replaces the cached versions under `prefix`. `hidden` are the objects with a delete marker.
    pub(crate) fn listed(
        &self,
        prefix: &str,
        versions: &BTreeMap<String, Version>,
        hidden: BTreeSet<String>,
    ) {
        let mut bucket = self.bucket();
        bucket.refused = None;
        bucket.known.retain(|key, _| !key.starts_with(prefix));
        let named = versions.values();
        let named = named.filter_map(|it| Some((it.key.clone(), it.named()?.to_owned())));
        bucket.known.extend(named);
        bucket.hidden.retain(|key| !key.starts_with(prefix));
        bucket.hidden.extend(hidden);
    }

    /// Returns whether an object has a delete marker.
    pub(crate) fn is_hidden(&self, key: &str) -> bool {
        self.bucket().hidden.contains(key)
    }

    /// Returns the ID of the object's oldest version, if it is versioned.
    pub(crate) fn of(&self, key: &str) -> Option<String> {
        self.bucket().known.get(key).cloned()
    }

    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use druid_core::backup::versions::oldest;
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn refusal_keeps_known_versions_and_is_retried() {
        let versions = Versions::default();
        let version = Version {
            key: "p/a".to_owned(),
            id: "genuine".to_owned(),
            bytes: 1,
            written: Timestamp::UNIX_EPOCH,
        };
        versions.listed("p/", &oldest([version]), BTreeSet::new());
        let now = Instant::now();
        assert!(versions.may_be_listed(now));
        assert!(versions.record_refusal(now));
        assert!(!versions.may_be_listed(now));
        assert_eq!(versions.of("p/a").as_deref(), Some("genuine"));
        let later = now + RETRY_INTERVAL;
        assert!(versions.may_be_listed(later));
        assert!(!versions.record_refusal(later), "it is known");
        versions.listed("p/", &BTreeMap::new(), BTreeSet::new());
        assert!(versions.may_be_listed(later));
        assert_eq!(versions.of("p/a"), None);
    }
}
