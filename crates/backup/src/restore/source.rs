//! The input of a restore.

use std::path::Path;

use druid_backup_core::listing::Listing;
use druid_backup_core::point::Target;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_etcd::data_dir::DataDir;
use druid_store::location::Location;
use tokio::runtime::Handle;

#[derive(Clone, Debug)]
pub struct RestoreSource<'a> {
    /// The runtime for store requests.
    pub runtime: &'a Handle,
    pub location: &'a Location,
    pub listing: &'a Listing,
    pub base_choice: BaseChoice,
    pub target: Target,
    pub loss: Loss,
    pub users: Users<'a>,
    /// A directory with space for one uncompressed full snapshot.
    pub spool: &'a Path,
}

/// Which users and roles a restore writes.
#[derive(Clone, Copy, Debug)]
pub enum Users<'a> {
    /// The newest ones in the backup store, or in the data that the restore replaces.
    Newest { replaced: Option<&'a DataDir> },
    /// Those of the full snapshot that the restore starts from.
    OfBase,
    /// Like [`Self::OfBase`], but it is a loss if they disable the authentication of the [`Self::Newest`] users.
    OfNamedBase { replaced: Option<&'a DataDir> },
    /// None, and authentication is disabled.
    Omitted,
}
