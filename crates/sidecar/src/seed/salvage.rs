//! Stores the last writes of a corrupt database, before a restore task replaces it.
//!
//! Clients write until etcd stops, so the store lacks their last writes. Those are the last rows of the database, and are
//! usually intact.
//!
//! **Invariant:** this module starts no timeline, and stores no full snapshot. It stores only a delta snapshot whose rows are all
//! decodable and consecutive, and only on top of snapshots that have the history of the data. No undo point results, which is the
//! only evidence on which a restore task deletes data.

use std::io;
use std::path::Path;

use druid_backup_core::history::{History, object_covering, of_database};
use druid_backup_core::timeline::SelectError;
use druid_common::files::read_at::FileAt;
use druid_etcd::data_dir::DataDirError;
use druid_etcd_format::Revision;
use druid_etcd_format::scan::scan_summary;
use druid_sidecar_core::recovery::lineage::own_timeline;
use druid_store::StoreError;
use druid_store::encrypted::require_keys;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use super::final_backup::{FinalBackupError, try_store_delta};
use super::{Seed, SeedError, stored_fingerprint};
use crate::data::cluster_id;
use crate::verifier::Verifier;

#[derive(Debug, Error)]
pub(crate) enum SalvageError {
    #[error("the revision of the data is unreadable")]
    UnknownRevision,
    #[error(
        "the backups are not known to have the history of the data, which ends at revision {0}"
    )]
    UnknownHistory(Revision),
    #[error("the revisions {first} to {last} are unreadable or too large")]
    Unreadable { first: Revision, last: Revision },
    #[error("the WAL may have the revisions {first} to {last}, which the database lacks")]
    OnlyInWal { first: Revision, last: Revision },
    #[error("the WAL is unreadable, and may have writes after revision {0}")]
    UnreadableWal(Revision),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Comparison(#[from] SeedError),
    #[error(transparent)]
    Upload(#[from] FinalBackupError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

impl SalvageError {
    /// Returns whether a retry cannot help. An outage of the store may pass, and must not cost the writes.
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::UnknownRevision
            | Self::UnknownHistory(_)
            | Self::Unreadable { .. }
            | Self::OnlyInWal { .. }
            | Self::UnreadableWal(_)
            | Self::Timeline(_)
            | Self::DataDir(_)
            | Self::Io(_) => true,
            Self::Store(_) | Self::Comparison(_) | Self::Upload(_) | Self::Panicked(_) => false,
        }
    }
}

/// Stores the revisions of the database that its timeline lacks, and fails unless the store then has every write. `reached` is an
/// upper bound on the revision of the data with its WAL, if that is readable. Blocks, and is idempotent.
pub(crate) fn store_last_writes(
    seed: &Seed,
    runtime: &Handle,
    database: &Path,
    reached: Option<Revision>,
) -> Result<(), SalvageError> {
    let Some(store) = &seed.store else {
        return Ok(());
    };
    let stored = extend_timeline(seed, store, runtime, database, reached)?;

    match reached {
        Some(last) if last <= stored => Ok(()),
        Some(last) => Err(SalvageError::OnlyInWal {
            first: stored.next(),
            last,
        }),
        None => Err(SalvageError::UnreadableWal(stored)),
    }
}

/// Returns the last revision of the timeline, which is at least that of the database.
fn extend_timeline(
    seed: &Seed,
    store: &Verifier,
    runtime: &Handle,
    database: &Path,
    reached: Option<Revision>,
) -> Result<Revision, SalvageError> {
    let database = FileAt::open(database)?;
    let summary = scan_summary(&database)?;
    if summary.findings.preventing_restore().is_some() {
        return Err(SalvageError::UnknownRevision);
    }
    let revision = summary.database.revision;

    let listing = runtime.block_on(store.location.listing())?;
    let cluster = cluster_id(&seed.dir)?;
    let timelines = listing.timelines();
    let current = own_timeline(timelines, store.writer.as_deref(), cluster)?;

    // A restore that was interrupted before its swap has started a timeline, whose bumped revision proves nothing about this data.
    let listing = listing.on(timelines.at_revision(current, reached.unwrap_or(revision)));
    let timeline = listing.timeline();

    let last_stored = timeline
        .last()
        .ok_or(SalvageError::UnknownHistory(revision))?;
    if last_stored >= revision {
        return Ok(last_stored);
    }

    let stored = match object_covering(&listing, last_stored) {
        Some(object) => stored_fingerprint(store, runtime, object, Some(last_stored))?,
        None => None,
    };
    let local = of_database(&database, last_stored).unwrap_or_default();
    if stored.map(|stored| stored.compare(local)) != Some(History::Same) {
        return Err(SalvageError::UnknownHistory(revision));
    }

    runtime.block_on(require_keys(store.location.store.as_ref(), &listing))?;
    if !try_store_delta(store, runtime, &database, timeline, last_stored, revision)? {
        return Err(SalvageError::Unreadable {
            first: last_stored.next(),
            last: revision,
        });
    }
    Ok(revision)
}
