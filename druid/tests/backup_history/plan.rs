//! Turns a seed into settings and actions. Every action is valid in every state, so shrinking can remove any of them.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use test_support::etcd::Release;

const ACTIONS_PER_PLAN: usize = 20;
const FORTY_DAYS: i64 = 40 * 24 * 3600;

pub(super) struct Plan {
    pub(super) settings: Settings,
    pub(super) actions: Vec<Action>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) release: Release,
    pub(super) encrypted: bool,
    /// Whether a restore window covers the whole run. Otherwise, two full snapshots are retained.
    pub(super) window: bool,
    /// The offset of [`Clock::Wrong`].
    pub(super) skew_seconds: i64,
}

/// The clock of one druid process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clock {
    Correct,
    Wrong,
}

/// The target of a restore. The number selects one of the candidates that exist when the action runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Latest,
    Revision(usize),
    Time(usize),
    /// A revision that was reported as stored, on the timeline that was reported with it.
    Timeline(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Bump(pub(super) u32);

/// Kills a process at its Nth fsync, if it gets that far.
#[derive(Clone, Copy, Debug)]
pub(super) struct KillAt(pub(super) u32);

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Puts, transactions, deletions and leases, from this seed.
    Churn(u8),
    MassDeletion {
        thousands: u32,
    },
    CompactEtcd,
    /// Starts or restarts the snapshotter, which also collects garbage.
    Start(Clock),
    Stop,
    Kill,
    /// Takes one snapshot of this kind, even while the snapshotter runs.
    Snapshot(&'static str, Clock),
    Collect(Clock),
    /// Takes more full snapshots of one revision than the policy retains.
    Idle,
    CompactStore(Clock),
    /// Copies the store with this limit, always to the same destination.
    Copy(&'static str, Clock),
    RotateKey,
    /// Truncates the last written snapshot whose name starts with this word.
    Truncate(&'static str),
    Outage,
    /// Continues with an empty store.
    NewStore(Clock),
    /// Restores to a scratch directory.
    Probe(Target, Clock),
    /// Pauses a restore while its snapshots are superseded and collected.
    SlowReader,
    /// Replaces the member's data, even while the snapshotter runs.
    Restore(Target, Bump, Clock, Option<KillAt>),
    /// The volume is lost, and the sidecar restores it. An interrupted attempt is repeated.
    LoseVolume(Clock, Option<KillAt>),
    /// The sidecar restores, but the member continues with its old data.
    FailedRestore(KillAt),
    Verify,
}

impl Plan {
    pub(super) fn generate(seed: u64) -> Self {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let settings = Settings {
            release: pick(rng, &[Release::V3_4_34, Release::V3_5_27]),
            encrypted: rng.random_bool(0.4),
            window: rng.random(),
            skew_seconds: pick(rng, &[0, 0, 0, -300, 300, -FORTY_DAYS, FORTY_DAYS]),
        };
        let actions = (0..ACTIONS_PER_PLAN)
            .map(|_| action(rng, settings))
            .collect();
        Self { settings, actions }
    }
}

fn pick<T: Copy>(rng: &mut SmallRng, options: &[T]) -> T {
    *options.choose(rng).unwrap()
}

fn action(rng: &mut SmallRng, settings: Settings) -> Action {
    use Target::{Latest, Revision, Time, Timeline};
    let clock = match settings.skew_seconds {
        0 => Clock::Correct,
        _ => pick(rng, &[Clock::Correct, Clock::Wrong]),
    };
    let n = rng.random_range(0..1000);
    let target = pick(rng, &[Latest, Revision(n), Time(n), Timeline(n)]);
    let bump = Bump(pick(rng, &[0, 0, 1, 20, 1_000_000_000, 1_000_000_000]));
    let kill = KillAt(rng.random_range(1..16));
    let interruption = rng.random_bool(0.3).then_some(kill);
    let limits = [
        "--max-backup-age=-1",
        "--max-backup-age=1",
        "--max-backups-to-copy=1",
    ];
    let weighted = [
        (8, Action::Churn(rng.random())),
        (1, Action::MassDeletion { thousands: 3 }),
        (3, Action::CompactEtcd),
        (4, Action::Start(clock)),
        (1, Action::Stop),
        (1, Action::Kill),
        (4, Action::Snapshot("full", clock)),
        (5, Action::Snapshot("delta", clock)),
        (3, Action::Collect(clock)),
        (u32::from(!settings.window), Action::Idle),
        (2, Action::CompactStore(clock)),
        (4, Action::Copy(pick(rng, &limits), clock)),
        (2 * u32::from(settings.encrypted), Action::RotateKey),
        (1, Action::Truncate(pick(rng, &["Full", "Full", "Incr"]))),
        (1, Action::Outage),
        (1, Action::NewStore(clock)),
        (3, Action::Probe(target, clock)),
        (u32::from(!settings.window), Action::SlowReader),
        (8, Action::Restore(target, bump, clock, interruption)),
        (2, Action::LoseVolume(clock, interruption)),
        (1, Action::FailedRestore(kill)),
        (2, Action::Verify),
    ];
    weighted.choose_weighted(rng, |it| it.0).unwrap().1
}
