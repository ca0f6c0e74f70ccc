//! Creates or deletes the `NetworkPolicy` of an Etcd, as the operator's configuration requires.

use druid_operator_core::etcds::sharing::marks::Marks;
use druid_operator_core::render::{
    NetworkPolicies, detach, is_owned_by, network_policy, network_policy_name,
};
use druid_operator_core::status::operation::Component;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ApiResource;

use super::children::{Child, child};
use crate::etcds::apis::Apis;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// Returns the policy to apply, if policies are enabled and the Etcd has pods.
pub(crate) async fn desired_policy(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Option<Child>, ReconcileError> {
    let spec = view.spec();
    let NetworkPolicies::Enabled(allowed) = &view.settings.network_policies else {
        return Ok(None);
    };
    if !spec.has_pods() {
        return Ok(None);
    }

    let policy = if view.role().is_shared() {
        // The join step may have deleted the Leases of an earlier move since the observation.
        let leases = apis.leases(view.key).await?;
        let target = Marks::of(spec, &leases).target();
        let mut policy = network_policy(spec, allowed, target.as_ref());
        detach(&mut policy.metadata);
        policy
    } else {
        network_policy(spec, allowed, None)
    };
    Ok(Some(child(Component::NetworkPolicy, &policy)?))
}

/// Deletes the policy after policies were disabled. It would otherwise keep blocking peers.
pub(crate) async fn delete_disabled_policy(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<(), ApiError> {
    if view.settings.network_policies != NetworkPolicies::Disabled {
        return Ok(());
    }

    let etcd = &view.spec().identity;
    let kind = ApiResource::erase::<NetworkPolicy>(&());
    let name = network_policy_name(etcd);
    match apis.child(&etcd.namespace, &kind, &name).await? {
        Some(policy) if is_owned_by(&policy.metadata, &etcd.uid) => {
            let deleted = apis.delete_child(&etcd.namespace, &kind, &policy);
            deleted.await
        }
        Some(_) | None => Ok(()),
    }
}
