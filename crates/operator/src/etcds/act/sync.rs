//! The sync step of a reconcile: applies the Etcd's objects on its current etcd version, and expands its PVCs.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

use druid_api::names::SKIP_VOLUME_CHECK;
use druid_api::upgrade_settings::upgrade_annotation_error;
use druid_common::clock::now;
use druid_common::expiry::expiry;
use druid_operator_core::etcds::{is_reconcile_requested, registered_members};
use druid_operator_core::render::{self, Provider, SpecError};
use druid_operator_core::status::metrics::Expiries;
use druid_operator_core::status::operation::Component;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic;
use kube::ResourceExt;

use super::children::{self, owner};
use super::disruption::begin_disruption;
use super::images::{admit_replacement_image, pin_template_image};
use super::network_policy::{delete_disabled_policy, desired_policy};
use super::source::check_source;
use super::tls::{follow_ca_bundles, is_changing_tls, issue_certificates, stage_peer_tls};
use super::volumes::{delete_leftover_claims, expand_volumes};
use crate::etcds::act::volume_check::check_volumes;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::objects::{cluster_objects, revision};
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::budget::{desired_min_available, with_min_available};
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::plan::render::{render_fingerprint, rendered};
use crate::etcds::plan::version::{check_version, running_versions, template_version};
use crate::etcds::report::status::write_status;

/// Which objects were applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Applied {
    /// Only the StatefulSet and its prerequisites. The next reconcile applies the rest.
    Pods,
    /// All objects, except for the failures in [`Progress`].
    All,
}

/// Applies the effective spec, keeping the etcd version of the pod template. `is_new` marks the Etcd's first
/// reconcile, which returns `Break` once it has created the StatefulSet.
pub(crate) async fn sync_objects(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
    is_new: bool,
) -> Result<ControlFlow<()>, ReconcileError> {
    if !view.desired.applies || view.spec().suspended {
        return Ok(Continue(()));
    }
    adopt(view, progress).await?;
    report_scaling(view, progress).await?;
    Box::pin(stage_peer_tls(view)).await?;
    Box::pin(read_secrets(view, progress)).await?;
    if Box::pin(check_volumes(view, progress)).await?.is_break() {
        return Ok(Continue(()));
    }
    if !is_new {
        require_all_members(view, progress).await?;
    }
    Box::pin(check_source(view, progress)).await?;
    check_version(view, progress);
    let invalid = upgrade_annotation_error(&view.desired.etcd);
    let invalid = invalid.map(|cause| SpecError::InvalidUpgradeAnnotation { cause });
    progress.spec_errors.extend(invalid);
    let version = template_version(view);
    if progress.failures.is_empty() {
        pin_template_image(view, version);
        let admitted = Box::pin(admit_replacement_image(view, version, progress));
        if admitted.await?.is_break() {
            return Ok(Continue(()));
        }
    }
    let budget = desired_min_available(view, view.spec()).await?;
    let in_sync = &view.context.in_sync;
    if in_sync.is_due(view.key, render_fingerprint(view, version, budget), now())
        || must_rewrite(view)
    {
        view.cache.are_claims_in_sync = false;
        let applied = Box::pin(apply(view, version, budget, progress, is_new)).await;
        if !matches!(applied, Ok(Applied::All)) || !progress.failures.is_empty() {
            in_sync.forget(view.key);
        }
        if applied? == Applied::Pods {
            return Ok(Break(()));
        }
    }
    if progress.failures.is_empty() {
        progress.is_spec_applied = view.desired.newest;
        let before = view.template.clone();
        view.template = MemberTemplate {
            version,
            template: view.revisions.template_hash(&view.template_spec())?,
        };
        if view.template != before {
            tracing::info!(name = view.key.name, version = %view.template.version,
                template = view.template.template.0, "pod template changed");
        }
        if view.is_bootstrapping_again {
            // The pods need no rolling update. They are replaced because they wait for an outdated image.
            for created_from in view.revisions.0.values_mut() {
                created_from.clone_from(&view.template);
            }
        }
        view.note_revision();
        restart_outdated_pods(view)?;
        progress.spec_errors.extend(expand_volumes(view).await?);
        if let Some(remedy) = Box::pin(delete_leftover_claims(view)).await? {
            progress.waiting_for = Some(WaitingFor::Others(remedy));
        }
    }
    Ok(Continue(()))
}

/// Writes the `ScalingOut` condition before any member is added, so that the API server rejects a scale-in
/// meanwhile.
async fn report_scaling(
    view: &mut EtcdView<'_>,
    progress: &Progress,
) -> Result<(), ReconcileError> {
    let has = view.observed.objects.replicas();
    if has > 0 && view.spec().running() > has {
        write_status(view, progress).await?;
    }
    Ok(())
}

/// Returns whether the StatefulSet must still be rewritten for a requested reconcile. Gardener's webhook sets zones
/// and tolerations only when the StatefulSet is written.
fn must_rewrite(view: &EtcdView<'_>) -> bool {
    let etcd = &view.desired.etcd;
    is_reconcile_requested(etcd) && view.cache.rewritten != etcd.metadata.generation
}

/// Compares each object with its rendered form, and writes those that differ.
async fn apply(
    view: &mut EtcdView<'_>,
    version: Version,
    budget: i32,
    progress: &mut Progress,
    is_new: bool,
) -> Result<Applied, ReconcileError> {
    let objects = match rendered(view, version) {
        Ok(objects) => objects,
        Err(why) => {
            progress.refuse(view.key, [why.to_string()]);
            return Ok(Applied::All);
        }
    };
    if let Err(problems) = &objects.stateful_set {
        progress.refuse(view.key, problems.0.iter().map(ToString::to_string));
    }
    let objects = with_min_available(objects, budget);
    let mut all = children::children(&objects)?;
    for child in &mut all {
        child.rewrite = child.component == Component::StatefulSet && must_rewrite(view);
    }
    // Rendered objects are large, and many reconciles wait for the API server at once.
    drop(objects);
    all.extend(Box::pin(desired_policy(view)).await?);
    let is_blocked = !progress.failures.is_empty();
    let all: Vec<_> = all
        .into_iter()
        .filter(|it| !is_blocked || it.component != Component::StatefulSet)
        .filter(|it| !(is_blocked && it.component == Component::ConfigMap && is_changing_tls(view)))
        .collect();
    if let Some(grant) = progress.replica_grant.as_ref().filter(|_| !is_blocked) {
        begin_disruption(view, grant).await?;
    }
    let apis = view.apis;
    // Only the first reconcile assumes that no object exists. An interrupted reconcile may have created some.
    if !is_blocked && is_new && view.observed.objects.set.is_none() {
        progress.failures = children::bootstrap(apis, owner(view), &all).await?;
        if progress.failures.is_empty() {
            return Ok(Applied::Pods);
        }
    } else {
        let failed = children::sync(apis, owner(view), &all).await?;
        progress.failures.extend(failed);
        Box::pin(delete_disabled_policy(view)).await?;
    }
    drop(all);
    if progress.failures.is_empty() {
        view.observed.objects = cluster_objects(view.apis, view.key, &view.desired.spec).await?;
        delete_stale_leases(view).await?;
        view.observed.fresh = false;
        let etcd = &view.desired.etcd;
        view.cache.rewritten = etcd
            .metadata
            .generation
            .filter(|_| is_reconcile_requested(etcd));
    }
    Ok(Applied::All)
}

/// Deletes the Leases of externally managed members that the spec no longer lists.
async fn delete_stale_leases(view: &EtcdView<'_>) -> Result<(), ReconcileError> {
    if view.spec().addresses.is_empty() {
        return Ok(());
    }
    let (apis, identity) = (view.apis, &view.spec().identity);
    let wanted: Vec<_> = view
        .spec()
        .members()
        .chain([
            identity.full_snapshot_lease(),
            identity.delta_snapshot_lease(),
        ])
        .collect();
    for lease in apis.leases(view.key).await? {
        if !wanted.contains(&lease.name_any())
            && render::check_ownership(&lease.metadata, identity).is_ok()
        {
            apis.delete(&lease).await?;
        }
    }
    Ok(())
}

/// Reads the referenced Secrets for the host path of a Local backup store, expiry times and CA bundles. A
/// missing Secret blocks all changes to pods, because a restarted pod could not start.
async fn read_secrets(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let mut secrets = issue_certificates(view, progress).await?;
    let is_issued = progress.failures.is_empty();
    let pods = view.desired.spec.pods.as_ref();
    let certificates = pods.map(render::certificates).unwrap_or_default();
    let mut expiries = Expiries::new();
    let referenced = render::secret_references(&view.desired.etcd)
        .into_iter()
        .map(|it| it.name);
    let mounted = certificates.iter().map(|it| it.secret.to_owned());
    let names: BTreeSet<_> = referenced.chain(mounted).collect();
    for name in &names {
        if !secrets.contains_key(name) {
            let found = view.apis.secret(&view.key.namespace, name).await?;
            secrets.extend(found.map(|it| (name.clone(), it)));
        }
        let Some(secret) = secrets.get(name) else {
            continue;
        };
        for of in certificates.iter().filter(|it| it.secret == name) {
            if let Some(expires) = expiry(secret, of.key, of.of) {
                expiries.insert((name.clone(), of.key.to_owned()), expires);
            }
        }
        let own = pods.ok().and_then(|it| it.store.as_ref());
        let source = view.desired.spec.bootstrap.as_ref().map(|it| &it.store);
        let secondary = pods.ok().and_then(|it| Some(&it.secondary.as_ref()?.store));
        let local = [own, source, secondary]
            .into_iter()
            .flatten()
            .any(|it| match &it.provider {
                Provider::Local { secret } => secret.as_ref() == Some(name),
                Provider::Unset | Provider::Ecs { .. } | Provider::Cloud { .. } => false,
            });
        if local {
            view.host_paths.add(name, secret);
        }
    }
    progress.expiries = Some(expiries);
    super::auth::check_secrets(view, &mut secrets, progress).await?;
    if is_issued {
        let missing =
            render::missing_secrets(&view.desired.etcd, &secrets.keys().cloned().collect());
        progress.refuse(view.key, missing.iter().map(Diagnostic::with_remedy));
    }
    follow_ca_bundles(view, &secrets, progress);
    Ok(())
}

/// Refuses to run fewer pods than the cluster has members, because they may have no quorum. Scaling from 3 to 0 and
/// then to 1 can be detected only at the second step.
async fn require_all_members(
    view: &EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let is_scaling = view.observed.objects.replicas() != view.spec().replicas;
    let starts_pods = is_scaling || view.observed.objects.pods.is_empty();
    // The member list has confirmed that the surplus members were removed.
    let has_scaled_in = progress
        .scale_in
        .as_ref()
        .is_some_and(|it| it.waits.is_none());
    if !starts_pods || has_scaled_in || view.spec().running() == 0 {
        return Ok(());
    }
    let leases = view.leases().await?;
    let (replicas, members) = (
        view.spec().replicas,
        registered_members(&view.desired.spec, &leases),
    );
    if replicas < members {
        let problem = SpecError::FewerThanMembers { replicas, members };
        progress.refuse(view.key, [problem.with_remedy()]);
    } else if let Some(predecessor) = &view.state.current.predecessor
        && !view
            .desired
            .etcd
            .annotations()
            .contains_key(SKIP_VOLUME_CHECK)
    {
        progress.refuse(
            view.key,
            predecessor
                .check_members(view.spec())
                .map(|it| it.with_remedy()),
        );
    }
    Ok(())
}

/// Records the template of the pods of a cluster that is taken over, before the StatefulSet changes.
async fn adopt(view: &mut EtcdView<'_>, progress: &Progress) -> Result<(), ReconcileError> {
    let Some(newest) = view.observed.objects.update_revision().map(str::to_owned) else {
        return Ok(());
    };
    if !view.revisions.is_empty() || view.observed.objects.pods.is_empty() {
        return Ok(());
    }
    let mut member_template = view.template.clone();
    if let Some(runs) = running_versions(view).into_iter().max() {
        member_template.version = runs;
    }
    let pods = view.observed.objects.pods.values().filter_map(revision);
    view.revisions.note(&newest, member_template, pods);
    write_status(view, progress).await
}

/// Starts a rolling update after `kubectl rollout restart`, and on a requested reconcile if a pod lacks images or
/// placement that the StatefulSet has. Without a request, a change of the StatefulSet restarts no member.
fn restart_outdated_pods(view: &mut EtcdView<'_>) -> Result<(), ReconcileError> {
    let newest = view.observed.objects.update_revision();
    let Some((newest, template)) = newest.zip(view.pod_template()) else {
        return Ok(());
    };

    let pod_specs = &view.state.current.pod_specs;
    let of_pods = view.observed.objects.pods.values().filter_map(revision);
    let has_approved_changes = is_reconcile_requested(&view.desired.etcd)
        && view.revisions.hides_changes(newest, pod_specs, of_pods);
    let is_restart_requested = view
        .pods()
        .any(|pod| view.revisions.hides_restart_request(newest, template, pod));

    if has_approved_changes || is_restart_requested {
        view.template.template = view.revisions.restart_hash(&view.template_spec())?;
        view.note_revision();
    }
    Ok(())
}
