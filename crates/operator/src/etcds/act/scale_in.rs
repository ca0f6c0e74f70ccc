//! Removes a member from etcd, marks its Lease, and deletes its objects.

use std::collections::BTreeMap;

use druid_api::MAX_MEMBERS;
use druid_etcd::observe::Members;
use druid_operator_core::etcds::departed::{departed_members, has_left};
use druid_sidecar_core::lease::Membership;
use druid_upgrade::etcd::cluster::Listed;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use super::volumes::delete_pvc;
use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::observe::objects::is_leaving;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::state::StoredGrant;
use crate::object_key::ObjectKey;
use crate::relay::MemberClient;
use crate::request::ApiError;

/// The result of [`mark_as_leaving`].
pub(crate) enum LeaveMark {
    New,
    /// The Lease was already marked, or the member has none in this Etcd.
    Unchanged,
    /// The member's Lease was deleted. The sync must recreate it before it can be marked.
    LeaseMissing,
}

/// Marks the Lease of a member that is about to be removed. Its sidecar then takes it out of the client Service, and does not
/// add it to the cluster again.
pub(crate) async fn mark_as_leaving(
    apis: &Apis,
    view: &EtcdView<'_>,
    member: &Listed,
) -> Result<LeaveMark, ApiError> {
    let leases = apis.leases(view.key).await?;
    let needs_lease = view.desired.after_scale_in.is_some()
        && view.spec().members().any(|name| name == member.name.0);
    match leases
        .iter()
        .find(|lease| lease.name_any() == member.name.0)
    {
        Some(lease) if !is_leaving(lease) => {
            mark(apis, view.key, lease, Membership::Leaves).await?;
            Ok(LeaveMark::New)
        }
        None if needs_lease => Ok(LeaveMark::LeaseMissing),
        Some(_) | None => Ok(LeaveMark::Unchanged),
    }
}

/// The result of one attempt to remove a member.
pub(crate) enum Removal {
    /// The next reconcile confirms the removal in the member list.
    Accepted,
    /// etcd rejects a removal shortly after members have connected, so a retry can succeed.
    Failed,
}

/// Removes a member from etcd through the first of `clients`. [`mark_as_leaving`] must come first.
pub(crate) async fn remove_member(
    context: &Context,
    view: &EtcdView<'_>,
    member: &Listed,
    clients: &Members<MemberClient>,
    grant: &StoredGrant,
) -> Removal {
    let Some((through, client)) = clients.first() else {
        return Removal::Failed;
    };
    tracing::info!(
        namespace = view.key.namespace,
        name = view.key.name,
        member = member.name.0,
        id = %member.id,
        %through,
        "removing member"
    );
    match context.network.remove(client, member.id, grant).await {
        Ok(()) => Removal::Accepted,
        Err(error) => {
            tracing::warn!(%error, "member removal failed");
            Removal::Failed
        }
    }
}

/// Records in their Leases that the surplus members have left etcd. Returns whether their pods may be deleted now.
pub(crate) async fn mark_removed_members(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<bool, ApiError> {
    let mut leases = member_leases(apis, view).await?;
    let surplus = leases.split_off(&view.desired.final_spec().replicas);
    mark_as_left(apis, view, &surplus.values().collect::<Vec<_>>()).await
}

/// Like [`mark_removed_members`], for the externally managed members whose addresses have left the spec.
pub(crate) async fn mark_departed_members(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<(), ApiError> {
    let leases = apis.leases(view.key).await?;
    mark_as_left(apis, view, &departed_members(view.spec(), &leases)).await?;
    Ok(())
}

async fn mark_as_left(
    apis: &Apis,
    view: &EtcdView<'_>,
    surplus: &[&Lease],
) -> Result<bool, ApiError> {
    // If the scale-in was briefly reverted, a member with an unmarked Lease may be about to rejoin. The member list is
    // conclusive only if it was read after the mark.
    let unmarked: Vec<_> = surplus.iter().filter(|lease| !is_leaving(lease)).collect();
    if !unmarked.is_empty() {
        for lease in unmarked {
            mark(apis, view.key, lease, Membership::Leaves).await?;
        }
        return Ok(false);
    }

    // A cluster without pods is counted by its Leases, so they must record the removal before the pods are deleted.
    for lease in surplus {
        if !has_left(lease) {
            mark(apis, view.key, lease, Membership::Left).await?;
        }
    }
    Ok(true)
}

/// Deletes the objects of removed members, and unmarks the members that the spec has again. Returns whether any Lease
/// was still marked.
pub(crate) async fn clean_up_marked_members(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<bool, ApiError> {
    let mut marked = member_leases(apis, view).await?;
    marked.retain(|_, lease| is_leaving(lease));

    for (&ordinal, lease) in &marked {
        // The StatefulSet would recreate a pod whose ordinal is below its replica count.
        let is_pod_gone =
            ordinal >= view.observed.objects.replicas() && view.pod(ordinal).is_none();
        if ordinal < view.spec().replicas {
            mark(apis, view.key, lease, Membership::Stays).await?;
        } else if is_pod_gone {
            delete_member_objects(apis, view, ordinal, lease).await?;
        }
    }
    Ok(!marked.is_empty())
}

/// Deletes the Leases of externally managed members that have left the cluster. The Role must no longer list them: a sidecar
/// that may not read its Lease waits, but one that finds none would join again.
pub(crate) async fn delete_departed_leases(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<(), ApiError> {
    for lease in departed_members(view.spec(), &view.observed.objects.leases) {
        if has_left(lease) {
            apis.delete(lease).await?;
        }
    }
    Ok(())
}

/// Deletes the PVC if the retention policy says so. The Lease comes last, because its mark is what makes the next
/// reconcile resume an interrupted cleanup.
async fn delete_member_objects(
    apis: &Apis,
    view: &EtcdView<'_>,
    ordinal: u16,
    lease: &Lease,
) -> Result<(), ApiError> {
    if view.spec().deletes_volumes
        && let Some(name) = view.observed.objects.pvc_of(&view.spec().pod(ordinal))
        && let Some(pvc) = apis.pvc(&view.key.namespace, &name).await?
    {
        match delete_pvc(apis, &view.key.namespace, &pvc, lease).await {
            // The permission is optional, and Gardener's role lacks it. An error would block every later step.
            Err(error) if error.status() == Some(403) => {
                let note =
                    format!("PVC {name} of a removed member was kept; delete it manually: {error}");
                apis.warn(view.etcd, "Scale", "VolumeNotDeleted", &note)
                    .await;
            }
            deleted => deleted?,
        }
    }
    apis.delete(lease).await
}

/// Fails with a conflict if the Lease has changed since it was read.
async fn mark(
    apis: &Apis,
    etcd: &ObjectKey,
    lease: &Lease,
    membership: Membership,
) -> Result<(), ApiError> {
    let patch = membership.patch(lease.metadata.resource_version.as_deref());
    let kind = ApiResource::erase::<Lease>(&());
    apis.change(&etcd.namespace, &kind, &lease.name_any(), &patch)
        .await
}

/// Lists the member Leases again, by ordinal. A mark requires the current resource version, which each heartbeat changes,
/// and earlier actions of this reconcile may have written marks.
pub(crate) async fn member_leases(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<BTreeMap<u16, Lease>, ApiError> {
    let mut by_ordinal = BTreeMap::new();
    for lease in apis.leases(view.key).await? {
        let name = lease.name_any();
        if let Some(ordinal) = (0..MAX_MEMBERS).find(|ordinal| view.spec().member(*ordinal) == name)
        {
            by_ordinal.insert(ordinal, lease);
        }
    }
    Ok(by_ordinal)
}
