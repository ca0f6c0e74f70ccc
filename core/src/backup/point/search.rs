//! Finds the revision for a time, reading only the deltas around it.
//!
//! Timestamps can step back when another member starts to take the snapshots. The search therefore advances in revision
//! order, and stops before the first revision whose timestamp is after the target.

use jiff::{SignedDuration, Timestamp};

use super::read_so_far::ReadSoFar;
use crate::backup::listing::{LEADER_CHANGE_TOLERANCE, Listing, Object};
use crate::backup::names::Kind;
use crate::etcd::Revision;

/// Names are truncated to seconds, and a delta that precedes a full snapshot is dated shortly before that snapshot.
const NAME_PRECISION: SignedDuration = SignedDuration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::backup) enum Found {
    Revision(Revision),
    /// The time is after the last stored event.
    Latest,
    /// The time is after this revision, but the timestamps of the next revisions are missing.
    GapAfter(Revision),
    TooEarly,
}

/// Searches the selected timeline.
///
/// # Errors
/// Returns a delta whose [`super::Cut`] is required.
pub(in crate::backup) fn search<'a>(
    listing: &'a Listing,
    known: &ReadSoFar,
    time: Timestamp,
) -> Result<Found, &'a Object> {
    let age = |it: &Object| time.duration_since(it.key.name.created().time());
    let fulls = |minimum| {
        listing
            .bases()
            .filter(move |it| age(it) >= minimum)
            .map(|it| it.key.name.last())
    };
    let with_start = |it: &'a Object| match it.key.name.kind() {
        Kind::Delta { start } => Some((start, it)),
        Kind::Full => None,
    };
    let deltas: Vec<(Revision, &Object)> = known.usable(listing).filter_map(with_start).collect();
    // A backdated delta can contain later events, so its name counts only if its successor is also old enough.
    let cut = |delta: &'a Object, later: &[(Revision, &Object)]| {
        let last = delta.key.name.last();
        let is_old = |it: &Object| age(it) >= NAME_PRECISION;
        if is_old(delta)
            && later
                .iter()
                .any(|(start, it)| *start == last.next() && is_old(it))
        {
            return Ok(Some(last));
        }
        known.cuts.get(&delta.key).map(|it| it.through).ok_or(delta)
    };
    let mut reached = fulls(LEADER_CHANGE_TOLERANCE).max();
    loop {
        let passed = deltas.partition_point(|(_, it)| Some(it.key.name.last()) <= reached);
        let later = deltas.get(passed..).unwrap_or_default();
        let (next, lowest) = (
            reached.map(Revision::next),
            later.iter().map(|it| it.0).min(),
        );
        // Of overlapping deltas, the one with the earlier timestamps is closer to the commits.
        let mut furthest = reached;
        for (_, delta) in later.iter().filter(|it| Some(it.0) <= next.max(lowest)) {
            furthest = furthest.max(cut(delta, later)?);
        }
        if furthest > reached {
            reached = furthest;
        } else if let Some(reached) = reached.filter(|_| lowest.is_some() && lowest <= next) {
            return Ok(Found::Revision(reached));
        } else if let Some(full) = fulls(SignedDuration::ZERO)
            .filter(|it| Some(*it) > reached)
            .min()
        {
            reached = Some(full);
        } else {
            return Ok(reached.map_or(Found::TooEarly, |it| at_end_of_chain(listing, it, time)));
        }
    }
}

/// Judges a time after a revision that no delta continues.
fn at_end_of_chain(listing: &Listing, reached: Revision, time: Timestamp) -> Found {
    let names = || listing.snapshots().iter().map(|it| &it.key.name);
    let was_current = names().any(|it| it.last() == reached && it.created().next().time() > time);
    if was_current {
        Found::Revision(reached)
    } else if names().any(|it| it.last() > reached) {
        Found::GapAfter(reached)
    } else {
        Found::Latest
    }
}
