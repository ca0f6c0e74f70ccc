//! Checks for failed and unprocessed tasks.

use std::collections::BTreeSet;

use druid_api::{EtcdOpsTask, Time};
use druid_operator_core::ops_task::{State, Task, unresolved_failures};
use druid_operator_core::status::Lookup;
use druid_operator_core::status::operation::error_cause;
use druid_upgrade::etcd::cluster::Answered;
use jiff::{SignedDuration, Timestamp};

use super::DoctorInputs;
use super::finding::{EvidenceSource, Finding};
use crate::logic::TaskRow;

/// An operator has started on a new object within this time.
pub(super) const MAX_UNPROCESSED_AGE: SignedDuration = SignedDuration::from_mins(1);

/// Returns the Etcd's tasks, oldest first.
pub(super) fn tasks(observed: &DoctorInputs, etcd: &str) -> Answered<Vec<TaskRow>> {
    match super::answered(&observed.tasks) {
        Answered::Known(all) => {
            let ours = |it: &&EtcdOpsTask| it.spec.etcd_name.as_deref() == Some(etcd);
            Answered::Known(TaskRow::all(all.iter().filter(ours)))
        }
        Answered::Unknown(why) => Answered::Unknown(why),
    }
}

/// Reports the latest unresolved failure of each kind, and tasks that no operator has processed.
pub(super) fn findings(
    observed: &DoctorInputs,
    rows: &[TaskRow],
    now: Timestamp,
) -> Vec<(Finding, EvidenceSource)> {
    let tasks: Vec<Task> = match &observed.tasks {
        Lookup::Found(all) => all.iter().map(Task::of).collect(),
        Lookup::Missing | Lookup::Unknown(_) => Vec::new(),
    };
    let unresolved: BTreeSet<_> = unresolved_failures(&tasks).map(|task| &task.name).collect();

    let mut reported_kinds = BTreeSet::new();
    let mut found = Vec::new();
    for row in rows.iter().rev() {
        let evidence = EvidenceSource::Task(row.name.clone());
        if unresolved.contains(&row.name) && reported_kinds.insert(row.kind) {
            found.push((failure(row), evidence));
        } else if row.state.is_none() && is_old(row, now) {
            let says = format!("EtcdOpsTask {} has not been processed", row.name);
            found.push((Finding::OperatorSilent(says), evidence));
        }
    }
    found
}

fn failure(row: &TaskRow) -> Finding {
    let state = row.state.as_deref().unwrap_or_default();
    let says = row
        .errors
        .last()
        .map_or(&row.says, |error| &error.description);

    Finding::TaskFailed {
        name: row.name.clone(),
        kind: row.kind,
        maintenance: row.maintenance.clone(),
        is_harmless: State::parse(state) == Some(State::Rejected) && row.stops_cluster,
        state: state.to_lowercase(),
        says: error_cause(says).to_owned(),
    }
}

/// Returns the name of the restore or recovery task that is in progress.
pub(super) fn running_recovery(tasks: &Answered<Vec<TaskRow>>) -> Option<String> {
    let row = in_progress(tasks).find(|row| row.stops_cluster)?;
    Some(row.name.clone())
}

fn in_progress(tasks: &Answered<Vec<TaskRow>>) -> impl Iterator<Item = &TaskRow> {
    let rows = match tasks {
        Answered::Known(rows) => rows.as_slice(),
        Answered::Unknown(_) => &[],
    };
    rows.iter()
        .filter(|row| row.state.as_deref().and_then(State::parse) == Some(State::InProgress))
}

fn is_old(row: &TaskRow, now: Timestamp) -> bool {
    let created = row.created.as_ref().and_then(Time::at);
    created.is_some_and(|it| now.duration_since(it) > MAX_UNPROCESSED_AGE)
}
