//! Decides which activity may work on an Etcd. All controllers consult this arbiter.
//!
//! **A task that can stop a member or change the member list never runs beside another activity that can.** Each of two such
//! activities could find the cluster healthy and take down a different member, which would cost the quorum.
//!
//! An activity is either a *task* (an `EtcdOpsTask`), or the work of a *controller*, such as a rolling update. A [`Claim`] is an
//! activity that runs or waits. [`table`] defines for each pair whether a request runs beside a running activity, waits for it,
//! or interrupts it. [`Arbiter::arbitrate`] adds the order among the waiting claims.
//!
//! # Why the invariant holds
//!
//! The table lets no such pair run together, and the Etcd controller runs its own activities in sequence. Three races remain.
//!
//! *Two requests at once.* A task and the Etcd controller may both find that nothing runs. An activity that can stop a member
//! therefore stores its [`Grant`] in the state ConfigMap before it acts. The write is conditional on the version that the
//! decision was based on, so only one of the two succeeds. Two tasks are kept apart by their queue, and by the task
//! controller's one execution slot per Etcd.
//!
//! *A task that has just started.* A task stores its grant before its status shows that it runs. In between, the stored grant
//! makes the task's claim count as running. The grant alone blocks nothing: the task must be among the observed claims, and
//! the grant must not have expired.
//!
//! *An interruption.* The holder may be in the middle of a step, so an interruption does not take its grant away. The holder
//! stops and releases the grant itself, and only then does the waiting activity get it. [`grants`] describes the expiry for a
//! holder that fails to do so.
//!
//! # Limits
//!
//! A grant excludes neither failures nor a call that etcd is still executing, such as the defragmentation of a canceled
//! task. Every activity therefore also checks the health of the members.
//!
//! A pod that is down can be replaced without a grant. The expiry of a grant does not stop a suspended process, which can
//! send the call that it had decided on when it resumes.
//!
//! If the state ConfigMap is unusable, a task runs without a stored grant. The Etcd controller cannot store one either.

mod claim;
mod grants;
mod table;
#[cfg(test)]
mod tests;

use jiff::Timestamp;

pub use claim::Claim;
pub use grants::{Grants, update_keeps_grant};
pub use table::Activity;

/// Starts the status message of an update that other work blocks. Released plugins match it in `status.lastOperation`.
pub const UPDATE_WAITS: &str = "the rolling update waits";

/// The permission to run an activity. Only the [`Arbiter`] creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant(Claim);

impl Grant {
    pub fn claim(&self) -> &Claim {
        &self.0
    }
}

/// The claims on one Etcd at one moment.
#[derive(Clone, Debug)]
pub struct Arbiter {
    /// The claims that the caller has observed, and the Etcd controller's stored claims that have not expired.
    claims: Vec<Claim>,
    /// The grant that the Etcd controller has neither renewed nor released.
    expired_grant: Option<Claim>,
    /// The task that has stored its grant.
    granted_task: Option<String>,
    now: Timestamp,
}

impl Arbiter {
    /// `observed` has the claims that `grants` does not store, such as the tasks.
    ///
    /// A controller must read them after `grants`. A task's stored grant counts only if the task is among them, and an
    /// earlier list could lack a task that has obtained the grant since.
    pub fn new(grants: &Grants, observed: impl IntoIterator<Item = Claim>, now: Timestamp) -> Self {
        let mut claims: Vec<Claim> = observed.into_iter().collect();
        for claim in &mut claims {
            claim.is_running |= grants.is_granted_to(claim, now);
        }
        claims.extend(grants.controller_claims(now).cloned());

        Self {
            claims,
            expired_grant: grants.expired(now).cloned(),
            granted_task: grants.holder().and_then(|holder| holder.task.clone()),
            now,
        }
    }

    /// Grants a request, unless another claim blocks it.
    ///
    /// # Errors
    /// Returns the claim that the request waits for.
    pub fn arbitrate(&self, request: &Claim) -> Result<Grant, &Claim> {
        let blocker = if request.is_task() {
            self.task_blocker(request)
        } else {
            self.controller_blocker(request)
        };

        match blocker {
            Some(blocker) => Err(blocker),
            None => Ok(Grant(request.clone())),
        }
    }

    /// Returns the first waiting claim for which an activity has to stop. That claim need not be at the head of the queue.
    pub fn interrupter(&self, running: &Claim) -> Option<&Claim> {
        self.waiting_rivals(running)
            .filter(|waiting| waiting.interrupts(running, self.now))
            .min_by_key(|waiting| waiting.position())
    }

    /// A task waits for its turn in the queue, for conflicting activities, and for a waiting Etcd controller.
    fn task_blocker(&self, task: &Claim) -> Option<&Claim> {
        // A running task keeps its grant until it ends. Its controller cancels it if there is an `interrupter`.
        if task.is_running {
            return None;
        }

        self.predecessor_in_queue(task)
            .or_else(|| self.running_conflict(task))
            .or_else(|| self.controller_ahead_of(task))
    }

    /// A controller does not queue behind waiting tasks. It repeats its request in every reconcile, so a denial is also how a
    /// task interrupts it.
    fn controller_blocker(&self, request: &Claim) -> Option<&Claim> {
        if let Some(conflict) = self.running_conflict(request) {
            return Some(conflict);
        }

        // The controller yields only once the interrupter can start. Until then, an update can still revert a failed member.
        let interrupter = self.interrupter(request)?;
        if self.is_delayed_by_running_task(interrupter) {
            return None;
        }
        Some(interrupter)
    }

    /// Returns the running activity that the table makes the request wait for. Of several, the first in the table is reported.
    fn running_conflict(&self, request: &Claim) -> Option<&Claim> {
        self.rivals(request)
            .chain(self.expired_grant_respected_by(request))
            .filter(|rival| rival.is_running && request.waits_for(rival, self.now))
            .min_by_key(|rival| rival.activity)
    }

    /// An expired grant still counts as running, because the operator may only have been down. A failing reconcile may never
    /// release it, though. A repair therefore ignores it at once, and any other request once that request is late. A
    /// controller's request ages only if it is stored as waiting.
    fn expired_grant_respected_by(&self, request: &Claim) -> Option<&Claim> {
        if request.activity.is_repair() || request.is_late(self.now) {
            return None;
        }
        self.expired_grant.as_ref()
    }

    /// Returns whether a task runs that `waiting` does not interrupt.
    fn is_delayed_by_running_task(&self, waiting: &Claim) -> bool {
        self.rivals(waiting)
            .filter(|rival| rival.is_task() && rival.is_running)
            .any(|running| !waiting.interrupts(running, self.now))
    }

    /// Returns the closest waiting task ahead in the queue. The queue has a total order, so tasks never wait in a circle.
    fn predecessor_in_queue(&self, task: &Claim) -> Option<&Claim> {
        self.waiting_rivals(task)
            .filter(|waiting| waiting.is_task() && waiting.position() < task.position())
            .max_by_key(|waiting| waiting.position())
    }

    /// Returns the Etcd controller's published request, if it conflicts with the task. Otherwise a series of tasks could keep
    /// an interrupted update from resuming.
    ///
    /// Only a repair and the holder of the grant go first. The controller waits for the holder, so the holder must not wait
    /// for the controller.
    fn controller_ahead_of(&self, task: &Claim) -> Option<&Claim> {
        let holds_grant = task.task == self.granted_task;
        if task.activity.is_repair() || holds_grant {
            return None;
        }

        self.rivals(task)
            .find(|rival| !rival.is_task() && task.waits_for(rival, self.now))
    }

    /// Returns all claims except a task's own. A controller's own grant is included, because the table also relates the
    /// controller's activities to each other.
    fn rivals<'a>(&'a self, own: &Claim) -> impl Iterator<Item = &'a Claim> {
        self.claims.iter().filter(|claim| !claim.is_same_task(own))
    }

    fn waiting_rivals<'a>(&'a self, own: &Claim) -> impl Iterator<Item = &'a Claim> {
        self.rivals(own).filter(|rival| !rival.is_running)
    }
}
