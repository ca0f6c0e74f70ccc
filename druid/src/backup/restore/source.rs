//! The input and the progress events of a restore.

use std::path::Path;

use druid_core::backup::listing::Listing;
use druid_core::backup::names::Key;
use druid_core::backup::point::Target;
use druid_core::backup::restorable::{BaseChoice, Loss};
use tokio::runtime::Handle;

use crate::backup::meter::Meter;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress<'a> {
    /// A full snapshot is being decompressed.
    Base(&'a Key),
    /// A delta is being replayed: its position and the total number of deltas.
    Delta(&'a Key, usize, usize),
    /// An object is corrupt. Other objects may cover its revisions.
    Damaged(&'a Key, &'a str),
    /// A stage has started: its activity, and its size in bytes if that is known.
    Stage(&'static str, Option<u64>),
    /// The current stage has processed this many additional bytes.
    Bytes(u64),
}

impl Progress<'_> {
    /// Passes stages and byte counts to a meter.
    pub(crate) fn measure(self, meter: &Meter) {
        match self {
            Self::Stage(activity, total) => meter.start(activity, total),
            Self::Bytes(more) => meter.add(more),
            Self::Base(_) | Self::Delta(..) | Self::Damaged(..) => {}
        }
    }
}
