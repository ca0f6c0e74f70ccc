//! Detects that all members stop, and records where the member has stopped. [`druid_sidecar_core::hibernation`] has the rules.

use std::sync::Arc;
use std::time::Duration;

use druid_etcd_format::Revision;
use druid_sidecar_core::hibernation::{StopEvidence, last_revision_patch, stateful_set_of};
use futures_util::future::join_all;

use crate::leases::Leases;
use crate::mounted_config::Source;

/// Every shutdown waits for one round of requests, also if the API server is down because it depends on this etcd.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct Hibernation {
    pub(crate) leases: Arc<Leases>,
    pub(crate) source: Source,
    /// `POD_NAME`.
    pub(crate) pod: Option<String>,
}

impl Hibernation {
    /// Returns whether all members are stopping.
    pub(crate) async fn is_requested(&self) -> bool {
        let evidence = self.evidence().await;
        evidence.is_some_and(|evidence| evidence.stops_all_members())
    }

    async fn evidence(&self) -> Option<StopEvidence> {
        let api = self.leases.api()?;
        let pod = self.pod.as_deref()?;
        let set = stateful_set_of(pod)?;
        let config = self.source.member_config().ok()?;

        let last_ordinal = config.file.others(&config.name, None).len();
        let other_pods: Vec<_> = (0..=last_ordinal)
            .map(|ordinal| format!("{set}-{ordinal}"))
            .filter(|name| name != pod)
            .collect();

        let (stateful_set, own_pod, other_pods, member_lease) = tokio::join!(
            api.stateful_set(set, REQUEST_TIMEOUT),
            api.pod(pod, REQUEST_TIMEOUT),
            join_all(other_pods.iter().map(|name| api.pod(name, REQUEST_TIMEOUT))),
            api.look_up_lease(&config.name.0, REQUEST_TIMEOUT)
        );
        Some(StopEvidence {
            stateful_set,
            own_pod,
            other_pods,
            member_lease,
        })
    }

    pub(crate) async fn record_last_revision(&self, revision: Revision) {
        let (Some(api), Ok(config)) = (self.leases.api(), self.source.member_config()) else {
            return;
        };

        let patch = last_revision_patch(revision);
        if let Err(error) = api.patch(&config.name.0, &patch, REQUEST_TIMEOUT).await {
            tracing::warn!(%error, %revision, "recording the last revision in the member Lease failed");
        }
    }
}
