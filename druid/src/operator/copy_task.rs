//! The controller of `EtcdCopyBackupsTask`s: watches tasks and their Jobs, lets
//! `druid_core::operator::copy_task` decide, and does that. See `reconcile.rs`.

mod reconcile;
#[cfg(test)]
mod tests;
mod watches;

use std::num::NonZeroU32;
use std::sync::Arc;

use druid_core::api::EtcdCopyBackupsTask;
use druid_core::operator::render::{HostPaths, Images};
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::Client;
use kube::core::DeserializeGuard;

use super::events::EventRecorder;
use super::store::Namespaces;
use super::workqueue;

/// Who reports, as etcd-druid names itself.
const CONTROLLER: &str = "etcdcopybackupstask-controller";

/// A task, or what cannot be read as one: it must not hide the others.
type Object = DeserializeGuard<EtcdCopyBackupsTask>;

/// How the controller runs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How many tasks are reconciled at once: `controllers.etcdCopyBackupsTask.concurrentSyncs`.
    pub(crate) workers: NonZeroU32,
    /// What Jobs run.
    pub(crate) images: Images,
    /// Registry credentials for all pods.
    pub(crate) image_pull_secrets: Vec<LocalObjectReference>,
    /// Where tasks are worked on.
    pub(crate) namespaces: Namespaces,
    /// Where on nodes Local stores may be.
    pub(crate) host_paths: HostPaths,
    /// Who reports, in Events: the name of the pod.
    pub(crate) instance: Option<String>,
}

/// What every reconcile has in common.
struct Context {
    client: Client,
    reports: EventRecorder,
    images: Images,
    image_pull_secrets: Vec<LocalObjectReference>,
    host_paths: HostPaths,
}

/// Runs until `shutdown` is. A Job that runs then is followed by whoever runs next.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (queue, changes) = workqueue::channel();
    watches::start_watches(&client, &settings.namespaces, &queue);
    let most = usize::try_from(settings.workers.get()).unwrap_or(usize::MAX);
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
    // Whoever tells may be gone only at the end.
    tokio::select! {
        () = workqueue::run(changes, most, |_| workqueue::Urgency::Routine, reconcile) => {}
        () = shutdown => {}
    }
    drop(queue);
}
