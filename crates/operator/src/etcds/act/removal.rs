//! Deletes an Etcd: first the objects that it owns, then its finalizer. PVCs are kept, because they hold the data.

use druid_api::{Etcd, names};
use druid_operator_core::etcds::sharing::{Role, Stop, marks, stop};
use druid_operator_core::etcds::{effective_spec, state};
use druid_operator_core::render::{is_owned_by, owner_labels};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ApiResource, ListParams, ObjectMeta, PostParams};

use super::children::kinds;
use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::finalizers;
use crate::object_key::ObjectKey;
use crate::request::{ApiError, ignore_not_found, with_timeout};

/// With this finalizer, Kubernetes keeps the dependents of a deleted object.
const ORPHAN: &str = "orphan";

/// Decides when the pods of a deleted Etcd may stop. If its members must first leave a shared cluster, scales the spec
/// in `etcd` to zero.
pub(crate) async fn prepare_deletion(
    apis: &Apis,
    key: &ObjectKey,
    etcd: &mut Etcd,
    auto_reconcile: bool,
) -> Result<Stop, ApiError> {
    let has = |finalizer| finalizers::has(&etcd.metadata, finalizer);
    if !Role::of(etcd).is_shared() || !has(names::FINALIZER) || has(ORPHAN) {
        return Ok(Stop::Now);
    }
    let replicas = apis
        .stateful_set(key)
        .await?
        .and_then(|it| it.spec?.replicas);
    // The latest spec may be invalid or unapproved, and need not describe the running members.
    let mut restored = etcd.clone();
    state::restore(&mut restored, apis.state_config_map(key).await?.as_ref());
    let (Ok(effective), Some(1..)) = (effective_spec(&restored, auto_reconcile), replicas) else {
        return Ok(Stop::Now);
    };
    if apis.pods(key).await?.is_empty() && is_namespace_terminating(apis, key).await {
        return Ok(Stop::Now);
    }
    let when = stop(&effective.etcd);
    if when == Stop::AfterLeaving {
        etcd.spec = effective.etcd.spec;
        etcd.spec.replicas.0 = 0;
        // These lists are invalid if they name a member beyond `replicas`.
        (
            etcd.spec.etcd.additional_advertised_urls,
            etcd.spec.etcd.additional_advertise_peer_urls,
        ) = (None, None);
    }
    Ok(when)
}

/// In a terminating namespace no pod returns, while the webhook keeps the StatefulSet. The operator may not read
/// Namespaces, so it finds out with a dry run.
async fn is_namespace_terminating(apis: &Apis, key: &ObjectKey) -> bool {
    let api = Api::<ConfigMap>::namespaced(apis.client.clone(), &key.namespace);
    let metadata = ObjectMeta {
        name: Some(state::config_map_name(&key.name)),
        ..ObjectMeta::default()
    };
    let (params, probe) = (
        PostParams {
            dry_run: true,
            field_manager: None,
        },
        ConfigMap {
            metadata,
            ..ConfigMap::default()
        },
    );
    let created = with_timeout("create a ConfigMap", api.create(&params, &probe)).await;
    created.is_err_and(|error| error.is_namespace_terminating())
}

/// Deletes the Etcd's objects, unless they are to be orphaned. Returns `true` once the operator's finalizer is removed.
pub(crate) async fn remove(
    context: &Context,
    key: &ObjectKey,
    metadata: &ObjectMeta,
) -> Result<bool, ApiError> {
    let apis = &context.apis;
    if !finalizers::has(metadata, names::FINALIZER) {
        return Ok(true);
    }

    let orphans = finalizers::has(metadata, ORPHAN);
    let uid = metadata.uid.as_deref().unwrap_or_default();
    if !orphans && remove_children(context, key, uid).await? > 0 {
        return Ok(false);
    }

    let kind = ApiResource::erase::<Etcd>(&());
    let patch = finalizers::removal(metadata, names::FINALIZER);
    let changed = apis.change(&key.namespace, &kind, &key.name, &patch);
    ignore_not_found(changed.await).map(|()| true)
}

/// Deletes the objects that the Etcd owns. Returns how many still existed.
async fn remove_children(context: &Context, key: &ObjectKey, uid: &str) -> Result<usize, ApiError> {
    let apis = &context.apis;
    let labels = owner_labels(&key.name);
    let labels: Vec<_> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let params = ListParams::default().labels(&labels.join(","));
    let mut left = 0;
    for kind in kinds(&context.settings.network_policies) {
        let api: Api<kube::api::DynamicObject> =
            Api::namespaced_with(apis.client.clone(), &key.namespace, &kind);
        let found = with_timeout("list objects", api.list(&params)).await?;
        for object in found.items {
            // The Leases of a retired source stay, so that the same Etcd does not start if GitOps recreates it.
            if !is_owned_by(&object.metadata, uid) || marks::is_retired(&object.metadata) {
                continue;
            }
            left += 1;
            if object.metadata.deletion_timestamp.is_none() {
                apis.delete_child(&key.namespace, &kind, &object).await?;
            }
        }
    }
    Ok(left)
}
