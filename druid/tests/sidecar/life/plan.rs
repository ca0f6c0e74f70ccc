//! Generates a sequence of faults and operations from a seed, and shrinks a failing sequence.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use test_support::etcd::Release::{self, V3_4_34, V3_5_27};

/// One step of a scenario. Member indexes wrap around at the current cluster size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Simulates node loss: kills the pod without restarting it.
    Kill(usize),
    /// Deletes the pod without recreating it.
    Stop(usize),
    /// Starts the pod, or resumes it if it hangs.
    Start(usize),
    /// `kill -9` for one container, which is started again.
    KillEtcd(usize),
    /// Kills the sidecar container, which is restarted.
    KillSidecar(usize),
    /// All of the pod hangs.
    Hang(usize),
    /// Its volume is lost, and its pod starts with an empty one.
    Lose(usize),
    /// Requests a full snapshot without waiting for it.
    Full,
    /// Takes a delta snapshot.
    Delta,
    /// Whether the store can be reached.
    Store(bool),
    /// Whether the API server is reachable.
    Api(bool),
    /// Stops and restarts all pods.
    Hibernate,
    /// One member becomes three, this one starting last; or three become one.
    Scale(usize),
    /// All volumes but this one are lost, and the cluster is recovered.
    Recover(usize),
    /// Tenths of a second.
    Pass(u8),
    /// Ends all faults, and checks that every acknowledged write exists.
    Check,
}

/// The scenario generated from a seed.
#[derive(Clone, Debug)]
pub(crate) struct Life {
    pub(crate) release: Release,
    /// How many members there are at first.
    pub(crate) size: usize,
    /// Whether there are backups.
    pub(crate) stored: bool,
    pub(crate) steps: Vec<Step>,
}

impl Life {
    pub(crate) fn of(seed: u64, steps: usize) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let release = if random.random() { V3_5_27 } else { V3_4_34 };
        let (size, stored) = (
            if random.random() { 1 } else { 3 },
            random.random_ratio(3, 4),
        );
        let steps = (0..steps).map(|_| step(&mut random)).collect();
        Self {
            release,
            size,
            stored,
            steps,
        }
    }
}

fn step(random: &mut SmallRng) -> Step {
    let member = random.random_range(0..3);
    match random.random_range(0..100) {
        0..10 => Step::Kill(member),
        10..15 => Step::Stop(member),
        15..33 => Step::Start(member),
        33..38 => Step::KillEtcd(member),
        38..43 => Step::KillSidecar(member),
        43..47 => Step::Hang(member),
        47..53 => Step::Lose(member),
        53..59 => Step::Full,
        59..65 => Step::Delta,
        65..70 => Step::Store(random.random()),
        70..75 => Step::Api(random.random()),
        75..78 => Step::Hibernate,
        78..81 => Step::Scale(member),
        81..83 => Step::Recover(member),
        83..95 => Step::Pass(random.random_range(1..20)),
        _ => Step::Check,
    }
}

/// Shrinks a failing sequence by removing ever smaller chunks of steps.
pub(crate) fn shortest(mut steps: Vec<Step>, fails: impl Fn(&[Step]) -> bool) -> Vec<Step> {
    let mut part = steps.len().div_ceil(2);
    while part > 0 {
        let mut at = 0;
        while at < steps.len() {
            let mut fewer = steps.clone();
            fewer.drain(at..steps.len().min(at + part));
            if fails(&fewer) {
                steps = fewer;
            } else {
                at += part;
            }
        }
        part /= 2;
    }
    steps
}

#[test]
fn shrinking_keeps_only_the_steps_that_cause_the_failure() {
    let steps = Life::of(1, 200).steps;
    assert_eq!(steps, Life::of(1, 200).steps);
    let position = |steps: &[Step], wanted| steps.iter().position(|it| *it == wanted);
    let fails = |steps: &[Step]| {
        let full = position(steps, Step::Full);
        full.is_some_and(|at| steps[at..].contains(&Step::Hibernate))
    };
    assert!(fails(&steps));
    assert_eq!(shortest(steps, fails), [Step::Full, Step::Hibernate]);
}
