//! Decides which upload parts can be deleted, and which are missing.
//!
//! On GCS, etcd-backup-restore uploads parts, composes them into the object and leaves them behind. On Swift, the
//! object is a manifest and the parts are its content. On both, an interrupted upload leaves orphaned parts.
//!
//! A part is deleted only if no snapshot needs it: either its snapshot is listed and has its own copy of the content,
//! or its snapshot does not exist and no upload can still be in progress. The content of a listed snapshot is not verified.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use super::listing::{Listing, Object};
use super::names::{Key, Name};

/// How upload parts relate to the finished object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parts {
    /// The object is a copy, so the parts are redundant once it exists.
    Copied,
    /// The object references the parts.
    Content,
}

/// Orphaned parts younger than this may belong to an upload in progress.
pub const MAX_UPLOAD_DURATION: SignedDuration = SignedDuration::from_hours(24);

/// Swift can list a snapshot before its parts.
const MAX_LISTING_LAG: SignedDuration = SignedDuration::from_mins(10);

/// Returns some deltas of the newest chain that [`missing_parts`] cannot check, so that only a read shows a loss. The selection
/// changes over time, so that repeated calls cover the chain.
///
/// A delta without parts in the listing is an ordinary object, or has lost all of them. Ceph does not report the size of a delta
/// that has lost its first part.
pub fn sample_unchecked(listing: &Listing, parts: Parts, now: Timestamp) -> Vec<&Object> {
    const SAMPLE_SIZE: usize = 8;

    if parts == Parts::Copied {
        return Vec::new();
    }
    let with_parts: BTreeSet<&Name> = listing.parts().iter().map(|part| &part.key.name).collect();
    let mut deltas: Vec<&Object> = listing.tail().1.iter().collect();
    deltas.retain(|delta| delta.bytes.is_none() || !with_parts.contains(&delta.key.name));

    // Audits have a fixed period, so whole seconds could select the same deltas every time.
    let offset = usize::try_from(now.subsec_microsecond()).unwrap_or_default();
    let first = offset.checked_rem(deltas.len()).unwrap_or_default();
    deltas.rotate_left(first);
    deltas.truncate(SAMPLE_SIZE);
    deltas
}

/// Returns a snapshot of the newest chain that has lost some, but not all, of the parts that it references.
pub fn missing_parts(listing: &Listing, parts: Parts, now: Timestamp) -> Option<&Key> {
    if parts == Parts::Copied {
        return None;
    }

    let mut bytes_in_parts = BTreeMap::<&Name, u64>::new();
    for part in listing.parts() {
        *bytes_in_parts.entry(&part.key.name).or_default() += part.bytes.unwrap_or_default();
    }

    let (base, deltas) = listing.tail();
    for snapshot in base.into_iter().chain(deltas) {
        if now.duration_since(listing.date(snapshot)) > MAX_LISTING_LAG
            && let Some(&found) = bytes_in_parts.get(&snapshot.key.name)
            && let Some(expected) = snapshot.bytes
            && found < expected
        {
            return Some(&snapshot.key);
        }
    }
    None
}

/// Returns the parts to delete. Nothing is deleted unless the selected timeline has a readable full snapshot.
///
/// A listing that lags can omit a snapshot whose parts it shows. With [`Parts::Content`], the caller must therefore
/// confirm that the snapshot does not exist before it deletes a part.
pub fn decide(
    listing: &Listing,
    parts: Parts,
    upload_time: impl Fn(&Key) -> Option<Timestamp>,
    now: Timestamp,
) -> Vec<Key> {
    if !listing.bases().any(Object::readable) {
        return Vec::new();
    }

    let completed: BTreeSet<&Name> = listing
        .all_snapshots()
        .map(|snapshot| &snapshot.key.name)
        .collect();

    let mut deletable = Vec::new();
    for part in listing.parts() {
        let is_needed = if completed.contains(&part.key.name) {
            parts == Parts::Content
        } else {
            may_be_uploading(&part.key, upload_time(&part.key), now)
        };
        if !is_needed {
            deletable.push(part.key.clone());
        }
    }
    deletable
}

/// Returns whether a part without a snapshot may belong to an upload in progress. A copy, or a delta that has waited for
/// the store, is uploaded long after the time in its name, so the later of the two times counts.
fn may_be_uploading(part: &Key, uploaded: Option<Timestamp>, now: Timestamp) -> bool {
    let time_in_name = part.name.created().time();
    let last_activity = uploaded.unwrap_or(time_in_name).max(time_in_name);

    now.duration_since(last_activity) <= MAX_UPLOAD_DURATION
}

#[cfg(test)]
mod tests {
    use super::super::names::Prefix;
    use super::*;

    fn gone(keys: &[&str], parts: Parts, now: i64) -> Vec<String> {
        let prefix = Prefix::parse("p").unwrap();
        let listing = Listing::read(&prefix, keys.iter().map(|it| (*it, Some(10))));
        let now = Timestamp::from_second(now).unwrap();
        assert_eq!(decide(&listing, Parts::Content, |_| Some(now), now), []);
        let gone = decide(&listing, parts, |_| None, now);
        gone.iter().map(ToString::to_string).collect()
    }

    const FULL: &str = "p/v2/Full-00000000-00000009-1700000000.gz";
    const PART: &str = "p/v2/Full-00000000-00000009-1700000000.gz/0000000001";
    const OTHER: &str = "p/v2/Full-00000000-00000012-1700000100.gz/0000000001";

    #[test]
    fn parts_are_deleted_unless_the_object_references_them() {
        let keys = [FULL, PART, OTHER];
        assert_eq!(gone(&keys, Parts::Copied, 1_700_000_200), [PART]);
        assert!(gone(&keys, Parts::Content, 1_700_000_200).is_empty());
    }

    #[test]
    fn orphaned_parts_are_deleted_after_a_day() {
        let keys = [FULL, OTHER];
        let day = 24 * 3600;
        assert!(gone(&keys, Parts::Content, 1_700_000_100 + day).is_empty());
        assert_eq!(gone(&keys, Parts::Content, 1_700_000_101 + day), [OTHER]);
        assert_eq!(gone(&keys, Parts::Copied, 1_700_000_101 + day), [OTHER]);
    }

    #[test]
    fn nothing_is_deleted_without_a_full_snapshot() {
        assert!(gone(&[PART, OTHER], Parts::Copied, 1_900_000_000).is_empty());
    }

    #[test]
    fn a_referenced_part_must_not_be_missing() {
        let full = "v2/Full-00000000-00000005-1700000000.gz";
        let part = format!("{full}/0000000001");
        for (stored, parts, age, is_missing) in [
            (5, Parts::Content, 3600, true),
            (8, Parts::Content, 3600, false),
            (5, Parts::Content, 10, false),
            (5, Parts::Copied, 3600, false),
        ] {
            let listing =
                Listing::read(&Prefix::default(), [(full, Some(8)), (&part, Some(stored))]);
            let now = Timestamp::from_second(1_700_000_000 + age).unwrap();
            assert_eq!(missing_parts(&listing, parts, now).is_some(), is_missing);
        }
    }

    #[test]
    fn repeated_samples_cover_every_delta_without_parts() {
        let delta = |revision: i64| {
            format!(
                "p/v2/Incr-{revision:08}-{revision:08}-{}.gz",
                1_700_000_000 + revision
            )
        };
        let mut keys: Vec<String> = (10..30).map(delta).collect();
        keys.extend([FULL.to_owned(), format!("{}/0000000001", delta(10))]);
        let objects = keys.iter().map(|key| (key.as_str(), Some(10)));
        let listing = Listing::read(&Prefix::parse("p").unwrap(), objects);

        let mut sampled = BTreeSet::new();
        for microsecond in [0, 8, 16] {
            let now = Timestamp::from_microsecond(microsecond).unwrap();
            assert!(sample_unchecked(&listing, Parts::Copied, now).is_empty());

            let sample = sample_unchecked(&listing, Parts::Content, now);
            assert_eq!(sample.len(), 8);
            sampled.extend(sample.iter().map(|delta| delta.key.to_string()));
        }

        assert_eq!(sampled, (11..30).map(delta).collect());
    }

    #[test]
    fn delta_of_unknown_size_is_sampled_although_it_has_parts() {
        let delta = "p/v2/Incr-00000010-00000010-1700000010.gz";
        let second_part = format!("{delta}/0000000002");
        let objects = [(FULL, Some(10)), (delta, None), (&second_part, Some(10))];
        let listing = Listing::read(&Prefix::parse("p").unwrap(), objects);

        let sample = sample_unchecked(&listing, Parts::Content, Timestamp::UNIX_EPOCH);

        assert_eq!(sample.len(), 1);
        assert_eq!(sample[0].key.to_string(), delta);
    }
}
