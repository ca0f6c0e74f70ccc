//! The arbiter's part of the state ConfigMap.
//!
//! An entry expires unless it is renewed, so a failing reconcile cannot block a repair. Other activities wait for the
//! release until they are late, because the operator may only have been down. A task needs no renewal, because its
//! status shows that it runs. For the same reason, a task that an older operator started needs no entry.

use druid_api::UpgradeStatus;
use druid_upgrade::{Step, WaitReason};
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Activity, Claim, Grant};
use crate::upgrade_summary::StatusPhase;

/// An entry is renewed after half of this time. The other half outlasts any request that its holder has in flight,
/// unless the process is suspended.
const TTL: SignedDuration = SignedDuration::from_mins(2);

/// The stored claims. The field names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grants {
    /// The one disruptive activity that may act.
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<Box<Entry>>,
    /// The request of the Etcd controller that interrupts the running task, or resumes after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<Box<Entry>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    #[serde(flatten)]
    claim: Claim,
    until: Timestamp,
}

impl Entry {
    fn has_expired(&self, now: Timestamp) -> bool {
        now >= self.until
    }

    fn is_due_for_renewal(&self, now: Timestamp) -> bool {
        self.has_expired(later(now, TTL / 2))
    }

    /// Returns whether the entry already stands for `claim`. Urgency matters only while a claim waits.
    fn represents(&self, claim: &Claim) -> bool {
        let is_same_work = self.claim.activity == claim.activity && self.claim.task == claim.task;
        is_same_work && (claim.is_running || self.claim.is_urgent == claim.is_urgent)
    }
}

impl Grants {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the last holder that has not released its grant, which may have expired.
    pub fn holder(&self) -> Option<&Claim> {
        self.holder.as_ref().map(|it| &it.claim)
    }

    /// Returns whether a maintenance task is compacting or defragmenting the members.
    pub fn is_held_for_maintenance(&self) -> bool {
        self.holder()
            .is_some_and(|claim| claim.activity == Activity::Maintenance)
    }

    /// Returns whether the Etcd controller is restarting, removing or adding members.
    pub fn is_held_by_controller(&self) -> bool {
        self.holder().is_some_and(|holder| !holder.is_task())
    }

    /// Returns whether the Etcd controller has published a request for this activity, which may have expired.
    pub fn is_waiting(&self, activity: Activity) -> bool {
        self.waiting.iter().any(|it| it.claim.activity == activity)
    }

    /// Returns the Etcd controller's grant, if it has expired.
    pub fn expired(&self, now: Timestamp) -> Option<&Claim> {
        let holder = self.holder.as_ref()?;
        if holder.claim.is_task() {
            return None;
        }
        holder.has_expired(now).then_some(&holder.claim)
    }

    /// Returns the grants of an operator that stored none. An update that was restarting members gets an expired grant.
    pub(crate) fn migrated(upgrade: Option<&UpgradeStatus>) -> Self {
        let phase = upgrade.and_then(|status| StatusPhase::read(status.phase.as_deref()?));
        let was_restarting_members =
            matches!(phase, Some(StatusPhase::Rolling | StatusPhase::PuttingBack));
        if !was_restarting_members {
            return Self::default();
        }

        let expired_grant = Entry {
            claim: Claim {
                is_running: true,
                ..Claim::request(Activity::Update, Timestamp::UNIX_EPOCH)
            },
            until: Timestamp::UNIX_EPOCH,
        };
        Self {
            holder: Some(Box::new(expired_grant)),
            waiting: None,
        }
    }

    /// Returns the Etcd controller's grant and its published request, unless they have expired.
    pub(super) fn controller_claims(&self, now: Timestamp) -> impl Iterator<Item = &Claim> {
        let entries = self.holder.iter().chain(&self.waiting);
        entries
            .filter(move |entry| !entry.claim.is_task() && !entry.has_expired(now))
            .map(|entry| &entry.claim)
    }

    pub(super) fn is_granted_to(&self, task: &Claim, now: Timestamp) -> bool {
        self.holder
            .as_ref()
            .is_some_and(|holder| holder.claim.is_same_task(task) && !holder.has_expired(now))
    }

    /// Returns the Etcd controller's request. A request that is already waiting keeps its start time, so it can become late.
    pub fn request(&self, activity: Activity, is_urgent: bool, now: Timestamp) -> Claim {
        let stored = self
            .controller_claims(now)
            .find(|claim| claim.activity == activity);
        let since = stored.map_or(now, |claim| claim.since);

        Claim {
            is_urgent,
            ..Claim::request(activity, since)
        }
    }

    /// Records or renews a grant.
    pub fn hold(&mut self, grant: &Grant, now: Timestamp) {
        let running = Claim {
            is_running: true,
            ..grant.claim().clone()
        };
        renew(&mut self.holder, running, now);
    }

    pub fn release(&mut self) {
        self.holder = None;
    }

    /// Releases the grant of a task that has ended, or has not started in time.
    pub fn release_if_ended(&mut self, tasks: &[Claim], now: Timestamp) {
        let Some(holder) = &self.holder else {
            return;
        };
        if !holder.claim.is_task() {
            return;
        }

        // A task stores its grant before its status shows that it runs. A task that has ended has no claim.
        let may_still_start = !holder.has_expired(now);
        let is_in_use = tasks
            .iter()
            .filter(|task| task.is_same_task(&holder.claim))
            .any(|task| task.is_running || may_still_start);
        if !is_in_use {
            self.release();
        }
    }

    /// Publishes or withdraws the request that precedes the waiting tasks.
    pub fn set_waiting(&mut self, request: Option<Claim>, now: Timestamp) {
        match request {
            Some(request) => renew(&mut self.waiting, request, now),
            None => self.waiting = None,
        }
    }
}

/// Leaves a recent entry unchanged, so that most steps need no write.
fn renew(entry: &mut Option<Box<Entry>>, claim: Claim, now: Timestamp) {
    if let Some(stored) = entry
        && stored.represents(&claim)
        && !stored.is_due_for_renewal(now)
    {
        return;
    }

    let until = later(now, TTL);
    *entry = Some(Box::new(Entry { claim, until }));
}

/// Returns whether a rolling update keeps its grant after this step. It releases the grant when it depends on the user
/// or on a task, because that task may need the grant.
pub fn update_keeps_grant(step: &Step) -> bool {
    match step {
        Step::Observe(_) | Step::Act(_) => true,
        Step::Wait(wait) => {
            let awaits_task = matches!(
                wait.why,
                WaitReason::AlarmActive(_)
                    | WaitReason::SnapshotQueued { .. }
                    | WaitReason::SnapshotTaking(_)
            );
            let awaits_user = wait.overdue || wait.why.is_requested_pause();
            !awaits_user && !awaits_task
        }
        Step::Done | Step::Refuse(_) | Step::Halt(_) => false,
    }
}
