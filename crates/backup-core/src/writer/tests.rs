//! Scenarios and a seeded simulation of clusters that fork a backup store or share it.

mod restore_races;
mod unreadable_records;
mod world;

use druid_etcd_format::Revision;
use jiff::SignedDuration;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use crate::listing::Listing;
use crate::names::Prefix;
use crate::retention::FAILED_RESTORE_GRACE;
use crate::retention::{ABANDONED_RETENTION, obsolete_records};
use crate::timeline::{Conflict, Placement, REVISION_BUMP, Reason, Record, Timeline, TimelineId};
use world::{Guard, World};

const FIRST: TimelineId = TimelineId::INITIAL;

fn r(revision: i64) -> Revision {
    Revision::new(revision).unwrap()
}

/// Returns a cluster that is backed up to revision 21, in four deltas.
fn backed_up() -> World {
    let mut world = World::new();
    for _ in 0..4 {
        world.write(0, 5);
        world.back_up(0);
    }
    world
}

#[test]
fn record_has_a_stable_key_and_format() {
    let (prefix, key) = (
        Prefix::parse("p").unwrap(),
        "p/timelines/2-00c0ffee.from-1000000021.json",
    );
    let timeline = Timeline::from_record_key(&prefix, key).unwrap();
    assert_eq!(
        timeline.placement,
        Placement::Shared {
            first: r(1_000_000_021)
        }
    );
    for other in [
        "p/timelines/02.json",
        "p/timelines/2.from-0.json",
        "p/2.json",
        "q/timelines/2.json",
    ] {
        assert_eq!(Timeline::from_record_key(&prefix, other), None, "{other}");
    }
    let stored = serde_json::json!({
        "reason": "PointInTime", "parent": "1", "forkRevision": 11, "created": "2026-01-01T00:00:00Z",
        "cluster": "cdf818194e3a8c32", "writer": "default/main", "others": {"1": "Incr-00000017-00000021-5.gz"},
    });
    let record: Record = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(serde_json::json!(record), stored);
}

#[test]
fn rollback_is_current_for_upstream_too_and_can_be_undone() {
    let mut world = backed_up();
    let (present, before) = (world.restored(FIRST), world.now);
    world.restore(0, FIRST, 10);
    world.write(0, 3);
    world.back_up(0);
    world.collect(0);
    let standing = world.standing(0);
    assert_eq!(
        (standing.parent, standing.fork_revision, standing.conflict),
        (Some(FIRST), Some(r(11)), None)
    );
    assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
    assert_eq!(world.restored(FIRST), present);

    let during = world.now;
    world.restore(0, FIRST, 0);
    let listing = world.listing();
    let (timelines, own) = (listing.timelines(), listing.timeline().id);
    assert_eq!(timelines.at_revision(own, r(21)), FIRST);
    assert_eq!(
        timelines.at_revision(own, r(REVISION_BUMP + 23)),
        standing.timeline
    );
    assert_eq!(timelines.at_time(own, before), FIRST);
    assert_eq!(timelines.at_time(own, during), standing.timeline);
    assert_eq!(timelines.at_time(own, world.now), own);
}

#[test]
fn abandoned_timeline_is_kept_for_the_retention_period() {
    let mut world = backed_up();
    let present = world.restored(FIRST);
    world.now += ABANDONED_RETENTION;
    world.set_back(0, 8);
    world.write(0, 30);
    world.full(0);
    assert_eq!(world.standing(0).fork_revision, Some(r(13)));
    world.now += ABANDONED_RETENTION - SignedDuration::from_mins(1);
    world.collect(0);
    assert_eq!(world.restored(FIRST), present);
    assert_eq!(obsolete_records(&world.listing()).count(), 0);
    world.now += SignedDuration::from_mins(2);
    world.collect(0);
    assert_eq!(world.listing().on(FIRST).snapshots(), []);
    assert_eq!(obsolete_records(&world.listing()).count(), 1);
}

/// Sets cluster 0 back, and lets garbage collection delete the abandoned timeline and its record.
fn set_back_and_outlast_retention(world: &mut World, count: usize) {
    world.set_back(0, count);
    world.write(0, 1);
    world.full(0);

    world.now += ABANDONED_RETENTION * 2;
    world.full(0);
    world.collect(0);

    let listing = world.listing();
    let obsolete: Vec<TimelineId> = obsolete_records(&listing).map(|it| it.id).collect();
    world.records.retain(|it| !obsolete.contains(&it.id));
}

#[test]
fn cluster_stays_out_of_v2_until_it_has_passed_a_collected_timeline() {
    let mut world = backed_up();

    // The second round also deletes the record that was written while the first timeline existed.
    for _ in 0..2 {
        set_back_and_outlast_retention(&mut world, 5);
        world.audit(0);

        assert_eq!(world.listing().timelines().highest_shared(), None);
        let conflict = world.standing(0).conflict;
        assert!(
            matches!(conflict, Some(Conflict::BehindStore { revision, .. }) if revision == r(21)),
            "{conflict:?}"
        );
    }

    world.write(0, 10);
    world.audit(0);

    let first = r(22);
    let listing = world.listing();
    assert_eq!(listing.timeline().placement, Placement::Shared { first });
    assert_eq!(world.standing(0).conflict, None);
}

#[test]
fn restore_bumps_above_a_collected_timeline() {
    let mut world = backed_up();
    set_back_and_outlast_retention(&mut world, 5);

    world.restore(0, world.standing(0).timeline, 0);

    let bumped_to = world.listing().timeline().bumped_to();
    assert_eq!(bumped_to, Some(r(21 + REVISION_BUMP)));
}

#[test]
fn collected_snapshot_of_a_failed_restore_keeps_no_cluster_out_of_v2() {
    let mut world = backed_up();
    let continued = world.clusters[0].clone();
    world.restore(0, FIRST, 2);
    world.clusters[0] = continued;
    world.write(0, 1);
    world.back_up(0);

    world.set_back(0, 3);
    world.write(0, 10);
    world.back_up(0);
    world.now += FAILED_RESTORE_GRACE * 2;
    world.collect(0);
    world.audit(0);

    assert_eq!(world.standing(0).conflict, None);
    assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
}

#[test]
fn restore_window_keeps_the_preceding_base_across_a_lossless_restore() {
    let mut world = backed_up();
    world.policy.window = SignedDuration::from_hours(24);
    world.full(0);
    world.write(0, 5);
    world.back_up(0);
    world.now += SignedDuration::from_hours(30);
    world.restore(0, FIRST, 0);
    world.collect(0);
    let chain = world.listing().on(FIRST).newest().unwrap();
    assert_eq!(
        (
            chain.from,
            chain.to,
            world.listing().on(FIRST).bases().count()
        ),
        (r(21), r(26), 1)
    );
    world.now += SignedDuration::from_hours(25);
    world.collect(0);
    assert_eq!(world.objects.len(), 1);
}

#[test]
fn each_of_two_writers_restores_its_own_timeline() {
    let mut world = backed_up();
    let clone = world.add(world.restored(FIRST));
    world.restore(clone, FIRST, 0);
    world.back_up(clone);
    world.audit(0);
    for who in [0, clone] {
        let standing = world.standing(who);
        assert!(matches!(
            standing.conflict,
            Some(Conflict::TwoWriters { .. })
        ));
        assert_eq!(
            world
                .listing()
                .timelines()
                .default_for(Some(&who.to_string())),
            Ok(standing.timeline)
        );
    }
    assert!(world.listing().require_unambiguous().is_err());
    world.restore(clone, world.standing(clone).timeline, 0);
    world.back_up(clone);
    assert_eq!(
        world.listing().timelines().default_for(Some("0")),
        Ok(FIRST)
    );
    // The clone is stopped.
    world.now += ABANDONED_RETENTION * 2;
    world.full(0);
    world.collect(0);
    assert_eq!(world.listing().timelines().default_for(None), Ok(FIRST));
    assert!(matches!(
        world.standing(0).conflict,
        Some(Conflict::BehindStore { .. })
    ));
    assert_eq!(
        world.restored(world.standing(clone).timeline),
        world.clusters[clone].writes
    );
}

#[test]
fn start_downloads_the_newest_full_snapshot_only_if_no_delta_has_its_revision() {
    for (has_delta, downloads) in [(true, 0), (false, 1)] {
        let mut world = backed_up();
        world.write(0, 1);
        if has_delta {
            world.back_up(0);
        }
        world.full_without_delta(0);
        world.collect(0);

        world.restart(0);
        world.write(0, 1);
        world.back_up(0);
        world.audit(0);

        assert_eq!(world.compared_fulls.get(), downloads);
    }
}

#[test]
fn cluster_id_decides_after_a_compaction() {
    for (has_record, reason) in [(true, Reason::Initial), (false, Reason::Unverified)] {
        let mut world = backed_up();
        world.records.retain(|_| has_record);
        world.restart(0);
        world.write(0, 5);
        world.clusters[0].compacted = r(26);
        world.collect(0);
        assert_eq!(
            (world.standing(0).reason, world.standing(0).conflict),
            (reason, None)
        );
        assert_eq!(world.objects.len(), if has_record { 1 } else { 6 });
        assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
    }
}

#[test]
fn audit_replaces_a_chain_that_was_deleted() {
    let mut world = backed_up();
    world.objects.pop_first();
    world.audit(0);
    assert_eq!(world.restored(FIRST), world.clusters[0].writes);
}

#[test]
fn snapshot_of_a_lagging_survivor_hides_no_later_write() {
    let mut world = backed_up();
    let present = world.restored(FIRST);
    world.set_back(0, 3);
    world.clusters[0].has_quorum = false;
    world.back_up(0);
    assert_eq!(world.listing().timeline().id, FIRST);
    assert_eq!(world.restored(FIRST), present);
}

#[test]
fn cluster_leaves_a_disputed_timeline_without_a_comparison_or_an_audit() {
    for has_quorum in [true, false] {
        let mut world = backed_up();
        world.clusters.push(world.clusters[0].clone());
        for who in [0, 1] {
            world.write(who, 1 + who);
            world.back_up(who);
        }
        world.audit(1);
        let shared = world.listing().on(FIRST);
        assert!(shared.timelines().is_disputed(FIRST));

        world.restart(0);
        world.write(0, 8);
        world.clusters[0].compacted = r(30);
        world.clusters[0].has_quorum = has_quorum;
        world.back_up(0);

        assert_eq!(world.standing(0).reason, Reason::SecondWriter);
        assert_eq!(world.listing().on(FIRST).snapshots(), shared.snapshots());
    }
}

/// Returns a store in which a copy of cluster 0 has taken a full snapshot, and a delta of cluster 0 ends at that revision.
fn foreign_full_at_delta_boundary() -> World {
    let mut world = backed_up();
    world.clusters.push(world.clusters[0].clone());
    world.write(1, 1);
    world.full_without_delta(1);

    for _ in 0..2 {
        world.write(0, 1);
        world.back_up(0);
    }
    world
}

#[test]
fn foreign_full_snapshot_at_the_end_of_an_own_delta_is_a_second_writer() {
    for restarts_before_audit in [false, true] {
        let mut world = foreign_full_at_delta_boundary();
        let stored = world.stored();
        if restarts_before_audit {
            world.restart(0);
        }

        world.collect(0);

        let standing = world.standing(0);
        assert_eq!(standing.reason, Reason::SecondWriter);
        assert_eq!(world.restored(standing.timeline), world.clusters[0].writes);
        assert_eq!(world.stored(), stored);
    }
}

#[test]
fn full_snapshot_of_another_process_of_the_cluster_is_no_second_writer() {
    let mut world = backed_up();
    world.clusters.push(world.clusters[0].clone());
    world.full_without_delta(1);

    world.audit(0);

    let standing = world.standing(0);
    assert_eq!((standing.timeline, standing.conflict), (FIRST, None));
}

#[derive(Clone, Copy, Debug)]
enum Op {
    Write(usize),
    Audit,
    Full,
    Collect,
    Restart,
    SetBack(usize),
    Restore(usize),
    /// A second cluster starts from a copy of the volume.
    Copy,
}

fn ops() -> impl Strategy<Value = Vec<(usize, Op)>> {
    let op = prop_oneof![
        8 => (1..6usize).prop_map(Op::Write),
        2 => Just(Op::Audit),
        3 => Just(Op::Full),
        3 => Just(Op::Collect),
        2 => Just(Op::Restart),
        2 => (1..9usize).prop_map(Op::SetBack),
        1 => (0..4usize).prop_map(Op::Restore),
        1 => Just(Op::Copy),
    ];
    proptest::collection::vec((0..2usize, op), 1..30)
}

fn simulate(ops: &[(usize, Op)], disabled: Option<Guard>) {
    let mut world = World::new();
    world.disabled = disabled;
    for (who, op) in ops {
        let (who, stored) = (who % world.clusters.len(), world.stored());
        match *op {
            Op::Write(count) => {
                world.write(who, count);
                world.back_up(who);
            }
            Op::Audit => world.audit(who),
            Op::Full => world.full(who),
            Op::Collect => world.collect(who),
            Op::Restart => world.restart(who),
            Op::SetBack(count) => world.set_back(who, count),
            Op::Restore(undone) => {
                world.audit(who);
                world.restore(who, world.standing(who).timeline, undone);
            }
            Op::Copy if world.clusters.len() == 1 => {
                world.clusters.push(world.clusters[0].clone());
                world.restart(1);
            }
            Op::Copy => {}
        }
        assert!(
            stored.is_subset(&world.stored()),
            "the only copy of a write was deleted"
        );
    }
    let all = 0..world.clusters.len();
    for who in all.clone().cycle().take(6) {
        world.write(who, 1);
        world.back_up(who);
        world.audit(who);
    }
    for who in all {
        let (standing, writes) = (world.standing(who), &world.clusters[who].writes);
        assert_eq!(
            &world.restored(standing.timeline),
            writes,
            "the backup differs from its cluster"
        );
        let default = world
            .listing()
            .timelines()
            .default_for(Some(&who.to_string()));
        assert!(
            default.ok().is_none_or(|it| it == standing.timeline),
            "the wrong timeline is restored"
        );
        assert!(
            standing.conflict.is_some() || world.restored_by_upstream() == *writes,
            "a conflict is not reported"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn every_cluster_is_backed_up_and_no_stored_write_is_deleted(ops in ops()) {
        simulate(&ops, None);
    }
}

/// Cluster 0 returns to `v2/` with a full snapshot. While its snapshotter is down, cluster 1 stores a lower delta there.
#[test]
fn a_late_delta_of_a_second_writer_is_not_collected() {
    use Op::{Audit, Collect, Copy, Restart, Write};
    let ops = [
        (0, Copy),
        (0, Restart),
        (1, Write(2)),
        (0, Write(1)),
        (0, Write(2)),
        (0, Restart),
        (0, Write(5)),
        (0, Restart),
        (1, Audit),
        (1, Write(1)),
        (0, Collect),
    ];
    simulate(&ops, None);
}

/// The random search needs thousands of cases to find these sequences.
#[test]
fn rare_interleavings_of_two_writers_keep_the_invariants() {
    use Op::{Audit, Collect, Copy, Full, Restart, Restore, SetBack, Write};
    let sequences: [(&[usize], &[Op]); 6] = [
        (
            &[0, 0, 0, 1, 0],
            &[Write(1), Copy, Write(1), Restore(0), SetBack(1)],
        ),
        (
            &[0, 1, 0, 0, 0],
            &[Copy, Audit, Restore(0), Collect, Write(1)],
        ),
        (
            &[0, 1, 1, 1, 0, 0],
            &[Copy, Write(1), Full, Restart, Write(2), Restart],
        ),
        (
            &[0, 1, 0, 0, 1, 0, 1, 0],
            &[
                Copy,
                Write(1),
                Write(5),
                Write(1),
                SetBack(1),
                Audit,
                Write(1),
                Collect,
            ],
        ),
        (
            &[0, 0, 0, 1, 0, 1, 0],
            &[Write(1), Copy, Restart, Write(2), Write(3), Write(1), Audit],
        ),
        (
            &[0, 0, 0, 0, 0, 1, 0, 1],
            &[
                Restore(0),
                Write(1),
                SetBack(1),
                Audit,
                Copy,
                Write(1),
                Write(1),
                Audit,
            ],
        ),
    ];
    for (clusters, ops) in sequences {
        let ops: Vec<_> = clusters.iter().copied().zip(ops.iter().copied()).collect();
        simulate(&ops, None);
    }
}

#[test]
fn disabling_any_guard_violates_an_invariant() {
    for guard in [Guard::ContentComparison, Guard::Audit] {
        let config = ProptestConfig {
            max_shrink_iters: 0,
            failure_persistence: None,
            ..ProptestConfig::default()
        };
        let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let found = TestRunner::new_with_rng(config, seeded).run(&ops(), |ops| {
            simulate(&ops, Some(guard));
            Ok(())
        });
        let found = found.unwrap_err().to_string();
        assert!(
            found.contains("only copy") || found.contains("differs from its cluster"),
            "{guard:?}: {found}"
        );
    }
}

#[test]
fn manual_restores_record_their_lineage_whatever_the_bump() {
    let to = Revision::new(3).unwrap();
    for bumped_to in [0, 4, 6, 9, 1_000_000_003].map(Revision::new) {
        let mut world = World::new();
        world.write(0, 5);
        world.back_up(0);
        // The second restore repeats the first.
        for _ in 0..2 {
            let (stored, replaced) = (world.stored(), world.standing(0).timeline);
            world.restore_manually(0, to, bumped_to);
            world.write(0, 8);
            world.clusters[0].compacted = *world.clusters[0].writes.keys().last().unwrap();
            world.write(0, 1);
            world.full(0);
            world.collect(0);
            let standing = world.standing(0);
            assert!(standing.timeline > replaced, "{bumped_to:?}");
            assert_eq!(
                (standing.parent, standing.fork_revision),
                (Some(FIRST), Some(to))
            );
            assert_eq!(
                world.listing().timelines().default_for(None),
                Ok(standing.timeline)
            );
            assert!(world.stored().is_superset(&stored));
        }
    }
}

#[test]
fn failed_restores_do_not_compete_with_the_cluster_that_continued() {
    for later_writes in [0, 1] {
        let mut world = World::new();
        world.write(0, 5);
        world.back_up(0);
        let continued = world.clusters[0].clone();
        world.restore(0, FIRST, 2);
        world.restore(0, FIRST, 2);
        world.clusters[0] = continued;
        world.restart(0);
        world.write(0, later_writes);
        world.back_up(0);
        world.audit(0);
        assert_eq!(world.listing().timelines().default_for(None), Ok(FIRST));
        let conflict = world.standing(0).conflict.unwrap().to_string();
        assert!(conflict.starts_with("a failed restore"), "{conflict}");
        world.now += FAILED_RESTORE_GRACE * 2;
        world.collect(0);
        assert_eq!(world.standing(0).conflict, None);
        crate::compaction::admit(world.listing().timelines(), FIRST, None, world.now).unwrap();
        assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
    }
}

/// Checks that the report of a failed restore has the `advice`, and that following it ends the report.
fn assert_remedy_for_failed_restore(advice: &str, follow: impl FnOnce(&mut World)) {
    let mut world = backed_up();
    let continued = world.clusters[0].clone();
    world.restore(0, FIRST, 2);
    world.clusters[0] = continued;
    world.write(0, 1);
    world.back_up(0);
    let message = world.standing(0).conflict.unwrap().to_string();
    assert!(message.contains(advice), "{message}");

    follow(&mut world);
    world.full(0);

    assert_eq!(world.standing(0).conflict, None);
    assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
}

#[test]
fn each_remedy_for_a_failed_restore_works_without_garbage_collection() {
    assert_remedy_for_failed_restore("delete v2/Full-00000000-1000000021-*", |world| {
        let bumped_to = r(21 + REVISION_BUMP);
        world.objects.retain(|key, _| key.name.last() != bumped_to);
    });
    assert_remedy_for_failed_restore("druid restore NAME --timeline 1", |world| {
        world.restore(0, FIRST, 0);
    });
}

#[test]
fn a_slow_clock_does_not_hide_the_writes_after_a_failed_restore() {
    let keys = [
        "v2/Full-00000000-00000017-700",
        "timelines/2.from-1017.json",
        "v2/Full-00000000-00001017-1000",
        "v2/Incr-00000018-00000019-710",
    ];
    let listing = Listing::read(&Prefix::default(), keys.map(|key| (key, Some(1))));
    let mut restored = listing.timelines().all().last().unwrap().clone();
    restored.record = serde_json::from_value(serde_json::json!({
        "reason": "Restore", "parent": "1", "forkRevision": 17, "created": "1970-01-01T00:16:40Z",
        "others": {"1": "Full-00000000-00000017-700"},
    }))
    .unwrap();

    let listing = listing.with_timelines([restored]);

    assert_eq!(listing.newest().unwrap().to.get(), 19);
}

#[test]
fn compaction_during_the_start_of_a_timeline_is_no_second_writer() {
    for (created, active) in [(105, 1), (106, 2)] {
        let keys = [
            "v2/Full-00000000-00000017-90".to_owned(),
            format!("v2/Full-00000000-00000017-{created}"),
            "timelines/2.from-18.json".to_owned(),
            "v2/Full-00000000-00001017-105".to_owned(),
        ];
        let listing = Listing::read(
            &Prefix::default(),
            keys.iter().map(|it| (it.as_str(), Some(1))),
        );
        let mut restored = listing.timeline().clone();
        restored.record = serde_json::from_value(serde_json::json!({
            "reason": "Diverged", "parent": "1", "forkRevision": 16, "created": "1970-01-01T00:01:40Z",
            "others": {"1": "Full-00000000-00000017-90"},
        })).unwrap();
        assert_eq!(
            listing
                .with_timelines([restored])
                .timelines()
                .active()
                .len(),
            active
        );
    }
}

#[test]
fn old_cluster_keeps_the_snapshot_of_a_recent_restore() {
    let mut world = backed_up();
    world.clusters.push(world.clusters[0].clone());
    world.restore(1, FIRST, 2);
    let restored = world.listing().timeline().id;

    world.write(0, 1);
    world.back_up(0);
    world.collect(0);

    assert_eq!(world.restored(restored), world.clusters[1].writes);
}

#[test]
fn restored_cluster_replaces_a_snapshot_that_the_old_cluster_deleted() {
    let mut world = backed_up();
    world.clusters.push(world.clusters[0].clone());
    world.restore(1, FIRST, 2);
    world.write(0, 1);
    world.back_up(0);
    world.now += FAILED_RESTORE_GRACE * 2;
    world.collect(0);
    world.write(1, 1);
    world.back_up(1);
    world.audit(1);
    let standing = world.standing(1);
    assert_eq!(world.restored(standing.timeline), world.clusters[1].writes);
    assert_eq!(world.restored(FIRST), world.clusters[0].writes);
}

#[test]
fn snapshotter_follows_another_process_of_its_cluster_back_to_v2() {
    let mut world = World::new();
    world.write(0, 5);
    world.back_up(0);
    world.set_back(0, 3);
    world.write(0, 1);
    world.back_up(0);
    world.write(0, 5);
    let running = world.clusters[0].clone();
    world.restart(0);
    world.back_up(0);
    let resumed = world.standing(0);
    assert_eq!(resumed.reason, Reason::Resumed);

    world.clusters[0] = running;
    world.write(0, 1);
    world.back_up(0);
    let latest = world.listing().timelines().default_for(None).unwrap();
    assert_eq!(world.restored(latest), world.clusters[0].writes);
    world.full(0);
    assert_eq!(world.standing(0), resumed);
    assert_eq!(world.restored(resumed.timeline), world.clusters[0].writes);
}

#[test]
fn failed_restore_does_not_start_the_retention_period() {
    let mut world = backed_up();
    let continued = world.clusters[0].clone();
    world.restore(0, FIRST, 2);
    world.clusters[0] = continued;
    world.write(0, 5);
    world.back_up(0);
    let before_restore = world.stored();

    world.now += ABANDONED_RETENTION * 2;
    world.restore(0, FIRST, 10);
    world.collect(0);
    assert_eq!(world.stored(), before_restore);

    world.now += ABANDONED_RETENTION * 2;
    world.collect(0);
    assert_eq!(world.listing().on(FIRST).snapshots(), []);
}

#[test]
fn timeline_with_an_unreadable_record_is_kept() {
    for undone in [10, 0] {
        let mut world = backed_up();
        let snapshots = world.listing().snapshots().to_vec();
        let other = world.add(world.restored(FIRST));
        world.restore(other, FIRST, undone);
        world.records[0].record = None;

        world.now += ABANDONED_RETENTION * 2;
        world.collect(other);

        assert_eq!(world.listing().on(FIRST).snapshots(), snapshots);
    }
}
