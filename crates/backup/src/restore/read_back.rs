//! Verifies a local database before it replaces a data directory or becomes a backup.

use std::io;

use druid_backup_core::replay::restored_digest;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt;
use druid_etcd_format::scan::{Finding, scan};
use thiserror::Error;

use super::progress::{ObservedFile, Observer};

/// Why a database failed [`verify_database`].
#[derive(Debug, Error)]
pub enum ReadBackError {
    #[error(transparent)]
    Open(io::Error),
    /// The progress observer has stopped the verification before the first read.
    #[error(transparent)]
    Aborted(io::Error),
    #[error(transparent)]
    Read(io::Error),
    #[error(transparent)]
    Corrupt(Finding),
    #[error("found revision {found}, expected {expected}")]
    WrongRevision { found: Revision, expected: Revision },
}

/// Verifies that a database has the expected revision, that a restore can use it, and that etcd starts on it. A restore has
/// already reported any other findings for its full snapshot.
pub(super) fn verify_database(
    file: &dyn ReadAt<Error = io::Error>,
    expected: Revision,
    progress: &dyn Observer,
) -> Result<(), ReadBackError> {
    progress
        .start_stage("verifying the database", Some(file.size()))
        .map_err(ReadBackError::Aborted)?;

    let scanned = scan(ObservedFile(file, progress)).map_err(ReadBackError::Read)?;
    let findings = &scanned.findings;
    if let Some(finding) = findings
        .preventing_restore()
        .or(findings.preventing_start(None))
    {
        return Err(ReadBackError::Corrupt(finding.clone()));
    }

    let found = scanned.database.revision;
    if found != expected {
        return Err(ReadBackError::WrongRevision { found, expected });
    }
    Ok(())
}

/// Returns the [digest](restored_digest) of a database that has passed [`verify_database`].
pub(super) fn digest_database(
    file: &dyn ReadAt<Error = io::Error>,
    progress: &dyn Observer,
) -> Result<[u8; 32], ReadBackError> {
    progress
        .start_stage("hashing the database", Some(file.size()))
        .map_err(ReadBackError::Aborted)?;
    restored_digest(ObservedFile(file, progress))
        .map_err(|error| ReadBackError::Read(io::Error::other(error)))
}
