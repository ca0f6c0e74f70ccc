//! Requests a scheduled defragmentation from the operator, which coordinates it with all other work on the members.
//!
//! The sidecar cannot know in advance whether an operator responds: etcd-druid and older versions of druid do not, and
//! the user can switch to them without a restart of the pod.

use std::sync::Arc;
use std::time::Duration;

use druid_core::sidecar::maintenance::{DefragmentRequest, LeaseAnnotation as _};
use tokio::time::{Instant, sleep};

use crate::leases::{DEADLINE, Leases};
use crate::mounted_config::Source;

/// Outlasts a failover of the operator, and its backlog when many Etcds have the same schedule.
const ACCEPT_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct OperatorRequests {
    pub(crate) leases: Arc<Leases>,
    pub(crate) source: Source,
}

impl OperatorRequests {
    /// Publishes the request in the member Lease, and withdraws it unless the operator accepts it in time.
    pub(super) async fn is_accepted(&self, request: DefragmentRequest) -> bool {
        let (Some(api), Ok(config)) = (self.leases.api(), self.source.member_config()) else {
            return false;
        };
        let name = &config.name.0;
        let publish = async |request: Option<DefragmentRequest>| {
            let patched = api
                .patch(name, &DefragmentRequest::patch(request.as_ref()), DEADLINE)
                .await;
            patched
                .inspect_err(
                    |error| tracing::warn!(%error, "writing the defragmentation request failed"),
                )
                .is_ok()
        };
        let (started, mut is_published) = (Instant::now(), false);
        while started.elapsed() < ACCEPT_TIMEOUT {
            if !is_published {
                is_published = publish(Some(request)).await;
            } else if let Ok(lease) = api.lease(name, DEADLINE).await
                && lease["metadata"]["annotations"][DefragmentRequest::NAME].is_null()
            {
                tracing::info!("the operator has accepted the scheduled defragmentation");
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        publish(None).await;
        tracing::info!(
            "no operator has accepted the scheduled defragmentation; the sidecar runs it"
        );
        false
    }
}
