//! Where a backup ends. A history cannot list the cluster's later changes.

use std::cmp::Reverse;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::listing::Listing;
use crate::restorable::ReadSoFar;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupEnd {
    pub revision: Revision,
    /// When that revision was first backed up. A single snapshot file records no time.
    pub time: Option<Timestamp>,
}

impl BackupEnd {
    /// Returns the end of the selected timeline, without the snapshots that are known to be corrupt.
    pub fn from_listing(listing: &Listing, known: &ReadSoFar) -> Option<Self> {
        // A snapshot compaction stores an old revision again, which does not make the backup more recent.
        let last = known
            .usable(listing)
            .max_by_key(|snapshot| (snapshot.last_revision(), Reverse(listing.date(snapshot))))?;

        Some(Self {
            revision: last.last_revision(),
            time: Some(listing.date(last)),
        })
    }
}
