//! Which timeline a restore selects if records are corrupt or archived.

use super::world::Writes;
use super::*;

const TWO_DAYS: SignedDuration = SignedDuration::from_hours(48);

fn default_for(world: &World, writer: Option<&str>) -> Option<TimelineId> {
    world.listing().timelines().default_for(writer).ok()
}

fn archive_all_records(world: &mut World) {
    for timeline in &mut world.records {
        timeline.record = None;
    }
}

/// Adds cluster 1, which has an unrelated history and uses the store of cluster 0.
fn add_unrelated_cluster(world: &mut World) {
    let cluster = world.add(Writes::from([(Revision::FIRST, None)]));
    world.write(cluster, 3);
    world.back_up(cluster);
}

#[test]
fn stopped_writer_does_not_restore_the_timeline_of_the_other() {
    for (stopped, running) in [(0, 1), (1, 0)] {
        let mut world = backed_up();
        let clone = world.add(Writes::new());
        world.restore(clone, FIRST, 0);
        world.now += SignedDuration::from_hours(2);
        world.full(0);
        world.full(1);
        world.now += TWO_DAYS;
        world.full(running);
        let latest = world.standing(running).timeline;

        world.records[stopped].record = None;
        assert_eq!(default_for(&world, Some(&stopped.to_string())), None);
        assert_eq!(
            default_for(&world, Some(&running.to_string())),
            Some(latest)
        );

        // Without an Etcd, the records would not have changed the choice.
        archive_all_records(&mut world);
        assert_eq!(default_for(&world, Some(&stopped.to_string())), None);
        assert_eq!(default_for(&world, None), Some(latest));
    }
}

#[test]
fn record_of_a_second_writer_protects_a_timeline_with_an_unreadable_record() {
    let mut world = backed_up();
    add_unrelated_cluster(&mut world);
    world.now += TWO_DAYS;
    world.full(1);

    world.records[0].record = None;

    assert_eq!(default_for(&world, Some("0")), None);
}

#[test]
fn single_writer_needs_no_records() {
    let restore = |world: &mut World| world.restore(0, FIRST, 5);
    let set_back = |world: &mut World| world.set_back(0, 5);
    let forks: [&dyn Fn(&mut World); 2] = [&restore, &set_back];

    for fork in forks {
        let mut world = backed_up();
        fork(&mut world);
        world.write(0, 1);
        world.back_up(0);
        world.now += TWO_DAYS;
        world.full(0);
        let own = world.standing(0).timeline;

        archive_all_records(&mut world);

        assert_eq!(default_for(&world, Some("0")), Some(own));
        assert_eq!(default_for(&world, None), Some(own));
    }
}

#[test]
fn snapshot_of_a_restore_that_no_cluster_has_used_is_no_second_writer() {
    let mut world = backed_up();
    let unused = world.add(Writes::new());
    world.restore(unused, FIRST, 2);
    world.now += TWO_DAYS;
    world.write(0, 1);
    world.full(0);
    let own = world.standing(0).timeline;

    archive_all_records(&mut world);

    assert_eq!(default_for(&world, Some("0")), Some(own));
}
