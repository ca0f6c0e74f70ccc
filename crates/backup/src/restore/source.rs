//! The input of a restore.

use std::path::Path;

use druid_backup_core::listing::Listing;
use druid_backup_core::point::Target;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::users::Users;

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
