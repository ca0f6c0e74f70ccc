//! Compares the events of two snapshots, which shows whether they belong to one history.

mod sample;

use druid_etcd_format::Revision;

use super::listing::Object;
use super::names::Kind;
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
    Same,
    /// The first revision that differs.
    Other(Revision),
    /// Compaction has removed the events.
    Unknown,
}

impl Comparison {
    /// Compares the revisions in the name of `object`.
    pub fn of(object: &Object, witness: &Object) -> Self {
        Self {
            first: first(object),
            last: last(object),
            objects: Box::new([object.clone(), witness.clone()]),
        }
    }
}

/// A full snapshot is represented by its last revision, because diverged histories share their earlier revisions.
pub(super) fn first(object: &Object) -> Revision {
    match object.key.name.kind() {
        Kind::Full => last(object),
        Kind::Delta { start } => start,
    }
}

pub(super) fn last(object: &Object) -> Revision {
    object.key.name.last()
}
