//! Seeds in which policies that deny pods come and go during upgrades and spec changes.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{Action, Event, PodPolicy, search};

const POLICIES: [PodPolicy; 4] = [
    PodPolicy::RequiresLabel,
    PodPolicy::RequiresServiceAccount,
    PodPolicy::MinimumMemory,
    PodPolicy::FullQuota,
];

fn events(seed: u64) -> Vec<Event> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let first = POLICIES[usize::try_from(seed).unwrap() % POLICIES.len()];
    let mut events = vec![
        (0, Action::PodPolicy(Some(first))),
        (1000, Action::Upgrade(0, true)),
    ];

    for _ in 0..rng.random_range(3..7) {
        let action = match rng.random_range(0..7) {
            0 => Action::PodPolicy(POLICIES.choose(&mut rng).copied()),
            1 => Action::PodPolicy(Some(PodPolicy::FullQuota)),
            2 => Action::DeletePod(0, rng.random_range(0..3)),
            3 => Action::Upgrade(rng.random_range(0..2), rng.random()),
            4 => Action::Edit(rng.random_range(0..2)),
            5 => Action::GardenerRole,
            _ => Action::Die(rng.random_range(1..8)),
        };
        events.push((rng.random_range(0..8000), action));
    }

    // A longer denial would halt the upgrade until the user acknowledges that.
    events.push((20_000, Action::PodPolicy(None)));
    events
}

#[test]
fn whatever_pods_are_denied_the_operator_keeps_its_promises() {
    search(0..4, events);
}
