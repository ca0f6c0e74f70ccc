//! One reconcile of one Etcd. [`reconcile`] is the entry point, and [`run_steps`] lists the steps in their order.
//!
//! A reconcile can stop after any write. The next reconcile continues from what it observes.
//!
//! ARCHITECTURE.md describes the phases that each step connects.

use std::time::Duration;

use druid_api::{self as api, names};
use druid_common::clock::now;
use druid_operator_core::etcds::sharing::Stop;
use druid_operator_core::etcds::{EffectiveSpec, effective_spec};
use druid_operator_core::status::operation::Failure;
use jiff::Timestamp;
use kube::Resource as _;
use kube::api::ObjectMeta;

use super::Context;
use super::act::current_revision;
use super::act::data_policy::protect_data_before_sync;
use super::act::removal::{prepare_deletion, remove};
use super::cache::{ReconcileCache, StepCaches};
use super::error::ReconcileError;
use super::plan::progress::Progress;
use super::report::requeue::Requeue;
use super::state::StateStore;
use super::steps::bootstrap::advance_bootstrap;
use super::steps::finish::FinishStep;
use super::steps::origin::settle_origin;
use super::steps::planning::{Planned, observe_and_plan};
use super::steps::quota::without_refused_quota;
use super::steps::scale_in::{AfterScaleIn, MemberRemovalStep, switch_to_reduced_spec};
use super::steps::secrets::SecretsStep;
use super::steps::sync::{SyncStep, record_before_sync};
use super::steps::update::UpdateStep;
use super::writer::StateChange;
use super::writer::unreadable::report_unreadable;
use super::writer::without_observation::{report_deleting, report_failure, report_invalid};
use crate::finalizers;
use crate::object_key::ObjectKey;
use crate::request::ApiError;
use crate::workqueue::Next;

/// No watch reports that the cause of a refused bootstrap, such as a PVC, is gone.
const REFUSED_BOOTSTRAP_RETRY: Duration = Duration::from_secs(30);
const DELETION_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Skips the reconcile of an idle Etcd whose members have renewed their Leases, and returns when to check again.
/// Returns `None` if a reconcile is due. `renewed` reads the watch cache, so an idle Etcd causes no request.
pub(crate) fn stay_idle(
    context: &Context,
    key: &ObjectKey,
    renewed: impl Fn(&ObjectKey) -> Option<Timestamp>,
) -> Option<Next> {
    let idle = context.idle(key)?;
    let at = now();
    let mut first = idle.until;
    for (name, offset) in idle.leases {
        let expires = renewed(&key.sibling(&name))?
            .checked_add(
                context
                    .settings
                    .config
                    .thresholds
                    .unknown
                    .saturating_add(offset),
            )
            .ok()?;
        first = Some(first.map_or(expires, |first| first.min(expires)));
    }
    let wait = first?.duration_since(at);
    wait.is_positive()
        .then(|| Next::RequeueAfter(wait.unsigned_abs() + Duration::from_millis(1)))
}

/// Reconciles an Etcd once, and returns when to reconcile it again. The Etcd's cache survives an error.
pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    let mut cache = context.take_cache(key);
    let result = try_reconcile(context, key, &mut cache).await;

    let endless_conflict = match &result {
        Err(error) if error.is_conflict() => {
            let conflicts = cache.conflicts.get_or_insert_default();
            conflicts.add(error.to_string());
            conflicts.failure()
        }
        Ok(_) | Err(_) => {
            cache.conflicts = None;
            None
        }
    };

    if let Ok(None) = result {
        context.forget(key);
    } else {
        context.store_cache(key, cache);
    }

    match result {
        Ok(next) => {
            context.metrics.reconciled(false);
            next.unwrap_or(Next::Gone)
        }
        Err(error) if error.is_conflict() && endless_conflict.is_none() => {
            tracing::debug!(%error, namespace = key.namespace, name = key.name, "write conflict; retrying");
            Next::RequeueAfter(Duration::ZERO)
        }
        Err(ReconcileError::Behind | ReconcileError::VersionMislabeled) => {
            Next::RequeueAfter(Duration::from_millis(100))
        }
        Err(error) => {
            context.metrics.reconciled(true);
            tracing::warn!(%error, namespace = key.namespace, name = key.name, "reconcile failed");
            if let Some(failure) = endless_conflict.or_else(|| error.failure()) {
                report_failure(context, key, failure).await;
            }
            Next::Failed
        }
    }
}

/// Returns `None` if the Etcd does not exist.
async fn try_reconcile(
    context: &Context,
    key: &ObjectKey,
    cache: &mut ReconcileCache,
) -> Result<Option<Next>, ReconcileError> {
    let (effective, store, is_new) = match load(context, key, cache).await? {
        Loaded::Missing => return Ok(None),
        Loaded::Handled(next) => return Ok(Some(next)),
        Loaded::Valid {
            effective,
            store,
            is_new,
        } => (effective, store, is_new),
    };

    let checked = without_refused_quota(context, key, effective, &mut cache.observer);
    let effective = Box::pin(checked).await?;

    let planned = observe_and_plan(
        context,
        key,
        effective,
        store,
        &mut cache.observer,
        &mut cache.writer,
    )
    .await?;
    let conflict = cache.conflicts.as_ref().and_then(|it| it.failure());
    let requeue = run_steps(context, planned, &mut cache.steps, conflict, is_new).await?;

    if let Some(retention) = requeue.retention {
        cache.retain(retention);
    }
    Ok(Some(requeue.next))
}

async fn run_steps(
    context: &Context,
    planned: Planned<'_>,
    caches: &mut StepCaches,
    conflict: Option<Failure>,
    is_new: bool,
) -> Result<Requeue, ReconcileError> {
    let apis = &context.apis;
    let Planned {
        desired,
        mut observer,
        mut writer,
        result,
    } = planned;
    let observer = &mut observer;
    let mut progress = Progress::new(&result, conflict.as_ref());

    if let Some(deadline) = caches.strategy_deadline
        && current_revision::finish(apis, &observer.latest().objects, deadline).await?
    {
        return Ok(Requeue::after(current_revision::POLL_INTERVAL));
    }
    caches.strategy_deadline = None;

    if let Some(policy) = protect_data_before_sync(apis, &writer.view(&desired, observer)).await? {
        writer.stage(StateChange::DataPolicy(policy));
    }

    let step = MemberRemovalStep::new(context, &desired, progress);
    let (scale_in, after) = step.run(observer, &mut writer, caches).await?;
    progress.scale_in = &scale_in;
    let desired = match after {
        AfterScaleIn::Continue => desired,
        AfterScaleIn::ApplyReducedSpec => {
            switch_to_reduced_spec(desired, observer, &mut writer).await?
        }
        AfterScaleIn::Requeue(pace) => {
            let step = FinishStep::new(context, &desired, progress);
            step.run_early(observer, writer).await?;
            let delay = pace.after().unwrap_or_default();
            return Ok(Requeue::after(delay.unsigned_abs()));
        }
    };

    record_before_sync(&desired, observer, &mut writer, progress).await?;
    let step = SecretsStep::new(apis, desired, progress);
    let (desired, secrets) = step.run(observer, &mut writer).await?;
    progress.secrets = &secrets;

    let step = SyncStep {
        context,
        desired: &desired,
        earlier: progress,
        is_new,
    };
    let image_checks = &mut caches.update.image_checks;
    let sync = step
        .run(observer, &mut writer, &mut caches.sync, image_checks)
        .await?;
    if sync.is_partial {
        return Ok(Requeue::after(Duration::ZERO));
    }
    progress.sync = &sync;

    let step = UpdateStep::new(context, &desired, progress);
    let update = step.run(observer, &mut writer, &mut caches.update).await?;
    progress.update = &update;

    let step = FinishStep::new(context, &desired, progress);
    step.run(observer, writer, caches).await
}

enum Loaded {
    Missing,
    /// The Etcd is invalid or is being deleted, so no step runs.
    Handled(Next),
    Valid {
        effective: Box<EffectiveSpec>,
        store: Box<StateStore>,
        /// Whether this is the Etcd's first reconcile.
        is_new: bool,
    },
}

/// Loads the Etcd and its state, and handles the cases that need no observation of the members.
async fn load(
    context: &Context,
    key: &ObjectKey,
    cache: &mut ReconcileCache,
) -> Result<Loaded, ReconcileError> {
    let apis = &context.apis;
    cache.idle = None;
    let Some(found) = apis.etcd(key).await? else {
        return Ok(Loaded::Missing);
    };
    cache.reset_unless_for(found.meta().uid.as_ref());

    let mut etcd = match found.0 {
        Ok(etcd) => etcd,
        Err(invalid) if invalid.metadata.deletion_timestamp.is_some() => {
            return Ok(Loaded::Handled(
                delete(context, key, &invalid.metadata, None).await?,
            ));
        }
        Err(invalid) => {
            report_unreadable(apis, invalid.metadata, &invalid.error).await?;
            return Ok(Loaded::Handled(Next::AwaitChange));
        }
    };

    let auto_reconcile = context.settings.config.auto_reconcile;
    let mut is_approved = auto_reconcile;
    if etcd.metadata.deletion_timestamp.is_some() {
        match prepare_deletion(apis, key, &mut etcd, auto_reconcile).await? {
            Stop::Now => {
                return Ok(Loaded::Handled(
                    delete(context, key, &etcd.metadata, Some(&etcd)).await?,
                ));
            }
            // The deletion approves the scale-in that takes the members out of a shared cluster.
            Stop::AfterLeaving => is_approved = true,
            Stop::AfterMove => {}
        }
    }

    if std::mem::take(&mut cache.unfinished) {
        context.in_sync.forget(key);
        report_aborted_reconcile(context, &etcd).await;
    }

    let is_new = !has_finalizer(&etcd);
    let mut etcd = with_finalizer(context, etcd).await?;
    let mut store = StateStore::load(apis, &mut etcd).await?;
    let refusal = match Box::pin(settle_origin(context, &mut etcd, &mut store)).await? {
        Some(problems) => Some(problems),
        None => advance_bootstrap(apis, &mut etcd, &mut store, is_approved).await?,
    };
    if let Some(problems) = refusal {
        report_invalid(context, &etcd, &problems).await?;
        return Ok(Loaded::Handled(Next::RequeueAfter(REFUSED_BOOTSTRAP_RETRY)));
    }
    let effective = match effective_spec(&etcd, is_approved) {
        Ok(effective) => effective,
        Err(problems) => {
            report_invalid(context, &etcd, &problems).await?;
            return Ok(Loaded::Handled(Next::AwaitChange));
        }
    };

    Ok(Loaded::Valid {
        effective: Box::new(effective),
        store: Box::new(store),
        is_new,
    })
}

/// Advances the deletion of an Etcd. `etcd` is `None` if the Etcd cannot be parsed.
async fn delete(
    context: &Context,
    key: &ObjectKey,
    metadata: &ObjectMeta,
    etcd: Option<&api::Etcd>,
) -> Result<Next, ApiError> {
    if remove(context, key, metadata).await? {
        return Ok(Next::AwaitChange);
    }
    if let Some(etcd) = etcd {
        report_deleting(&context.apis, etcd).await?;
    }
    Ok(Next::RequeueAfter(DELETION_POLL_INTERVAL))
}

async fn report_aborted_reconcile(context: &Context, etcd: &api::Etcd) {
    let event = druid_operator_core::upgrade_summary::Event {
        warning: true,
        reason: "ReconciliationBroke".to_owned(),
        message: "The last reconcile was aborted by an internal error and is being retried; see the operator's log"
            .to_owned(),
    };
    context.apis.publish_event(etcd, &event).await;
}

/// Adding the finalizer is the operator's first write, so an Etcd without it has never been reconciled.
fn has_finalizer(etcd: &api::Etcd) -> bool {
    finalizers::has(&etcd.metadata, names::FINALIZER)
}

async fn with_finalizer(context: &Context, etcd: api::Etcd) -> Result<api::Etcd, ApiError> {
    if has_finalizer(&etcd) {
        return Ok(etcd);
    }

    let patch = finalizers::addition(&etcd.metadata, names::FINALIZER);
    context.apis.patch_etcd(&etcd, &patch).await
}
