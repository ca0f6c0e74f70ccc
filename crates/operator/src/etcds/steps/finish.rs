//! The steps that follow the rolling update, and the final status. None of them needs a new observation.

use std::time::Duration;

use druid_api::{annotation, names};
use druid_operator_core::etcds::evictions::is_blocking;
use druid_operator_core::spec_approval::is_reconcile_requested;
use k8s_openapi::api::coordination::v1::Lease;

use crate::etcds::Context;
use crate::etcds::act::budget::{keep_evictions_blocked, unblock_evictions};
use crate::etcds::act::consent::publish_consent;
use crate::etcds::act::current_revision;
use crate::etcds::act::data_policy::publish_data_policy;
use crate::etcds::act::fence::fence_replaced_members;
use crate::etcds::act::joins::remove_followed_joins;
use crate::etcds::act::maintenance::maintain;
use crate::etcds::act::risks::warn_about_risks;
use crate::etcds::act::sharing::assess_sharing;
use crate::etcds::act::verification::test_restores;
use crate::etcds::apis::Apis;
use crate::etcds::cache::StepCaches;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::evictions::read_budget;
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::budget::eviction_blocker;
use crate::etcds::plan::grants::settled_grants;
use crate::etcds::plan::progress::{MaintenanceResult, Progress, SecretsResult};
use crate::etcds::report::outcome::outcome;
use crate::etcds::report::requeue::{Requeue, requeue};
use crate::etcds::writer::{StateChange, StateWriter};

#[derive(Clone, Copy)]
pub(crate) struct FinishStep<'a> {
    context: &'a Context,
    desired: &'a DesiredEtcd,
    earlier: Progress<'a>,
}

impl<'a> FinishStep<'a> {
    pub(crate) fn new(
        context: &'a Context,
        desired: &'a DesiredEtcd,
        earlier: Progress<'a>,
    ) -> Self {
        Self {
            context,
            desired,
            earlier,
        }
    }

    /// Ends a reconcile in which a scale-in has excluded all other steps.
    pub(crate) async fn run_early(
        self,
        observer: &Observer<'_>,
        mut writer: StateWriter<'_>,
    ) -> Result<(), ReconcileError> {
        let Self {
            context,
            desired,
            earlier: progress,
        } = self;
        let grants = settled_grants(&writer.view(desired, observer), progress);
        writer.stage(StateChange::Grants(grants));

        let leases = context.apis.leases(writer.key()).await?;
        writer
            .report_status(desired, observer, progress, leases)
            .await?;
        Ok(())
    }

    pub(crate) async fn run(
        self,
        observer: &Observer<'_>,
        mut writer: StateWriter<'_>,
        caches: &mut StepCaches,
    ) -> Result<Requeue, ReconcileError> {
        let Self {
            context,
            desired,
            earlier,
        } = self;
        let apis = &context.apis;
        let mut progress = Progress {
            conflict: None,
            ..earlier
        };
        let grants = settled_grants(&writer.view(desired, observer), progress);
        writer.stage(StateChange::Grants(grants));

        // These actions need Leases that are newer than the member list.
        let mut leases = apis.leases(writer.key()).await?;
        let view = writer.view(desired, observer);
        fence_replaced_members(apis, &view, &leases).await?;
        remove_followed_joins(apis, &view, &leases).await?;
        settle_budget(apis, &view, &writer, &leases, progress.secrets).await?;
        let data_policy = publish_data_policy(apis, &view, &leases).await?;
        publish_consent(apis, &view, &leases).await?;
        let sharing = assess_sharing(apis, &view, &leases).await?;
        let has_role_changed = sharing.iter().any(|sharing| sharing.role != view.role());
        writer.stage(StateChange::DataPolicy(data_policy));
        progress.sharing = sharing.as_ref();

        // All earlier steps depend on the role in a move.
        if has_role_changed {
            writer.write_status(desired, observer, progress).await?;
            return Ok(Requeue::after(Duration::ZERO));
        }

        let view = writer.view(desired, observer);
        let update = progress.update.step.as_ref();
        let maintained = maintain(apis, &view, &mut leases, update).await;
        let tested = test_restores(context, &view, &leases, update).await;
        let risks = warn_about_risks(context, &view).await;
        writer.stage(StateChange::Maintenance(maintained.history));
        writer.stage(StateChange::RestoreTests(tested.history));
        writer.stage(StateChange::ReportedRisks(risks));
        let maintenance = MaintenanceResult {
            assessment: maintained.assessment,
            restore_tests: tested.report,
            spec_errors: maintained
                .spec_error
                .into_iter()
                .chain(tested.spec_error)
                .collect(),
        };
        progress.maintenance = &maintenance;

        let reported = writer
            .report_status(desired, observer, progress, leases)
            .await?;
        if acknowledge_request(desired, observer, &mut writer, progress).await? {
            caches.sync.rewritten = None;
        }

        let view = writer.view(desired, observer);
        caches.strategy_deadline =
            current_revision::start(apis, &view, &outcome(&view, progress)).await?;
        if caches.strategy_deadline.is_some() {
            return Ok(Requeue::after(current_revision::POLL_INTERVAL));
        }
        Ok(requeue(&view, progress, reported, writer.lease_clocks()))
    }
}

/// Keeps evictions blocked for as long as there is a blocker, and then restores the usual budget. This also runs
/// while reconciliation is suspended, because tasks do.
async fn settle_budget(
    apis: &Apis,
    view: &EtcdView<'_>,
    writer: &StateWriter<'_>,
    leases: &[Lease],
    secrets: &SecretsResult,
) -> Result<(), ReconcileError> {
    let Some(budget) = read_budget(apis, view.etcd).await? else {
        return Ok(());
    };

    if let Some(min_available) = view.observed.objects.blocking_min_available()
        && let Some(blocker) = eviction_blocker(view, leases, secrets)
    {
        keep_evictions_blocked(apis, &budget, &blocker, min_available).await?;
    } else if is_blocking(&budget) {
        // A task may have stored its grant and raised the budget since the state was read.
        writer.require_current().await?;
        unblock_evictions(apis, view, &budget).await?;
    }
    Ok(())
}

/// Removes the reconcile annotation once the requested spec has been applied. Returns whether it did.
async fn acknowledge_request(
    desired: &DesiredEtcd,
    observer: &Observer<'_>,
    writer: &mut StateWriter<'_>,
    progress: Progress<'_>,
) -> Result<bool, ReconcileError> {
    let view = writer.view(desired, observer);
    if !progress.sync.is_spec_applied || !is_reconcile_requested(view.etcd) {
        return Ok(false);
    }
    // Whether the rewritten template restarts members is known once the StatefulSet's controller has seen it.
    let objects = &view.observed.objects;
    if objects.update_revision().is_none() && !objects.pods.is_empty() {
        return Ok(false);
    }

    let mut requests = vec![names::OPERATION, names::LEGACY_OPERATION];
    requests.retain(|name| {
        annotation(&view.etcd.metadata, name)
            .is_some_and(|value| value == names::OPERATION_RECONCILE)
    });

    // Status writes are batched during a rolling update. The approval must be stored before its annotation is removed.
    writer.write_status(desired, observer, progress).await?;
    writer.remove_annotations(&requests).await?;
    Ok(true)
}
