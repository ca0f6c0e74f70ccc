//! The whole life of an Etcd with real processes, by a seed: whatever happens to it, no acknowledged write is
//! lost, and what its backup restores is what it has.
//!
//! The check lives a few short ones. For a long run:
//!
//! ```text
//! LIFE_MINUTES=120 LIFE_SEED=1 cargo test -p druid --test integration server::life -- --nocapture
//! ```
//!
//! It lives one seed after the other, and ends with the first that fails, with the shortest sequence of its steps
//! that still does. What that has left stays in the directory that it names.

mod cluster;
mod operator;
mod plan;
mod writer;

use std::time::{Duration, Instant};

use cluster::TestCluster;
use plan::{Life, Step, shortest};

/// How often a sequence is lived before it is said not to fail.
const TRIES: usize = 2;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|it| it.parse().unwrap())
}

/// What has gone wrong, without the numbers.
fn kind(why: &str) -> &str {
    why.split([':', '\n']).next().unwrap_or_default()
}

/// Lives a seed. Returns how many writes were acknowledged.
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
                scope.spawn(move || lives(seed, &Life::of(seed, 12)));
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
