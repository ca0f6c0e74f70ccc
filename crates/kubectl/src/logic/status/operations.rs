//! Finds the unfinished work on an Etcd.

use druid_api::conditions::{self, Kind};
use druid_api::{Etcd, EtcdStatus, Time, names};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::ops_task::State;
use druid_operator_core::render::COMPACTION_COMPONENT;
use druid_operator_core::status::Lookup;
use druid_operator_core::status::operation::{OperationState, waiting_message};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::etcd::cluster::Answered;
use k8s_openapi::api::core::v1::Pod;
use kube_core::ResourceExt as _;
use serde::Serialize;

use super::problems::is_upgrade_error_reported;
use crate::logic::doctor::{Diagnosis, DoctorInputs, Finding, Report};
use crate::logic::{Progress, TaskRow};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// `deletion`, `update`, `reconcile`, `move`, `snapshotCompaction`, or the kind of a task.
    pub kind: &'static str,
    /// The name of the `EtcdOpsTask`, if the operation is a task.
    pub task: Option<String>,
    /// The state, phase or reason.
    pub state: String,
    pub message: String,
    pub since: Option<Time>,
}

/// Returns the operations, with the pending ones last.
pub(super) fn unfinished(
    observed: &DoctorInputs,
    report: &Report,
    problems: &[Diagnosis],
) -> Vec<Operation> {
    let mut operations = Vec::new();
    if let Answered::Known(tasks) = &report.tasks {
        operations.extend(tasks.iter().filter_map(task));
    }

    // `lastOperation` repeats a deletion or an update with less detail.
    let etcd = &observed.etcd;
    let controller_work = etcd
        .readable()
        .and_then(deletion)
        .or_else(|| update(report.upgrade.as_ref()?, problems))
        .or_else(|| reconcile(etcd.status()?))
        .or_else(|| withheld_reconcile(report));
    operations.extend(controller_work);
    operations.extend(etcd.status().and_then(cluster_move));

    if let Lookup::Found(pods) = &observed.pods {
        operations.extend(pods.iter().filter_map(snapshot_compaction));
    }

    operations.sort_by_key(|operation| operation.state == State::Pending.word());
    operations
}

pub(super) fn are_sources_readable(observed: &DoctorInputs) -> bool {
    observed.etcd.readable().is_some()
        && observed.state_error.is_none()
        && observed.unreadable_tasks.is_empty()
        && !matches!(observed.tasks, Lookup::Unknown(_))
        && !matches!(observed.pods, Lookup::Unknown(_))
}

fn task(row: &TaskRow) -> Option<Operation> {
    let state = row.state.as_deref().unwrap_or(State::Pending.word());
    if State::parse(state).is_some_and(State::is_end) {
        return None;
    }

    Some(Operation {
        kind: row.kind,
        task: Some(row.name.clone()),
        state: state.to_owned(),
        message: row.says.clone(),
        since: row.created.clone(),
    })
}

fn deletion(etcd: &Etcd) -> Option<Operation> {
    let requested = etcd.metadata.deletion_timestamp.as_ref()?;
    let progress = etcd.status.as_ref().and_then(reconcile);

    Some(Operation {
        kind: "deletion",
        task: None,
        state: OperationState::Processing.word().to_owned(),
        message: progress.map_or_default(|progress| progress.message),
        since: Some(Time::seconds(requested.0)),
    })
}

/// An upgrade, a rollback or a rolling restart.
fn update(progress: &Progress, problems: &[Diagnosis]) -> Option<Operation> {
    let phase = progress.phase.as_deref()?;
    if phase == StatusPhase::Succeeded.word() {
        return None;
    }

    let mut parts = Vec::new();
    if progress.direction.is_some() {
        parts.push(progress.operation());
        parts.push(format!(
            "{} of {} members updated",
            progress.members_done,
            progress.members.len()
        ));
    }
    parts.extend(progress.remaining_path());
    if !is_upgrade_error_reported(progress, problems) {
        parts.extend(progress.message.clone());
    }

    Some(Operation {
        kind: "update",
        task: None,
        state: phase.to_owned(),
        message: parts.join("; "),
        since: progress.started_at.clone(),
    })
}

/// Any other work of the Etcd controller, such as the creation, scaling or a restore from `spec.bootstrap`.
fn reconcile(status: &EtcdStatus) -> Option<Operation> {
    let last = status.last_operation.as_ref()?;
    if last.state == OperationState::Succeeded.word() {
        return None;
    }

    Some(Operation {
        kind: "reconcile",
        task: None,
        state: last.state.clone(),
        message: waiting_message(last)
            .unwrap_or(&last.description)
            .to_owned(),
        since: Some(last.last_update_time.clone()),
    })
}

/// A suspension, or a spec change that the operator has not applied.
fn withheld_reconcile(report: &Report) -> Option<Operation> {
    let diagnosis = report.findings.iter().find(|diagnosis| {
        matches!(
            diagnosis.finding,
            Finding::Suspended | Finding::NotReconciled
        )
    })?;

    Some(Operation {
        kind: "reconcile",
        task: None,
        state: diagnosis.code.to_owned(),
        message: diagnosis.what.clone(),
        since: None,
    })
}

fn cluster_move(status: &EtcdStatus) -> Option<Operation> {
    if !Role::recorded(Some(status)).is_shared() {
        return None;
    }

    let condition = conditions::find(status, Kind::ClusterShared)?;
    Some(Operation {
        kind: "move",
        task: None,
        state: condition.reason.clone(),
        message: condition.message.clone(),
        since: Some(condition.last_transition_time.clone()),
    })
}

/// The operator also starts the compaction Job without a task.
fn snapshot_compaction(pod: &Pod) -> Option<Operation> {
    let component = pod.labels().get(names::COMPONENT)?;
    let phase = pod.status.as_ref()?.phase.as_deref()?;
    if component != COMPACTION_COMPONENT || !matches!(phase, "Pending" | "Running") {
        return None;
    }

    Some(Operation {
        kind: "snapshotCompaction",
        task: None,
        state: phase.to_owned(),
        message: format!("pod {}", pod.name_any()),
        since: pod
            .creation_timestamp()
            .map(|created| Time::seconds(created.0)),
    })
}
