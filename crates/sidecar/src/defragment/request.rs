//! Requests a scheduled defragmentation from the operator, which coordinates it with all other work on the members.
//!
//! The sidecar cannot know in advance whether an operator responds: etcd-druid and older versions of druid do not, and
//! the user can switch to them without a restart of the pod.

use std::sync::Arc;
use std::time::Duration;

use druid_sidecar_core::maintenance::{DefragmentRequest, LeaseAnnotation as _};
use tokio::time::{Instant, sleep};

use crate::api_server::ApiServer;
use crate::leases::{DEADLINE, Leases};
use crate::mounted_config::Source;

/// Outlasts a failover of the operator, and its backlog when many Etcds have the same schedule.
const ACCEPT_TIMEOUT: Duration = Duration::from_mins(10);
const POLLS: u32 = 60;

#[derive(Debug)]
pub(crate) struct OperatorRequests {
    pub(crate) leases: Arc<Leases>,
    pub(crate) source: Source,
}

impl OperatorRequests {
    pub(super) async fn is_accepted(&self, request: DefragmentRequest) -> bool {
        let (Some(api), Ok(config)) = (self.leases.api(), self.source.member_config()) else {
            return false;
        };
        hand_over(api, &config.name.0, request, ACCEPT_TIMEOUT).await
    }
}

/// Publishes the request in the member Lease, and withdraws it unless the operator accepts it in time. Both sides
/// remove the request conditionally, so only one of them defragments.
pub(crate) async fn hand_over(
    api: &ApiServer,
    name: &str,
    request: DefragmentRequest,
    timeout: Duration,
) -> bool {
    let started = Instant::now();
    while let Err(error) = api
        .patch(name, &DefragmentRequest::patch(Some(&request)), DEADLINE)
        .await
    {
        tracing::warn!(%error, "writing the defragmentation request failed");
        if started.elapsed() > timeout {
            return false;
        }
        sleep(timeout / POLLS).await;
    }
    loop {
        sleep(timeout / POLLS).await;
        let lease = match api.lease(name, DEADLINE).await {
            Ok(lease) => lease,
            Err(error) => {
                tracing::warn!(%error, "reading the defragmentation request failed; retrying");
                continue;
            }
        };
        if lease["metadata"]["annotations"][DefragmentRequest::NAME].is_null() {
            tracing::info!("the operator has accepted the scheduled defragmentation");
            return true;
        }
        let removal = DefragmentRequest::removal(lease["metadata"]["resourceVersion"].as_str());
        if started.elapsed() > timeout && api.patch(name, &removal, DEADLINE).await.is_ok() {
            tracing::info!(
                "no operator has accepted the scheduled defragmentation; the sidecar runs it"
            );
            return false;
        }
    }
}
