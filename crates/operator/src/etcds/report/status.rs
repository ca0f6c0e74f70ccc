//! Assembles the status of an Etcd. The state writer stores it.

use druid_api::{EtcdStatus, UpgradeStatus};
use druid_common::clock::now;
use druid_etcd_format::Revision;
use druid_operator_core::etcds::{Outlook, StatusWrite};
use druid_operator_core::maintenance::Reports;
use druid_operator_core::rollout::record_history;
use druid_operator_core::spec_approval::record_applied_spec;
use druid_operator_core::status::metrics::EtcdSeries;
use druid_operator_core::status::operation::{Operation, OperationKind, mark_update_blocked};
use druid_operator_core::status::{
    StatusInputs, auth, next_change, restore_bump, start_warning, status,
};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_util::certificate;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;

use super::convergence::convergence;
use super::outcome::{outcome, run_id};
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::grants::is_update_interrupted;
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::plan::restore_tests::verification_series;
use crate::etcds::plan::version::pending_version;

/// Whether the status was written, and how long it stays valid.
#[derive(Clone, Copy)]
pub(crate) struct Reported {
    pub(crate) writing: StatusWrite,
    pub(crate) validity: StatusValidity,
}

#[derive(Clone, Copy)]
pub(crate) struct StatusValidity {
    /// The time at which the status changes even if no event occurs.
    pub(crate) until: Option<Timestamp>,
    /// Like `until`, but assuming that the members keep renewing their Leases.
    pub(crate) idle_until: Option<Timestamp>,
}

/// A status, and the facts that it has only as text.
pub(crate) struct AssembledStatus {
    pub(crate) status: EtcdStatus,
    pub(crate) validity: StatusValidity,
    /// The bumped revision of the restore that the condition `Restored` describes.
    pub(crate) restore_bump: Option<Revision>,
    /// Why members have not started, unless the previous status has reported that.
    pub(crate) start_warning: Option<String>,
}

/// Returns the status that reports the observation and the results so far.
pub(crate) fn assemble_status(
    view: &EtcdView<'_>,
    inputs: StatusInputs,
    progress: Progress<'_>,
    write_gap_milliseconds: Option<i64>,
) -> Result<AssembledStatus, serde_json::Error> {
    let at = now();
    let observed = status(&inputs, at);
    let mut status = observed.status;

    if let Some(summary) = &progress.update.summary {
        summary.apply(&mut status, at);
    }
    if let Some(sharing) = progress.sharing {
        sharing.apply(&mut status, at);
    }
    progress.maintenance.assessment.apply(&mut status, at);
    progress.maintenance.restore_tests.apply(&mut status, at);
    let unusable_secret = progress.secrets.unusable_auth_secret.as_deref();
    auth::note(view.spec(), unusable_secret, &inputs, &mut status, at);
    progress.planning.handshakes.apply(&mut status, at);
    progress.planning.pruning.apply(&mut status, at);

    let operation = Operation {
        kind: OperationKind::Reconcile,
        outcome: outcome(view, progress),
    };
    operation.apply(&mut status, &run_id(view.etcd), at);
    if let Some(WaitingFor::UpdateBlocker(_)) = progress.waiting_for() {
        mark_update_blocked(&mut status);
    }
    convergence(view, progress, &operation.outcome).apply(&operation, &mut status, at);

    if progress.sync.is_spec_applied {
        record_applied_spec(&mut status, &view.etcd.spec, view.etcd.metadata.generation)?;
    }
    let revisions = view.revisions.written();
    if !revisions.is_empty() {
        status.upgrade.get_or_insert_default().revisions = Some(revisions);
    }

    let outlook = Outlook {
        versions: view.versions(),
        available: &view.settings.releases.versions(),
        is_change_due: inputs.version_change_pending,
    };
    outlook.apply(&mut status, at);

    if let Some(upgrade) = &mut status.upgrade {
        report_interruption(upgrade, view, progress);
        report_rollout(upgrade, view, inputs.version_change_pending);
        if write_gap_milliseconds.is_some() {
            upgrade.longest_write_gap_milliseconds = write_gap_milliseconds;
        }
    }
    let is_in_maintenance = view.state.grants.is_held_for_maintenance();
    record_history(&inputs.previous, &mut status, is_in_maintenance, at);

    let restore_bump = restore_bump(&inputs);
    let start_warning = start_warning(&inputs, &status);
    let deadline = first_deadline(view, progress, at);
    let validity = StatusValidity {
        until: deadline.into_iter().chain(observed.next_change).min(),
        idle_until: deadline
            .into_iter()
            .chain(next_change_if_renewed(inputs))
            .min(),
    };
    Ok(AssembledStatus {
        status,
        validity,
        restore_bump,
        start_warning,
    })
}

/// The engine has not run in an interrupted update, so its last progress message is outdated. A result or a pause
/// still applies.
fn report_interruption(upgrade: &mut UpgradeStatus, view: &EtcdView<'_>, progress: Progress<'_>) {
    let has_stopped = matches!(
        upgrade.phase.as_deref().and_then(StatusPhase::read),
        Some(
            StatusPhase::Blocked
                | StatusPhase::RolledBack
                | StatusPhase::Paused
                | StatusPhase::Refused
                | StatusPhase::Succeeded
        )
    );
    if let Some(event) = progress.waiting_for()
        && event.requires_polling()
        && is_update_interrupted(view, progress)
        && !has_stopped
    {
        upgrade.message = Some(event.message().to_owned());
    }
}

fn report_rollout(upgrade: &mut UpgradeStatus, view: &EtcdView<'_>, is_changing_version: bool) {
    upgrade.pending_version = pending_version(view).map(|version| version.to_string());
    upgrade.awaited_waves = match &view.settings.rollout {
        Some(rollout) if upgrade.pending_version.is_some() || is_changing_version => {
            rollout.awaited_waves(view.etcd)
        }
        Some(_) | None => None,
    };
}

/// Returns when time alone changes the result of a step.
fn first_deadline(view: &EtcdView<'_>, progress: Progress<'_>, at: Timestamp) -> Option<Timestamp> {
    let first_expiry = progress
        .secrets
        .expiries
        .iter()
        .flat_map(|expiries| expiries.values())
        .min();
    let stalls_at = view
        .state
        .progress_deadline
        .as_ref()
        .map(|deadline| deadline.at);

    let deadlines = [
        progress
            .update
            .summary
            .as_ref()
            .and_then(|summary| summary.next_change),
        // No watch reports that a managed certificate is due for renewal.
        first_expiry.map(|expiry| certificate::recheck_at(*expiry, at)),
        stalls_at.filter(|time| *time >= at),
        progress.maintenance.assessment.recheck_at,
        progress.maintenance.restore_tests.recheck_at,
    ];
    deadlines.into_iter().flatten().min()
}

/// Returns when time alone changes the status, assuming that the members keep renewing their Leases.
fn next_change_if_renewed(mut inputs: StatusInputs) -> Option<Timestamp> {
    for lease in inputs.leases.values_mut() {
        lease.renewed = Some(Timestamp::MAX);
    }
    next_change(&inputs, now())
}

/// Returns the Etcd's metrics for this status.
pub(crate) fn metric_series(
    view: &EtcdView<'_>,
    status: &EtcdStatus,
    leases: &[Lease],
) -> EtcdSeries {
    let spec = view.spec();
    let members = if spec.runtime_components {
        spec.replicas
    } else {
        0
    };
    EtcdSeries::new(status, members)
        .with_comparison(Reports::of(spec, leases).compared_at())
        .with_verification(verification_series(view))
}
