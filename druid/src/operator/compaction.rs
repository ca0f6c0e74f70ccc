//! The controller of snapshot compaction: watches the Leases of snapshots and its Jobs, lets
//! `druid_core::operator::compaction` decide, and does that one thing. See `reconcile.rs`.
//!
//! What a watch reports costs no request but one for the Etcd. Before anything is done, all of it is asked for
//! again. An Etcd without a new snapshot is not reconciled.

mod reconcile;
mod snapshot_requests;
#[cfg(test)]
pub(super) mod tests;
mod watches;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use druid_core::operator::compaction::{CompactionMetrics, Limits};
use druid_core::operator::config::Compaction;
use druid_core::operator::render::HostPaths;
use kube::Client;

use super::etcds::Apis;
use super::leading::Sidecars;
use super::store::Namespaces;
use super::workqueue;
use snapshot_requests::{AbortGuard, SnapshotRequests};
use watches::Watches;

/// Who reports, as etcd-druid names itself.
const CONTROLLER: &str = "compaction-controller";

/// How the controller runs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// As the operator is configured.
    pub(crate) config: Compaction,
    /// How patient it is.
    pub(crate) limits: Limits,
    /// Where Etcds are worked on.
    pub(crate) namespaces: Namespaces,
    /// Where on nodes Local stores may be.
    pub(crate) host_paths: HostPaths,
    /// Who reports, in Events: the name of the pod.
    pub(crate) instance: Option<String>,
    pub(crate) sidecars: Sidecars,
    /// Counts for `/metrics`.
    pub(crate) metrics: Counts,
}

/// Numbers that are counted here and shown elsewhere. Cheap to clone.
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

/// What every reconcile has in common.
struct Context {
    apis: Apis,
    settings: Settings,
    watches: Watches,
    snapshot_requests: Arc<SnapshotRequests>,
    _ending: AbortGuard,
}

/// Runs until `shutdown` is. A Job that runs then is followed by whoever runs next.
pub(crate) async fn run(
    client: Client,
    settings: Settings,
    shutdown: impl Future<Output = ()> + Send,
) {
    let (queue, changes) = workqueue::channel();
    let snapshot_requests = Arc::new(SnapshotRequests::new(queue.clone()));
    let most = usize::try_from(settings.config.workers.get()).unwrap_or(usize::MAX);
    let context = Arc::new(Context {
        watches: Watches::listen(&client, &settings.namespaces, &queue),
        apis: Apis::new(client, CONTROLLER, settings.instance.clone()),
        settings,
        _ending: AbortGuard(Arc::clone(&snapshot_requests)),
        snapshot_requests,
    });
    let reconcile = |key, _| {
        let context = Arc::clone(&context);
        async move { Box::pin(reconcile::reconcile(&context, &key)).await }
    };
    tokio::select! {
        () = workqueue::run(changes, most, |_| workqueue::Urgency::Routine, reconcile) => {}
        () = shutdown => {}
    }
}
