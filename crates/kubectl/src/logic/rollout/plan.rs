//! Projects the operator's rollout schedule into the future.

use std::collections::BTreeMap;

use druid_api::names;
use druid_operator_core::config::Config;
use druid_operator_core::etcds::NEXT;
use druid_operator_core::render::Release;
use druid_operator_core::rollout::{Entry, Hold, Policy, Schedule, State, Target};
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::problem::Diagnostic;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use crate::logic::etcd_object::EtcdObject;
use crate::logic::preflight::{PreflightInputs, judge};
use crate::logic::target::Key;

#[derive(Clone, Copy, Debug)]
pub struct PlanInputs<'a> {
    pub config: &'a Config,
    pub etcds: &'a [EtcdObject],
    /// Required to predict refusals.
    pub workloads: Option<(&'a [StatefulSet], &'a [Pod])>,
    /// The assumed duration of one Etcd's upgrade.
    pub each: SignedDuration,
}

/// The current state of a rollout, and a forecast that assumes no interruption.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    pub(super) at: Timestamp,
    /// Why no upgrade can start now.
    reason: Option<&'static str>,
    pub(super) message: String,
    pub(super) stopped: bool,
    pub(super) waves: Vec<PlannedWave>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PlannedWave {
    pub(super) name: String,
    pub(super) at_a_time: usize,
    pub(super) ends: Option<Timestamp>,
    pub(super) etcds: Vec<PlannedEtcd>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct PlannedEtcd {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) version: Option<String>,
    pub(super) state: Stage,
    pub(super) begins: Option<Timestamp>,
    pub(super) why: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) enum Stage {
    Failed,
    Refused,
    Done,
    Rolling,
    Pending,
    Skipped,
}

impl Stage {
    pub(super) const ALL: [Self; 6] = [
        Self::Done,
        Self::Rolling,
        Self::Pending,
        Self::Refused,
        Self::Failed,
        Self::Skipped,
    ];

    pub(super) fn needs_intervention(self) -> bool {
        matches!(self, Self::Failed | Self::Refused)
    }
}

impl Plan {
    pub fn of(inputs: PlanInputs<'_>, now: Timestamp) -> Self {
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let policy = inputs.config.rollout.clone().unwrap_or_default();
        let max_upgrades = usize::try_from(inputs.config.etcd.max_upgrades).unwrap_or(usize::MAX);
        let fleet = fleet(inputs, &policy);
        let schedule = Schedule::of(&policy, &fleet, max_upgrades, now);
        let (wave, hold) = (schedule.wave, schedule.hold.as_ref());
        let mut refusals = foreseen_refusals(inputs);
        let mut from = hold.and_then(Hold::ends).unwrap_or(now);
        let mut waves = Vec::new();
        for number in 0..=policy.waves.len() {
            let its = fleet.iter().filter(|(_, it)| it.wave == number);
            let mut etcds: Vec<_> = its
                .map(|(key, it)| {
                    PlannedEtcd::of(
                        key,
                        it,
                        schedule.problems.get(key),
                        refusals.remove(key),
                        now,
                    )
                })
                .collect();
            etcds.sort_by_key(|it| it.state);
            let at_a_time = policy.at_a_time(number, etcds.len(), max_upgrades);
            let mut wave = PlannedWave {
                name: policy.name(number).to_owned(),
                at_a_time,
                ends: None,
                etcds,
            };
            wave.forecast(&policy, from, inputs.each);
            from = wave.ends.map_or(from, |it| later(it, policy.pause));
            waves.push(wave);
        }
        waves.pop_if(|rest| rest.etcds.is_empty());
        let message = match (wave, hold) {
            (None, _) => "no upgrades are pending".to_owned(),
            (Some(_), Some(hold)) => hold.to_string(),
            (Some(_), None) if max_upgrades == 0 => {
                "no upgrade can start: controllers.etcd.maxConcurrentUpgrades is 0".to_owned()
            }
            (Some(wave), None) => format!("current wave: {}", policy.name(wave)),
        };
        Self {
            at: now,
            reason: hold.map(Hold::code),
            message,
            stopped: hold.is_some_and(|it| it.ends().is_none()),
            waves,
        }
    }

    /// Whether the rollout is not stopped, and no Etcd has failed, is refused, or would be refused.
    pub fn is_clear(&self) -> bool {
        !self.stopped
            && !self
                .waves
                .iter()
                .flat_map(|it| &it.etcds)
                .any(|it| it.state.needs_intervention())
    }
}

impl PlannedWave {
    fn forecast(&mut self, policy: &Policy, from: Timestamp, each: SignedDuration) {
        let open = self
            .etcds
            .iter_mut()
            .filter(|it| matches!(it.state, Stage::Rolling | Stage::Pending) && self.at_a_time > 0);
        for batch in open.collect::<Vec<_>>().chunks_mut(self.at_a_time.max(1)) {
            let begins = policy.opens(self.ends.unwrap_or(from));
            for etcd in batch.iter_mut().filter(|it| it.state == Stage::Pending) {
                etcd.begins = Some(begins);
            }
            self.ends = Some(later(begins, each));
        }
    }

    pub(super) fn count(&self, stage: Stage) -> usize {
        self.etcds.iter().filter(|it| it.state == stage).count()
    }
}

impl PlannedEtcd {
    fn of(
        (namespace, name): &Key,
        entry: &Entry,
        problem: Option<&String>,
        foreseen: Option<String>,
        now: Timestamp,
    ) -> Self {
        let state = entry.state(now);
        let why = Some(state.to_string());
        let (state, why) = match state {
            State::Pending if foreseen.is_some() => (Stage::Refused, foreseen),
            State::Pending => (Stage::Pending, problem.cloned()),
            State::Rolling => (Stage::Rolling, problem.cloned()),
            State::Done { .. } => (Stage::Done, None),
            // The foreseen refusal has a remedy, which the condition's message lacks.
            State::NotReady(_) => (Stage::Refused, foreseen.or(why)),
            State::Refused(_) => (Stage::Refused, why),
            State::Unhealthy(_) if problem.is_none() => (Stage::Done, why),
            State::RolledBack(_) if problem.is_none() => (Stage::Skipped, why),
            State::Failed(_) | State::WriteGap(_) | State::Unhealthy(_) | State::RolledBack(_) => {
                (Stage::Failed, why)
            }
            State::Skipped(_) | State::Excluded => (Stage::Skipped, why),
        };
        Self {
            namespace: namespace.clone(),
            name: name.clone(),
            version: entry.runs.map(|it| it.to_string()),
            state,
            begins: None,
            why,
        }
    }
}

/// The operator's target. Only the operator knows the patch versions of its images, so they are read from the
/// status of the Etcds that it has yet to upgrade.
fn target(inputs: PlanInputs<'_>) -> Target {
    let first_of = |minor: Minor| Version::new(minor.major, minor.minor, 0);
    let target = Target {
        series: inputs.config.etcd.etcd_version.map(first_of),
        gate: (inputs.config.gates.release(None) == Some(Release::Next))
            .then(|| first_of(NEXT.minor)),
        auto_reconcile: inputs.config.etcd.auto_reconcile,
    };
    let announced = |etcd: &EtcdObject| {
        let etcd = etcd.readable().filter(|it| target.of(it).is_some())?;
        let upgrade = etcd.status.as_ref()?.upgrade.as_ref()?;
        let attempted = upgrade
            .to
            .as_ref()
            .filter(|_| upgrade.finished_at.is_none());
        upgrade
            .pending_version
            .as_ref()
            .or(attempted)?
            .parse::<Version>()
            .ok()
    };
    let with_patch = |first: Version| {
        let all = inputs.etcds.iter().filter_map(announced);
        all.filter(|it| it.minor == first.minor)
            .max()
            .unwrap_or(first)
    };
    Target {
        series: target.series.map(with_patch),
        gate: target.gate.map(with_patch),
        ..target
    }
}

fn fleet(inputs: PlanInputs<'_>, policy: &Policy) -> BTreeMap<Key, Entry> {
    let target = target(inputs);
    let unreadable = |(namespace, name): Key| {
        let state = State::Skipped("the Etcd cannot be read: update kubectl-druid");
        Entry::new(format!("{namespace}/{name}"), policy.waves.len(), state)
    };
    let entry = |etcd: &EtcdObject| {
        etcd.readable().map_or_else(
            || unreadable(etcd.key()),
            |it| Entry::of(it, policy, target),
        )
    };
    inputs
        .etcds
        .iter()
        .map(|it| (it.key(), entry(it)))
        .collect()
}

/// Returns the first preflight blocker of each Etcd.
fn foreseen_refusals(inputs: PlanInputs<'_>) -> BTreeMap<Key, String> {
    let Some((sets, all_pods)) = inputs.workloads else {
        return BTreeMap::new();
    };
    let owner = |it: &ObjectMeta| {
        it.namespace.clone().zip(
            it.labels
                .as_ref()
                .and_then(|it| it.get(names::PART_OF).cloned()),
        )
    };
    let sets: BTreeMap<_, _> = sets.iter().map(|it| (owner(&it.metadata), it)).collect();
    let mut pods = BTreeMap::<_, Vec<_>>::new();
    for pod in all_pods {
        pods.entry(owner(&pod.metadata)).or_default().push(pod);
    }
    let refused = inputs.etcds.iter().filter_map(|etcd| {
        let key = Some(etcd.key());
        let judged = judge(&PreflightInputs {
            etcd: etcd.clone(),
            stateful_set: sets
                .get(&key)
                .map_or(Lookup::Missing, |it| Lookup::Found((*it).clone())),
            pods: Lookup::Found(pods.remove(&key).into_iter().flatten().cloned().collect()),
            to: None,
        });
        key.zip(judged.blockers().first().map(Diagnostic::with_remedy))
    });
    refused.collect()
}
