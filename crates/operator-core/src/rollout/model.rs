//! A fleet whose canaries are disturbed at every point of a rollout.
//!
//! The schedule is computed from the Etcd objects alone in every minute, as after an operator restart. The checks
//! use only what really happened to the members:
//! - Safety: production starts only after a canary has soaked, and while no canary is evidence against the version.
//! - Visibility: a rollout that makes no progress names the cause.
//! - Liveness: the rollout completes once the causes are removed, and also once the printed remedy is applied.

mod cluster;

use std::collections::BTreeMap;

use druid_api::names::EXCLUDE_FROM_ROLLOUT;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::examples::{NEW, NOW, OLD};
use jiff::{SignedDuration, Timestamp};
use kube_core::ResourceExt as _;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::json;

use self::cluster::{Cluster, Fault};
use super::{Entry, Hold, Policy, Schedule, Target};

const PAUSE: SignedDuration = SignedDuration::from_mins(6);
const PATCH: Version = Version::new(3, 5, 34);
const PATHS: [&[Version]; 3] = [
    &[OLD, NEW],
    &[NEW, PATCH],
    &[OLD, PATCH, Version::new(3, 6, 15)],
];
const CANARIES: [&str; 2] = ["a", "b"];
const PRODUCTION: &str = "production";
/// Enough for all upgrades, deadlines and the pause.
const SETTLING_MINUTES: u32 = 35;

#[derive(Clone, Copy, Debug)]
enum Event {
    RollBack,
    Pause,
    Hibernate,
    Edit,
    Delete,
    Relabel,
    Fail(Fault),
    /// Removes every fault and setting.
    Recover,
}

const EVENTS: [Event; 15] = [
    Event::RollBack,
    Event::Pause,
    Event::Hibernate,
    Event::Edit,
    Event::Delete,
    Event::Relabel,
    Event::Recover,
    Event::Fail(Fault::MemberDown),
    Event::Fail(Fault::NoPods),
    Event::Fail(Fault::Wait),
    Event::Fail(Fault::Task),
    Event::Fail(Fault::SnapshotRejected),
    Event::Fail(Fault::Refusal),
    Event::Fail(Fault::Halt),
    Event::Fail(Fault::WriteGap),
];

#[derive(Clone, Debug)]
struct Scenario {
    path: usize,
    canaries: usize,
    max_failures: usize,
    /// Minutes since the previous event, the index of a canary, and what happens to it.
    events: Vec<(u32, usize, Event)>,
    /// Whether the user excludes the reported Etcds instead of removing the causes.
    excludes: bool,
}

/// What has really happened to an Etcd since its members reached the target.
#[derive(Default)]
struct Soak {
    upgraded_at: Option<Timestamp>,
    healthy_since: Option<Timestamp>,
    is_complete: bool,
    is_unhealthy: bool,
}

impl Soak {
    fn observe(&mut self, cluster: &Cluster, target: Version, now: Timestamp) {
        if cluster.members != [target; 2] || self.upgraded_at.is_none() && !cluster.is_upgraded() {
            *self = Self::default();
            return;
        }
        self.upgraded_at.get_or_insert(now);
        self.is_complete |= self.healthy_since.is_some_and(|it| now >= it + PAUSE);
        self.healthy_since = cluster
            .is_healthy()
            .then(|| self.healthy_since.unwrap_or(now));
        if !cluster.is_hibernated() {
            self.is_unhealthy = !cluster.is_healthy();
        }
    }
}

struct Fleet {
    path: &'static [Version],
    policy: Policy,
    clusters: BTreeMap<&'static str, (Cluster, Soak)>,
    now: Timestamp,
}

impl Fleet {
    fn new(scenario: &Scenario) -> Self {
        let path = PATHS[scenario.path];
        // Wave 1 never selects an Etcd, and must not hold the rollout.
        let wave = |it: &str| json!({ "name": it, "selector": { "matchLabels": { "wave": it } }, "atATime": 1 });
        let canaries = CANARIES[..scenario.canaries].iter().map(|it| (*it, 0));
        let cluster = |(name, wave)| (name, (Cluster::new(name, wave, path), Soak::default()));
        let mut fleet = Self {
            path,
            policy: Policy {
                waves: serde_json::from_value(json!([wave("0"), wave("1")])).unwrap(),
                pause: PAUSE,
                max_failures: Some(scenario.max_failures),
                max_write_gap: Some(SignedDuration::from_secs(1)),
                ..Policy::default()
            },
            clusters: canaries.chain([(PRODUCTION, 2)]).map(cluster).collect(),
            now: NOW,
        };
        fleet.reconcile(false);
        fleet
    }

    fn schedule(&self) -> Schedule<&'static str> {
        let target = Target {
            series: self.path.last().copied(),
            gate: None,
            auto_reconcile: true,
        };
        let entries = self
            .clusters
            .iter()
            .map(|(name, (it, _))| (*name, Entry::of(&it.etcd, &self.policy, target)));
        Schedule::of(&self.policy, &entries.collect(), 5, self.now)
    }

    fn reconcile(&mut self, runs_engine: bool) {
        let schedule = self.schedule();
        for (name, (cluster, soak)) in &mut self.clusters {
            let turn = schedule.turns.get(name).copied().unwrap_or_default();
            let step = runs_engine.then(|| cluster.roll(turn, self.now)).flatten();
            cluster.report(
                step,
                schedule.awaited_waves(&self.policy, &cluster.etcd),
                self.now,
            );
            soak.observe(cluster, self.path[self.path.len() - 1], self.now);
        }
    }

    fn production(&self) -> &Cluster {
        &self.clusters[PRODUCTION].0
    }

    fn run(&mut self, minutes: u32) -> Result<(), String> {
        for _ in 0..minutes {
            self.now += SignedDuration::from_mins(1);
            let (violation, peak) = (self.violation(), self.production().peak);
            self.reconcile(true);
            if let Some(why) = violation.filter(|_| self.production().peak > peak) {
                return Err(format!("safety: production started although {why}"));
            }
        }
        Ok(())
    }

    fn settle(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<bool, String> {
        for _ in 0..SETTLING_MINUTES {
            if is_done(self) {
                return Ok(true);
            }
            self.run(1)?;
        }
        Ok(false)
    }

    /// Why production must not start an upgrade now.
    fn violation(&self) -> Option<&'static str> {
        let wave = || {
            self.clusters
                .values()
                .filter(|(it, _)| it.etcd.labels()["wave"] == "0")
        };
        let included =
            || wave().filter(|(it, _)| !it.etcd.annotations().contains_key(EXCLUDE_FROM_ROLLOUT));
        if self.policy.waves.is_empty() || wave().count() > 0 && included().count() == 0 {
            return None;
        }
        let is_over = |since: Timestamp| self.now >= since + PAUSE;
        let any =
            |check: &dyn Fn(&Cluster, &Soak) -> bool| included().any(|(it, soak)| check(it, soak));
        // The rollout does not know the version in `spec.etcd.image` until the rollback starts.
        let is_rolled_back = |it: &Cluster| {
            it.is_pinned()
                && it.peak > self.production().peak
                && (it.etcd.spec.etcd.image.is_none() || it.members[0] < it.peak)
        };
        let has_gap = |it: &Cluster| it.has_write_gap && self.policy.max_write_gap.is_some();
        let violations = [
            (
                !any(&|it, soak| {
                    !has_gap(it) && (soak.is_complete || soak.healthy_since.is_some_and(is_over))
                }),
                "no canary has soaked",
            ),
            (any(&|it, _| is_rolled_back(it)), "a canary is rolled back"),
            (
                any(&|it, soak| soak.is_unhealthy && !has_gap(it)),
                "an upgraded canary is unhealthy",
            ),
            (
                any(&|_, soak| !soak.upgraded_at.is_none_or(is_over)),
                "the pause after an upgrade is not over",
            ),
        ];
        violations
            .into_iter()
            .find_map(|(is, why)| is.then_some(why))
    }

    fn apply(&mut self, name: &'static str, event: Event) {
        let Some((cluster, _)) = self.clusters.get_mut(name) else {
            return;
        };
        match event {
            Event::RollBack => match self.path {
                [OLD, NEW] => cluster.settings().enabled = Some(false),
                [NEW, PATCH] => cluster.etcd.spec.etcd.image = Some(format!("etcd:v{NEW}")),
                _ => cluster.settings().version = Some(OLD.minor.to_string()),
            },
            Event::Pause => cluster.settings().paused = Some(true),
            Event::Hibernate => cluster.etcd.spec.replicas.0 = 0,
            Event::Edit => cluster.is_edited = true,
            Event::Delete => drop(self.clusters.remove(name)),
            Event::Relabel => drop(cluster.etcd.labels_mut().insert("wave".into(), "2".into())),
            Event::Fail(fault) => cluster.fault = Some(fault),
            Event::Recover => {
                let spec = &mut cluster.etcd.spec;
                (spec.upgrade, spec.etcd.image, spec.replicas.0) = (None, None, 2);
                cluster.etcd.labels_mut().insert("wave".into(), "0".into());
                cluster.fault = None;
            }
        }
        self.reconcile(false);
    }

    fn remove_causes(&mut self) {
        self.policy.max_write_gap = None;
        let replacement = (Cluster::new(CANARIES[0], 0, self.path), Soak::default());
        self.clusters.entry(CANARIES[0]).or_insert(replacement);
        for name in CANARIES {
            self.apply(name, Event::Recover);
        }
    }

    /// Applies the remedies that a stalled rollout reports.
    fn apply_printed_remedy(&mut self) -> Result<(), String> {
        let Schedule { hold, problems, .. } = self.schedule();
        if matches!(hold, Some(Hold::WaveEmptied { .. })) {
            self.policy.waves.clear();
            return Ok(());
        }
        let problems = problems.iter().map(|(name, it)| format!("n/{name}: {it}"));
        let mut messages = hold.iter().map(Hold::to_string).chain(problems);
        let message = messages
            .find(|it| it.contains(EXCLUDE_FROM_ROLLOUT))
            .unwrap_or_default();
        let (_, (cluster, _)) = self
            .clusters
            .iter_mut()
            .find(|(name, _)| message.contains(&format!("n/{name}:")))
            .ok_or("visibility: the rollout is held, and no message names an Etcd")?;
        cluster
            .etcd
            .annotations_mut()
            .insert(EXCLUDE_FROM_ROLLOUT.into(), String::new());
        Ok(())
    }
}

fn play(scenario: &Scenario) -> Result<Fleet, String> {
    let mut fleet = Fleet::new(scenario);
    for (minutes, canary, event) in &scenario.events {
        fleet.run(*minutes)?;
        fleet.apply(CANARIES[canary % scenario.canaries], *event);
    }
    Ok(fleet)
}

fn check(scenario: &Scenario) -> Result<(), String> {
    let mut fleet = play(scenario)?;
    let has_arrived = |it: &Fleet| it.production().is_upgraded();
    let mut is_done = fleet.settle(has_arrived)?;
    if scenario.excludes {
        for _ in 0..=scenario.canaries {
            if !is_done {
                fleet.apply_printed_remedy()?;
                is_done = fleet.settle(has_arrived)?;
            }
        }
    } else {
        fleet.remove_causes();
        is_done = fleet.settle(|it| it.clusters.values().all(|(it, _)| it.is_upgraded()))?;
    }
    is_done
        .then_some(())
        .ok_or_else(|| format!("liveness: {:?}", fleet.schedule()))
}

fn two_canaries(events: Vec<(u32, usize, Event)>) -> Scenario {
    Scenario {
        path: 0,
        canaries: 2,
        max_failures: 5,
        events,
        excludes: true,
    }
}

#[test]
fn any_event_at_any_minute_is_safe_and_has_a_remedy() {
    for (path, canaries) in [(0, 1), (0, 2), (1, 1), (2, 1)] {
        for (event, minute) in EVENTS
            .into_iter()
            .flat_map(|it| (0..10).map(move |at| (it, at)))
        {
            let scenario = Scenario {
                path,
                canaries,
                excludes: minute % 2 == 0,
                ..two_canaries(vec![(minute, 1, event)])
            };
            assert_eq!(check(&scenario), Ok(()), "{scenario:?}");
        }
    }
}

#[test]
fn no_second_event_erases_the_evidence_against_a_version() {
    let evidence = [
        (7, Event::RollBack),
        (7, Event::Fail(Fault::MemberDown)),
        (0, Event::Fail(Fault::WriteGap)),
    ];
    for ((minute, first), second) in evidence
        .into_iter()
        .flat_map(|it| EVENTS.map(|second| (it, second)))
    {
        for canaries in 1..=2 {
            let scenario = Scenario {
                canaries,
                ..two_canaries(vec![(minute, 1, first), (5, 1, second)])
            };
            assert_eq!(check(&scenario), Ok(()), "{scenario:?}");
        }
    }
}

#[test]
fn a_stuck_etcd_is_reported_and_gives_up_its_turn() {
    for (minute, fault) in [
        (0, Fault::MemberDown),
        (0, Fault::NoPods),
        (0, Fault::Wait),
        (1, Fault::Wait),
    ] {
        let mut fleet = play(&two_canaries(vec![(minute, 0, Event::Fail(fault))])).unwrap();
        assert_eq!(
            fleet.settle(|it| it.production().is_upgraded()),
            Ok(true),
            "{fault:?}"
        );
        assert!(fleet.schedule().problems.contains_key("a"), "{fault:?}");
    }
}

#[test]
fn harmless_events_do_not_delay_the_next_wave() {
    for events in [
        vec![(5, 0, Event::Pause)],
        vec![(5, 0, Event::Edit)],
        // The first canary has soaked by then.
        vec![(10, 0, Event::Hibernate), (0, 1, Event::Hibernate)],
        vec![
            (10, 0, Event::Fail(Fault::MemberDown)),
            (1, 0, Event::Recover),
        ],
        // Opting out before the first restart is no rollback.
        vec![(1, 1, Event::RollBack)],
    ] {
        let mut fleet = play(&two_canaries(events.clone())).unwrap();
        assert_eq!(
            fleet.settle(|it| it.production().peak == NEW),
            Ok(true),
            "{events:?}"
        );
        assert!(
            fleet.now <= NOW + SignedDuration::from_mins(6) + PAUSE,
            "{events:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// `PROPTEST_CASES` sets the number of sequences.
    #[test]
    fn any_sequence_of_events_is_safe_and_has_a_remedy(
        path in 0..PATHS.len(),
        canaries in 1..=2_usize,
        max_failures in select(&[1_usize, 5][..]),
        events in prop::collection::vec((0..6_u32, 0..2_usize, select(&EVENTS[..])), 2..8),
        excludes in any::<bool>(),
    ) {
        prop_assert_eq!(check(&Scenario { path, canaries, max_failures, events, excludes }), Ok(()));
    }
}
