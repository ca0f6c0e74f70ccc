//! Reads the state of users and roles without a raft entry. `AuthStatus` and `UserList` both go through raft, and an
//! `AuthStatus` entry crashes older 3.4 members of a mixed cluster.

use std::time::Duration;

use druid_core::backup::auth::AuthState;

use super::{Client, Error, pb};

impl Client {
    /// Returns `None` if the member does not expose its auth revision. Requires neither quorum nor a permission.
    pub(crate) async fn auth_state(&self, deadline: Duration) -> Result<Option<AuthState>, Error> {
        let Some(revision) = self.http.auth_revision(deadline).await? else {
            return Ok(None);
        };
        let enabled = self.is_auth_enabled(deadline).await?;
        Ok(Some(AuthState { revision, enabled }))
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
