//! A seeded state-machine test: a backup that is reported as good restores, with the right data.
//!
//! [`plan`] turns a seed into actions, and [`world`] performs them with the real commands and a real etcd. [`record`]
//! holds the data that etcd served at each revision and time. [`expectation`] and [`invariants`] compare the backup store
//! with that record. Restored data is always read through etcd, so the test shares no logic with the product.
//!
//! | Variable | Effect on `random_histories` |
//! |---|---|
//! | `HISTORY_SEED=7` | Runs only this seed |
//! | `HISTORY_STEPS=0,4,9` | Runs only these steps of the seed, as a failure prints them |
//! | `HISTORY_MINUTES=30` | Runs consecutive seeds for this long, from `HISTORY_SEED` or a new seed |
//! | `HISTORY_SHRINK_SECONDS=0` | Limits the shrinking of a failure. Default: 120 |
//! | `HISTORY_KEEP=DIR` | Keeps the stores and logs of failed runs in this directory |

mod expectation;
mod host;
mod invariants;
mod member;
mod plan;
mod record;
mod restores;
mod store;
mod workload;
mod world;

use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use plan::Clock::Correct;
use plan::{Action, Bump, Plan, Settings, Target};
use test_support::etcd::Release;
use world::World;

const SCRIPT_SETTINGS: Settings = Settings {
    release: Release::V3_4_34,
    encrypted: false,
    window: false,
    skew_seconds: 0,
};

#[test]
fn random_histories() {
    match (variable("HISTORY_SEED"), variable("HISTORY_MINUTES")) {
        (None, None) => [2, 7, 10].into_iter().for_each(check_seed),
        (Some(seed), None) => check_seed(seed),
        (first, Some(minutes)) => {
            let first = first.unwrap_or(record::now().as_second().cast_unsigned());
            let deadline = Instant::now() + Duration::from_mins(minutes);
            let seeds = (first..).take_while(|_| Instant::now() < deadline);
            seeds.for_each(check_seed);
        }
    }
}

#[test]
#[ignore = "slow: runs 20 random histories against real etcd beyond the three that CI runs"]
fn more_random_histories() {
    // A history spends much of its time waiting for etcd and for snapshot periods.
    std::thread::scope(|scope| {
        scope.spawn(|| (101..=110).for_each(check_seed));
        scope.spawn(|| (111..=120).for_each(check_seed));
    });
}

#[test]
#[ignore = "slow: etcd sends the deletion of 200,000 keys to the watch as a single revision"]
fn backups_continue_after_a_mass_deletion() {
    let mut world = World::new(SCRIPT_SETTINGS);
    world.write_many(200);
    world.snapshot("full", Correct);
    world.start_snapshotter(Correct);
    world.delete_many();
    world.check_latest();
}

#[test]
fn collection_keeps_what_a_truncated_snapshot_supersedes() {
    let [delta, full] = ["delta", "full"].map(|kind| Action::Snapshot(kind, Correct));
    let (churn, truncate) = (Action::Churn(1), Action::Truncate("Full"));
    check_script(&[
        churn,
        delta,
        churn,
        delta,
        full,
        churn,
        delta,
        truncate,
        Action::Collect(Correct),
    ]);
}

#[test]
fn copy_never_merges_histories() {
    let (full, copy) = (Action::Snapshot("full", Correct), Action::Copy("", Correct));
    let restore = Action::Restore(Target::Revision(0), Bump(0), Correct, None);
    check_script(&[
        Action::Churn(1),
        full,
        copy,
        restore,
        Action::Stop,
        Action::NewStore(Correct),
        copy,
    ]);
}

#[test]
fn compaction_does_not_revive_a_failed_restore() {
    check_script(&[
        Action::FailedRestore(plan::KillAt(99)),
        Action::CompactStore(Correct),
        Action::Churn(1),
        Action::Snapshot("delta", Correct),
    ]);
}

/// Runs a sequence that random plans rarely contain.
fn check_script(actions: &[Action]) {
    let mut world = World::new(SCRIPT_SETTINGS);
    for action in actions {
        world.perform(*action);
    }
    world.check_latest();
}

fn variable(name: &str) -> Option<u64> {
    env::var(name).ok().map(|it| it.parse().unwrap())
}

fn check_seed(seed: u64) {
    let plan = Plan::generate(seed);
    let steps: Vec<usize> = match env::var("HISTORY_STEPS") {
        Ok(list) => list.split(',').flat_map(str::parse).collect(),
        Err(_) => (0..plan.actions.len()).collect(),
    };
    eprintln!("seed {seed}: {:?}", plan.settings);
    if let Err(failure) = run(&plan, &steps) {
        let Failure { steps, message } = shrink(&plan, failure);
        let actions: Vec<_> = steps.iter().map(|it| plan.actions[*it]).collect();
        let steps: Vec<_> = steps.iter().map(usize::to_string).collect();
        let (settings, steps) = (plan.settings, steps.join(","));
        panic!("HISTORY_SEED={seed} HISTORY_STEPS={steps}\n{settings:?}\n{actions:?}\n{message}");
    }
}

struct Failure {
    /// The indices of the actions that were started.
    steps: Vec<usize>,
    /// The text before the first colon names the violated invariant.
    message: String,
}

fn run(plan: &Plan, steps: &[usize]) -> Result<(), Failure> {
    let (mut world, mut started) = (World::new(plan.settings), Vec::new());
    let result = catch_unwind(AssertUnwindSafe(|| {
        for step in steps {
            started.push(*step);
            world.perform(plan.actions[*step]);
        }
        world.finish();
    }));
    result.map_err(|panic| {
        let cause = panic.downcast::<String>().unwrap_or_default();
        Failure {
            steps: started,
            message: format!("{cause}\n{}", world.host.evidence()),
        }
    })
}

/// Removes ever smaller chunks of steps, as long as the same invariant is violated.
fn shrink(plan: &Plan, mut failure: Failure) -> Failure {
    let seconds = variable("HISTORY_SHRINK_SECONDS").unwrap_or(120);
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let invariant = |it: &Failure| it.message.split(':').next().map(str::to_owned);
    let mut chunk = failure.steps.len().div_ceil(2);
    while chunk > 0 {
        let mut at = 0;
        while at < failure.steps.len() && Instant::now() < deadline {
            let mut fewer = failure.steps.clone();
            fewer.drain(at..fewer.len().min(at + chunk));
            match run(plan, &fewer) {
                Err(shorter) if invariant(&shorter) == invariant(&failure) => failure = shorter,
                Ok(()) | Err(_) => at += chunk,
            }
        }
        chunk /= 2;
    }
    failure
}
