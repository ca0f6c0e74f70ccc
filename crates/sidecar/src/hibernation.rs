//! Detects a hibernation, and records where the member has stopped. [`druid_sidecar_core::hibernation`] has the rules.

use std::sync::Arc;
use std::time::Duration;

use druid_etcd_format::Revision;
use druid_sidecar_core::hibernation::{is_scaled_to_zero, last_revision_patch, stateful_set_of};

use crate::leases::Leases;
use crate::mounted_config::Source;

/// Every shutdown waits for one request, also if the API server is down because it depends on this etcd.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct Hibernation {
    pub(crate) leases: Arc<Leases>,
    pub(crate) source: Source,
    /// `POD_NAME`.
    pub(crate) pod: Option<String>,
}

impl Hibernation {
    /// Returns `false` if that is unknown, because a leader should transfer leadership if any member stays.
    pub(crate) async fn is_requested(&self) -> bool {
        let name = self.pod.as_deref().and_then(stateful_set_of);
        let (Some(api), Some(name)) = (self.leases.api(), name) else {
            return false;
        };

        let stateful_set = api.stateful_set(name, REQUEST_TIMEOUT).await;
        stateful_set.as_ref().is_some_and(is_scaled_to_zero)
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
