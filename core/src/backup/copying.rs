//! Decides which snapshots to copy between backup stores, and in which order.
//!
//! A stream is a full snapshot and the deltas up to the next full snapshot. Streams may be copied in parallel. Each
//! stream is copied in restore order, so the destination is restorable after an interruption.
//!
//! A store that a cluster uses must not be a destination, because its restores and garbage collection would prefer
//! whichever backup has the highest revision. Such a store is recognized by objects that the source never had.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::copied::Names;
use super::listing::{Listing, Object};
use super::names::{Key, Kind, Name, Prefix};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `--max-backups-to-copy`: the number of newest streams to copy.
    pub streams: Option<usize>,
    /// `--max-backup-age`: older objects are skipped.
    pub age: Option<SignedDuration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copy {
    pub from: Object,
    /// The destination key, always in the v2 layout.
    pub to: Key,
}

/// The listings and copy manifests of both stores.
#[derive(Clone, Copy, Debug)]
pub struct Stores<'a> {
    pub source: &'a Listing,
    /// Objects previously copied into the source.
    pub source_manifest: &'a Names,
    pub destination: &'a Listing,
    /// Objects previously copied into the destination.
    pub destination_manifest: &'a Names,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The newest stream first.
    pub streams: Vec<Vec<Copy>>,
    /// Number of objects that already exist at the destination.
    pub present: usize,
    /// Number of objects that the limits exclude.
    pub left_out: usize,
    /// Objects at the destination that the source never had, oldest first.
    pub own: Vec<Key>,
    /// Objects at the destination that match a source object in name but not in size, and are not in the manifest. Each
    /// is an incomplete copy or, if intact, the destination's own backup.
    pub size_mismatches: Vec<Object>,
    /// The manifest to write before copying. `None` if the existing manifest covers the plan.
    pub manifest: Option<Names>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "the destination has backups that the source never had ({count}, the newest is {newest}): a \
     cluster that uses them would restore the source's data instead of its own"
)]
pub struct DestinationInUse {
    pub count: usize,
    pub newest: Box<Key>,
}

impl DestinationInUse {
    pub const CODE: &'static str = "DestinationInUse";
    pub const REMEDY: &'static str = "copy to another --store-prefix or, if those backups may be lost, use \
         --accept-loss (on an EtcdCopyBackupsTask, set the annotation druid.gardener.cloud/accept-loss: \"true\")";

    /// Returns the error if the destination has backups of its own.
    pub fn find(own: &[Key]) -> Option<Self> {
        own.last().map(|newest| Self {
            count: own.len(),
            newest: Box::new(newest.clone()),
        })
    }
}

/// Plans a copy. An object with the same name and size at the destination is skipped. A different size indicates an
/// incomplete or corrupt copy, which is replaced.
pub fn plan(stores: &Stores<'_>, to: &Prefix, limits: Limits, now: Timestamp) -> Plan {
    let existing = stores.destination.snapshots();
    let present: BTreeSet<(Name, Option<u64>)> = existing
        .iter()
        .map(|it| (it.key.name.not_final(), it.bytes))
        .collect();
    let destination_manifest = not_final(&stores.destination_manifest.0);
    let mut plan = Plan {
        own: own_backups(stores),
        ..Plan::default()
    };
    let mut manifest: BTreeSet<Name> = BTreeSet::new();
    let mut streams = streams(stores.source);
    streams.reverse();
    for (number, stream) in streams.into_iter().enumerate() {
        let mut copies = Vec::new();
        for object in stream {
            let name = object.key.name.not_final();
            let old = limits
                .age
                .is_some_and(|age| now.duration_since(name.created().time()) > age);
            if old || limits.streams.is_some_and(|limit| number >= limit) {
                plan.left_out += 1;
                continue;
            }
            manifest.insert(name.clone());
            if present.contains(&(name.clone(), object.bytes)) {
                plan.present += 1;
            } else {
                copies.push(Copy {
                    from: object.clone(),
                    to: Key::new(to, name),
                });
            }
        }
        if !copies.is_empty() {
            plan.streams.push(copies);
        }
    }
    let replaced = |it: &&Object| {
        let mut copies = plan.streams.iter().flatten();
        let copy = copies.find(|copy| copy.to.name == it.key.name.not_final());
        let sizes = copy.and_then(|copy| copy.from.bytes).zip(it.bytes);
        sizes.is_some() && !destination_manifest.contains(&it.key.name.not_final())
    };
    plan.size_mismatches = existing.iter().filter(replaced).cloned().collect();
    if !manifest.is_subset(&destination_manifest) {
        let still = existing.iter().map(|it| it.key.name.not_final());
        manifest.extend(still.filter(|it| destination_manifest.contains(it)));
        plan.manifest = Some(Names(manifest));
    }
    plan
}

/// Returns the destination's objects that the source never had. Objects that precede an earlier copy in both revision
/// and time are already superseded and do not count.
fn own_backups(stores: &Stores<'_>) -> Vec<Key> {
    let source = stores.source.snapshots().iter().map(|it| &it.key.name);
    let manifest = stores
        .source_manifest
        .0
        .iter()
        .chain(&stores.destination_manifest.0);
    let known = not_final(source.chain(manifest));
    let existing = || stores.destination.snapshots().iter().map(|it| &it.key);
    let copies: Vec<&Name> = existing()
        .map(|it| &it.name)
        .filter(|it| known.contains(&it.not_final()))
        .collect();
    let below = |it: &Name| {
        (copies.iter()).any(|copy| it.last() <= copy.last() && it.created() <= copy.created())
    };
    existing()
        .filter(|it| !known.contains(&it.name.not_final()) && !below(&it.name))
        .cloned()
        .collect()
}

/// Strips `.final` for comparison. Copies drop that suffix, but earlier versions of druid kept it.
fn not_final<'a>(names: impl IntoIterator<Item = &'a Name>) -> BTreeSet<Name> {
    names.into_iter().map(Name::not_final).collect()
}

/// Returns whether the source cluster has taken its final full snapshot. The sidecar may take another full snapshot
/// when it stops or starts, so the newest few are checked. A much newer snapshot means that the cluster has resumed and
/// its final snapshot is still to come.
pub fn has_final(source: &Listing) -> bool {
    let newest: Vec<&Name> = source.bases().take(4).map(|it| &it.key.name).collect();
    let latest = newest.iter().map(|it| it.created().time()).max();
    let at_the_end = |it: &&&Name| {
        latest.is_none_or(|latest| {
            latest.duration_since(it.created().time()) < FINAL_SNAPSHOT_GRACE_PERIOD
        })
    };
    newest.iter().filter(at_the_end).any(|it| it.is_final())
}

/// Full snapshots taken within this time after the final snapshot do not invalidate it.
const FINAL_SNAPSHOT_GRACE_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// Groups snapshots into streams, oldest first. Deltas before the first full snapshot form their own stream.
fn streams(listing: &Listing) -> Vec<Vec<&Object>> {
    let mut streams: Vec<Vec<&Object>> = Vec::new();
    for object in listing.snapshots() {
        match (object.key.name.kind(), streams.last_mut()) {
            (Kind::Delta { .. }, Some(stream)) => stream.push(object),
            (Kind::Full, _) | (Kind::Delta { .. }, None) => streams.push(vec![object]),
        }
    }
    streams
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests {
    use super::*;

    fn listing(prefix: &str, names: &[(&str, u64)]) -> Listing {
        let key = |name: &str| format!("{prefix}/v2/{name}");
        let keys: Vec<_> = names
            .iter()
            .map(|(name, bytes)| (key(name), *bytes))
            .collect();
        let prefix = Prefix::parse(prefix).unwrap();
        Listing::read(
            &prefix,
            keys.iter().map(|(key, bytes)| (key.as_str(), Some(*bytes))),
        )
    }

    const OLD: (&str, u64) = ("Full-00000000-00000050-1000.gz", 1);
    const OLD_DELTA: (&str, u64) = ("Incr-00000051-00000100-2000.gz", 1);
    const NEW: (&str, u64) = ("Full-00000000-00000100-100000.gz", 1);
    const A: (&str, u64) = ("Incr-00000101-00000110-110000.gz", 1);
    const B: (&str, u64) = ("Incr-00000111-00000120-120000.gz", 1);

    fn plan_for(
        source: &[(&str, u64)],
        existing: &[(&str, u64)],
        manifest: &str,
        limits: Limits,
    ) -> Plan {
        let stores = Stores {
            source: &listing("from", source),
            source_manifest: &Names::default(),
            destination: &listing("to", existing),
            destination_manifest: &Names::parse(manifest),
        };
        let now = Timestamp::from_second(130_000).unwrap();
        plan(&stores, &Prefix::parse("to").unwrap(), limits, now)
    }

    fn planned(existing: &[(&str, u64)], limits: Limits) -> (Vec<Vec<String>>, usize, usize) {
        let plan = plan_for(&[B, OLD_DELTA, NEW, A, OLD], existing, "", limits);
        let keys = |stream: &Vec<Copy>| stream.iter().map(|it| it.to.to_string()).collect();
        (
            plan.streams.iter().map(keys).collect(),
            plan.present,
            plan.left_out,
        )
    }

    fn to(name: (&str, u64)) -> String {
        format!("to/v2/{}", name.0)
    }

    #[test]
    fn streams_are_copied_newest_first_each_in_restore_order() {
        let expected = vec![vec![to(NEW), to(A), to(B)], vec![to(OLD), to(OLD_DELTA)]];
        assert_eq!(planned(&[], Limits::default()), (expected, 0, 0));
    }

    #[test]
    fn object_of_the_same_size_is_skipped() {
        let existing = [NEW, (A.0, 77)];
        let expected = vec![vec![to(A), to(B)], vec![to(OLD), to(OLD_DELTA)]];
        assert_eq!(planned(&existing, Limits::default()), (expected, 1, 0));
    }

    #[test]
    fn copies_drop_and_ignore_the_final_suffix() {
        let last = ("Full-00000000-00000100-100000.gz.final", 1);
        let plan = |existing: &[(&str, u64)]| {
            let plan = plan_for(&[last], existing, "", Limits::default());
            let copies = plan.streams.iter().flatten();
            let copies: Vec<_> = copies.map(|it| it.to.to_string()).collect();
            (copies, plan.present, plan.own.len())
        };
        assert_eq!(plan(&[]), (vec![to(NEW)], 0, 0));
        assert_eq!(plan(&[NEW]), (vec![], 1, 0));
        assert_eq!(plan(&[last]), (vec![], 1, 0));
    }

    #[test]
    fn final_snapshot_counts_unless_the_cluster_resumed() {
        let last = "Full-00000000-00000100-100000.gz.final";
        let found = |more: &[&str]| {
            let names: Vec<_> = more.iter().map(|it| (*it, 1)).collect();
            has_final(&listing("from", &names))
        };
        assert!(!found(&[]) && !found(&[NEW.0]));
        assert!(found(&[last, A.0]));
        assert!(found(&[last, "Full-00000000-00000105-100900.gz"]));
        assert!(!found(&[last, "Full-00000000-00000105-186400.gz"]));
    }

    #[test]
    fn limits_exclude_old_backups() {
        let newest = vec![vec![to(NEW), to(A), to(B)]];
        let one = Limits {
            streams: Some(1),
            age: None,
        };
        assert_eq!(planned(&[], one), (newest.clone(), 0, 2));
        let young = Limits {
            streams: None,
            age: Some(SignedDuration::from_secs(50_000)),
        };
        assert_eq!(planned(&[], young), (newest, 0, 2));
    }

    /// Returns the names of the destination's own backups.
    fn own_backups(
        source: &[(&str, u64)],
        existing: &[(&str, u64)],
        manifest: &str,
    ) -> Vec<String> {
        let plan = plan_for(source, existing, manifest, Limits::default());
        let names = plan.own.iter().map(|it| it.name.to_string());
        names.collect()
    }

    #[test]
    fn snapshots_written_after_a_copy_belong_to_the_destination() {
        let its = ("Incr-00000111-00000115-115000.gz", 1);
        let existing = [NEW, A, its];
        assert_eq!(own_backups(&[NEW, A, B], &existing, ""), [its.0]);
        // Later changes at the source do not affect the result.
        let later = ("Full-00000000-00000500-125000.gz", 1);
        assert_eq!(
            own_backups(&[later], &existing, &format!("{}\n{}", NEW.0, A.0)),
            [its.0]
        );
        assert_eq!(own_backups(&[later], &existing, ""), [NEW.0, A.0, its.0]);
        let all = plan_for(&[later], &existing, "", Limits::default());
        let refusal = DestinationInUse::find(&all.own).unwrap().to_string();
        assert!(refusal.contains(its.0), "{refusal}");
        assert_eq!(DestinationInUse::find(&[]), None);
    }

    #[test]
    fn copies_deleted_at_the_source_do_not_block() {
        let manifest = format!("{}\n{}\n{}\n", NEW.0, A.0, B.0);
        let later = ("Full-00000000-00000500-125000.gz", 1);
        assert!(own_backups(&[later], &[NEW, A, B], &manifest).is_empty());
        // Without a manifest, snapshots that are older than a copied snapshot do not block either.
        assert!(own_backups(&[NEW, A], &[OLD, OLD_DELTA, NEW], "").is_empty());
        // The new manifest keeps the entries that still exist.
        let plan = plan_for(&[later], &[NEW, B], &manifest, Limits::default());
        let names: Vec<String> = plan
            .manifest
            .unwrap()
            .0
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(names, [NEW.0, B.0, later.0]);
        let again = plan_for(&[NEW, B], &[NEW, B], &manifest, Limits::default());
        assert_eq!(again.manifest, None);
    }

    #[test]
    fn migrated_backups_can_be_copied_back() {
        let moved = ("Full-00000000-00000110-110500.gz.final", 1);
        let later = ("Full-00000000-00000500-125000.gz", 1);
        let stores = Stores {
            source: &listing("from", &[later]),
            source_manifest: &Names::parse(moved.0),
            destination: &listing("to", &[NEW, A, moved]),
            destination_manifest: &Names::default(),
        };
        assert!(super::own_backups(&stores).is_empty());
    }

    #[test]
    fn size_mismatch_is_verified_unless_in_the_manifest() {
        let existing = [NEW, (A.0, 77)];
        let size_mismatches = |manifest: &str| {
            let plan = plan_for(&[NEW, A], &existing, manifest, Limits::default());
            plan.size_mismatches.len()
        };
        assert_eq!((size_mismatches(""), size_mismatches(A.0)), (1, 0));
    }
}
