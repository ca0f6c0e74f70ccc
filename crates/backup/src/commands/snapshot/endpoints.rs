//! Selects the member to back up among those that `--endpoints` lists.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use druid_etcd::{Client, Error, Kind};

pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// No member serves a linearizable read. Contains the failure of each, in the order of the clients.
#[derive(Debug, thiserror::Error)]
pub(super) struct Unavailable(Vec<Error>);

impl Unavailable {
    /// Returns whether the credentials or certificates are wrong, so that waiting does not help.
    pub(super) fn is_permanent(&self) -> bool {
        self.0.iter().any(Error::is_access_denied)
            || self.0.iter().all(|it| matches!(it.kind, Kind::Tls(_)))
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes: Vec<_> = self.0.iter().map(Error::to_string).collect();
        f.write_str(&causes.join("; "))?;
        if self.0.iter().any(Error::is_access_denied) {
            f.write_str("; set --etcd-username and --etcd-password to a user with the role root")?;
        } else if self.0.iter().any(may_lack_quorum) {
            f.write_str(
                "; if quorum is lost, use --once full without --final; a password login requires quorum too, so in \
                 that case stop the member and copy its data directory",
            )?;
        }
        Ok(())
    }
}

fn may_lack_quorum(error: &Error) -> bool {
    matches!(
        error.kind,
        Kind::DeadlineExceeded(_) | Kind::RequestTimedOut(_) | Kind::NoLeader | Kind::LeaderChanged
    )
}

/// Returns the first member that serves a linearizable read.
pub(super) async fn first_with_quorum(clients: &[Client]) -> Result<Client, Unavailable> {
    let mut failures = Vec::new();
    for client in clients {
        if let Err(error) = client.revision(PROBE_TIMEOUT).await {
            failures.push(error);
            continue;
        }
        for error in &failures {
            tracing::warn!("{error}; using {} instead", client.endpoint());
        }
        return Ok(client.clone());
    }
    Err(Unavailable(failures))
}

/// Returns the member that has applied the highest revision, after [`first_with_quorum`] has failed.
pub(super) async fn newest_survivor(
    clients: &[Client],
    failures: Unavailable,
) -> Result<Client, Unavailable> {
    let mut survivors = Vec::new();
    for (client, error) in clients.iter().zip(&failures.0) {
        if may_lack_quorum(error)
            && let Ok(revision) = client.local_revision(PROBE_TIMEOUT).await
        {
            survivors.push((revision, client));
        }
    }
    let newest = survivors
        .into_iter()
        .min_by_key(|(revision, _)| Reverse(*revision));
    let (revision, client) = newest.ok_or(failures)?;
    tracing::warn!(
        "no listed member has quorum; the snapshot is from {} at revision {revision}, and may lack writes that other \
         members have acknowledged",
        client.endpoint()
    );
    Ok(client.clone())
}
