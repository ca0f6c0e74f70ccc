//! Reads the endpoints file, and keeps it equal to the member list. See [`druid_sidecar_core::endpoints`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use druid_common::files::atomic::{self, Readers};
use druid_sidecar_core::endpoints::{self, Endpoints, EndpointsError};
use thiserror::Error;

use super::clients::Clients;

const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum EndpointsFileError {
    #[error("ENDPOINTS={}: {source}; the file must exist, and may be empty for the first member", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("ENDPOINTS={}: {source}", path.display())]
    Invalid {
        path: PathBuf,
        source: EndpointsError,
    },
}

#[derive(Debug, Error)]
enum RefreshError {
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error("a member has no peer URL with an IP address")]
    NoAddress,
    #[error(transparent)]
    Write(#[from] std::io::Error),
}

#[derive(Clone, Debug)]
pub(crate) struct EndpointsFile {
    /// `ENDPOINTS`.
    pub(crate) path: PathBuf,
    /// `POD_IP`.
    pub(crate) pod_ip: String,
}

impl EndpointsFile {
    pub(crate) fn read(&self, pod_name: &str) -> Result<Endpoints, EndpointsFileError> {
        let path = self.path.clone();
        match druid_common::text::read(&path) {
            Ok(text) => Endpoints::new(&text, pod_name, &self.pod_ip)
                .map_err(|source| EndpointsFileError::Invalid { path, source }),
            Err(source) => Err(EndpointsFileError::Read { path, source }),
        }
    }

    /// A failed refresh keeps the previous file.
    pub(crate) async fn refresh(self, clients: Arc<Clients>, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            if let Err(error) = self.refresh_once(&clients).await {
                tracing::warn!(%error, path = %self.path.display(), "refreshing the endpoints file failed; retrying");
            }
        }
    }

    async fn refresh_once(&self, clients: &Clients) -> Result<(), RefreshError> {
        // A quorum confirms the list, so a member that is cut off never writes an outdated one.
        let members = clients.local().member_list(MEMBER_LIST_TIMEOUT).await?;
        let peer_urls = members.iter().map(|member| member.peer_urls.as_slice());
        let content = endpoints::render(peer_urls).ok_or(RefreshError::NoAddress)?;

        if druid_common::text::read(&self.path).is_ok_and(|current| current == content) {
            return Ok(());
        }

        // The sync can block for seconds on a busy disk.
        let path = self.path.clone();
        let write = move || atomic::replace(&path, content.as_bytes(), Readers::Default);
        tokio::task::spawn_blocking(write)
            .await
            .map_err(std::io::Error::other)??;
        tracing::info!(members = members.len(), "endpoints file refreshed");
        Ok(())
    }
}
