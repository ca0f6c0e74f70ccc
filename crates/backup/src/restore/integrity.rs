//! Verifies one stored snapshot for a caller that will delete other backups on that evidence.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use druid_backup_core::listing::Object;
use druid_backup_core::names::Kind;
use druid_backup_core::retention::Integrity;
use druid_store::location::Location;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use super::base::BaseDownload;
use super::copy_object;
use super::progress::{BesideEtcd, Unobserved};
use super::read::ReadError;

/// Downloads a snapshot, and returns its integrity with a description of any corruption. `temporary` is the directory for the
/// outline of a database.
pub(crate) fn check(
    location: Location,
    object: Object,
    temporary: PathBuf,
) -> JoinHandle<Result<(Integrity, String), ReadError>> {
    spawn_blocking(move || match object.key.name.kind() {
        Kind::Full => check_full(&location, &object, &temporary),
        Kind::Delta { .. } => check_delta(&location, &object),
    })
}

fn check_full(
    location: &Location,
    object: &Object,
    directory: &Path,
) -> Result<(Integrity, String), ReadError> {
    // The pod of a copy Job has an empty volume.
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(ReadError::Spool)?;

    let download = BaseDownload {
        runtime: &Handle::current(),
        location,
        object,
        directory,
        progress: &BesideEtcd(&Unobserved),
    };
    download.integrity()
}

fn check_delta(location: &Location, object: &Object) -> Result<(Integrity, String), ReadError> {
    match copy_object::verify(&Handle::current(), location, object, &Unobserved) {
        Ok(()) => Ok((Integrity::Intact, String::new())),
        Err(ReadError::Damaged(why)) => Ok((Integrity::CorruptInStore, why)),
        Err(error) => Err(error),
    }
}
