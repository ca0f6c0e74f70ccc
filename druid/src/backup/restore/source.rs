//! The input of a restore.

use std::path::Path;

use druid_core::backup::listing::Listing;
use druid_core::backup::point::Target;
use druid_core::backup::restorable::{BaseChoice, Loss};
use tokio::runtime::Handle;

use crate::backup::store::location::Location;

#[derive(Clone, Debug)]
pub(crate) struct Source<'a> {
    /// The runtime for store requests.
    pub(crate) runtime: &'a Handle,
    pub(crate) location: &'a Location,
    pub(crate) listing: &'a Listing,
    pub(crate) begin: BaseChoice,
    pub(crate) target: Target,
    pub(crate) loss: Loss,
    /// A directory with space for one uncompressed full snapshot.
    pub(crate) spool: &'a Path,
}
