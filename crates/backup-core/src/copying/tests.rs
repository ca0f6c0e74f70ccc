//! Tests for `copying`.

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
) -> CopyPlan {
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
    let keys = |stream: &Vec<SnapshotCopy>| stream.iter().map(|it| it.to.to_string()).collect();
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
        (copies, plan.present, plan.own_snapshots.len())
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
        has_final_snapshot(&listing("from", &names))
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
fn own_backups(source: &[(&str, u64)], existing: &[(&str, u64)], manifest: &str) -> Vec<String> {
    let plan = plan_for(source, existing, manifest, Limits::default());
    let names = plan.own_snapshots.iter().map(|it| it.name.to_string());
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
    let refusal = DestinationInUse::find(&all.own_snapshots)
        .unwrap()
        .to_string();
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
    let own = in_use::find(&stores);
    assert_eq!((own.snapshots, own.timelines), (vec![], vec![]));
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

#[test]
fn deltas_before_the_copy_of_an_excluded_full_snapshot_are_no_conflict() {
    let excluded = format!("from/v2/{}", NEW.0);
    let source = listing("from", &[OLD, NEW, A]).excluding([excluded.as_str()]);
    let conflicting = |existing: &[(&str, u64)]| -> Vec<String> {
        let stores = Stores {
            source: &source,
            source_manifest: &Manifest::default(),
            destination: &listing("to", existing),
            destination_manifest: &Manifest::default(),
        };
        let keys = conflicts::find(&stores);
        keys.iter().map(ToString::to_string).collect()
    };

    assert_eq!(conflicting(&[OLD, OLD_DELTA, NEW, A, B]), [to(B)]);
    assert_eq!(conflicting(&[OLD, OLD_DELTA]), [to(OLD_DELTA)]);
}
