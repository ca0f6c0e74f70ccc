//! Deletes an Etcd: first the objects that it owns, then its finalizer. PVCs are kept, because they hold the data.

use druid_core::api::{Etcd, names};
use druid_core::operator::render::{Spec, owner_labels};
use druid_core::operator::status::operation::{Operation, OperationKind, Outcome};
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, ListParams, ObjectMeta};
use serde_json::json;

use super::apis::Apis;
use super::children::kinds;
use crate::clock::now;
use crate::operator::object_key::ObjectKey;
use crate::operator::request::{ApiError, ignore_not_found, with_timeout};

/// With this finalizer, Kubernetes keeps the dependents of a deleted object.
const ORPHAN: &str = "orphan";

/// With this finalizer, Kubernetes deletes all dependents at once.
const FOREGROUND: &str = "foregroundDeletion";

/// Returns whether the members must first leave a cluster that they have joined, which would otherwise lose quorum.
pub(super) async fn must_leave_source_first(
    apis: &Apis,
    key: &ObjectKey,
    etcd: &Etcd,
) -> Result<bool, ApiError> {
    let has = |finalizer| etcd.finalizers().iter().any(|it| it == finalizer);
    let shares = Spec::parse(etcd).is_ok_and(|it| !it.source.kept.is_empty());
    if !shares || !has(names::FINALIZER) || has(ORPHAN) || has(FOREGROUND) {
        return Ok(false);
    }
    let set = apis.stateful_set(key).await?;
    Ok(set
        .and_then(|it| it.spec?.replicas)
        .is_some_and(|it| it > 0))
}

/// Deletes the Etcd's objects, unless they are to be orphaned. `etcd` is `None` if it cannot be parsed. Returns `true`
/// once the operator's finalizer is removed.
pub(super) async fn remove(
    apis: &Apis,
    key: &ObjectKey,
    metadata: &ObjectMeta,
    etcd: Option<&Etcd>,
) -> Result<bool, ApiError> {
    let finalizers = metadata.finalizers.clone().unwrap_or_default();
    if !finalizers.iter().any(|it| it == names::FINALIZER) {
        return Ok(true);
    }
    let orphans = finalizers.iter().any(|it| it == ORPHAN);
    let uid = metadata.uid.as_deref().unwrap_or_default();
    if !orphans && remove_children(apis, key, uid).await? > 0 {
        if let Some(etcd) = etcd {
            let mut status = etcd.status.clone().unwrap_or_default();
            let operation = Operation {
                kind: OperationKind::Delete,
                outcome: Outcome::Processing(None),
            };
            operation.apply(&mut status, uid, now());
            if etcd.status.as_ref() != Some(&status) {
                apis.write_status(etcd, &status).await?;
            }
        }
        return Ok(false);
    }
    let rest: Vec<_> = finalizers
        .into_iter()
        .filter(|it| it != names::FINALIZER)
        .collect();
    let kind = ApiResource::erase::<Etcd>(&());
    let patch = json!({ "metadata": {
        "resourceVersion": metadata.resource_version, "finalizers": rest,
    } });
    let changed = apis.change(&key.namespace, &kind, &key.name, &patch);
    ignore_not_found(changed.await).map(|()| true)
}

/// Deletes the objects that the Etcd owns. Returns how many still existed.
async fn remove_children(apis: &Apis, key: &ObjectKey, uid: &str) -> Result<usize, ApiError> {
    let labels = owner_labels(&key.name);
    let labels: Vec<_> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let params = ListParams::default().labels(&labels.join(","));
    let mut left = 0;
    for (_, kind) in kinds() {
        let api: Api<kube::api::DynamicObject> =
            Api::namespaced_with(apis.client.clone(), &key.namespace, &kind);
        let found = with_timeout("list objects", api.list(&params)).await?;
        for object in found.items {
            let ours = object.owner_references().iter().any(|it| it.uid == uid);
            if !ours {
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
