//! Decides which Etcds may start their upgrade.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::Etcd;
use druid_api::names::EXCLUDE_FROM_ROLLOUT;
use jiff::Timestamp;
use kube_core::ResourceExt as _;

use super::entry::{Entry, State, awaited_waves};
use super::hold::Hold;
use super::policy::Policy;
use super::turn::Turn;

/// The state of a rollout at a point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule<K> {
    /// The first wave with an Etcd that is pending or being upgraded.
    pub wave: Option<usize>,
    /// Why no upgrade of that wave starts.
    pub hold: Option<Hold>,
    /// The Etcds whose turn is not [`Turn::Later`].
    pub turns: BTreeMap<K, Turn>,
    /// The Etcds that need attention, and why, whether or not they stop the rollout.
    pub problems: BTreeMap<K, String>,
    /// The waves that select an Etcd.
    populated: BTreeSet<usize>,
    /// The pending Etcds whose `status.upgrade.awaitedWaves` lacks one of those waves.
    outdated: BTreeSet<K>,
}

impl<K: Clone + Ord> Schedule<K> {
    /// Computes the schedule. The operator runs at most `limit` upgrades at once.
    pub fn of(policy: &Policy, fleet: &BTreeMap<K, Entry>, limit: usize, now: Timestamp) -> Self {
        let open = || fleet.iter().filter(|(_, it)| it.state(now).is_open());
        let wave = open().map(|(_, it)| it.wave).min();
        let oldest = open().filter_map(|(_, it)| it.runs).min();
        let is_problem = |it: &Entry| {
            let is_due = wave.is_none_or(|wave| it.wave <= wave);
            match it.state(now) {
                State::Failed(_) | State::WriteGap(_) => true,
                State::Refused(_) | State::NotReady(_) => is_due,
                // A rollback is no evidence against a rollout that has left that version behind.
                State::RolledBack(from) => is_due && oldest.is_some_and(|it| it < *from),
                State::Unhealthy(_) => wave.is_some_and(|wave| it.wave < wave),
                State::Pending
                | State::Rolling
                | State::Done { .. }
                | State::Skipped(_)
                | State::Excluded => false,
            }
        };
        let problems = || fleet.iter().filter(|(_, it)| is_problem(it));
        let hold = wave.and_then(|wave| {
            check_stop_rules(
                policy,
                &problems().map(|(_, it)| it).collect::<Vec<_>>(),
                now,
            )
            .or_else(|| require_soaked_waves(policy, fleet, wave, now))
            .or_else(|| {
                Some(policy.opens(now))
                    .filter(|it| *it > now)
                    .map(Hold::Window)
            })
        });
        // Only the engine can detect that a refusal or a halt has ended, so these Etcds must run it.
        let mut turns: BTreeMap<_, _> = problems()
            .filter(|(_, it)| matches!(it.state(now), State::Failed(_) | State::Refused(_)))
            .map(|(key, _)| (key.clone(), Turn::Soon))
            .collect();
        if let (Some(wave), None) = (wave, &hold) {
            let size = fleet.values().filter(|it| it.wave == wave).count();
            let mut queue: Vec<_> = open().filter(|(_, it)| it.wave == wave).collect();
            queue.sort_by_key(|(_, it)| *it.state(now) != State::Rolling);
            let slots = [Turn::Now, Turn::Soon]
                .into_iter()
                .flat_map(|it| std::iter::repeat_n(it, policy.at_a_time(wave, size, limit)));
            turns.extend(queue.into_iter().map(|(key, _)| key.clone()).zip(slots));
        }
        let stalled = open()
            .filter(|(key, _)| turns.get(key) == Some(&Turn::Now))
            .filter_map(|(key, it)| Some((key.clone(), stall_message(it, now)?)));
        let problems = problems().map(|(key, it)| (key.clone(), it.state(now).to_string()));
        let problems = problems.chain(stalled).collect();
        let populated: BTreeSet<_> = fleet.values().map(|it| it.wave).collect();
        let outdated = open()
            .filter(|(_, it)| {
                populated
                    .range(..it.wave)
                    .any(|wave| !it.awaited.contains(wave))
            })
            .map(|(key, _)| key.clone())
            .collect();
        Self {
            wave,
            hold,
            turns,
            problems,
            populated,
            outdated,
        }
    }

    /// The Etcds that need a reconcile because this schedule replaces `before`.
    pub fn changed_since(&self, before: &Self) -> Vec<K> {
        let all = before.turns.keys().chain(self.turns.keys());
        all.filter(|it| before.turns.get(it) != self.turns.get(it))
            .chain(self.outdated.difference(&before.outdated))
            .cloned()
            .collect()
    }

    /// The value of `status.upgrade.awaitedWaves` for an Etcd that has yet to reach the target version.
    ///
    /// A deleted canary takes its status with it. Only the waiting Etcds can then distinguish its wave from a wave
    /// that never selected an Etcd.
    pub fn awaited_waves(&self, policy: &Policy, etcd: &Etcd) -> Option<Vec<String>> {
        let known = awaited_waves(etcd, policy);
        let names: Vec<_> = (0..policy.wave_of(etcd.labels()))
            .filter(|it| known.contains(it) || self.populated.contains(it))
            .map(|it| policy.name(it).to_owned())
            .collect();
        (!names.is_empty()).then_some(names)
    }
}

fn stall_message(entry: &Entry, now: Timestamp) -> Option<String> {
    let (_, operation) = entry.stall.as_ref().filter(|(at, _)| now > *at)?;
    Some(format!(
        "the Etcd has its turn but reports no progress ({operation}); see `kubectl druid doctor`, or annotate it \
         with {EXCLUDE_FROM_ROLLOUT} to continue without it"
    ))
}

fn cause(entry: &Entry, now: Timestamp) -> String {
    format!("{}: {}", entry.name, entry.state(now))
}

/// Stops the rollout on evidence against the version. `stop.failures` tolerates only upgrades that did not complete.
fn check_stop_rules(policy: &Policy, problems: &[&Entry], now: Timestamp) -> Option<Hold> {
    let first = |is: fn(&State) -> bool| {
        let found = problems.iter().find(|it| is(it.state(now)));
        found.map(|it| cause(it, now))
    };
    let count = problems
        .iter()
        .filter(|it| it.state(now).is_failure())
        .count();
    first(State::is_failure)
        .filter(|_| policy.max_failures.is_some_and(|limit| count >= limit))
        .map(|cause| Hold::Failures { count, cause })
        .or_else(|| {
            first(|it| matches!(it, State::WriteGap(_))).map(|cause| Hold::WriteGap { cause })
        })
        .or_else(|| {
            first(|it| matches!(it, State::RolledBack(_))).map(|cause| Hold::RolledBack { cause })
        })
        .or_else(|| {
            first(|it| matches!(it, State::Unhealthy(_))).map(|cause| Hold::Unhealthy { cause })
        })
}

/// Holds the rollout until each earlier wave has an Etcd that has soaked, and no upgrade that is too recent.
fn require_soaked_waves<K>(
    policy: &Policy,
    fleet: &BTreeMap<K, Entry>,
    current: usize,
    now: Timestamp,
) -> Option<Hold> {
    let mut latest = None;
    for number in 0..current {
        let wave = policy.name(number).to_owned();
        let all = || fleet.values().filter(|it| it.wave == number);
        let awaits = |it: &Entry| it.state(now).is_open() && it.awaited.contains(&number);
        if all().next().is_none() && fleet.values().any(awaits) {
            return Some(Hold::WaveEmptied { wave });
        }
        let included = || all().filter(|it| *it.state(now) != State::Excluded);
        let Some(first) = included().next() else {
            continue;
        };
        let soaked = included().filter_map(|it| Some((it.state(now).soaked_at()?, &it.name)));
        let Some(soaked) = soaked.min() else {
            let cause = cause(first, now);
            return Some(Hold::NoEvidence { wave, cause });
        };
        let pauses = included().filter_map(|it| Some((it.pause_ends?, &it.name)));
        latest = pauses.chain([soaked]).chain(latest).max();
    }
    let (until, etcd) = latest.filter(|(until, _)| *until > now)?;
    let etcd = etcd.clone();
    Some(Hold::Pause { until, etcd })
}
