//! The test's own record of what etcd served, and of what druid reported as stored. A state is identified by its index.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::member::Data;
use super::store::Snapshot;

#[derive(Default)]
pub(super) struct Record {
    /// Every state of the member in the order of time, across all restores.
    pub(super) states: Vec<State>,
    pub(super) moments: Vec<Moment>,
    /// The last state that was reported as stored.
    pub(super) last_stored: usize,
    /// The states that were reported as stored since the last damage, with the timeline that was current then.
    pub(super) stored: BTreeMap<usize, String>,
    /// The stored writes that a restore abandoned, which are retained for 35 days.
    pub(super) abandoned: BTreeSet<usize>,
    /// The result of the last restore.
    pub(super) last_restored: usize,
}

pub(super) struct State {
    pub(super) revision: i64,
    pub(super) data: Data,
    /// The state that was written to, or that was restored.
    parent: Option<usize>,
}

#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) time: Timestamp,
    pub(super) state: usize,
    /// Whether one snapshotter, without interruption, stored writes on both sides.
    pub(super) covered: bool,
}

#[expect(clippy::disallowed_methods, reason = "the record needs the true time")]
pub(super) fn now() -> Timestamp {
    Timestamp::now()
}

impl Record {
    pub(super) fn current(&self) -> usize {
        self.states.len() - 1
    }

    pub(super) fn revision(&self) -> i64 {
        self.states[self.current()].revision
    }

    pub(super) fn add_write(&mut self, (revision, data): (i64, Data)) {
        let parent = self.states.len().checked_sub(1);
        if parent.is_none() || revision != self.revision() {
            self.states.push(State {
                revision,
                data,
                parent,
            });
        }
    }

    pub(super) fn add_restore(&mut self, source: usize, revision: i64, store: &[Snapshot]) {
        // A full snapshot that the test did not wait for may have superseded the last stored state.
        let later = &self.states[self.last_stored + 1..];
        let mut fulls = store.iter().filter(|it| it.kind == "Full");
        let is_superseded = fulls.any(|full| later.iter().any(|it| it.revision == full.last));
        if self.is_write(self.last_stored) && !is_superseded {
            self.abandoned.insert(self.last_stored);
        }
        let (data, parent) = (self.states[source].data, Some(source));
        self.states.push(State {
            revision,
            data,
            parent,
        });
        self.last_restored = self.current();
        let kept: Vec<_> = self.lineage().map(|it| self.states[it].data).collect();
        self.abandoned
            .retain(|it| !kept.contains(&self.states[*it].data));
    }

    fn is_write(&self, state: usize) -> bool {
        let State { data, parent, .. } = self.states[state];
        parent.is_some_and(|it| self.states[it].data != data)
    }

    /// Records the present time, and returns the index of the moment.
    pub(super) fn add_moment(&mut self) -> usize {
        let (time, state, covered) = (now(), self.current(), false);
        self.moments.push(Moment {
            time,
            state,
            covered,
        });
        self.moments.len() - 1
    }

    /// Returns the current state and its ancestors.
    pub(super) fn lineage(&self) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(self.current()), |it| self.states[*it].parent)
    }

    /// Returns whether the member was backed up since its last restore.
    pub(super) fn store_follows_member(&self) -> bool {
        self.last_stored >= self.last_restored
    }

    /// Allows a refusal for every earlier state. Wrong data is still a failure.
    pub(super) fn release_promises(&mut self) {
        self.stored.clear();
        for moment in &mut self.moments {
            moment.covered = false;
        }
    }
}
