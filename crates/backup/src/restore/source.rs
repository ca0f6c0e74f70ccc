//! The input of a restore.

use std::path::Path;

use druid_core::backup::listing::Listing;
use druid_core::backup::point::Target;
use druid_core::backup::restorable::{BaseChoice, Loss};
use tokio::runtime::Handle;

use crate::store::location::Location;

#[derive(Clone, Debug)]
pub struct RestoreSource<'a> {
    /// The runtime for store requests.
    pub runtime: &'a Handle,
    pub location: &'a Location,
    pub listing: &'a Listing,
    pub begin: BaseChoice,
    pub target: Target,
    pub loss: Loss,
    /// A directory with space for one uncompressed full snapshot.
    pub spool: &'a Path,
}
