//! Summarizes a store listing for the snapshotter.

use druid_etcd_format::Revision;

use super::super::listing::{Listing, Object, Refusal};
use super::super::names::Kind;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreView {
    /// The newest full snapshot.
    pub base: Option<Object>,
    /// The last revision of the newest chain. `None` if there is no chain or it is broken.
    pub covered: Option<Revision>,
    /// Why the chain is broken. Only set if there is a base.
    pub broken: Option<String>,
    /// The last revision of the newest delta.
    pub newest_delta: Option<Revision>,
}

impl StoreView {
    pub fn from_listing(listing: &Listing) -> Self {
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
        // A newer snapshot with a lower revision may be of another history, so a full snapshot supersedes it.
        let (covered, broken) = match listing.newer_with_lower_revision().next() {
            None => (covered, broken),
            Some(younger) => (
                None,
                Some(format!("{} is newer but has a lower revision", younger.key)),
            ),
        };
        let is_delta = |it: &&Object| it.key.name.kind() != Kind::Full;
        let deltas = || listing.snapshots().iter().filter(is_delta);
        Self {
            base,
            covered,
            broken,
            newest_delta: deltas().next_back().map(|it| it.key.name.last()),
        }
    }
}
