//! Reads the state of users and roles without a raft entry. `AuthStatus` and `UserList` both go through raft, and an
//! `AuthStatus` entry crashes older 3.4 members of a mixed cluster.

use std::sync::Once;
use std::time::Duration;

use druid_backup_core::auth::AuthState;
use druid_common::files::read_at::FileAt;
use druid_upgrade::etcd::cluster::Switch;

use super::hashing::Hasher;
use super::{Client, Error, pb};

static UNOBSERVABLE_WARNING: Once = Once::new();

impl Client {
    /// Queries the member, and reads what it does not reveal from its database file. Returns `None` if neither has the
    /// auth revision. Requires no permission.
    pub async fn auth_state(&self, deadline: Duration) -> Result<Option<AuthState>, Error> {
        let exposed = self.http.auth_revision(deadline).await;
        let enabled = self.is_auth_enabled(deadline).await?;
        let Ok(Some(revision)) = exposed else {
            let stored = self.auth_state_in_file().await;
            if stored.is_none() {
                UNOBSERVABLE_WARNING.call_once(|| {
                    tracing::warn!(
                        "cannot read the auth revision from /metrics on etcd's client URL; while that lasts, take a \
                         full snapshot after each change of users or roles"
                    );
                });
            }
            return Ok(stored);
        };
        let enabled = match enabled {
            Some(_) => enabled,
            // Authentication requires the user root.
            None if revision <= AuthState::UNUSED.revision => Some(false),
            None => match self.auth_state_in_file().await {
                Some(stored) => stored.enabled,
                // This is the last resort, because it requires quorum and etcd logs it as a failed login.
                None => self
                    .auth_probe(deadline)
                    .await
                    .ok()
                    .map(|it| it == Switch::On),
            },
        };
        Ok(Some(AuthState { revision, enabled }))
    }

    /// etcd can reuse the few pages while they are read. At worst, that causes a needless full snapshot, or delays one
    /// until the next audit.
    async fn auth_state_in_file(&self) -> Option<AuthState> {
        let Hasher::File(dir) = self.hasher.as_deref()? else {
            return None;
        };
        let path = dir.database();
        let read = move || AuthState::of_database(FileAt::open(&path).ok()?).ok();
        tokio::task::spawn_blocking(read).await.ok()?
    }

    /// Sends a read without a token. Success proves nothing with a client certificate, whose common name may be a user.
    async fn is_auth_enabled(&self, deadline: Duration) -> Result<Option<bool>, Error> {
        let request = pb::RangeRequest {
            key: vec![0],
            serializable: true,
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let mut anonymous = pb::kv_client::KvClient::new(self.channel.clone());
        match self.call("Range", deadline, anonymous.range(request)).await {
            Ok(_) if self.endpoint.is_tls() && !self.lacks_certificate => Ok(None),
            Ok(_) => Ok(Some(false)),
            Err(error) if error.is_access_denied() => Ok(Some(true)),
            Err(error) => Err(error),
        }
    }
}
