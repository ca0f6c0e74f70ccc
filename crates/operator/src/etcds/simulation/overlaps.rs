//! Starts each activity during each other activity. The seed selects the pair, and consecutive seeds cover all pairs.

use druid_operator_core::arbiter::Activity;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Action, Event, add_gardener_conditions, search};

const ACTIVITIES: [Action; 13] = [
    Action::Upgrade(0, true),
    Action::Edit(0),
    Action::Shrink(0),
    Action::ScaleOut(0),
    Action::Sleep(0),
    Action::Task(0, Activity::Maintenance),
    Action::Task(0, Activity::Replacement),
    Action::Task(0, Activity::Restore),
    Action::Task(0, Activity::Recovery),
    Action::Task(0, Activity::Snapshot),
    Action::Task(0, Activity::SnapshotCompaction),
    Action::Task(0, Activity::RestoreTest),
    Action::Task(0, Activity::CaRotation),
];
const PAIRS: u64 = (ACTIVITIES.len() * ACTIVITIES.len()) as u64;

fn events(seed: u64) -> Vec<Event> {
    let mut rng = SmallRng::seed_from_u64(seed);
    // The stride is coprime to the number of pairs, so that a short range has every activity on both sides.
    let pair = usize::try_from(seed * 15 % PAIRS).unwrap();
    let (first, second) = (
        ACTIVITIES[pair / ACTIVITIES.len()],
        ACTIVITIES[pair % ACTIVITIES.len()],
    );
    let mut all = vec![(1000, first), (rng.random_range(0..5000), second)];
    if rng.random() {
        all.insert(
            rng.random_range(0..=2),
            (0, Action::Die(rng.random_range(1..8))),
        );
    }
    add_gardener_conditions(seed, &mut rng, &mut all);
    all
}

#[test]
fn overlapping_activities_exclude_each_other_and_finish() {
    search(0..26, events);
}

#[test]
fn a_replacement_does_not_stop_the_members_that_are_joining() {
    search(341..342, |_| {
        vec![
            (1000, Action::ScaleOut(0)),
            (122, Action::Task(0, Activity::Replacement)),
        ]
    });
}

#[test]
#[ignore = "slow: overlaps every pair of activities at four random offsets, where CI samples 26 pairs"]
fn all_pairs_of_activities_exclude_each_other_and_finish() {
    search(0..4 * PAIRS, events);
}
