//! Summarizes a store listing for the snapshotter.

use super::super::listing::{Listing, Object, Refusal};
use super::super::names::{Key, Kind};
use super::Diverged;
use crate::etcd::Revision;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreView {
    /// The newest full snapshot.
    pub base: Option<Object>,
    /// The last revision of the newest chain. `None` if there is no chain or it is broken.
    pub covered: Option<Revision>,
    /// Why the chain is broken. Only set if there is a base.
    pub broken: Option<String>,
    /// The object with the highest revision.
    pub newest: Option<Key>,
    /// The last revision of the newest delta.
    pub newest_delta: Option<Revision>,
    /// The object at the end of the chain, whose last revision is compared with etcd. A delta is preferred because it
    /// is faster to read.
    pub end: Option<Object>,
}

impl StoreView {
    pub fn of(listing: &Listing) -> Self {
        let base = listing.bases().next().cloned();
        let (covered, broken) = match listing.newest() {
            Ok(chain) => (Some(chain.to), None),
            Err(Refusal::Empty { .. } | Refusal::NoFull { .. }) => (None, None),
            Err(
                refusal @ (Refusal::Base { .. }
                | Refusal::BaseHoldsLess { .. }
                | Refusal::Delta { .. }
                | Refusal::Hole { .. }),
            ) => (None, Some(refusal.to_string())),
        };
        // A newer snapshot with a lower revision means that the store contains two histories.
        let (covered, broken) = match listing.newer_with_lower_revision().next() {
            None => (covered, broken),
            Some(younger) => (
                None,
                Some(format!("{} is newer but has a lower revision", younger.key)),
            ),
        };
        let is_delta = |it: &&Object| it.key.name.kind() != Kind::Full;
        let deltas = || listing.snapshots().iter().filter(is_delta);
        let at_end = |it: &&Object| Some(it.key.name.last()) == covered && it.readable();
        let end = deltas().rfind(at_end).or(base.as_ref().filter(at_end));
        let end = end.cloned();
        Self {
            base,
            covered,
            broken,
            newest: listing.snapshots().last().map(|it| it.key.clone()),
            newest_delta: deltas().next_back().map(|it| it.key.name.last()),
            end,
        }
    }

    /// Returns the divergence if the store has a higher revision than etcd.
    pub fn ahead_of(&self, etcd: Revision) -> Option<Diverged> {
        let newest = self.newest.as_ref()?;
        let store = newest.name.last();
        (etcd < store).then(|| Diverged {
            etcd,
            store,
            object: Box::new(newest.clone()),
        })
    }
}
