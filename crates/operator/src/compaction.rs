//! The snapshot compaction controller. It watches snapshot Leases and compaction Jobs, and executes the decisions of
//! `druid_operator_core::compaction`.
//!
//! A reconcile first decides on cached state, which costs only the request for the Etcd. Before it acts, it decides
//! again on live state. An Etcd without a new snapshot is not reconciled.

mod reconcile;
mod snapshot_requests;
#[cfg(test)]
pub(super) mod tests;
mod watches;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use druid_operator_core::compaction::{CompactionMetrics, Limits};
use druid_operator_core::config::Compaction;
use druid_operator_core::render::HostPaths;
use kube::Client;

use super::etcds::Apis;
use super::sidecar_client::Sidecars;
use super::store::Namespaces;
use super::workqueue;
use snapshot_requests::{AbortGuard, SnapshotRequests};
use watches::Watches;

/// The reporting controller in Events, identical to etcd-druid's.
const CONTROLLER: &str = "compaction-controller";

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) config: Compaction,
    pub(crate) limits: Limits,
    /// The namespaces to watch.
    pub(crate) namespaces: Namespaces,
    /// The host paths that Local stores may use.
    pub(crate) host_paths: HostPaths,
    /// The reporting instance in Events: the name of the operator's pod.
    pub(crate) instance: Option<String>,
    pub(crate) sidecars: Sidecars,
    pub(crate) metrics: Counts,
}

/// A shared handle to the controller's metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts(Arc<Mutex<CompactionMetrics>>);

impl Counts {
    fn with(&self, count: impl FnOnce(&mut CompactionMetrics)) {
        count(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fmt(f)
    }
}

/// The state shared by all reconciles.
struct Context {
    apis: Apis,
    settings: Settings,
    watches: Watches,
    snapshot_requests: Arc<SnapshotRequests>,
    _abort_guard: AbortGuard,
}

/// Runs the controller until `shutdown` completes. The next leader picks up running Jobs.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (queue, changes) = workqueue::channel();
    let snapshot_requests = Arc::new(SnapshotRequests::new(queue.clone()));
    let workers = usize::try_from(settings.config.workers.get()).unwrap_or(usize::MAX);
    let context = Arc::new(Context {
        watches: Watches::listen(&client, &settings.namespaces, &queue),
        apis: Apis::new(client, CONTROLLER, settings.instance.clone()),
        settings,
        _abort_guard: AbortGuard(Arc::clone(&snapshot_requests)),
        snapshot_requests,
    });
    let reconcile = |key, _| {
        let context = Arc::clone(&context);
        async move { Box::pin(reconcile::reconcile(&context, &key)).await }
    };
    tokio::select! {
        () = workqueue::run(changes, workers, |_| workqueue::Urgency::Routine, reconcile) => {}
        () = shutdown => {}
    }
}
