//! Copies snapshots between backup stores, for `druid copy` and for the sidecar's secondary store.
//! [`druid_backup_core::copying`] decides what is copied.

mod guards;
mod summary;
mod transfer;

use druid_backup_core::copying::{DestinationInUse, OwnTimeline, StaleSnapshots};
use druid_store::StoreError;
use thiserror::Error;

use crate::restore::copy_object::CopyObjectError;
use crate::restore::read::ReadError;
pub use guards::SourceDefect;
pub use summary::{CopySummary, FailedCopy};
pub use transfer::{ExistingBackups, between};

#[derive(Debug, Error)]
pub enum CopyError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Object(#[from] CopyObjectError),
    #[error("{code}: {0}; {remedy}", code = DestinationInUse::CODE, remedy = DestinationInUse::REMEDY)]
    InUse(#[from] DestinationInUse),
    #[error("{code}: {0}; {remedy}", code = DestinationInUse::CODE, remedy = DestinationInUse::REMEDY)]
    OwnTimeline(#[from] OwnTimeline),
    #[error(transparent)]
    Stale(#[from] StaleSnapshots),
    #[error(
        "the source cannot replace the backups at the destination: {0}; take a full snapshot in the source, or copy to \
         another --store-prefix"
    )]
    UnrestorableSource(#[from] SourceDefect),
    #[error(
        "the encrypted source must be verified before it replaces the backups at the destination; set --encryption-key \
         (spec.encryption in a new EtcdCopyBackupsTask), or copy to another --store-prefix"
    )]
    UnverifiableSource,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the copy task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}
