//! Dates each snapshot in two ways, so that retention does not depend on a single clock.
//!
//! A snapshot's name has the time of its writer, and the store records its own time for the upload. An upload can be
//! slow, delayed or a copy, so the upload time is used only where [`crate::clock_skew`] has found that the two clocks
//! differ.

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use crate::listing::{Listing, Object};

/// A snapshot and the time at which it was taken, according to one of the clocks.
#[derive(Clone, Copy)]
pub(super) struct DatedSnapshot<'a> {
    pub(super) object: &'a Object,
    pub(super) taken: Timestamp,
}

impl DatedSnapshot<'_> {
    pub(super) fn last_revision(&self) -> Revision {
        self.object.key.name.last()
    }

    pub(super) fn age(&self, now: Timestamp) -> SignedDuration {
        now.duration_since(self.taken)
    }
}

/// Dates snapshots by their names.
///
/// A snapshot with a future date does not expire, so a writer with a fast clock could fill the store. If this host and
/// the store both contradict such a date, the upload time replaces it.
pub(super) fn by_writers<'a>(
    listing: &Listing,
    snapshots: &[&'a Object],
    host_now: Timestamp,
) -> Vec<DatedSnapshot<'a>> {
    let mut dated = Vec::new();
    for &object in snapshots {
        let time_in_name = object.key.name.created().time();
        let taken = if time_in_name > host_now {
            store_time(listing, object)
        } else {
            time_in_name
        };
        dated.push(DatedSnapshot { object, taken });
    }
    dated
}

/// Dates snapshots by the store's clock and by the revision order, in which `snapshots` must be.
///
/// A snapshot cannot be older than a snapshot with a lower revision, so its date is raised to the dates before it. A
/// writer with a slow clock would otherwise make a recent snapshot look old.
pub(super) fn by_store<'a>(
    listing: &Listing,
    snapshots: &[&'a Object],
    store_now: Timestamp,
) -> Vec<DatedSnapshot<'a>> {
    let mut dated = Vec::new();
    let mut not_before = Timestamp::MIN;
    for &object in snapshots {
        let taken = store_time(listing, object).max(not_before);
        dated.push(DatedSnapshot { object, taken });

        // One future date must not keep all later snapshots from expiring.
        if taken <= store_now {
            not_before = taken;
        }
    }
    dated
}

/// Returns the upload time if the writer's clock differed from the store's, and otherwise the time in the name.
fn store_time(listing: &Listing, snapshot: &Object) -> Timestamp {
    let name = &snapshot.key.name;
    listing
        .skewed_upload_time(name)
        .unwrap_or(name.created().time())
}
