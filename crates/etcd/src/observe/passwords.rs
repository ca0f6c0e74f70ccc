//! Determines whether any user has a password. No call returns the options of a user, but a login as a user that was added
//! with `--no-password` fails with an error of its own. A failed login creates no raft entry.

use std::time::Duration;

use druid_sidecar_core::auth::Password;
use druid_upgrade::etcd::cluster::Answered;
use tokio::time::timeout;

use super::known;
use crate::{Client, Error, Kind, pb};

const NO_PASSWORD_USER: &str = "authentication failed, password was given for no password user";
/// The limit for all logins together. Each costs one linearizable read, so this allows for thousands of users.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether any user can log in with a password. Requires enabled authentication and the root role.
pub async fn has_passwords(client: &Client, deadline: Duration) -> Answered<bool> {
    let found = timeout(TOTAL_TIMEOUT, Box::pin(probe_each_user(client, deadline))).await;
    let timed_out = |_| Err(client.error("Authenticate", Kind::DeadlineExceeded(TOTAL_TIMEOUT)));
    known(found.unwrap_or_else(timed_out))
}

async fn probe_each_user(client: &Client, deadline: Duration) -> Result<bool, Error> {
    let list = || async { client.auth().user_list(pb::AuthRequest {}).await };
    let users = client.call_as_user("UserList", deadline, list).await?.users;

    let wrong_password = Password("druid preflight".to_owned());
    for user in users {
        match client.authenticate(&user, &wrong_password, deadline).await {
            Err(error) if is_no_password_user(&error) => {}
            Err(error) if !error.is_access_denied() => return Err(error),
            Ok(_) | Err(_) => return Ok(true),
        }
    }
    Ok(false)
}

fn is_no_password_user(error: &Error) -> bool {
    matches!(&error.kind, Kind::Unauthenticated(why) if why == NO_PASSWORD_USER)
}

#[cfg(test)]
mod tests;
