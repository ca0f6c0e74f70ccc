//! Tells `start-etcd` whether its member may enter the client Service.
//! [`druid_sidecar_core::auth::service_gate`] explains the rule.

use std::path::PathBuf;
use std::sync::Arc;

use druid_backup_core::auth::AuthState;
use druid_common::files::read_at::FileAt;
use druid_sidecar_core::auth::service_gate::awaits_rolling_update;
use thiserror::Error;

use crate::api_server::ApiError;
use crate::leases::{DEADLINE, Leases};
use crate::mounted_config::{MountedError, Source};

/// Why the member stays out of the Service.
#[derive(Debug, Error)]
pub(crate) enum GateClosed {
    #[error("authentication is not enabled yet; see the condition AuthenticationReady")]
    NotEnabled,
    #[error("authentication is not enabled yet, and a member Lease is unreadable: {0}")]
    Lease(#[from] ApiError),
    #[error(transparent)]
    Config(#[from] MountedError),
}

#[derive(Debug)]
pub(crate) struct ServiceGate {
    /// Whether the pod has `spec.auth` with authentication enabled.
    pub(crate) is_required: bool,
    pub(crate) database: PathBuf,
    pub(crate) source: Source,
    pub(crate) leases: Arc<Leases>,
}

impl ServiceGate {
    pub(crate) async fn check(&self) -> Result<(), GateClosed> {
        // The database comes first, so that a restart does not depend on the API server.
        if !self.is_required || self.is_enabled().await || self.awaits_rolling_update().await? {
            Ok(())
        } else {
            Err(GateClosed::NotEnabled)
        }
    }

    /// A missing or unreadable database counts as disabled.
    async fn is_enabled(&self) -> bool {
        let database = self.database.clone();
        let read = move || AuthState::of_database(&FileAt::open(&database).ok()?).ok();
        let state = tokio::task::spawn_blocking(read).await.ok().flatten();
        state.is_some_and(|state| state.enabled == Some(true))
    }

    async fn awaits_rolling_update(&self) -> Result<bool, GateClosed> {
        let Some(api) = self.leases.api() else {
            return Ok(false);
        };
        let config = self.source.member_config()?;

        let own = api.lease(&config.name.0, DEADLINE).await?;
        let mut others = Vec::new();
        for name in config.file.others(&config.name, None).keys() {
            others.push(api.lease(&name.0, DEADLINE).await?);
        }
        Ok(awaits_rolling_update(&own, &others))
    }
}
