//! The claims that tasks have on their Etcd.

use super::confirmation::Confirmation;
use super::kind::Kind;
use super::task::{Stage, Task};
use crate::arbiter::{Activity, Claim};

impl Task {
    /// Returns whether the task applies to this Etcd of its namespace. A recovery also applies to a joined Etcd.
    fn covers(&self, etcd: &str) -> bool {
        let joined = self
            .status
            .result
            .as_ref()
            .and_then(|it| it.joined_etcd.as_ref()?.split_once('/'));
        self.etcd.as_deref() == Some(etcd) || joined == Some((self.namespace.as_str(), etcd))
    }

    /// Returns the task's claim, unless the task has finished or will never run. `held` means that this process has given
    /// the task the execution slot, which the status may not show yet.
    pub fn claim(&self, held: bool) -> Option<Claim> {
        let is_running = held || self.is_in_progress();
        let is_queued = self.stage == Stage::Waiting && !self.deleting && self.wanted.is_ok();
        if is_queued && !is_running && self.awaits_admission() {
            // The task may be a repetition, so it only keeps its place in the queue. A user's snapshot does the same.
            return Some(Claim {
                activity: Activity::Snapshot,
                ..self.request()
            });
        }
        (is_running || is_queued).then(|| Claim {
            is_running,
            ..self.request()
        })
    }

    /// A destructive task gets its finalizer only after its [`Confirmation`] was found to be unused.
    pub fn awaits_admission(&self) -> bool {
        self.waits() && !self.deleting && !self.finalizer && Confirmation::of(self).is_some()
    }

    pub(super) fn request(&self) -> Claim {
        // A newer operator may have started an operation that this version does not know, so assume the most disruptive.
        let activity = self
            .wanted
            .as_ref()
            .map_or(Activity::Recovery, |it| it.kind.policy().activity);
        Claim {
            activity,
            task: Some(self.name.clone()),
            since: self.created,
            is_running: self.is_in_progress(),
            is_urgent: activity == Activity::Snapshot && self.owner.is_some(),
        }
    }
}

/// Returns the claims on one Etcd, from the tasks of its namespace.
pub fn claims<'a>(etcd: &str, tasks: impl IntoIterator<Item = &'a Task>) -> Vec<Claim> {
    tasks
        .into_iter()
        .filter(|it| it.covers(etcd))
        .filter_map(|it| it.claim(false))
        .collect()
}

/// Returns the pod name or member name in the Etcd's running replacement.
pub fn replaced_member<'a>(etcd: &str, tasks: &'a [Task]) -> Option<&'a str> {
    let mut running = tasks
        .iter()
        .filter(|it| it.covers(etcd) && it.is_in_progress());
    running.find_map(|task| {
        let Kind::Replacement(member) = &task.wanted.as_ref().ok()?.kind else {
            return None;
        };
        Some(member.as_str())
    })
}

/// Returns the tasks to reconcile when `task` leaves the queue: the head of the queue and the successor of `task`.
pub fn next_in_line<'a>(task: &Task, others: &'a [Claim]) -> Vec<&'a str> {
    let own = task.request();
    let waiting = || others.iter().filter(|it| !it.is_running);
    let first = waiting().min_by_key(|it| it.position());
    let after = waiting()
        .filter(|it| it.position() > own.position())
        .min_by_key(|it| it.position());
    let both = first.into_iter().chain(after.filter(|_| first != after));
    both.filter_map(|it| it.task.as_deref()).collect()
}
