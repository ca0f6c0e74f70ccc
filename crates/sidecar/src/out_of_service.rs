//! Lets the sidecar take its member out of the client Service, for a defragmentation.
//!
//! `start-etcd` fails `/readyz` while the sidecar holds a lock on the directory of the database. The kernel releases
//! the lock if the sidecar dies, so a healthy member always returns. A lock also needs no space on a full volume.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use druid_sidecar_core::shutdown::SERVICE_REMOVAL_TIME;

/// How often `start-etcd` checks the volume for requests of the sidecar.
pub(crate) const VOLUME_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the member out of the Service until it is dropped.
#[derive(Debug)]
pub(crate) struct OutOfService {
    _lock: File,
}

impl OutOfService {
    /// Returns once the member gets no new connections.
    pub(crate) async fn request(database: &Path) -> io::Result<Self> {
        let directory = open_directory(database)?;
        // This waits at most for one call of `is_requested`.
        directory.lock_shared()?;

        tokio::time::sleep(VOLUME_POLL_INTERVAL + SERVICE_REMOVAL_TIME).await;
        Ok(Self { _lock: directory })
    }

    pub(crate) fn is_requested(database: &Path) -> bool {
        open_directory(database)
            .is_ok_and(|directory| matches!(directory.try_lock(), Err(TryLockError::WouldBlock)))
    }
}

/// etcd locks the database itself, and a defragmentation replaces it.
fn open_directory(database: &Path) -> io::Result<File> {
    File::open(database.parent().ok_or(io::ErrorKind::NotFound)?)
}
