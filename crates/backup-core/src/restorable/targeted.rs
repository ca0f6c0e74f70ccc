//! The chain to a chosen revision or time.
//!
//! An earlier full snapshot and its deltas are preferred, because users, roles and leases come from the full snapshot.
//! If they do not reach the target, a later full snapshot is rewound by omitting its newer rows. A full snapshot can be
//! rewound only as far as its compaction revision, because etcd has discarded the history before that.
//!
//! A time is first translated into a revision. Only deltas have timestamps, so a time inside a gap is unreachable even if
//! a later full snapshot could restore every revision of that gap. The exception is a snapshot that ends just before the
//! gap and is dated at or after the target: the route leads to its last revision, and `TimeWarning` judges that result.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::{NoRoute, Read, Route, RoutePlanner};
use crate::listing::{Chain, Object};
use crate::names::Kind;
use crate::point::Cause;
use crate::point::search::{TimePosition, UnreadDelta, search};

/// Each attempt downloads a database, and later snapshots are compacted further. The second attempt is for the case
/// that the first snapshot came from a snapshot compaction, which keeps no history.
const MAX_LATER_BASES: usize = 2;

impl RoutePlanner<'_> {
    pub(super) fn route_to_time(&self, time: Timestamp) -> Result<Route, NoRoute> {
        let listing = &self.request.listing;
        let position = search(listing, self.known, time)
            .map_err(|UnreadDelta(delta)| self.request_cut(delta, time))?;

        match position {
            TimePosition::Latest => self.route_to_latest(),
            TimePosition::Revision(revision) => self.route_to_revision(revision),
            TimePosition::GapAfter(revision) => self.route_to_start_of_gap(revision),
            TimePosition::TooEarly => {
                let oldest = listing.snapshots().first().map(Object::last_revision);
                let refusal = self
                    .request
                    .unreachable(self.known, Cause::TooEarly, oldest);
                Err(refusal.into())
            }
        }
    }

    /// The events of a delta have the times of its writer's clock, so the target is shifted by the known skew of that clock.
    fn request_cut(&self, delta: &Object, time: Timestamp) -> Read {
        let skew = delta
            .named_time()
            .duration_since(self.request.listing.date(delta));
        let writer_time = time.saturating_add(skew).unwrap_or(time);

        Read::Cut(delta.clone(), writer_time)
    }

    /// Some revisions of the gap may precede the target time, so a restore that ends before the gap counts as data loss.
    fn route_to_start_of_gap(&self, last_before_gap: Revision) -> Result<Route, NoRoute> {
        let first_missing = last_before_gap.next();
        let cause = self.explain_shortfall(Some(last_before_gap), first_missing);
        let loss = self
            .request
            .unreachable(self.known, cause, Some(first_missing));
        self.request.require_accepted(&loss)?;

        // If the chain breaks even before the gap, that larger loss is reported.
        let mut route = self.route_to_revision(last_before_gap)?;
        route.lost.get_or_insert(Box::new(loss));
        Ok(route)
    }

    pub(super) fn route_to_revision(&self, target: Revision) -> Result<Route, NoRoute> {
        let (earlier_bases, later_bases): (Vec<&Object>, Vec<&Object>) = self
            .request
            .eligible_bases(self.known)
            .partition(|base| base.last_revision() <= target);

        // An older base would need the same deltas, so the first chain is the longest.
        let partial_chain = match self.first_chain_toward(target, earlier_bases)? {
            Some(chain) if chain.to == target => return Ok(Route::lossless(chain)),
            partial_chain => partial_chain,
        };

        let nearest_later_bases = later_bases.into_iter().rev().take(MAX_LATER_BASES);
        if let Some(rewound) = self.first_chain_toward(target, nearest_later_bases)? {
            return Ok(Route::lossless(rewound));
        }

        // Only missing or corrupt data is a loss that the user can accept. A target outside the backups is always refused.
        let reached = partial_chain.as_ref().map(|chain| chain.to);
        let cause = self.explain_shortfall(reached, target);
        let is_data_loss = matches!(cause, Cause::Gap { .. } | Cause::Damaged { .. });
        let refusal = self.request.unreachable(self.known, cause, Some(target));

        match partial_chain {
            Some(chain) if is_data_loss => Ok(Route::lossy(chain, refusal)),
            Some(_) | None => Err(refusal.into()),
        }
    }

    /// Returns the chain on the first of `bases` that is not compacted beyond the target. The chain ends at the target, or
    /// earlier if its deltas do.
    fn first_chain_toward<'b>(
        &self,
        target: Revision,
        bases: impl IntoIterator<Item = &'b Object>,
    ) -> Result<Option<Chain>, NoRoute> {
        for base in bases {
            // This requests the base if it is unread, so its compaction revision is known afterwards.
            let mut chain = self.longest_chain(base)?.chain;

            if self.known.compaction_revision(base) <= target {
                chain.truncate(target);
                return Ok(Some(chain));
            }
        }
        Ok(None)
    }

    /// Explains why no chain leads from `reached` to `target`. `reached` is `None` if no chain starts below the target.
    fn explain_shortfall(&self, reached: Option<Revision>, target: Revision) -> Cause {
        let listing = &self.request.listing;

        if listing.timeline().last().is_none_or(|last| last < target) {
            let mut lineage = listing.timelines().lineage(self.request.start_timeline);
            let is_skipped_by_bump = lineage.any(|timeline| timeline.bumped_to() > Some(target));
            return if is_skipped_by_bump {
                Cause::Bumped
            } else {
                Cause::TooLate
            };
        }

        for snapshot in listing.snapshots() {
            if would_lead_closer(snapshot, reached, target)
                && let Some(why) = self.known.damage(snapshot)
            {
                let object = Box::new(snapshot.key.clone());
                return Cause::Damaged { object, why };
            }
        }

        match reached {
            Some(after) => Cause::Gap { after },
            None => Cause::TooEarly,
        }
    }
}

/// Returns whether a snapshot, if it were intact, would bring the restore from `reached` closer to `target`.
fn would_lead_closer(snapshot: &Object, reached: Option<Revision>, target: Revision) -> bool {
    if reached.is_some_and(|reached| snapshot.last_revision() <= reached) {
        return false;
    }

    match snapshot.key.name.kind() {
        Kind::Full => snapshot.last_revision() <= target,
        Kind::Delta { start } => reached.is_some_and(|reached| start <= reached.next()),
    }
}
