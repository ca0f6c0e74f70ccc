//! The chain to the latest revision of a timeline.

use druid_etcd_format::Revision;

use super::{BaseChoice, ReadSoFar, Refusal, Request, Route, Stop, holds};
use crate::listing::{self, Chain, Listing, Object};
use crate::names::Kind;

/// Returns the longest chain on `base`, with the data that it loses.
pub(super) fn route(
    request: &Request,
    intact: &Listing,
    base: &Object,
    known: &ReadSoFar,
) -> Result<Route, Stop> {
    let (chain, broken) = longest_chain(intact, base, holds(base, known)?)?;
    let goal = lossless_revision(&request.listing, base, &request.choice);
    let lost =
        (chain.to < goal).then(|| explain_loss(&request.listing, known, &chain, goal, broken));
    Ok(Route {
        chain,
        lost: lost.map(Box::new),
    })
}

/// Returns the longest chain on a base and the reason, if any, why it cannot be extended.
pub(super) fn longest_chain(
    intact: &Listing,
    base: &Object,
    holds: Revision,
) -> Result<(Chain, Option<listing::Refusal>), Refusal> {
    match intact.chain(base, holds) {
        Ok(chain) => Ok((chain, None)),
        Err(refusal) => match &refusal {
            listing::Refusal::Delta { reach, .. } | listing::Refusal::Hole { reach, .. } => {
                Ok((reach.as_ref().clone(), Some(refusal)))
            }
            listing::Refusal::Empty { .. }
            | listing::Refusal::NoFull { .. }
            | listing::Refusal::Base { .. }
            | listing::Refusal::BaseHoldsLess { .. } => Err(Refusal::Nothing(refusal)),
        },
    }
}

/// Returns the revision that a lossless restore must reach, counting corrupt objects too. With an explicit base, other
/// full snapshots do not count, because they may belong to another history.
fn lossless_revision(listing: &Listing, base: &Object, choice: &BaseChoice) -> Revision {
    let counts = |it: &&Object| match choice {
        BaseChoice::Newest => true,
        BaseChoice::At(_) => it.key.name.kind() != Kind::Full || it.key == base.key,
    };
    let all = listing.snapshots().iter().filter(counts);
    let last = all.map(|it| it.key.name.last()).max();
    last.unwrap_or(Revision::FIRST)
}

/// Explains why a chain ends before the goal: a corrupt object or a gap follows it.
fn explain_loss(
    listing: &Listing,
    known: &ReadSoFar,
    chain: &Chain,
    goal: Revision,
    broken: Option<listing::Refusal>,
) -> Refusal {
    let mut past = listing
        .snapshots()
        .iter()
        .filter(|it| it.key.name.last() > chain.to);
    if let Some((culprit, why)) = past.find_map(|it| Some((it, known.damage(it)?))) {
        return Refusal::Damaged {
            object: Box::new(culprit.key.clone()),
            why,
            reached: chain.to,
            goal,
        };
    }
    match broken {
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
