//! What a database is restored from, and how far that is.

use std::path::Path;

use druid_core::backup::listing::Listing;
use druid_core::backup::names::Key;
use druid_core::backup::restorable::{BaseChoice, Loss};
use tokio::runtime::Handle;

use crate::backup::store::location::Location;

/// What to restore from, and how.
#[derive(Clone, Debug)]
pub(crate) struct Source<'a> {
    /// Runs what the store does.
    pub(crate) runtime: &'a Handle,
    /// The store.
    pub(crate) location: &'a Location,
    pub(crate) listing: &'a Listing,
    /// With which full snapshot to begin.
    pub(crate) begin: BaseChoice,
    /// Whether less than all may be restored.
    pub(crate) loss: Loss,
    /// Where one unpacked full snapshot has room, in a file without a name.
    pub(crate) spool: &'a Path,
}

/// What is said meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress<'a> {
    /// A full snapshot is unpacked.
    Base(&'a Key),
    /// A delta is replayed: the number of it, and how many there are.
    Delta(&'a Key, usize, usize),
    /// It is damaged, and others may have what it had.
    Damaged(&'a Key, &'a str),
    /// So many bytes more were unpacked.
    Bytes(u64),
}
