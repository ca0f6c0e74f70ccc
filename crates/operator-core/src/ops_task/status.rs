//! Builds the status and Events of a task. Texts that etcd-druid also writes are identical to etcd-druid's.

use druid_api::conditions::{Finding, Kind, Truth};
use druid_api::{Condition, EtcdOpsTaskStatus, LastError, TaskOperation, TaskResult, Time};
use jiff::Timestamp;
use strum::IntoStaticStr;

use super::answer::{Snapshot, TaskOutput};
use super::failure::{TaskFailure, capitalized};
use super::progress::Progress;
use super::task::{State, Task};
use crate::arbiter::Claim;
use crate::error_description;

/// The maximum length of `status.lastErrors`.
const MAX_ERRORS: usize = 3;

/// The value of `status.lastOperation.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub(super) enum Phase {
    Admit,
    Execution,
    Cleanup,
}

/// The value of `status.lastOperation.state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub(super) enum OperationProgress {
    InProgress,
    Completed,
    Failed,
}

/// An update of the status.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// `None` keeps the current state.
    state: Option<State>,
    phase: Phase,
    phase_state: OperationProgress,
    description: String,
    failure: Option<TaskFailure>,
    /// The number of failed attempts. `None` keeps the current number.
    failed: Option<u32>,
    result: Option<TaskResult>,
}

/// A change of state, as an Event reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskEvent {
    /// The new state, or `None` if the task was cancelled by its deletion.
    pub state: Option<State>,
    /// `Admit`, `Execution` or `Cleanup`.
    pub phase: &'static str,
    /// The message of the Event.
    pub note: String,
}

impl Change {
    fn new(
        state: State,
        phase: Phase,
        phase_state: OperationProgress,
        description: String,
    ) -> Self {
        Self {
            state: Some(state),
            phase,
            phase_state,
            description,
            failure: None,
            failed: None,
            result: None,
        }
    }

    pub(super) fn queued(blocker: &Claim) -> Self {
        let how = if blocker.is_running {
            "in progress"
        } else {
            "ahead in the queue"
        };
        let description = format!("Waiting for {blocker}, which is {how}");
        Self::new(
            State::Pending,
            Phase::Admit,
            OperationProgress::InProgress,
            description,
        )
    }

    /// Reports that the Etcd is not ready yet. `started` is the time of the task's first attempt, if it had one.
    pub(super) fn awaits_start(started: Option<Timestamp>) -> Self {
        let (state, phase) = match started {
            None => (State::Pending, Phase::Admit),
            Some(_) => (State::InProgress, Phase::Execution),
        };
        let description = "Waiting for the Etcd to become ready".to_owned();
        Self::new(state, phase, OperationProgress::InProgress, description)
    }

    /// Reports the start of an attempt. Earlier errors stay in the status.
    pub(super) fn started(failed: u32) -> Self {
        let description = match failed {
            0 => "Task Execution phase is in Progress".to_owned(),
            failed => format!("Task Execution phase is in Progress, {failed} attempts failed"),
        };
        Self::new(
            State::InProgress,
            Phase::Execution,
            OperationProgress::InProgress,
            description,
        )
    }

    /// Reports the current step of an attempt.
    pub(super) fn step(progress: &Progress) -> Self {
        Self::new(
            State::InProgress,
            Phase::Execution,
            OperationProgress::InProgress,
            progress.step.clone(),
        )
    }

    pub(super) fn retrying(failure: &TaskFailure, attempt: u32) -> Self {
        Self {
            failure: Some(failure.clone()),
            failed: Some(attempt),
            ..Self::started(attempt)
        }
    }

    pub(super) fn succeeded(done: &TaskOutput) -> Self {
        let (description, result) = match done {
            TaskOutput::Taken(snapshot) => (
                "Snapshot created successfully".to_owned(),
                Some(result(snapshot)),
            ),
            TaskOutput::Skipped => (
                "Delta snapshot was skipped by backup-restore server".to_owned(),
                None,
            ),
            TaskOutput::Compacted(snapshot) => (
                "Snapshots compacted into one full snapshot".to_owned(),
                Some(result(snapshot)),
            ),
            TaskOutput::Done(summary, result) => (summary.clone(), Some(result.as_ref().clone())),
        };
        Self {
            result: result.filter(|it| *it != TaskResult::default()),
            ..Self::new(
                State::Succeeded,
                Phase::Execution,
                OperationProgress::Completed,
                description,
            )
        }
    }

    pub(super) fn failed(failure: &TaskFailure, failed: u32) -> Self {
        Self {
            failure: Some(failure.clone()),
            failed: (failed > 0).then_some(failed),
            ..Self::new(
                State::Failed,
                Phase::Execution,
                OperationProgress::Failed,
                capitalized(failure.message()),
            )
        }
    }

    pub(super) fn rejected(failure: &TaskFailure) -> Self {
        Self {
            failure: Some(failure.clone()),
            ..Self::new(
                State::Rejected,
                Phase::Admit,
                OperationProgress::Failed,
                capitalized(failure.message()),
            )
        }
    }

    pub(super) fn cleanup() -> Self {
        let description = "Task was deleted; cancelling the running attempt".to_owned();
        Self {
            state: None,
            ..Self::new(
                State::Failed,
                Phase::Cleanup,
                OperationProgress::InProgress,
                description,
            )
        }
    }
}

impl Task {
    /// Returns the status with a result that became known after the recovery had ended.
    pub fn recorded(&self, result: TaskResult) -> EtcdOpsTaskStatus {
        EtcdOpsTaskStatus {
            result: Some(result),
            ..self.status.clone()
        }
    }

    /// Returns the status during the cleanup of a recovery. `awaited` is `None` once the cleanup is complete. Returns
    /// `None` if the status is unchanged, or if the cleanup never had to wait.
    pub fn winding_up(&self, awaited: Option<&str>, now: Timestamp) -> Option<EtcdOpsTaskStatus> {
        let last = self.status.last_operation.as_ref();
        let was_cleaning_up = last.is_some_and(|it| it.kind == Phase::Cleanup.word());
        let (phase_state, description) = match awaited {
            Some(what) => (
                OperationProgress::InProgress,
                format!("Cleaning up recovery instructions: waiting for {what}"),
            ),
            None if was_cleaning_up => (
                OperationProgress::Completed,
                "Recovery instructions cleaned up".to_owned(),
            ),
            None => return None,
        };
        let change = Change {
            state: None,
            ..Change::new(State::Failed, Phase::Cleanup, phase_state, description)
        };
        write(self, &change, &Progress::default(), now).0
    }
}

/// Applies a change. Returns the new status and its Event, or neither if the status is unchanged.
pub(super) fn write(
    task: &Task,
    change: &Change,
    progress: &Progress,
    now: Timestamp,
) -> (Option<EtcdOpsTaskStatus>, Option<TaskEvent>) {
    let before = &task.status;
    let mut status = before.clone();
    if progress.result != TaskResult::default() {
        status.result = Some(progress.result.clone());
    }
    let state = change.state.map(|it| it.word().to_owned());
    let state_changed = state.is_some() && state != status.state;
    if state_changed {
        status.state = state;
        status.conditions = standard_condition(change, now).map(|condition| vec![condition]);
        status.last_transition_time = Some(Time::seconds(now));
    }
    if change.state == Some(State::InProgress) && status.started_at.is_none() {
        status.started_at = Some(Time::seconds(now));
    }
    if let Some(failed) = change.failed {
        status.failed_attempts = Some(failed.into());
    }
    if let Some(failure) = &change.failure {
        let mut errors = status.last_errors.take().unwrap_or_default();
        errors.push(error(failure, change.phase, now));
        errors.drain(..errors.len().saturating_sub(MAX_ERRORS));
        status.last_errors = Some(errors);
    }
    if change.result.is_some() {
        status.result.clone_from(&change.result);
    }
    let last = before.last_operation.as_ref();
    let mut operation = TaskOperation {
        kind: change.phase.word().to_owned(),
        state: change.phase_state.word().to_owned(),
        description: change.description.clone(),
        run_id: task.uid.clone(),
        last_update_time: last.map_or(Time::seconds(now), |it| it.last_update_time.clone()),
    };
    if status != *before || last != Some(&operation) {
        operation.last_update_time = Time::seconds(now);
    }
    status.last_operation = Some(operation);
    if status == *before {
        return (None, None);
    }
    let event = (state_changed || change.phase == Phase::Cleanup).then(|| TaskEvent {
        state: change.state,
        phase: change.phase.word(),
        note: note(change),
    });
    (Some(status), event)
}

/// Returns the condition from which Helm and Flux read the new state. They take a task without one for successful.
fn standard_condition(change: &Change, now: Timestamp) -> Option<Condition> {
    let state = change.state?;
    let (kind, message) = match state {
        State::Succeeded => return None,
        State::Pending | State::InProgress => (
            Kind::Reconciling,
            "The task has not ended; see status.lastOperation".to_owned(),
        ),
        State::Failed | State::Rejected => (Kind::Stalled, note(change)),
    };
    Some(Finding::new(kind, Truth::True, state.word(), message).into_condition(None, now))
}

fn note(change: &Change) -> String {
    let details = match (&change.failure, &change.result) {
        (Some(failure), _) => Some(failure.to_string()),
        (None, Some(result)) => result
            .snapshot
            .as_ref()
            .map(|it| format!("{}, revision {}", it.name, it.revision)),
        (None, None) => None,
    };
    match details {
        Some(details) => format!("{}: {details}", change.description),
        None => change.description.clone(),
    }
}

fn error(failure: &TaskFailure, phase: Phase, now: Timestamp) -> LastError {
    let code = failure.code();
    LastError {
        code: code.to_owned(),
        description: error_description::format(phase.word(), code, failure.message(), failure),
        observed_at: Time::seconds(now),
    }
}

fn result(snapshot: &Snapshot) -> TaskResult {
    TaskResult {
        snapshot: Some(snapshot.clone().into()),
        ..TaskResult::default()
    }
}

impl Phase {
    fn word(self) -> &'static str {
        self.into()
    }
}

impl OperationProgress {
    fn word(self) -> &'static str {
        self.into()
    }
}
