//! Decides which snapshots to copy between backup stores, and in which order.
//!
//! A stream is a full snapshot and the deltas up to the next full snapshot. Streams may be copied in parallel. Each
//! stream is copied in restore order, so the destination is restorable after an interruption.
//!
//! Timeline records are copied before all snapshots, because they assign the snapshots to timelines. The current
//! timeline is copied before the others, so that an interrupted copy never restores an abandoned timeline.
//!
//! A store that a cluster uses must not be a destination, because that cluster could restore the source's data.

mod in_use;
mod stale;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

pub use in_use::{DestinationInUse, OwnTimeline};
pub use stale::StaleSnapshots;

use super::copied::Manifest;
use super::listing::{Listing, Object};
use super::names::{Key, Kind, Layout, Name, Prefix};
use super::timeline::{Timeline, TimelineId};

/// Limits never exclude the newest chain of an active timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `--max-backups-to-copy`: the number of newest streams to copy.
    pub streams: Option<usize>,
    /// `--max-backup-age`: a stream is skipped if all its objects are older, because its deltas need their base.
    pub age: Option<SignedDuration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copy {
    pub from: Object,
    /// The destination key.
    pub to: Key,
}

/// The listings and copy manifests of both stores.
#[derive(Clone, Copy, Debug)]
pub struct Stores<'a> {
    pub source: &'a Listing,
    /// Objects previously copied into the source.
    pub source_manifest: &'a Manifest,
    pub destination: &'a Listing,
    /// Objects previously copied into the destination.
    pub destination_manifest: &'a Manifest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The timelines whose records the destination needs before any snapshot.
    pub records: Vec<Timeline>,
    /// The timelines whose records are corrupt or outdated at the destination. No snapshot depends on their repair.
    pub repairs: Vec<Timeline>,
    /// The streams of the current timeline, newest first.
    pub streams: Vec<Vec<Copy>>,
    /// The streams of the other timelines, newest first.
    pub other_streams: Vec<Vec<Copy>>,
    /// Number of objects that already exist at the destination.
    pub present: usize,
    /// Number of objects that the limits exclude.
    pub left_out: usize,
    /// Objects at the destination that the source never had, oldest first.
    pub own: Vec<Key>,
    pub own_timelines: Vec<OwnTimeline>,
    /// The snapshots that a restore would mix with the copies. Accepting their loss deletes them.
    pub conflicting: Vec<Key>,
    pub stale: Option<StaleSnapshots>,
    /// Objects at the destination that match a source object in name but not in size, and are not in the manifest. Each
    /// is an incomplete copy or, if intact, the destination's own backup.
    pub size_mismatches: Vec<Object>,
    /// The manifest to write before copying. `None` if the existing manifest covers the plan.
    pub manifest: Option<Manifest>,
}

impl Plan {
    /// Returns all snapshot copies, in order.
    pub fn copies(&self) -> impl Iterator<Item = &Copy> {
        self.streams.iter().chain(&self.other_streams).flatten()
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.repairs.is_empty() && self.copies().next().is_none()
    }
}

/// Plans a copy. An object with the same name and size at the destination is skipped. A different size indicates an
/// incomplete or corrupt copy, which is replaced.
pub fn plan(stores: &Stores<'_>, to: &Prefix, limits: Limits, now: Timestamp) -> Plan {
    let existing = stores.destination.all_snapshots();
    let existing: BTreeMap<Key, &Object> = existing.map(|it| (copy_key(&it.key, to), it)).collect();
    let copied_before = not_final(&stores.destination_manifest.snapshots);
    let (own, own_timelines) = in_use::find(stores);
    let mut plan = Plan {
        own,
        own_timelines,
        conflicting: in_use::conflicting(stores),
        ..Plan::default()
    };
    let mut manifest = Manifest::default();
    for timeline in stores
        .source
        .timelines()
        .all()
        .iter()
        .filter(|it| it.is_recorded)
    {
        manifest.timelines.insert(timeline.id);
        let copy = stores.destination.timelines().get(timeline.id);
        match copy.filter(|it| it.is_recorded && !in_use::differs(it, timeline)) {
            None => plan.records.push(timeline.clone()),
            Some(copy) if copy.record != timeline.record && timeline.record.is_some() => {
                plan.repairs.push(timeline.clone());
            }
            Some(_) => {}
        }
    }
    for (number, stream) in streams(stores.source).into_iter().enumerate() {
        let age = stream
            .objects
            .iter()
            .map(|it| now.duration_since(stores.source.date(it)))
            .min();
        let is_beyond_limits = limits.age.is_some_and(|limit| age > Some(limit))
            || limits.streams.is_some_and(|limit| number >= limit);
        if is_beyond_limits && !stream.is_required {
            plan.left_out += stream.objects.len();
            continue;
        }
        let mut copies = Vec::new();
        for from in stream.objects {
            let to = copy_key(&from.key, to);
            manifest.snapshots.insert(to.name.clone());
            if let Some(&found) = existing.get(&to) {
                if found.bytes == from.bytes {
                    plan.present += 1;
                    continue;
                }
                if found.bytes.and(from.bytes).is_some() && !copied_before.contains(&to.name) {
                    plan.size_mismatches.push(found.clone());
                }
            }
            copies.push(Copy { from, to });
        }
        if copies.is_empty() {
            continue;
        }
        if stream.timeline == stores.source.timeline().id {
            plan.streams.push(copies);
        } else {
            plan.other_streams.push(copies);
        }
    }
    plan.stale = stale::find(stores, &plan.records);
    plan.manifest = next_manifest(stores, &copied_before, manifest);
    plan
}

/// Returns the key of a snapshot's copy. The layout v1 becomes v2, and a separate timeline keeps its directory.
fn copy_key(key: &Key, to: &Prefix) -> Key {
    let copy = Key::new(to, key.name.not_final());
    match key.layout {
        Layout::V1 { .. } | Layout::V2 => copy,
        Layout::Timeline(_) => copy.in_layout(key.layout),
    }
}

/// Adds the earlier copies that still exist to `planned`. Returns `None` if the existing manifest covers the plan.
fn next_manifest(
    stores: &Stores<'_>,
    copied_before: &BTreeSet<Name>,
    mut planned: Manifest,
) -> Option<Manifest> {
    let timelines_before = &stores.destination_manifest.timelines;
    if planned.snapshots.is_subset(copied_before) && planned.timelines.is_subset(timelines_before) {
        return None;
    }
    let snapshots = stores
        .destination
        .all_snapshots()
        .map(|it| it.key.name.not_final());
    planned
        .snapshots
        .extend(snapshots.filter(|it| copied_before.contains(it)));
    let timelines = stores.destination.timelines().all().iter().map(|it| it.id);
    planned
        .timelines
        .extend(timelines.filter(|it| timelines_before.contains(it)));
    Some(planned)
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

struct Stream {
    timeline: TimelineId,
    objects: Vec<Object>,
    /// Whether a restore of an active timeline reads this stream.
    is_required: bool,
}

/// Groups snapshots into streams: the current timeline first, and otherwise newest first. Deltas before the first full
/// snapshot of a timeline form their own stream.
fn streams(listing: &Listing) -> Vec<Stream> {
    let (current, active) = (listing.timeline().id, listing.timelines().active());
    let mut timelines: Vec<TimelineId> = listing
        .timelines()
        .populated()
        .rev()
        .map(|it| it.id)
        .collect();
    timelines.sort_by_key(|it| *it != current);
    let is_full = |it: &Object| it.key.name.kind() == Kind::Full;
    let mut streams = Vec::new();
    for timeline in timelines {
        let mut is_required = active.iter().any(|it| it.id == timeline);
        let listing = listing.on(timeline);
        for objects in listing.snapshots().chunk_by(|_, next| !is_full(next)).rev() {
            streams.push(Stream {
                timeline,
                objects: objects.to_vec(),
                is_required,
            });
            is_required &= !objects.first().is_some_and(Object::readable);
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
            source_manifest: &Manifest::default(),
            destination: &listing("to", existing),
            destination_manifest: &Manifest::parse(manifest),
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
    fn limits_exclude_old_backups_but_never_the_current_chain() {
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
        assert_eq!(planned(&[], young), (newest.clone(), 0, 2));
        let nothing = Limits {
            streams: Some(0),
            age: Some(SignedDuration::ZERO),
        };
        assert_eq!(planned(&[], nothing), (newest, 0, 2));
        // A restore falls back from an empty full snapshot to the previous chain.
        assert_eq!(
            plan_for(&[OLD, OLD_DELTA, (NEW.0, 0), A], &[], "", nothing).left_out,
            0
        );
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
            .snapshots
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(names, [NEW.0, B.0, later.0]);
        let again = plan_for(&[NEW, B], &[NEW, B], &manifest, Limits::default());
        assert_eq!(again.manifest, None);
    }

    #[test]
    fn earlier_copies_conflict_with_a_source_that_was_set_back() {
        let manifest = format!("{}\n{}\n{}\n", NEW.0, A.0, B.0);
        let other = ("Incr-00000111-00000115-125000.gz", 1);
        let plan = plan_for(&[NEW, A, other], &[NEW, A, B], &manifest, Limits::default());
        assert_eq!(
            plan.conflicting
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
            [to(B)]
        );
    }

    #[test]
    fn age_limit_keeps_the_base_of_a_recent_delta() {
        let limits = Limits {
            streams: None,
            age: Some(SignedDuration::from_secs(128_500)),
        };
        assert_eq!(planned(&[], limits).0[1], [to(OLD), to(OLD_DELTA)]);
    }

    #[test]
    fn migrated_backups_can_be_copied_back() {
        let moved = ("Full-00000000-00000110-110500.gz.final", 1);
        let later = ("Full-00000000-00000500-125000.gz", 1);
        let stores = Stores {
            source: &listing("from", &[later]),
            source_manifest: &Manifest::parse(moved.0),
            destination: &listing("to", &[NEW, A, moved]),
            destination_manifest: &Manifest::default(),
        };
        assert_eq!(in_use::find(&stores), (vec![], vec![]));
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
