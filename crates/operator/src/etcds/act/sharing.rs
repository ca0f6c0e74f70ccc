//! Keeps both Etcds of a move informed: a target announces itself on the Leases of a local source, and every Etcd
//! assesses its own role. [`druid_operator_core::etcds::sharing`] decides.

use druid_api::{Etcd, MAX_MEMBERS, names};
use druid_operator_core::etcds::ready;
use druid_operator_core::etcds::sharing::marks::{self, Marks};
use druid_operator_core::etcds::sharing::{OwnMembers, Role, Sharing, SharingInputs, TargetState};
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::Answered;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;
use serde_json::Value;

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Assesses the Etcd's role, and updates its Leases.
pub(crate) async fn assess_sharing(
    apis: &Apis,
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
        target: target_state(apis, view, &marks).await?,
        is_marked_retired: marks.is_retired() || marks::is_retired(&view.etcd.metadata),
    };
    let sharing = inputs.assess();
    patch_leases(apis, &view.key.namespace, marks.patches_for(sharing.role)).await?;
    Ok(Some(sharing))
}

async fn target_state(
    apis: &Apis,
    view: &EtcdView<'_>,
    marks: &Marks<'_>,
) -> Result<TargetState, ApiError> {
    let watched = view.settings.namespaces.watched();
    let is_watched = |namespace: &str| watched.iter().any(|it| it.is_none_or(|it| it == namespace));
    let Some(target) = marks.target().filter(|it| is_watched(&it.namespace)) else {
        return Ok(TargetState::Absent);
    };
    let key = ObjectKey {
        namespace: target.namespace,
        name: target.name,
    };
    let found = apis.etcd(&key).await?;
    Ok(match found.as_ref().map(|it| &it.0) {
        None => TargetState::Absent,
        Some(Ok(etcd)) => TargetState::of(etcd, &target.uid),
        Some(Err(_)) => TargetState::Joining,
    })
}

/// Marks the source's Leases. Returns whether the source's own reconcile has protected its objects.
pub(crate) async fn announce(
    apis: &Apis,
    target: &Spec,
    source: &Etcd,
    source_spec: &Spec,
) -> Result<bool, ApiError> {
    // The observation has only the target's Leases.
    let key = ObjectKey::of(&source.metadata);
    let leases = apis.leases(&key).await?;
    let Some(patches) = Marks::of(source_spec, &leases).announcement(target) else {
        return Ok(false);
    };
    patch_leases(apis, &key.namespace, patches).await?;

    // The budget is the last object that the source applies.
    let budget = apis.disruption_budget(&key).await?;
    let is_applied = source_spec.suspended
        || budget.is_some_and(|budget| budget.annotations().contains_key(names::OWNER_UID));
    Ok(Role::of(source) == Role::Source && is_applied)
}

/// Deletes the Leases that a retired Etcd of the same name has left behind, so that a cluster can move back.
pub(crate) async fn delete_retired_leases(apis: &Apis, leases: &[Lease]) -> Result<(), ApiError> {
    for lease in leases {
        if marks::is_retired(&lease.metadata) {
            apis.delete(lease).await?;
        }
    }
    Ok(())
}

async fn patch_leases(
    apis: &Apis,
    namespace: &str,
    patches: Vec<(&Lease, Value)>,
) -> Result<(), ApiError> {
    let kind = ApiResource::erase::<Lease>(&());
    for (lease, patch) in patches {
        apis.change(namespace, &kind, &lease.name_any(), &patch)
            .await?;
    }
    Ok(())
}
