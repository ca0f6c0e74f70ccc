//! Keeps the rollout schedule, and reports which Etcds have gained or lost their turn.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use druid_api::Etcd;
use druid_common::clock::now;
use druid_operator_core::rollout::{Entry, Policy, Schedule, Target, Turn};
use druid_util::lines::Line;

use crate::object_key::ObjectKey;

/// The rollout's policy and its current schedule.
#[derive(Debug)]
pub(crate) struct Rollout {
    pub(crate) policy: Policy,
    target: Target,
    /// Empty until all Etcds are listed, so that no upgrade starts early.
    schedule: Mutex<Schedule<ObjectKey>>,
}

impl Rollout {
    pub(crate) fn new(policy: Policy, target: Target) -> Self {
        let schedule = Mutex::new(Schedule::of(&policy, &BTreeMap::new(), 0, now()));
        Self {
            policy,
            target,
            schedule,
        }
    }

    pub(crate) fn entry(&self, etcd: &Etcd) -> Entry {
        Entry::of(etcd, &self.policy, self.target)
    }

    /// Returns whether the rollout schedules this Etcd.
    pub(crate) fn governs(&self, etcd: &Etcd) -> bool {
        self.target.of(etcd).is_some()
    }

    pub(crate) fn turn(&self, key: &ObjectKey) -> Turn {
        self.schedule().turns.get(key).copied().unwrap_or_default()
    }

    pub(crate) fn awaited_waves(&self, etcd: &Etcd) -> Option<Vec<String>> {
        let waves = self.schedule().awaited_waves(&self.policy, etcd);
        waves.filter(|_| self.governs(etcd))
    }

    /// Recomputes the schedule. Returns the Etcds that need a reconcile.
    pub(crate) fn advance(
        &self,
        fleet: &BTreeMap<ObjectKey, Entry>,
        max_upgrades: u32,
    ) -> Vec<ObjectKey> {
        let next = Schedule::of(
            &self.policy,
            fleet,
            usize::try_from(max_upgrades).unwrap_or(usize::MAX),
            now(),
        );
        let before = std::mem::replace(&mut *self.schedule(), next.clone());
        self.log_changes(&before, &next);
        next.changed_since(&before)
    }

    fn log_changes(&self, before: &Schedule<ObjectKey>, next: &Schedule<ObjectKey>) {
        for (key, problem) in &next.problems {
            if before.problems.get(key) != Some(problem) {
                tracing::warn!(
                    namespace = key.namespace,
                    name = key.name,
                    problem,
                    "rollout: an Etcd needs attention (see `kubectl druid upgrade plan`)"
                );
            }
        }
        if (before.wave, &before.hold) == (next.wave, &next.hold) {
            return;
        }
        match (next.wave.map(|it| self.policy.name(it)), &next.hold) {
            (None, _) => {
                let failed = next.problems.len();
                tracing::info!(failed, "rollout: no Etcd waits for its turn");
            }
            (Some(wave), None) => tracing::info!(wave, "rollout: in progress"),
            (Some(wave), Some(hold)) => {
                let message = Line::new(hold.to_string());
                tracing::info!(wave, reason = hold.code(), "rollout: {message}");
            }
        }
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule<ObjectKey>> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
