//! The controller of the finalizers of Secrets. A namespace is reconciled as a whole, live, when an Etcd in
//! it refers to other Secrets than before, or when a watch reports a Secret that concerns one.

#[cfg(test)]
mod tests;
mod watches;

use std::num::NonZeroU32;

use druid_core::api::Etcd;
use druid_core::operator::secrets::{Change, Secret as Seen, changes};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::core::DeserializeGuard;
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::request::{ApiError, gone_is_fine, within};
use super::store::Namespaces;
use super::workqueue::{self, Next};

/// How the controller runs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How many namespaces are reconciled at once: `controllers.secret.concurrentSyncs`.
    pub(crate) workers: NonZeroU32,
    pub(crate) namespaces: Namespaces,
}

/// Runs until `shutdown` is.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (queue, changes) = workqueue::channel();
    for namespace in settings.namespaces.watched() {
        watches::start_watches(&client, namespace, &queue);
    }
    let most = usize::try_from(settings.workers.get()).unwrap_or(usize::MAX);
    let reconcile = |key: super::object_key::ObjectKey, _| {
        let client = client.clone();
        async move {
            match reconcile_namespace(&client, &key.namespace).await {
                Ok(()) => Next::AwaitChange,
                Err(error) => {
                    let namespace = key.namespace;
                    tracing::warn!(%error, namespace, "the finalizers of Secrets are not as they should be");
                    Next::Failed
                }
            }
        }
    };
    // Whoever tells may be gone only at the end.
    tokio::select! {
        () = workqueue::run(changes, most, |_| workqueue::Urgency::Routine, reconcile) => {}
        () = shutdown => {}
    }
    drop(queue);
}

/// Observe, decide, act. Of Secrets only the metadata is read.
async fn reconcile_namespace(client: &Client, namespace: &str) -> Result<(), ApiError> {
    let etcds: Api<DeserializeGuard<Etcd>> = Api::namespaced(client.clone(), namespace);
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let all = ListParams::default();
    // The Secrets first: whoever is referred to by then is seen to be.
    let found = within("list the Secrets", secrets.list_metadata(&all)).await?;
    let referring = within("list the Etcds", etcds.list(&all)).await?;
    let seen: Vec<Seen> = found
        .items
        .iter()
        .map(|it| Seen {
            name: it.name_any(),
            finalizers: it.finalizers().to_vec(),
            leaves: it.metadata.deletion_timestamp.is_some(),
        })
        .collect();
    for change in changes(referring.items.iter().map(|it| it.0.as_ref().ok()), &seen) {
        let version = found.items.iter().find(|it| it.name_any() == change.name);
        let version = version.and_then(kube::ResourceExt::resource_version);
        write(&secrets, &change, version).await?;
    }
    Ok(())
}

/// If the Secret is as it was seen.
async fn write(
    api: &Api<Secret>,
    change: &Change,
    version: Option<String>,
) -> Result<(), ApiError> {
    let patch = json!({ "metadata": {
        "resourceVersion": version,
        "finalizers": change.finalizers,
    } });
    let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
    let written = api.patch_metadata(&change.name, &params, &patch);
    let written = within("write the finalizers of a Secret", written).await;
    gone_is_fine(written.map(drop))
}
