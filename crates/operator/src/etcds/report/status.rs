//! Writes the status of an Etcd, and publishes its Events and metrics.

use std::sync::atomic::Ordering;

use druid_api::{EtcdStatus, names};
use druid_common::clock::now;
use druid_operator_core::etcds::{StatusWrite, is_reconcile_requested, record_applied_spec};
use druid_operator_core::leases::renew_time;
use druid_operator_core::maintenance::Reports;
use druid_operator_core::rollout::record_history;
use druid_operator_core::status::metrics::EtcdSeries;
use druid_operator_core::status::operation::{Operation, OperationKind};
use druid_operator_core::status::{
    StatusInputs, auth, backup_events, next_change, not_started, status,
};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_util::certificate;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use serde_json::json;

use super::convergence::{convergence, progress_deadline};
use super::failures::run_id;
use super::inputs::status_inputs;
use super::outcome::outcome;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::objects::is_leaving;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::grants::is_update_interrupted;
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::plan::restore_tests::verification_series;
use crate::etcds::plan::version::pending_version;
use crate::etcds::warning;

/// Whether the status was written, and how long it stays valid.
#[derive(Clone, Copy)]
pub(crate) struct Reported {
    pub(crate) writing: StatusWrite,
    /// The time at which the status changes even if no event occurs.
    pub(crate) until: Option<Timestamp>,
    /// Like `until`, but assuming that the members keep renewing their Leases.
    pub(crate) idle_until: Option<Timestamp>,
}

/// Computes the status and updates the metrics. Writes the status unless it is unchanged or the write is batched.
pub(crate) async fn report_status(
    view: &mut EtcdView<'_>,
    leases: Vec<Lease>,
    progress: &Progress,
) -> Result<Reported, ReconcileError> {
    let compared_at = Reports::of(&view.desired.spec, &leases).compared_at();
    view.cache.has_leaving_members = leases.iter().any(is_leaving);
    // The full snapshot Lease states when its snapshot started.
    let full = view.spec().identity.full_snapshot_lease();
    for lease in leases.iter().filter(|it| it.name_any() != full) {
        if let Some(renewed) = renew_time(lease) {
            view.cache.clocks.observe(&lease.name_any(), renewed, now());
        }
    }
    let inputs = status_inputs(view, &leases, progress);
    drop(leases);
    view.state.current.progress_deadline = progress_deadline(view, progress);
    let (status, until) = compute_status(view, &inputs, progress)?;
    let shown_until = progress.shown.as_ref().and_then(|it| it.next_change);
    let at = now();
    // No watch reports that a managed certificate is due for renewal.
    let first_expiry = progress.expiries.iter().flat_map(|it| it.values()).min();
    let renewed = first_expiry.map(|it| certificate::recheck_at(*it, at));
    let deadline = view.state.current.progress_deadline.as_ref();
    let stalls_at = deadline
        .map(|deadline| deadline.at)
        .filter(|time| *time >= at);
    let first = |until: Option<Timestamp>| {
        until
            .into_iter()
            .chain(shown_until)
            .chain(renewed)
            .chain(stalls_at)
            .chain(progress.maintenance.recheck_at)
            .chain(progress.verification.recheck_at)
            .min()
    };
    let (until, idle_until) = (first(until), first(next_change_if_renewed(inputs)));
    let members = if view.spec().runtime_components {
        view.spec().replicas
    } else {
        0
    };
    let series = EtcdSeries::new(&status, members)
        .with_comparison(compared_at)
        .with_verification(verification_series(view));
    view.context
        .metrics
        .set_etcd(view.key, series, progress.expiries.clone());
    let since = *view.cache.unwritten.get_or_insert(at);
    let rolling = progress.step.is_some();
    let writing = StatusWrite::of(view.status(), &status, rolling, since, at);
    let writing = match writing {
        StatusWrite::Nothing if !is_written(view, &status) => StatusWrite::Now,
        StatusWrite::Nothing | StatusWrite::Now | StatusWrite::At(_) => writing,
    };
    match writing {
        StatusWrite::Nothing => view.cache.unwritten = None,
        StatusWrite::Now => Box::pin(persist(view, &status, progress)).await?,
        StatusWrite::At(_) => {}
    }
    Ok(Reported {
        writing,
        until,
        idle_until,
    })
}

/// Writes the state and the status now. Call this before an action that must not happen unrecorded.
pub(crate) async fn write_status(
    view: &mut EtcdView<'_>,
    progress: &Progress,
) -> Result<(), ReconcileError> {
    let inputs = status_inputs(view, &view.leases().await?, progress);
    view.state.current.progress_deadline = progress_deadline(view, progress);
    let (status, _) = compute_status(view, &inputs, progress)?;
    if !is_written(view, &status) {
        Box::pin(persist(view, &status, progress)).await?;
    }
    Ok(())
}

/// Returns whether the state ConfigMap and the status already hold `status`, as far as the CRD allows.
fn is_written(view: &EtcdView<'_>, status: &EtcdStatus) -> bool {
    let etcd = &view.desired.etcd;
    etcd.status.as_ref() == Some(status)
        && view.state.is_stored(etcd, status)
        && (view.state.is_mirrored(status) || view.context.status_is_pruned())
}

async fn persist(
    view: &mut EtcdView<'_>,
    status: &EtcdStatus,
    progress: &Progress,
) -> Result<(), ReconcileError> {
    let before = view.status();
    let backup_events = backup_events(before, status);
    let previous_start_problem = before.and_then(not_started).map(str::to_owned);
    let before = before.and_then(|it| it.upgrade.clone());
    let observed = |it: Option<&EtcdStatus>| it.and_then(|it| it.observed_generation);
    let is_new = observed(view.status()) != observed(Some(status));
    let (apis, identity) = (view.apis, &view.desired.spec.identity);
    let written = view.state.write(apis, identity, &view.desired.etcd, status);
    let written = written.await?;
    view.refresh_etcd(written);
    if status.observed_spec.is_some() || status.upgrade.is_some() {
        let is_pruned = !view.state.is_mirrored(status);
        let flag = &view.context.status_is_pruned;
        flag.store(is_pruned, Ordering::Relaxed);
    }
    view.cache.unwritten = None;
    // The cached record is now based on the record that was just written.
    let stored = view.stored_record();
    if let Some(unwritten) = &mut view.cache.record {
        unwritten.base = stored;
        unwritten.revisions.clone_from(&view.revisions);
    }
    let event = progress
        .shown
        .as_ref()
        .and_then(|it| it.event(before.as_ref()));
    if let Some(event) = event {
        view.apis.publish_event(&view.desired.etcd, &event).await;
    }
    if let Some(why) =
        not_started(status).filter(|it| previous_start_problem.as_deref() != Some(it))
    {
        view.warn("Start", "MemberNotStarted", why).await;
    }
    for (action, it) in backup_events {
        let (etcd, kind) = (&view.desired.etcd, warning(it.warning));
        apis.report(etcd, &action, kind, &it.reason, &it.message)
            .await;
    }
    // Warn about suspicious settings once per generation.
    for notice in view.spec().notices.iter().filter(|_| is_new) {
        view.warn("Upgrade", "SpecHardlyMeant", &notice.to_string())
            .await;
    }
    Ok(())
}

/// Computes the status, and the time until which it is valid.
fn compute_status(
    view: &EtcdView<'_>,
    inputs: &StatusInputs,
    progress: &Progress,
) -> Result<(EtcdStatus, Option<Timestamp>), ReconcileError> {
    let at = now();
    let computed = status(inputs, at);
    let mut after = computed.status;
    if let Some(shown) = &progress.shown {
        shown.apply(&mut after, at);
    }
    if let Some(sharing) = &progress.sharing {
        sharing.apply(&mut after, at);
    }
    progress.maintenance.apply(&mut after, at);
    progress.verification.apply(&mut after, at);
    auth::note(
        view.spec(),
        progress.unusable_auth_secret.as_deref(),
        inputs,
        &mut after,
        at,
    );
    progress.handshakes.apply(&mut after, at);
    progress.pruning.apply(&mut after, at);
    let operation = Operation {
        kind: OperationKind::Reconcile,
        outcome: outcome(view, progress),
    };
    operation.apply(&mut after, &run_id(&view.desired.etcd), at);
    convergence(view, progress, &operation.outcome).apply(&operation, &mut after, at);
    if progress.is_spec_applied {
        record_applied_spec(
            &mut after,
            &view.desired.etcd.spec,
            view.desired.etcd.metadata.generation,
        )?;
    }
    let revisions = view.revisions.written();
    if !revisions.is_empty() {
        after.upgrade.get_or_insert_default().revisions = Some(revisions);
    }
    if let Some(upgrade) = &mut after.upgrade {
        // The engine has not run, so its last progress message is outdated. A result or a pause still applies.
        if let Some(WaitingFor::Others(why)) = &progress.waiting_for
            && is_update_interrupted(view, progress)
            && !matches!(
                upgrade.phase.as_deref().and_then(StatusPhase::read),
                Some(
                    StatusPhase::Blocked
                        | StatusPhase::RolledBack
                        | StatusPhase::Paused
                        | StatusPhase::Refused
                        | StatusPhase::Succeeded
                )
            )
        {
            upgrade.message = Some(why.clone());
        }
        upgrade.pending_version = pending_version(view).map(|it| it.to_string());
        let rollout = view.context.rollout.as_ref();
        upgrade.awaited_waves = rollout
            .filter(|_| upgrade.pending_version.is_some() || inputs.version_change_pending)
            .and_then(|it| it.awaited_waves(&view.desired.etcd));
        if let Some(gap) = &view.cache.write_gap {
            upgrade.longest_write_gap_milliseconds = Some(gap.milliseconds());
        }
    }
    let is_in_maintenance = view.state.current.grants.is_held_for_maintenance();
    record_history(&inputs.previous, &mut after, is_in_maintenance, at);
    Ok((after, computed.next_change))
}

/// Removes the reconcile annotation once the requested spec has been applied.
pub(crate) async fn acknowledge_request(
    view: &mut EtcdView<'_>,
    progress: &Progress,
) -> Result<(), ReconcileError> {
    if !progress.is_spec_applied || !is_reconcile_requested(&view.desired.etcd) {
        return Ok(());
    }
    // Whether the rewritten template restarts members is known once the StatefulSet's controller has seen it.
    let objects = &view.observed.objects;
    if objects.update_revision().is_none() && !objects.pods.is_empty() {
        return Ok(());
    }
    // Status writes are batched during a rolling update. The approval must be stored before its annotation is
    // removed.
    write_status(view, progress).await?;
    let annotations = view
        .desired
        .etcd
        .metadata
        .annotations
        .clone()
        .unwrap_or_default();
    let requests = [names::OPERATION, names::LEGACY_OPERATION]
        .into_iter()
        .filter(|it| {
            annotations
                .get(*it)
                .is_some_and(|it| it == names::OPERATION_RECONCILE)
        });
    let gone: serde_json::Map<_, _> = requests
        .map(|it| (it.to_owned(), serde_json::Value::Null))
        .collect();
    let metadata = json!({ "annotations": gone });
    let apis = view.apis;
    let written = apis.write_metadata(&view.desired.etcd, metadata).await?;
    view.refresh_etcd(written);
    view.cache.rewritten = None;
    Ok(())
}

/// Returns when time alone changes the status, assuming that the members keep renewing their Leases.
fn next_change_if_renewed(mut inputs: StatusInputs) -> Option<Timestamp> {
    for lease in inputs.leases.values_mut() {
        lease.renewed = Some(Timestamp::MAX);
    }
    next_change(&inputs, now())
}
