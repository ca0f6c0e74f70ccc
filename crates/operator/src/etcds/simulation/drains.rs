//! Runs each disruption of the Etcd controller beside a client that keeps evicting members.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Action, Event, add_gardener_conditions, search};

fn events(seed: u64) -> Vec<Event> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut all = vec![(1000, Action::Drain(20))];

    let upgrade = (0, Action::Upgrade(0, true));
    match seed % 4 {
        0 => all.push((0, Action::Edit(0))),
        1 => all.push((0, Action::Shrink(0))),
        2 => all.push(upgrade),
        _ => all.extend([
            upgrade,
            (rng.random_range(0..15_000), Action::Upgrade(0, false)),
        ]),
    }

    if rng.random() {
        all.push((
            rng.random_range(0..5000),
            Action::Die(rng.random_range(1..8)),
        ));
    }
    add_gardener_conditions(seed, &mut rng, &mut all);
    all
}

#[test]
fn evictions_and_disruptions_exclude_each_other() {
    // Without the exclusion, these seeds lose the quorum in a spec change, a scale-in and an upgrade.
    search(4..7, events);
}

#[test]
#[ignore = "slow: races evictions with each disruption at many offsets, where CI runs three known races"]
fn evictions_and_disruptions_exclude_each_other_with_more_seeds() {
    search(7..44, events);
}
