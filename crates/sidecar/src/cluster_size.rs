//! Keeps the metric `etcdbr_cluster_size` current.

use std::sync::Arc;
use std::time::Duration;

use druid_backup::metrics::SharedMetrics;
use druid_sidecar_core::metrics::Gauge;

use super::clients::Clients;
use super::mounted_config::Source;

/// Sets `etcdbr_cluster_size` from the mounted configuration at once. The returned task then follows the
/// local member's member list, and keeps the last value while the member does not respond.
pub(super) fn track_cluster_size(
    metrics: SharedMetrics,
    clients: Arc<Clients>,
    source: &Source,
    period: Duration,
) -> impl Future<Output = ()> + use<> {
    let set = move |members: usize| {
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        metrics.with(|it| it.set(Gauge::ClusterSize, f64::from(members)));
    };
    if let Ok(config) = source.member_config() {
        set(config.file.others(&config.name, None).len() + 1);
    }
    async move {
        loop {
            tokio::time::sleep(period).await;
            if let Ok(members) = clients.local().member_list(period).await {
                set(members.len());
            }
        }
    }
}
