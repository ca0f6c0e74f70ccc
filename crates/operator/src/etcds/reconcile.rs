//! One reconcile of one Etcd: observe, plan, act, report.
//!
//! [`reconcile`] is the entry point, and turns errors into retries. [`observe_and_plan`] and [`act_and_report`] list the
//! steps in their order.
//!
//! A reconcile can stop after any write. The next reconcile continues from what it observes.

use std::time::Duration;

use druid_api::{self as api, names};
use druid_operator_core::etcds::has_approval_expired;
use druid_operator_core::etcds::sharing::Stop;
use druid_operator_core::etcds::{EffectiveSpec, effective_spec};
use druid_upgrade::etcd::member_template::MemberTemplate;
use serde_json::json;

use super::Context;
use super::act::current_revision;
use super::act::data_policy::{protect_data_before_sync, publish_data_policy};
use super::act::disruption::settle_budget;
use super::act::fence::fence_replaced_members;
use super::act::maintenance::maintain;
use super::act::removal::{prepare_deletion, remove};
use super::act::scale_in::advance_scale_in;
use super::act::sharing::assess_sharing;
use super::act::sync::sync_objects;
use super::act::update::update_members;
use super::act::verification::test_restores;
use super::cache::ReconcileCache;
use super::error::ReconcileError;
use super::observe::cluster::ObservedCluster;
use super::observe::objects::{cluster_objects, revision};
use super::observe::view::EtcdView;
use super::plan::bootstrap;
use super::plan::grants::settled_grants;
use super::plan::progress::Progress;
use super::plan::pruning::check_pruned_fields;
use super::plan::replicas::ReplicaInputs;
use super::plan::verdicts::release_ended_task;
use super::plan::version::{
    current_template, has_bootstrap_failed, read_inherited_version, target_version,
};
use super::report::failures;
use super::report::requeue::requeue;
use super::report::risks::warn_about_risks;
use super::report::status::{acknowledge_request, report_status, write_status};
use super::report::unreadable::report_unreadable;
use super::state::StateStore;
use crate::object_key::ObjectKey;
use crate::request::ApiError;
use crate::workqueue::Next;

/// No watch reports that the cause of a refused bootstrap, such as a PVC, is gone.
const REFUSED_BOOTSTRAP_RETRY: Duration = Duration::from_secs(30);
const STRATEGY_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reconciles an Etcd once, and returns when to reconcile it again. The Etcd's cache survives an error.
pub(super) async fn reconcile(context: &Context, key: &ObjectKey) -> Next {
    let mut cache = context.take_cache(key);
    let result = Box::pin(try_reconcile(context, key, &mut cache)).await;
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
        Err(ReconcileError::Behind) => Next::RequeueAfter(Duration::from_millis(100)),
        Err(error) => {
            context.metrics.reconciled(true);
            tracing::warn!(%error, namespace = key.namespace, name = key.name, "reconcile failed");
            if let Some(failure) = endless_conflict.or_else(|| error.failure()) {
                Box::pin(failures::report_failure(context, key, failure)).await;
            }
            Next::Failed
        }
    }
}

/// Loads the Etcd and its state, handles deletion, and runs the reconcile. Returns `None` if the Etcd does not exist.
async fn try_reconcile(
    context: &Context,
    key: &ObjectKey,
    cache: &mut ReconcileCache,
) -> Result<Option<Next>, ReconcileError> {
    cache.idle = None;
    let Some(found) = context.apis.etcd(key).await? else {
        return Ok(None);
    };
    let (metadata, mut etcd) = match found.0 {
        Ok(etcd) => (etcd.metadata.clone(), Ok(etcd)),
        Err(invalid) => (invalid.metadata.clone(), Err(invalid.error)),
    };
    cache.reset_unless_for(metadata.uid.as_ref());
    let deleted = metadata.deletion_timestamp.is_some();
    let auto_reconcile = context.config.auto_reconcile;
    let stop = match &mut etcd {
        Ok(etcd) if deleted => {
            Box::pin(prepare_deletion(&context.apis, key, etcd, auto_reconcile)).await?
        }
        Ok(_) | Err(_) => Stop::Now,
    };
    if deleted && stop == Stop::Now {
        let gone = remove(context, key, &metadata, etcd.as_ref().ok()).await?;
        return Ok(Some(if gone {
            Next::AwaitChange
        } else {
            Next::RequeueAfter(Duration::from_secs(1))
        }));
    }
    let etcd = match etcd {
        Ok(etcd) => etcd,
        Err(error) => {
            Box::pin(report_unreadable(&context.apis, metadata, &error)).await?;
            return Ok(Some(Next::AwaitChange));
        }
    };
    if std::mem::take(&mut cache.unfinished) {
        context.in_sync.forget(key);
        report_aborted_reconcile(context, &etcd).await;
    }
    let is_new = !has_finalizer(&etcd);
    let mut etcd = with_finalizer(context, etcd).await?;
    let mut state = Box::pin(StateStore::load(&context.apis, &mut etcd)).await?;
    let approved = auto_reconcile || stop == Stop::AfterLeaving;
    if let Some(problems) = Box::pin(bootstrap::advance(
        &context.apis,
        &mut etcd,
        &mut state,
        approved,
    ))
    .await?
    {
        failures::report_invalid(context, &etcd, &problems).await?;
        return Ok(Some(Next::RequeueAfter(REFUSED_BOOTSTRAP_RETRY)));
    }
    match effective_spec(&etcd, approved) {
        Err(problems) => {
            let next = failures::report_invalid(context, &etcd, &problems).await;
            Ok(Some(next?))
        }
        Ok(desired) => {
            let (mut view, progress) =
                Box::pin(observe_and_plan(context, key, desired, state, cache)).await?;
            let next = Box::pin(act_and_report(&mut view, progress, is_new)).await?;
            Ok(Some(next))
        }
    }
}

/// Observes the cluster, and selects the replica count and the etcd version.
async fn observe_and_plan<'a>(
    context: &'a Context,
    key: &'a ObjectKey,
    desired: EffectiveSpec,
    mut state: StateStore,
    cache: &'a mut ReconcileCache,
) -> Result<(EtcdView<'a>, Progress), ReconcileError> {
    let apis = &context.apis;
    let objects = cluster_objects(apis, key, &desired.spec).await?;
    release_ended_task(apis, key, &mut state.current.grants).await?;
    let mut revisions = cache.revisions(&desired.etcd);
    let set = objects.set.as_ref();
    let is_takeover = has_approval_expired(set, objects.update_revision(), &revisions);
    if is_takeover {
        state.current.approved_version = None;
    }
    let of_pods = objects.pods.values().filter_map(revision);
    revisions.forget_if_foreign(of_pods.chain(objects.update_revision()));

    // The replica count determines which members are queried.
    let replicas = ReplicaInputs {
        context,
        key,
        objects: &objects,
        revisions: &revisions,
        state: &state.current,
    };
    let (desired, mut progress) = Box::pin(replicas.plan(desired)).await?;
    let observed = ObservedCluster::of(context, &desired.spec, objects, cache).await;
    progress.conflict = cache.conflicts.as_ref().and_then(|it| it.failure());
    let mut view = EtcdView {
        context,
        apis,
        key,
        cache,
        desired,
        state,
        host_paths: context
            .host_paths
            .with_mounts_of(observed.objects.pod_specs()),
        observed,
        revisions,
        template: MemberTemplate::plain(context.releases.base.0),
        inherited_version: None,
        is_bootstrapping_again: false,
    };
    progress.handshakes = view.handshakes();
    Box::pin(check_pruned_fields(&view, &mut progress)).await?;

    view.inherited_version = read_inherited_version(&view).await?;
    view.is_bootstrapping_again = has_bootstrap_failed(&view).await?;
    view.template = current_template(&view)?;
    if is_takeover {
        view.state.current.taken_over_version = Some(view.template.version);
    }
    // The target stays approved after the reconcile annotation is removed.
    view.state.current.approved_version = Some(target_version(&view));
    Ok((view, progress))
}

async fn act_and_report(
    view: &mut EtcdView<'_>,
    mut progress: Progress,
    is_new: bool,
) -> Result<Next, ReconcileError> {
    if Box::pin(current_revision::finish(view)).await? {
        return Ok(Next::RequeueAfter(STRATEGY_POLL_INTERVAL));
    }
    Box::pin(protect_data_before_sync(view)).await?;
    // Nothing else changes while a member is being removed.
    if let Some(pace) = Box::pin(advance_scale_in(view, &mut progress)).await? {
        view.state.current.grants = settled_grants(view, &progress);
        report_status(view, view.leases().await?, &progress).await?;
        let delay = pace.after().unwrap_or_default();
        return Ok(Next::RequeueAfter(delay.unsigned_abs()));
    }
    let synced = Box::pin(sync_objects(view, &mut progress, is_new)).await?;
    if synced.is_break() {
        return Ok(Next::RequeueAfter(Duration::ZERO));
    }
    Box::pin(update_members(view, &mut progress)).await?;
    progress.conflict = None;
    view.state.current.grants = settled_grants(view, &progress);

    let mut leases = view.leases().await?;
    Box::pin(fence_replaced_members(view, &leases)).await?;
    Box::pin(settle_budget(view, &leases)).await?;
    Box::pin(publish_data_policy(view, &leases)).await?;
    progress.sharing = Box::pin(assess_sharing(view, &leases)).await?;
    // All earlier steps depend on the role in a move.
    if progress.sharing.iter().any(|it| it.role != view.role()) {
        write_status(view, &progress).await?;
        return Ok(Next::RequeueAfter(Duration::ZERO));
    }
    let (step, errors) = (progress.step.as_ref(), &mut progress.spec_errors);
    (view.state.current.maintenance, progress.maintenance) =
        Box::pin(maintain(view, &mut leases, step, errors)).await;
    (view.state.current.verification, progress.verification) =
        Box::pin(test_restores(view, &leases, step, errors)).await;

    view.state.current.reported_risks = Box::pin(warn_about_risks(view)).await;
    let reported = report_status(view, leases, &progress).await?;
    acknowledge_request(view, &progress).await?;
    if Box::pin(current_revision::start(view, &progress)).await? {
        return Ok(Next::RequeueAfter(STRATEGY_POLL_INTERVAL));
    }
    Ok(requeue(view, &progress, reported))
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
    let finalizers = etcd.metadata.finalizers.as_deref().unwrap_or_default();
    finalizers.iter().any(|it| it == names::FINALIZER)
}

async fn with_finalizer(context: &Context, etcd: api::Etcd) -> Result<api::Etcd, ApiError> {
    if has_finalizer(&etcd) {
        return Ok(etcd);
    }
    let mut finalizers = etcd.metadata.finalizers.clone().unwrap_or_default();
    finalizers.push(names::FINALIZER.to_owned());
    let metadata = json!({ "finalizers": finalizers });
    context.apis.write_metadata(&etcd, metadata).await
}
