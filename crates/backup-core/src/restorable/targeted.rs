//! The chain to a chosen revision or time.
//!
//! An earlier full snapshot and its deltas are preferred, because users, roles and leases come from the full snapshot.
//! If they do not reach the target, a later full snapshot is rewound by omitting its newer rows.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::latest::{self, longest_chain};
use super::{Read, ReadSoFar, Refusal, Request, Route, Stop, holds, truncate};
use crate::listing::{Listing, Object};
use crate::names::Kind;
use crate::point::search::{Found, search};
use crate::point::{Cause, Nearest, Unreachable};

/// Each attempt downloads a database, and later snapshots are compacted further. The second attempt is for the case
/// that the first snapshot came from a snapshot compaction, which keeps no history.
const MAX_LATER_BASES: usize = 2;

pub(super) fn to_time(
    request: &Request,
    intact: &Listing,
    newest: &Object,
    known: &ReadSoFar,
    time: Timestamp,
) -> Result<Route, Stop> {
    let found = search(&request.listing, known, time);
    // The events of a delta have the times of its writer's clock.
    let cut = |delta: &Object| {
        let skew = delta
            .key
            .name
            .created()
            .time()
            .duration_since(request.listing.date(delta));
        Read::Cut(delta.clone(), time.saturating_add(skew).unwrap_or(time))
    };
    match found.map_err(cut)? {
        Found::Latest => latest::route(request, intact, newest, known),
        Found::Revision(revision) => to_revision(request, intact, known, revision),
        Found::GapAfter(revision) => {
            let cause = cause(request, known, Some(revision), revision.next());
            let lost = request.permit(unreachable(request, known, cause, Some(revision.next())))?;
            let mut route = to_revision(request, intact, known, revision)?;
            route.lost.get_or_insert(lost);
            Ok(route)
        }
        Found::TooEarly => {
            let oldest = request
                .listing
                .snapshots()
                .first()
                .map(|it| it.key.name.last());
            Err(unreachable(request, known, Cause::TooEarly, oldest).into())
        }
    }
}

pub(super) fn to_revision(
    request: &Request,
    intact: &Listing,
    known: &ReadSoFar,
    target: Revision,
) -> Result<Route, Stop> {
    let (earlier, later): (Vec<&Object>, Vec<&Object>) = request
        .bases(known)
        .partition(|it| it.key.name.last() <= target);
    let chain_on = |base: &Object| -> Result<_, Stop> {
        let (mut chain, _) = longest_chain(intact, base, holds(base, known)?)?;
        truncate(&mut chain, target);
        Ok((known.compaction(base) <= target).then_some(chain))
    };
    // An older base would need the same deltas, so the first chain is the longest.
    let forward = earlier
        .into_iter()
        .find_map(|it| chain_on(it).transpose())
        .transpose()?;
    let reached = forward.as_ref().map(|it| it.to);
    if let Some(chain) = forward.clone().filter(|it| it.to == target) {
        return Ok(Route { chain, lost: None });
    }
    for base in later.into_iter().rev().take(MAX_LATER_BASES) {
        if let Some(chain) = chain_on(base)? {
            return Ok(Route { chain, lost: None });
        }
    }
    let cause = cause(request, known, reached, target);
    let is_loss = matches!(cause, Cause::Gap { .. } | Cause::Damaged { .. });
    let refusal = unreachable(request, known, cause, Some(target));
    match forward.filter(|_| is_loss) {
        Some(chain) => Ok(Route {
            chain,
            lost: Some(Box::new(refusal)),
        }),
        None => Err(refusal.into()),
    }
}

/// Explains why no chain leads from `reached` to `target`.
fn cause(
    request: &Request,
    known: &ReadSoFar,
    reached: Option<Revision>,
    target: Revision,
) -> Cause {
    let listing = &request.listing;
    if listing.timeline().last() < Some(target) {
        let mut lineage = listing.timelines().lineage(request.origin);
        let is_skipped = lineage.any(|it| it.bumped_to() > Some(target));
        return if is_skipped {
            Cause::Bumped
        } else {
            Cause::TooLate
        };
    }
    let is_needed = |it: &&Object| match it.key.name.kind() {
        Kind::Full => it.key.name.last() <= target,
        Kind::Delta { start } => Some(start) <= reached.map(Revision::next),
    };
    let past = listing
        .snapshots()
        .iter()
        .filter(|it| Some(it.key.name.last()) > reached);
    let damaged = past
        .filter(is_needed)
        .find_map(|it| Some((it, known.damage(it)?)));
    match (damaged, reached) {
        (Some((object, why)), _) => Cause::Damaged {
            object: Box::new(object.key.clone()),
            why,
        },
        (None, Some(after)) => Cause::Gap { after },
        (None, None) => Cause::TooEarly,
    }
}

pub(super) fn unreachable(
    request: &Request,
    known: &ReadSoFar,
    cause: Cause,
    pivot: Option<Revision>,
) -> Refusal {
    let (timelines, own) = (request.listing.timelines(), request.listing.timeline().id);
    Refusal::Unreachable(Box::new(Unreachable {
        target: request.target,
        cause,
        nearest: Nearest::around(&request.listing, request.origin, known, pivot),
        timeline: own,
        other_timelines: timelines
            .populated()
            .map(|it| it.id)
            .filter(|it| *it != own)
            .collect(),
    }))
}
