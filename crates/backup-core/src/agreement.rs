//! Compares the events of two snapshots, which shows whether they belong to one history.

mod sample;

use druid_etcd_format::Revision;

use super::listing::{Listing, Object};
pub use sample::Sample;

/// Two snapshots whose events must be equal in a range of revisions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Comparison {
    pub first: Revision,
    /// Inclusive.
    pub last: Revision,
    pub objects: Box<[Object; 2]>,
}

/// The result of a [`Comparison`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// At least one revision matches, and no comparable revision differs. A revision that either snapshot lacks, for
    /// example after a compaction, is not compared.
    Same,
    /// The first revision that differs.
    DiffersAt(Revision),
    /// No revision could be compared, for example because compaction has removed the events.
    Unknown,
}

impl Comparison {
    /// Compares the revisions in the name of `object`.
    pub fn between(object: &Object, witness: &Object) -> Self {
        Self {
            first: object.first_revision(),
            last: object.last_revision(),
            objects: Box::new([object.clone(), witness.clone()]),
        }
    }
}

/// Returns the first revision of a full snapshot that a restore usually compares: the first delta after the snapshot can
/// start inside it. Only a store with a second history needs earlier revisions.
pub fn first_compared_revision(listing: &Listing, full: &Object) -> Revision {
    let named = full.last_revision();
    let snapshots = listing.snapshots().iter();
    let continuing = snapshots.filter(|snapshot| snapshot.is_delta_with(named.next()));
    continuing
        .map(Object::first_revision)
        .fold(named, Revision::min)
}
