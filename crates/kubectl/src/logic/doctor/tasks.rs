//! Checks for failed and unprocessed tasks.

use std::collections::BTreeSet;

use druid_api::{EtcdOpsTask, Time};
use druid_operator_core::ops_task::State;
use druid_upgrade::etcd::cluster::Answered;
use jiff::{SignedDuration, Timestamp};

use super::DoctorInputs;
use super::finding::{EvidenceSource, Finding};
use crate::logic::TaskRow;

const MAX_UNPROCESSED_AGE: SignedDuration = SignedDuration::from_mins(1);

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

/// Reports the latest failure of each kind, unless a later task succeeded, and tasks that no operator has processed.
pub(super) fn findings(rows: &[TaskRow], now: Timestamp) -> Vec<(Finding, EvidenceSource)> {
    let mut settled = BTreeSet::new();
    let mut found = Vec::new();
    for row in rows.iter().rev() {
        let state = row.state.as_deref().and_then(State::parse);
        match state {
            Some(State::Failed | State::Rejected) if settled.insert(row.kind) => {
                let finding = Finding::TaskFailed {
                    name: row.name.clone(),
                    kind: row.kind,
                    maintenance: row.maintenance.clone(),
                    state: row.state.clone().unwrap_or_default().to_lowercase(),
                    says: row
                        .errors
                        .last()
                        .map_or(&row.says, |it| &it.description)
                        .clone(),
                };
                found.push((finding, EvidenceSource::Task(row.name.clone())));
            }
            Some(State::Succeeded) => {
                settled.insert(row.kind);
            }
            None if is_old(row, now) => {
                let says = format!("EtcdOpsTask {} has not been processed", row.name);
                let how = EvidenceSource::Task(row.name.clone());
                found.push((Finding::OperatorSilent(says), how));
            }
            Some(State::Failed | State::Rejected | State::Pending | State::InProgress) | None => {}
        }
    }
    found
}

/// Returns whether a task that defragments the members is in progress.
pub(super) fn is_defragmenting(tasks: &Answered<Vec<TaskRow>>) -> bool {
    in_progress(tasks)
        .filter_map(|row| row.maintenance.as_ref())
        .any(|maintenance| maintenance.defragment)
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
