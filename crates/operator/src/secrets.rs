//! The controller of Secret finalizers. It reconciles an entire namespace from live state when an Etcd's Secret
//! references change, or when a Secret's finalizer does not match the references.

#[cfg(test)]
mod tests;
mod watches;

use std::num::NonZeroU32;

use druid_api::Etcd;
use druid_operator_core::secrets::{Change, Secret as SecretMetadata, changes};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::core::DeserializeGuard;
use kube::{Client, ResourceExt as _};

use super::finalizers;
use super::request::{ApiError, ignore_not_found, with_timeout};
use super::store::Namespaces;
use super::workqueue::{self, Next};

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How many namespaces are reconciled at once: `controllers.secret.concurrentSyncs`.
    pub(crate) workers: NonZeroU32,
    pub(crate) namespaces: Namespaces,
}

/// Runs the controller until `shutdown` completes. Its watch also sends the Etcds of a changed Secret to `etcd_queue`.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    etcd_queue: workqueue::Sender,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (queue, changes) = workqueue::channel();
    for namespace in settings.namespaces.watched() {
        watches::start_watches(&client, namespace, &queue, etcd_queue.clone());
    }
    let workers = usize::try_from(settings.workers.get()).unwrap_or(usize::MAX);
    let reconcile = |key: super::object_key::ObjectKey, _| {
        let client = client.clone();
        async move {
            match reconcile_namespace(&client, &key.namespace).await {
                Ok(()) => Next::AwaitChange,
                Err(error) => {
                    let namespace = key.namespace;
                    tracing::warn!(%error, namespace, "Secret finalizer reconcile failed");
                    Next::Failed
                }
            }
        }
    };
    // The sender must stay alive until shutdown to keep the queue open.
    tokio::select! {
        () = workqueue::run(changes, workers, |_| workqueue::Urgency::Routine, reconcile) => {}
        () = shutdown => {}
    }
    drop(queue);
}

/// Updates the finalizers in one namespace. Only the metadata of Secrets is read.
async fn reconcile_namespace(client: &Client, namespace: &str) -> Result<(), ApiError> {
    let etcds: Api<DeserializeGuard<Etcd>> = Api::namespaced(client.clone(), namespace);
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let all = ListParams::default();
    // List the Secrets first, so that the references are at least as recent as the Secrets.
    let found = with_timeout("list the Secrets", secrets.list_metadata(&all)).await?;
    let referring = with_timeout("list the Etcds", etcds.list(&all)).await?;
    let seen: Vec<SecretMetadata> = found
        .items
        .iter()
        .map(|it| SecretMetadata {
            name: it.name_any(),
            finalizers: it.finalizers().to_vec(),
            deleting: it.metadata.deletion_timestamp.is_some(),
        })
        .collect();
    for change in changes(referring.items.iter().map(|it| it.0.as_ref().ok()), &seen) {
        let version = found.items.iter().find(|it| it.name_any() == change.name);
        let version = version.and_then(kube::ResourceExt::resource_version);
        write(&secrets, &change, version).await?;
    }
    Ok(())
}

/// Patches the finalizers, unless the Secret has changed since it was read.
async fn write(
    api: &Api<Secret>,
    change: &Change,
    version: Option<String>,
) -> Result<(), ApiError> {
    let patch = finalizers::replacement(version.as_deref(), &change.finalizers);
    let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
    let written = api.patch_metadata(&change.name, &params, &patch);
    let written = with_timeout("write the finalizers of a Secret", written).await;
    ignore_not_found(written.map(drop))
}
