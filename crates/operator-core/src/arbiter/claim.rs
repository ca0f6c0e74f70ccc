//! An activity's claim on an Etcd, and how the table applies to a pair of claims.

use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::table::{Activity, Relation};

/// A request is *late* once it has waited this long.
pub(super) const WAIT_LIMIT: SignedDuration = SignedDuration::from_mins(2);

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

/// A place in the queue of waiting claims. The fields are compared in order, and the lowest position goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueuePosition<'a> {
    priority: Priority,
    requested_at: Timestamp,
    /// Orders tasks that were created in the same second.
    task: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// Repairs come first, because the other tasks may be waiting for the lost member.
    Repair,
    Normal,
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

    pub(super) fn is_task(&self) -> bool {
        self.task.is_some()
    }

    pub(super) fn is_same_task(&self, other: &Self) -> bool {
        self.is_task() && self.task == other.task
    }

    pub(crate) fn position(&self) -> QueuePosition<'_> {
        let priority = if self.activity.is_repair() {
            Priority::Repair
        } else {
            Priority::Normal
        };
        QueuePosition {
            priority,
            requested_at: self.since,
            task: self.task.as_deref(),
        }
    }

    pub(super) fn is_late(&self, now: Timestamp) -> bool {
        now.duration_since(self.since) >= WAIT_LIMIT
    }

    /// Returns whether this request cannot run beside `running`. A request that interrupts also waits, until `running` has
    /// stopped.
    pub(super) fn waits_for(&self, running: &Self, now: Timestamp) -> bool {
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

    /// Returns whether `running` has to stop for this request.
    pub(super) fn interrupts(&self, running: &Self, now: Timestamp) -> bool {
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

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.task {
            Some(task) => write!(f, "EtcdOpsTask {task}"),
            None => write!(f, "the {}", self.activity.name()),
        }
    }
}
