//! Tells Etcds when their turn in the rollout comes, or is over.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use druid_core::api::Etcd;
use druid_core::operator::rollout::{Entry, Policy, Schedule, Target, Turn};

use crate::clock::now;
use crate::operator::object_key::ObjectKey;

/// The rollout as the operator is configured, and as it stands.
#[derive(Debug)]
pub(super) struct Rollout {
    pub(super) policy: Policy,
    target: Target,
    /// Until all Etcds are listed, it is nobody's turn.
    schedule: Mutex<Schedule<ObjectKey>>,
}

impl Rollout {
    pub(super) fn new(policy: Policy, target: Target) -> Self {
        let schedule = Mutex::new(Schedule::of(&policy, &BTreeMap::new(), 0, now()));
        Self {
            policy,
            target,
            schedule,
        }
    }

    pub(super) fn entry(&self, etcd: &Etcd) -> Entry {
        Entry::of(etcd, &self.policy, self.target)
    }

    /// Whether an Etcd has to wait for its turn.
    pub(super) fn governs(&self, etcd: &Etcd) -> bool {
        self.target.of(etcd).is_some()
    }

    pub(super) fn turn(&self, key: &ObjectKey) -> Turn {
        self.schedule().turns.get(key).copied().unwrap_or_default()
    }

    /// Decides anew. Returns whose turn has changed.
    pub(super) fn advance(&self, fleet: &BTreeMap<ObjectKey, Entry>, most: u32) -> Vec<ObjectKey> {
        let next = Schedule::of(
            &self.policy,
            fleet,
            usize::try_from(most).unwrap_or(usize::MAX),
            now(),
        );
        let before = std::mem::replace(&mut *self.schedule(), next.clone());
        if (before.wave, before.hold) != (next.wave, next.hold) {
            match (next.wave.map(|it| self.policy.name(it)), next.hold) {
                (None, _) => tracing::info!("rollout: no Etcd is left to upgrade"),
                (Some(wave), None) => tracing::info!(wave, "rollout: under way"),
                (Some(wave), Some(hold)) => {
                    tracing::info!(wave, reason = hold.code(), "rollout: {hold}");
                }
            }
        }
        let all = before.turns.keys().chain(next.turns.keys());
        all.filter(|it| before.turns.get(it) != next.turns.get(it))
            .cloned()
            .collect()
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule<ObjectKey>> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
