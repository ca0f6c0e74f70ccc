//! The chain to the latest revision of a timeline.
//!
//! The latest revision is the highest one in the name of any snapshot, even a corrupt one. If the user has named the
//! base, other full snapshots do not count. A chain that ends below the latest revision loses data.

use druid_etcd_format::Revision;

use super::{BaseChoice, NoRoute, Refusal, Route, RoutePlanner};
use crate::listing::{self, Chain, Object};

/// The longest chain on one base.
pub(super) struct LongestChain {
    pub(super) chain: Chain,
    /// Why the chain does not reach the deltas beyond its end, if there are any.
    blocker: Option<listing::Refusal>,
}

impl RoutePlanner<'_> {
    /// Returns the longest chain on the newest base, with the data that it loses.
    pub(super) fn route_to_latest(&self) -> Result<Route, NoRoute> {
        let LongestChain { chain, blocker } = self.longest_chain(self.newest_base)?;

        let goal = self.lossless_revision();
        if chain.to >= goal {
            return Ok(Route::lossless(chain));
        }

        let loss = self.explain_loss(&chain, goal, blocker);
        Ok(Route::lossy(chain, loss))
    }

    pub(super) fn longest_chain(&self, base: &Object) -> Result<LongestChain, NoRoute> {
        let base_revision = self.require_verified(base)?;
        let refusal = match self.intact.chain(base, base_revision) {
            Ok(chain) => {
                return Ok(LongestChain {
                    chain,
                    blocker: None,
                });
            }
            Err(refusal) => refusal,
        };

        match &refusal {
            listing::Refusal::Delta { reach, .. } | listing::Refusal::Hole { reach, .. } => {
                Ok(LongestChain {
                    chain: reach.as_ref().clone(),
                    blocker: Some(refusal),
                })
            }
            listing::Refusal::Empty { .. }
            | listing::Refusal::NoFull { .. }
            | listing::Refusal::Base { .. }
            | listing::Refusal::BaseHoldsLess { .. } => Err(Refusal::Nothing(refusal).into()),
        }
    }

    /// Returns the revision that a lossless restore must reach, counting corrupt objects too. With an explicit base, other
    /// full snapshots do not count, because they may belong to another history.
    fn lossless_revision(&self) -> Revision {
        let snapshots = self.request.listing.snapshots().iter();
        snapshots
            .filter(|snapshot| match self.request.base_choice {
                BaseChoice::Newest => true,
                BaseChoice::Named(_) => snapshot.is_delta() || snapshot.key == self.newest_base.key,
            })
            .map(Object::last_revision)
            .max()
            .unwrap_or(Revision::FIRST)
    }

    /// Explains why a chain ends before the goal: a corrupt object or a gap follows it. Corruption is checked first,
    /// because the chain was built without the corrupt objects, so they look like gaps.
    fn explain_loss(
        &self,
        chain: &Chain,
        goal: Revision,
        blocker: Option<listing::Refusal>,
    ) -> Refusal {
        for snapshot in self.request.listing.snapshots() {
            if snapshot.last_revision() > chain.to
                && let Some(why) = self.known.damage(snapshot)
            {
                return Refusal::Damaged {
                    object: Box::new(snapshot.key.clone()),
                    why,
                    reached: chain.to,
                    goal,
                };
            }
        }

        match blocker {
            Some(listing::Refusal::Hole {
                missing_from,
                start,
                next,
                ..
            }) => Refusal::Hole {
                missing_from,
                missing_to: Revision::new(start.get() - 1).unwrap_or(missing_from),
                next,
            },
            Some(other) => Refusal::Nothing(other),
            None => Refusal::Damaged {
                object: Box::new(chain.base.key.clone()),
                why: "the snapshots after it are missing".to_owned(),
                reached: chain.to,
                goal,
            },
        }
    }
}
