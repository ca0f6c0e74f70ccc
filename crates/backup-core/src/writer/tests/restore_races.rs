//! A running cluster starts a timeline while a restore stores its record and its first snapshot.

use super::world::Writes;
use super::*;
use crate::names::Key;

/// The first snapshot of a restore, which the store does not list yet.
struct Upload {
    timeline: TimelineId,
    key: Key,
    content: Writes,
}

impl Upload {
    /// Restores the first timeline into a new cluster, up to the point at which the record is stored.
    fn start(world: &mut World) -> Self {
        let cluster = world.add(Writes::new());
        world.restore(cluster, FIRST, 2);

        let listing = world.listing();
        let key = listing.newest().unwrap().base.key;
        Self {
            timeline: listing.timeline().id,
            content: world.objects.remove(&key).unwrap(),
            key,
        }
    }

    /// Stores the snapshot, and checks that the timeline of each cluster restores that cluster's data.
    fn finish_and_check(self, world: &mut World) {
        world.objects.insert(self.key, self.content.clone());

        let running = world.standing(0).timeline;
        assert_eq!(world.restored(running), world.clusters[0].writes);
        assert_eq!(world.restored(self.timeline), self.content);
    }
}

/// Makes cluster 0 start a timeline above all stored revisions.
fn diverge(world: &mut World) {
    world.set_back(0, 3);
    world.write(0, 10);
    world.back_up(0);
    world.audit(0);
}

fn assert_reported_outside_v2(world: &World) {
    let conflict = world.standing(0).conflict;
    assert!(
        matches!(conflict, Some(Conflict::BehindStore { .. })),
        "{conflict:?}"
    );
}

#[test]
fn timeline_that_starts_during_the_upload_does_not_own_the_snapshot() {
    let mut world = backed_up();
    let upload = Upload::start(&mut world);

    diverge(&mut world);

    upload.finish_and_check(&mut world);
}

#[test]
fn timeline_that_has_not_listed_the_record_does_not_own_the_snapshot() {
    let mut world = backed_up();
    let upload = Upload::start(&mut world);
    let record = world.records.pop().unwrap();

    diverge(&mut world);

    world.records.push(record);
    upload.finish_and_check(&mut world);
}

#[test]
fn first_timeline_of_an_empty_store_does_not_own_the_snapshot() {
    let mut world = backed_up();
    let upload = Upload::start(&mut world);
    world.objects.clear();
    world.records.retain(|record| record.id == upload.timeline);

    diverge(&mut world);

    assert_reported_outside_v2(&world);
    assert_eq!(obsolete_records(&world.listing()).count(), 0);
    upload.finish_and_check(&mut world);
}

#[test]
fn crashed_restore_keeps_a_cluster_out_of_v2_for_an_hour() {
    let mut world = backed_up();
    Upload::start(&mut world);
    diverge(&mut world);
    assert_reported_outside_v2(&world);

    world.now += SignedDuration::from_hours(1);
    world.audit(0);

    assert_eq!(world.standing(0).conflict, None);
    assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
}

#[test]
fn crashed_restore_reserves_nothing_after_a_successful_retry() {
    let mut world = backed_up();
    Upload::start(&mut world);
    world.restore(0, FIRST, 0);
    world.write(0, 5);
    world.back_up(0);

    diverge(&mut world);

    assert_eq!(world.restored_by_upstream(), world.clusters[0].writes);
}

#[test]
fn record_of_a_failed_restore_stays_while_a_later_record_names_its_snapshot() {
    let mut world = backed_up();
    let upload = Upload::start(&mut world);
    world.objects.insert(upload.key, upload.content);
    world.set_back(0, 3);
    world.write(0, 1);
    world.back_up(0);

    let own = world.listing().on(world.standing(0).timeline);
    let own_keys: Vec<_> = own.snapshots().iter().map(|it| it.key.clone()).collect();
    world.objects.retain(|key, _| own_keys.contains(key));

    let listing = world.listing();
    let obsolete: Vec<_> = obsolete_records(&listing).map(|it| it.id).collect();
    assert_eq!(obsolete, [FIRST]);
}
