//! Decides which activity may work on an Etcd. All controllers consult this arbiter, and `table` has all its rules.
//!
//! An activity that can stop a member stores its [`Grant`] in the state ConfigMap before it acts. The write is
//! conditional on the version that the decision was based on, so only one of two concurrent requests succeeds.
//!
//! An interrupted holder releases the grant itself, and only then does the waiting activity get it.
//!
//! A grant excludes neither failures nor a call that etcd is still executing, such as the defragmentation of a canceled
//! task. Every activity therefore also checks the health of the members.

mod grants;
mod table;
#[cfg(test)]
mod tests;

use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

pub use grants::{Grants, update_keeps_grant};
pub use table::Activity;
use table::Relation;

/// The longest wait of the activities that the table marks as `…Late`.
const WAIT_LIMIT: SignedDuration = SignedDuration::from_mins(2);

/// Starts the status message of an update that other work blocks. The rollout reads it from `status.lastOperation`.
pub const UPDATE_WAITS: &str = "the rolling update waits";

/// An activity that is running, or is waiting to run. The field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    pub activity: Activity,
    /// The name of the `EtcdOpsTask`, or `None` for the work of a controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// When the activity was requested.
    pub since: Timestamp,
    pub is_running: bool,
    /// Whether the activity may be the remedy for an outage or a blocked operation. See each [`Activity`].
    pub is_urgent: bool,
}

/// The permission to run an activity. Only the [`Arbiter`] creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant(Claim);

/// The claims on one Etcd at one moment.
#[derive(Clone, Debug)]
pub struct Arbiter {
    claims: Vec<Claim>,
    expired: Option<Claim>,
    /// The task that has stored its grant.
    granted_task: Option<String>,
    now: Timestamp,
}

impl Arbiter {
    /// `claims` are those that `grants` does not store, such as the tasks. A controller must read them after `grants`.
    pub fn new(grants: &Grants, claims: impl IntoIterator<Item = Claim>, now: Timestamp) -> Self {
        // A task stores its grant before its status shows that it runs.
        let claims = claims.into_iter().map(|it| Claim {
            is_running: it.is_running || grants.is_granted_to(&it, now),
            ..it
        });
        Self {
            claims: claims.chain(grants.of_controller(now).cloned()).collect(),
            expired: grants.expired(now).cloned(),
            granted_task: grants.holder().and_then(|it| it.task.clone()),
            now,
        }
    }

    /// Grants a request. A running task keeps its grant until it ends.
    ///
    /// # Errors
    /// Returns the claim that the request waits for.
    pub fn arbitrate(&self, request: &Claim) -> Result<Grant, &Claim> {
        let awaits_release = !request.activity.is_repair() && !request.is_late(self.now);
        let expired = self.expired.iter().filter(|_| awaits_release);
        let running = self
            .others(request)
            .chain(expired)
            .filter(|it| it.is_running && request.waits_for(it, self.now));
        let running = running.min_by_key(|it| it.activity);
        let blocker = match request.task {
            Some(_) if request.is_running => None,
            Some(_) => self
                .predecessor(request)
                .or(running)
                .or_else(|| self.controller_ahead_of(request)),
            None => running.or_else(|| self.interrupter(request).filter(|it| self.is_next(it))),
        };
        blocker.map_or_else(|| Ok(Grant(request.clone())), Err)
    }

    /// Returns the waiting claim for which an activity has to stop.
    pub fn interrupter(&self, running: &Claim) -> Option<&Claim> {
        let all = self
            .others(running)
            .filter(|it| !it.is_running && it.interrupts(running, self.now));
        all.min_by_key(|it| it.position())
    }

    /// Returns whether no running task delays this task. Until then, an update can still revert a failed member.
    fn is_next(&self, task: &Claim) -> bool {
        let mut running = self
            .others(task)
            .filter(|it| it.is_running && it.task.is_some());
        running.all(|it| task.interrupts(it, self.now))
    }

    /// Returns the closest waiting task ahead in the queue.
    fn predecessor(&self, task: &Claim) -> Option<&Claim> {
        let waiting = self
            .others(task)
            .filter(|it| it.task.is_some() && !it.is_running);
        waiting
            .filter(|it| it.position() < task.position())
            .max_by_key(|it| it.position())
    }

    /// Returns the Etcd controller's published request. Only a repair and the holder of the grant go before it.
    fn controller_ahead_of(&self, task: &Claim) -> Option<&Claim> {
        if task.activity.is_repair() || task.task == self.granted_task {
            return None;
        }
        self.others(task)
            .find(|it| it.task.is_none() && task.waits_for(it, self.now))
    }

    fn others<'a>(&'a self, own: &Claim) -> impl Iterator<Item = &'a Claim> {
        self.claims
            .iter()
            .filter(|it| own.task.is_none() || it.task != own.task)
    }
}

impl Claim {
    /// Returns a controller's request.
    pub fn request(activity: Activity, since: Timestamp) -> Self {
        Self {
            activity,
            task: None,
            since,
            is_running: false,
            is_urgent: false,
        }
    }

    /// Orders the queue. Repairs come first, because the other tasks may be waiting for the lost member.
    pub(super) fn position(&self) -> (bool, Timestamp, Option<&str>) {
        (!self.activity.is_repair(), self.since, self.task.as_deref())
    }

    fn is_late(&self, now: Timestamp) -> bool {
        now.duration_since(self.since) >= WAIT_LIMIT
    }

    fn waits_for(&self, running: &Self, now: Timestamp) -> bool {
        match self.activity.relation(running.activity) {
            Relation::Runs => false,
            Relation::RunsIfUrgent => !self.is_urgent,
            Relation::RunsLate => !self.is_late(now),
            Relation::Waits
            | Relation::Interrupts
            | Relation::InterruptsIfUrgent
            | Relation::InterruptsLate => true,
        }
    }

    fn interrupts(&self, running: &Self, now: Timestamp) -> bool {
        match self.activity.relation(running.activity) {
            Relation::Interrupts => true,
            Relation::InterruptsIfUrgent => self.is_urgent,
            Relation::InterruptsLate => self.is_late(now),
            Relation::Runs | Relation::RunsIfUrgent | Relation::RunsLate | Relation::Waits => false,
        }
    }

    /// Returns whether this request interrupts `running`, now or later.
    pub fn will_interrupt(&self, running: &Self) -> bool {
        self.interrupts(running, Timestamp::MAX)
    }
}

impl Grant {
    pub fn claim(&self) -> &Claim {
        &self.0
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.task {
            Some(task) => write!(f, "EtcdOpsTask {task}"),
            None => write!(f, "the {}", self.activity.name()),
        }
    }
}
