//! Reads the fingerprint of one revision from a snapshot of either kind.

use std::path::Path;

use druid_backup_core::history::{self, Fingerprint, LastRevision};
use druid_backup_core::listing::Object;
use druid_backup_core::names::Kind;
use druid_etcd_format::Revision;
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::base::BaseDownload;
use super::progress::Observer;
use super::read::{self, ReadError};

/// Verifies an object and returns the fingerprint of revision `at`, by default its last revision. Returns `None` if the
/// object lacks those events. A full snapshot requires space in `directory`.
pub fn fingerprint_at(
    runtime: &Handle,
    location: &Location,
    object: &Object,
    at: Option<Revision>,
    directory: &Path,
    progress: &dyn Observer,
) -> Result<Option<Fingerprint>, ReadError> {
    if object.key.name.kind() == Kind::Full {
        let download = BaseDownload {
            runtime,
            location,
            object,
            directory,
            progress,
        };
        let base = download.with_values_from(at.unwrap_or(object.key.name.last()))?;
        return history::of_database(base.database(), at.unwrap_or(base.holds))
            .map_err(|error| ReadError::Damaged(error.to_string()));
    }

    let mut last = LastRevision::default();
    read::events(runtime, location, object, |event| {
        if at.is_none_or(|at| event.revision <= at) {
            last.push(event);
        }
        Ok::<(), ReadError>(())
    })?;

    let fingerprint = last.fingerprint();
    Ok(fingerprint.filter(|found| at.is_none_or(|at| found.revision == at)))
}
