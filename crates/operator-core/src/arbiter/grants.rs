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

/// An entry is renewed after half of this time. The other half outlasts any request that its holder has in flight.
const TTL: SignedDuration = SignedDuration::from_mins(2);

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
        self.holder().is_some_and(|it| it.task.is_none())
    }

    pub fn is_waiting(&self, activity: Activity) -> bool {
        self.waiting.iter().any(|it| it.claim.activity == activity)
    }

    /// Returns the Etcd controller's grant, if it has expired.
    pub fn expired(&self, now: Timestamp) -> Option<&Claim> {
        let held = self.holder.as_ref()?;
        (held.claim.task.is_none() && now >= held.until).then_some(&held.claim)
    }

    /// Returns the grants of an operator that stored none. An update that was restarting members gets an expired grant.
    pub(crate) fn migrated(upgrade: Option<&UpgradeStatus>) -> Self {
        let phase = upgrade.and_then(|it| StatusPhase::read(it.phase.as_deref()?));
        let until = Timestamp::UNIX_EPOCH;
        let claim = Claim {
            is_running: true,
            ..Claim::request(Activity::Update, until)
        };
        Self {
            holder: matches!(phase, Some(StatusPhase::Rolling | StatusPhase::PuttingBack))
                .then(|| Box::new(Entry { claim, until })),
            waiting: None,
        }
    }

    pub(super) fn of_controller(&self, now: Timestamp) -> impl Iterator<Item = &Claim> {
        let entries = self.holder.iter().chain(&self.waiting);
        entries
            .filter(move |it| it.claim.task.is_none() && now < it.until)
            .map(|it| &it.claim)
    }

    pub(super) fn is_granted_to(&self, task: &Claim, now: Timestamp) -> bool {
        let is_valid = |it: &Entry| it.claim.task == task.task && now < it.until;
        task.task.is_some() && self.holder.as_deref().is_some_and(is_valid)
    }

    /// Returns the Etcd controller's request. A request that is already waiting keeps its start time.
    pub fn request(&self, activity: Activity, is_urgent: bool, now: Timestamp) -> Claim {
        let earlier = self.of_controller(now).find(|it| it.activity == activity);
        Claim {
            is_urgent,
            ..Claim::request(activity, earlier.map_or(now, |it| it.since))
        }
    }

    /// Records or renews a grant.
    pub fn hold(&mut self, Grant(claim): &Grant, now: Timestamp) {
        renew(
            &mut self.holder,
            Claim {
                is_running: true,
                ..claim.clone()
            },
            now,
        );
    }

    pub fn release(&mut self) {
        self.holder = None;
    }

    /// Releases the grant of a task that has ended, or has not started in time.
    pub fn release_if_ended(&mut self, tasks: &[Claim], now: Timestamp) {
        self.holder.take_if(|held| {
            let is_active =
                |it: &Claim| it.task == held.claim.task && (it.is_running || now < held.until);
            held.claim.task.is_some() && !tasks.iter().any(is_active)
        });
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
    let is_recent = |it: &Entry| {
        (it.claim.activity, &it.claim.task) == (claim.activity, &claim.task)
            && (claim.is_running || it.claim.is_urgent == claim.is_urgent)
            && later(now, TTL / 2) < it.until
    };
    if !entry.as_deref().is_some_and(is_recent) {
        *entry = Some(Box::new(Entry {
            claim,
            until: later(now, TTL),
        }));
    }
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
            !wait.overdue && !wait.why.is_requested_pause() && !awaits_task
        }
        Step::Done | Step::Refuse(_) | Step::Halt(_) => false,
    }
}
