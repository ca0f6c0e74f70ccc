//! The parts of a `verifyBackup` task that its Etcd's reconcile needs.

use druid_api::{EtcdOpsTask, VerificationResult};
use druid_backup_core::verification::{Cause, Verdict};
use jiff::Timestamp;

use crate::error_description;
use crate::ops_task::{Kind, Stage, State, Task};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub name: String,
    pub created: Timestamp,
    pub(super) takes_full_snapshot: bool,
    /// The time at which the task finished, and its result.
    pub(super) end: Option<(Timestamp, VerificationResult)>,
}

impl Run {
    /// Returns `None` for any other task.
    pub fn of(object: &EtcdOpsTask) -> Option<Self> {
        let task = Task::of(object);
        let Kind::Verification {
            takes_full_snapshot,
        } = task.wanted.as_ref().ok()?.kind
        else {
            return None;
        };
        let end = match task.stage {
            Stage::Finished { state, since } => Some((since, result(object, &task, state))),
            Stage::Waiting | Stage::InProgress { .. } | Stage::Unreadable => None,
        };
        Some(Self {
            name: task.name,
            created: task.created,
            takes_full_snapshot,
            end,
        })
    }

    pub fn is_finished(&self) -> bool {
        self.end.is_some()
    }
}

/// A task that ended without a verdict, for example at its timeout, is inconclusive.
fn result(object: &EtcdOpsTask, task: &Task, state: State) -> VerificationResult {
    let is_consistent = |it: &VerificationResult| {
        (Verdict::of(it) == Verdict::Verified) == (state == State::Succeeded)
    };
    let reported = task.result().verification.map(|it| *it);
    reported.filter(is_consistent).unwrap_or_else(|| {
        let error = object
            .status
            .as_ref()
            .and_then(|it| it.last_errors.as_ref()?.last());
        let text = error.map_or("the task has no result", |it| &it.description);
        Verdict::Inconclusive(Cause::Unavailable).because(error_description::cause(text))
    })
}
