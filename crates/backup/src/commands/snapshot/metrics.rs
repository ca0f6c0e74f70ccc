//! Serves the backup metrics of `druid snapshot`, with the names that the sidecar uses.

use std::sync::Arc;

use druid_backup_core::snapshotter::SnapshotterState;
use druid_common::web::serve::{self, ServerResponse, Service};
use druid_sidecar_core::metrics::Gauge;
use druid_util::routes::{Access, Listener};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::metrics::health::BackupHealth;
use crate::metrics::{CONTENT_TYPE, SharedMetrics, snapshots};
use crate::snapshots::SnapshotterHandle;

struct MetricsService {
    metrics: SharedMetrics,
    state: watch::Receiver<SnapshotterState>,
}

impl Service for MetricsService {
    fn access(path: &str) -> Option<Access> {
        Listener::Snapshot.access(path)
    }

    async fn answer(&self, _request: Request<Incoming>) -> ServerResponse {
        let health = BackupHealth::from_state(&self.state);
        self.metrics.with(|metrics| health.record(metrics));
        serve::reply(StatusCode::OK, CONTENT_TYPE, self.metrics.text())
    }
}

/// Serves until the process exits. The snapshotter must still be idle, or the metrics would miss its first snapshot.
pub(super) fn start(listener: TcpListener, snapshotter: &SnapshotterHandle) {
    let metrics = SharedMetrics::new([]);
    // The command does not follow the membership, and a value of 0 would be false.
    metrics.with(|metrics| {
        metrics.omit(Gauge::ClusterSize);
        metrics.omit(Gauge::IsLearner);
    });
    tokio::spawn(snapshots::count(
        metrics.clone(),
        snapshotter.notices(),
        snapshotter.state(),
    ));

    let state = snapshotter.state();
    let service = Arc::new(MetricsService { metrics, state });
    tokio::spawn(async move {
        let (_never_stops, stop) = watch::channel(false);
        serve::serve(listener, None, service, stop).await;
    });
}
