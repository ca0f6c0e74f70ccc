//! A seeded lifecycle test with real processes and random faults. No acknowledged write may be lost, no revision may be
//! reused, and a restore must reproduce the cluster's data.
//!
//! The test suite runs a few short scenarios. For a long run:
//!
//! ```text
//! LIFE_MINUTES=120 LIFE_SEED=1 cargo test -p druid --test integration sidecar::life -- --nocapture
//! ```
//!
//! The run tries consecutive seeds until one fails, and then shrinks the failing sequence of steps. It keeps the files
//! of the failure and prints their directory.

mod cluster;
mod operator;
mod plan;
mod writer;

use std::time::{Duration, Instant};

use cluster::TestCluster;
use plan::{Life, Step, shortest};

/// The number of runs after which a sequence counts as passing.
const TRIES: usize = 2;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|it| it.parse().unwrap())
}

/// Returns the failure message without its numbers.
fn kind(why: &str) -> &str {
    why.split([':', '\n']).next().unwrap_or_default()
}

/// Runs one seed, and returns the number of acknowledged writes.
fn lives(seed: u64, life: &Life) -> u64 {
    let why = match TestCluster::live(life) {
        Ok(acknowledged) => return acknowledged,
        Err(why) => why,
    };
    eprintln!(
        "seed {seed}: {why}\nlooking for a shorter sequence than {:?}",
        life.steps
    );
    let fails = |steps: &[Step]| {
        let fewer = Life {
            steps: steps.to_vec(),
            ..life.clone()
        };
        let same = |it: &String| kind(it) == kind(&why);
        (0..TRIES).any(|_| TestCluster::live(&fewer).is_err_and(|it| same(&it)))
    };
    let steps = shortest(life.steps.clone(), fails);
    panic!(
        "seed {seed}: {why}\nthe shortest sequence that still fails, of {} members, backups {}, {:?}:\n{steps:?}",
        life.size, life.stored, life.release
    );
}

#[test]
fn whatever_happens_in_the_lives_of_an_etcd_no_acknowledged_write_is_lost() {
    let first = number("LIFE_SEED").unwrap_or(1);
    let Some(minutes) = number("LIFE_MINUTES") else {
        return std::thread::scope(|scope| {
            for seed in [1, 2] {
                // Shrinking a failure can take hours.
                scope.spawn(move || {
                    TestCluster::live(&Life::of(seed, 12))
                        .unwrap_or_else(|why| panic!("seed {seed}: {why}"))
                });
            }
        });
    };
    let (began, mut acknowledged, mut steps) = (Instant::now(), 0, 0);
    for seed in first.. {
        let life = Life::of(seed, 60);
        acknowledged += lives(seed, &life);
        steps += life.steps.len();
        println!(
            "{seed}: {steps} steps, {acknowledged} acknowledged writes, {:?}",
            began.elapsed()
        );
        if began.elapsed() > Duration::from_secs(60 * minutes) {
            return;
        }
    }
}
