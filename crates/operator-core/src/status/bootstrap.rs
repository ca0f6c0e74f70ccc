//! Records the result of `spec.bootstrap`, and computes the condition `Bootstrapped`.

use druid_api::conditions::{Finding, Kind, Truth, merge};
use druid_api::{BootstrapPhase, BootstrapStatus, EtcdStatus};
use druid_backup_core::timeline::Reason;
use jiff::Timestamp;

use super::{StatusInputs, not_all_ready, start_problems, start_reports};

/// Updates the status, and returns whether a bootstrap is in progress.
pub(super) fn note(
    inputs: &StatusInputs,
    all_ready: bool,
    status: &mut EtcdStatus,
    now: Timestamp,
) -> bool {
    let record = status.bootstrap.as_deref_mut();
    if let Some(record) = record.filter(|it| it.phase() == BootstrapPhase::Starting) {
        record_result(inputs, all_ready, record);
    }
    let phase = status.bootstrap.as_ref().map(|it| it.phase());
    let found = phase.iter().map(|it| condition(inputs, *it)).collect();
    merge(status, &[Kind::Bootstrapped], found, now);
    inputs.replicas > 0
        && matches!(
            phase,
            Some(BootstrapPhase::Restoring | BootstrapPhase::Starting)
        )
}

fn record_result(inputs: &StatusInputs, all_ready: bool, record: &mut BootstrapStatus) {
    let mut reports = inputs.leases.values().filter_map(|it| it.restore.as_ref());
    if let Some(report) = reports.find(|it| it.reason == Reason::Clone) {
        record.revision = Some(report.point.revision.get());
        record.timeline = Some(report.point.timeline.to_string());
    }
    if all_ready && inputs.replicas > 0 && !inputs.bootstrap_pending {
        let end = match record.revision {
            Some(_) => BootstrapPhase::Completed,
            None => BootstrapPhase::Skipped,
        };
        end.word().clone_into(&mut record.phase);
    }
}

fn condition(inputs: &StatusInputs, phase: BootstrapPhase) -> Finding {
    let blocker = inputs
        .held
        .as_ref()
        .map_or_else(|| start_reports(inputs), |it| format!(": {it}"));
    let (truth, message) = match phase {
        BootstrapPhase::Restoring => (Truth::False, format!("The source store has not been restored yet{blocker}")),
        BootstrapPhase::Starting => (Truth::False, format!("The members are starting without the source store, which interrupts early clients{blocker}")),
        BootstrapPhase::Completed => (Truth::True, "The source store was restored and is no longer used".to_owned()),
        BootstrapPhase::Skipped => (
            Truth::False,
            "spec.bootstrap is ignored, because the Etcd, its volume or its own backup already existed".to_owned(),
        ),
    };
    Finding::new(
        Kind::Bootstrapped,
        truth,
        &format!("Bootstrap{}", phase.word()),
        message,
    )
}

/// Keeps the first member from making the Etcd ready, because that member is about to restart.
pub(super) fn withhold_readiness(inputs: &StatusInputs, found: &mut [Finding]) {
    // A restore may take long, so only a reported cause counts as an outage.
    let is_blocked = inputs.held.is_some() || !start_problems(inputs).is_empty();
    for it in found {
        if it.kind == Kind::AllMembersReady {
            *it = not_all_ready(inputs);
        } else if it.kind == Kind::Ready && !(is_blocked && it.truth() == Truth::False) {
            let message = "The cluster is being bootstrapped from a backup";
            *it = Finding::new(it.kind, Truth::Unknown, "Bootstrapping", message);
        }
    }
}
