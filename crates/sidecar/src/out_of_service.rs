//! Lets the sidecar take its member out of the client Service, for a defragmentation or a scale-in.
//!
//! `start-etcd` fails `/readyz` while the sidecar holds a lock on the directory of the database. The kernel releases
//! the lock if the sidecar dies, so a healthy member always returns. A lock also needs no space on a full volume.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use druid_sidecar_core::lease::Membership;
use druid_sidecar_core::relay::Annotations;
use druid_sidecar_core::shutdown::SERVICE_REMOVAL_TIME;
use tokio::sync::watch;

/// How often `start-etcd` checks the volume for requests of the sidecar.
pub(crate) const VOLUME_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a marked member waits for its removal outside the Service. The operator may have failed after the mark.
const MAX_REMOVAL_WAIT: Duration = Duration::from_mins(1);

/// Keeps the member out of the Service until it is dropped.
#[derive(Debug)]
pub(crate) struct OutOfService {
    _lock: File,
}

impl OutOfService {
    /// Returns once the member gets no new connections.
    pub(crate) async fn request(database: &Path) -> io::Result<Self> {
        let requested = Self::lock(database)?;
        tokio::time::sleep(VOLUME_POLL_INTERVAL + SERVICE_REMOVAL_TIME).await;
        Ok(requested)
    }

    fn lock(database: &Path) -> io::Result<Self> {
        let directory = open_directory(database)?;
        // This waits at most for one call of `is_requested`.
        directory.lock_shared()?;
        Ok(Self { _lock: directory })
    }

    pub(crate) fn is_requested(database: &Path) -> bool {
        open_directory(database)
            .is_ok_and(|directory| matches!(directory.try_lock(), Err(TryLockError::WouldBlock)))
    }
}

/// Takes the member out of the Service whenever a scale-in marks its Lease. Returns when the Lease is no longer followed.
pub(crate) async fn leave_before_removal(database: &Path, mut lease: watch::Receiver<Annotations>) {
    let is_marked = |annotations: &Annotations| Membership::of(annotations) != Membership::Stays;
    let is_unmarked = |annotations: &Annotations| !is_marked(annotations);

    while lease.wait_for(is_marked).await.is_ok() {
        let out_of_service = OutOfService::lock(database);
        match &out_of_service {
            Ok(_) => tracing::info!("leaving the client Service for a scale-in"),
            Err(error) => {
                tracing::warn!(%error, "the member stays in the Service until its removal");
            }
        }

        // Both a reverted scale-in and the timeout return the member to the Service.
        drop(tokio::time::timeout(MAX_REMOVAL_WAIT, lease.wait_for(is_unmarked)).await);
        drop(out_of_service);

        if lease.wait_for(is_unmarked).await.is_err() {
            return;
        }
    }
}

/// etcd locks the database itself, and a defragmentation replaces it.
fn open_directory(database: &Path) -> io::Result<File> {
    File::open(database.parent().ok_or(io::ErrorKind::NotFound)?)
}

#[cfg(test)]
mod tests {
    use druid_sidecar_core::lease::LEAVES;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn marked_member_leaves_until_the_scale_in_is_reverted_or_overdue() {
        let directory = tempfile::tempdir().unwrap();
        let database = directory.path().join("db");
        let (lease, followed) = watch::channel(Annotations::new());
        let marked = Annotations::from([(LEAVES.to_owned(), "true".to_owned())]);

        let second = Duration::from_secs(1);
        let steps = async {
            for (annotations, pause, is_out) in [
                (Annotations::new(), second, false),
                (marked.clone(), second, true),
                (Annotations::new(), second, false),
                (marked.clone(), second, true),
                (marked.clone(), MAX_REMOVAL_WAIT, false),
                // A heartbeat changes the Lease, and must not start another wait.
                (marked, second, false),
            ] {
                lease.send_replace(annotations);
                tokio::time::sleep(pause).await;
                assert_eq!(OutOfService::is_requested(&database), is_out);
            }
            drop(lease);
        };
        tokio::join!(leave_before_removal(&database, followed), steps);
    }
}
