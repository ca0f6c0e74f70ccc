//! Keeps both Etcds of a move informed: a target announces itself on the Leases of a local source, and every Etcd
//! assesses its own role. [`druid_operator_core::etcds::sharing`] decides.

use druid_api::conditions::{Kind, find};
use druid_api::{Etcd, MAX_MEMBERS, names};
use druid_operator_core::etcds::join::{Refusal, may_announce};
use druid_operator_core::etcds::sharing::marks::{self, Marks};
use druid_operator_core::etcds::sharing::{OwnMembers, Role, Sharing, SharingInputs, TargetState};
use druid_operator_core::etcds::{effective_spec, ready};
use druid_upgrade::etcd::cluster::Answered;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::{ApiResource, ListParams};
use kube::core::DeserializeGuard;
use serde_json::Value;

use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::report::status::write_status;
use crate::object_key::ObjectKey;
use crate::request::{ApiError, with_timeout};
use crate::store::api;

/// Assesses the Etcd's role, and updates its Leases.
pub(crate) async fn assess_sharing(
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<Option<Sharing>, ApiError> {
    let (spec, survey) = (&view.desired.spec, &view.observed.survey.etcd);
    if !spec.has_pods() {
        return Ok(None);
    }
    let (before, marks) = (view.role(), Marks::of(spec, leases));
    let listed = match &survey.membership {
        Answered::Known(listed) => {
            let voters = listed
                .iter()
                .filter(|it| !it.learner)
                .map(|it| it.name.0.clone());
            Some(
                voters
                    .filter(|name| {
                        !name.is_empty() && (0..MAX_MEMBERS).all(|it| spec.member(it) != *name)
                    })
                    .collect(),
            )
        }
        Answered::Unknown(_) => None,
    };
    let own = if listed.is_some() || view.pods().any(ready) {
        OwnMembers::Serving
    } else if survey.answers().next().is_some() {
        OwnMembers::WithoutQuorum
    } else {
        OwnMembers::Stopped
    };
    let inputs = SharingInputs {
        before,
        source: &spec.source,
        own,
        listed,
        reported: marks.reported(),
        announced: marks.announced(),
        target: target_state(view, &marks).await?,
        is_marked_retired: marks.is_retired() || marks::is_retired(&view.desired.etcd.metadata),
    };
    let sharing = inputs.assess();
    patch_leases(view, &view.key.namespace, marks.patches_for(sharing.role)).await?;
    Ok(Some(sharing))
}

async fn target_state(view: &EtcdView<'_>, marks: &Marks<'_>) -> Result<TargetState, ApiError> {
    let watched = view.context.namespaces.watched();
    let is_watched = |namespace: &str| watched.iter().any(|it| it.is_none_or(|it| it == namespace));
    let Some(target) = marks.target().filter(|it| is_watched(&it.namespace)) else {
        return Ok(TargetState::Absent);
    };
    let key = ObjectKey {
        namespace: target.namespace,
        name: target.name,
    };
    let found = view.apis.etcd(&key).await?;
    Ok(match found.as_ref().map(|it| &it.0) {
        None => TargetState::Absent,
        Some(Ok(etcd)) => TargetState::of(etcd, &target.uid),
        Some(Err(_)) => TargetState::Joining,
    })
}

/// Returns the Etcd whose cluster this Etcd joins, if this operator manages it.
pub(crate) async fn local_source(view: &EtcdView<'_>) -> Result<Option<Etcd>, ApiError> {
    let mut namespaces = vec![Some(view.key.namespace.as_str())];
    if view
        .desired
        .etcd
        .annotations()
        .contains_key(names::MOVED_FROM)
    {
        namespaces.extend(view.context.namespaces.watched());
    }
    for namespace in namespaces {
        let etcds = api::<DeserializeGuard<Etcd>>(&view.apis.client, namespace);
        let listed = with_timeout("list the Etcds", etcds.list(&ListParams::default())).await?;
        let found = listed
            .items
            .into_iter()
            .filter_map(|it| it.0.ok())
            .find(|it| may_announce(&view.desired.etcd, it));
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Marks the source's Leases. Refuses the join until the source's own reconcile has protected its objects.
pub(crate) async fn announce(
    view: &mut EtcdView<'_>,
    source: &Etcd,
    progress: &Progress,
) -> Result<Result<(), Refusal>, ReconcileError> {
    let (key, role) = (ObjectKey::of(&source.metadata), Role::of(source));
    let of_source = effective_spec(source, false).ok().map(|it| it.spec);
    let Some(spec) = of_source.filter(|it| it.has_pods() && role != Role::Retired) else {
        return Ok(Ok(()));
    };
    // Without this condition, removing the source from the spec would look like a finished move.
    if view
        .status()
        .is_none_or(|it| find(it, Kind::BootstrappedWithExistingCluster).is_none())
    {
        write_status(view, progress).await?;
    }
    let refusal = Refusal::NotPrepared(format!("{}/{}", key.namespace, key.name));
    let leases = view.apis.leases(&key).await?;
    let Some(patches) = Marks::of(&spec, &leases).announcement(&view.desired.spec) else {
        return Ok(Err(refusal));
    };
    patch_leases(view, &key.namespace, patches).await?;
    // The budget is the last object that the source applies.
    let budget = view.apis.disruption_budget(&key).await?;
    let is_applied =
        spec.suspended || budget.is_some_and(|it| it.annotations().contains_key(names::OWNER_UID));
    Ok((role == Role::Source && is_applied)
        .then_some(())
        .ok_or(refusal))
}

/// Deletes the Leases that a retired Etcd of the same name has left behind, so that a cluster can move back.
pub(crate) async fn delete_retired_leases(view: &EtcdView<'_>) -> Result<(), ApiError> {
    for lease in view.leases().await? {
        if marks::is_retired(&lease.metadata) {
            view.apis.delete(&lease).await?;
        }
    }
    Ok(())
}

async fn patch_leases(
    view: &EtcdView<'_>,
    namespace: &str,
    patches: Vec<(&Lease, Value)>,
) -> Result<(), ApiError> {
    let kind = ApiResource::erase::<Lease>(&());
    for (lease, patch) in patches {
        view.apis
            .change(namespace, &kind, &lease.name_any(), &patch)
            .await?;
    }
    Ok(())
}
