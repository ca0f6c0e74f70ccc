//! Blocks the first pods of an Etcd that joins a source cluster until the source matches the spec, and a local source
//! Etcd is prepared for them. The pods then start on the source's minor version.

use druid_api::conditions::{Kind, find};
use druid_api::{Etcd, ManagedSecret};
use druid_common::clock::now;
use druid_operator_core::etcds::effective_spec;
use druid_operator_core::etcds::join::{self, Refusal};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::member_template::MemberTemplate;

use crate::etcds::Context;
use crate::etcds::act::sharing::{announce, delete_retired_leases};
use crate::etcds::apis::Apis;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::source::{has_cas_of_source, local_source, survey_source};
use crate::etcds::observe::tasks::task_claims;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::source::{check_members, own_version};
use crate::etcds::writer::{StateChange, StateWriter};
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Returns why the pods may not start.
pub(super) async fn prepare_join(
    context: &Context,
    desired: &DesiredEtcd,
    observer: &Observer<'_>,
    writer: &mut StateWriter<'_>,
    progress: Progress<'_>,
) -> Result<Option<Refusal>, ReconcileError> {
    let apis = &context.apis;
    let spec = &desired.spec;
    let view = writer.view(desired, observer);
    if spec.source.kept.is_empty() || spec.running() == 0 || view.observed.objects.replicas() > 0 {
        return Ok(None);
    }

    // Members that return from their PVCs do not wait for a task, because the source's quorum may depend on them.
    let local = local_source(apis, &view).await?;
    if let Some(source) = &local {
        let tasks = task_claims(apis, &ObjectKey::of(&source.metadata)).await?;
        if let Err(refusal) = join::arbitrate(tasks, now())
            && !has_pvcs(apis, spec).await?
        {
            return Ok(Some(refusal));
        }
    }

    let mut revisions = view.revisions.clone();
    if !has_passed_check(&view) {
        if let Err(refusal) = check_credentials(apis, spec, local.as_ref()).await?
            && !may_resume(apis, spec, &refusal, local.as_ref()).await?
        {
            return Ok(Some(refusal));
        }

        let survey = survey_source(context, spec).await;
        if let Some((_, status)) = survey.etcd.answers().next()
            && let Some(version) = own_version(&view, status.version)
        {
            revisions.note("source", MemberTemplate::plain(version), std::iter::empty());
        }

        if let Err(refusal) = check_members(&view, survey)
            && !may_resume(apis, spec, &refusal, local.as_ref()).await?
        {
            return Ok(Some(refusal));
        }
    }
    if progress.is_blocked() {
        return Ok(None);
    }

    if let Some(source) = &local
        && let Ok(source_spec) = effective_spec(source, false).map(|effective| effective.spec)
        && source_spec.has_pods()
        && Role::of(source) != Role::Retired
    {
        // Without this condition, removing the source from the spec would look like a finished move.
        if view
            .status()
            .and_then(|status| find(status, Kind::BootstrappedWithExistingCluster))
            .is_none()
        {
            writer.write_status(desired, observer, progress).await?;
        }
        if !announce(apis, spec, source, &source_spec).await? {
            let ObjectKey { namespace, name } = ObjectKey::of(&source.metadata);
            return Ok(Some(Refusal::NotPrepared(format!("{namespace}/{name}"))));
        }
    }

    writer.stage(StateChange::Revisions(revisions));
    delete_retired_leases(apis, &observer.latest().objects.leases).await?;
    // The condition must exist before any pod does, because it prevents removing the source from the spec.
    writer.write_status(desired, observer, progress).await?;
    Ok(None)
}

/// Checks `spec.auth` and the managed CAs against the source. The outer error is that of a request.
async fn check_credentials(
    apis: &Apis,
    spec: &Spec,
    source: Option<&Etcd>,
) -> Result<Result<(), Refusal>, ApiError> {
    if let Some(source) = source
        && spec.managed_tls.is_some()
        && source.spec.has_managed_tls()
        && let Ok(effective) = effective_spec(source, false)
        && !has_cas_of_source(apis, spec, &effective.spec).await?
    {
        let secret = ManagedSecret::ca_name(&spec.identity.name);
        return Ok(Err(Refusal::CaDiffers(secret)));
    }
    Ok(join::check_credentials(spec, source))
}

/// Returns whether the members start from their PVCs in spite of a refusal.
async fn may_resume(
    apis: &Apis,
    spec: &Spec,
    refusal: &Refusal,
    source: Option<&Etcd>,
) -> Result<bool, ApiError> {
    Ok(refusal.allows_resuming(source.map(Role::of)) && has_pvcs(apis, spec).await?)
}

fn has_passed_check(view: &EtcdView<'_>) -> bool {
    let has_joined = view
        .status()
        .is_some_and(|status| status.bootstrap_with_existing_cluster.is_some());
    has_joined || view.stateful_set().is_some() || !view.revisions.is_empty()
}

async fn has_pvcs(apis: &Apis, spec: &Spec) -> Result<bool, ApiError> {
    for name in (0..spec.replicas).filter_map(|ordinal| spec.pvc(ordinal)) {
        if apis.pvc(&spec.identity.namespace, &name).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
