//! The `EtcdCopyBackupsTask` controller. It watches tasks and their Jobs, and executes the decisions of
//! `druid_operator_core::copy_task`.

mod reconcile;
#[cfg(test)]
mod tests;
mod watches;

use std::num::NonZeroU32;
use std::sync::Arc;

use druid_api::EtcdCopyBackupsTask;
use druid_operator_core::render::{HostPaths, Images};
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::Client;
use kube::core::DeserializeGuard;

use super::events::EventRecorder;
use super::store::Namespaces;
use super::workqueue;

/// The reporting controller in Events, identical to etcd-druid's.
const CONTROLLER: &str = "etcdcopybackupstask-controller";

/// The guard keeps one malformed task from failing the entire list or watch.
type Object = DeserializeGuard<EtcdCopyBackupsTask>;

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How many tasks are reconciled at once: `controllers.etcdCopyBackupsTask.concurrentSyncs`.
    pub(crate) workers: NonZeroU32,
    /// The images of the copy Jobs.
    pub(crate) images: Images,
    /// Registry credentials for all pods.
    pub(crate) image_pull_secrets: Vec<LocalObjectReference>,
    /// The namespaces to watch.
    pub(crate) namespaces: Namespaces,
    /// The host paths that Local stores may use.
    pub(crate) host_paths: HostPaths,
    /// The reporting instance in Events: the name of the operator's pod.
    pub(crate) instance: Option<String>,
}

/// The state shared by all reconciles.
struct Context {
    client: Client,
    reports: EventRecorder,
    images: Images,
    image_pull_secrets: Vec<LocalObjectReference>,
    host_paths: HostPaths,
}

/// Runs the controller until `shutdown` completes. The next leader picks up running Jobs.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (queue, changes) = workqueue::channel();
    watches::start_watches(&client, &settings.namespaces, &queue);
    let workers = usize::try_from(settings.workers.get()).unwrap_or(usize::MAX);
    let context = Arc::new(Context {
        reports: EventRecorder::new(client.clone(), CONTROLLER, settings.instance),
        images: settings.images,
        image_pull_secrets: settings.image_pull_secrets,
        host_paths: settings.host_paths,
        client,
    });
    let reconcile = |key, _| {
        let context = Arc::clone(&context);
        async move { Box::pin(reconcile::reconcile(&context, &key)).await }
    };
    // The sender must stay alive until shutdown to keep the queue open.
    tokio::select! {
        () = workqueue::run(changes, workers, |_| workqueue::Urgency::Routine, reconcile) => {}
        () = shutdown => {}
    }
    drop(queue);
}
