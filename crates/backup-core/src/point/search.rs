//! Finds the revision for a time, reading only the deltas around it.
//!
//! Timestamps can step back when another member starts to take the snapshots. The search therefore advances in revision
//! order, and stops before the first revision whose timestamp is after the target. The date of a full snapshot counts only
//! where no delta contradicts it.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::read_so_far::ReadSoFar;
use crate::clock_skew::NAME_PRECISION;
use crate::listing::{LEADER_CHANGE_TOLERANCE, Listing, Object};
use crate::names::Kind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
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
pub(crate) fn search<'a>(
    listing: &'a Listing,
    known: &ReadSoFar,
    time: Timestamp,
) -> Result<Found, &'a Object> {
    let age = |it: &Object| time.duration_since(listing.date(it));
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
    let mut deltas: Vec<(Revision, &Object)> =
        known.usable(listing).filter_map(with_start).collect();
    deltas.sort_by_key(|it| it.0);
    let is_old = |it: &Object| age(it) >= NAME_PRECISION;
    let old_starts: BTreeSet<Revision> = deltas
        .iter()
        .filter(|it| is_old(it.1))
        .map(|it| it.0)
        .collect();
    // A backdated delta can contain later events, so its name counts only if its successor is also old enough.
    let cut = |delta: &'a Object| {
        let last = delta.key.name.last();
        if is_old(delta) && old_starts.contains(&last.next()) {
            return Ok(Some(last));
        }
        known.cuts.get(&delta.key).map(|it| it.through).ok_or(delta)
    };
    let first_recent = deltas.iter().find(|it| !is_old(it.1)).map(|it| it.0);
    let mut reached =
        fulls(LEADER_CHANGE_TOLERANCE).find(|it| first_recent.is_none_or(|first| *it < first));
    let mut later = deltas.as_slice();
    loop {
        let is_passed = move |it: &Object| Some(it.key.name.last()) <= reached;
        while let [(_, first), rest @ ..] = later
            && is_passed(first)
        {
            later = rest;
        }
        let (next, lowest) = (reached.map(Revision::next), later.first().map(|it| it.0));
        // Of overlapping deltas, the one with the earlier timestamps is closer to the commits.
        let mut furthest = reached;
        let connecting = later.iter().take_while(|it| Some(it.0) <= next.max(lowest));
        for (_, delta) in connecting.filter(|it| !is_passed(it.1)) {
            furthest = furthest.max(cut(delta)?);
        }
        if furthest > reached {
            reached = furthest;
        } else if let Some(reached) = reached.filter(|_| lowest.is_some() && lowest <= next) {
            return Ok(Found::Revision(reached));
        } else if let Some(full) = fulls(SignedDuration::ZERO)
            .filter(|it| Some(*it) > reached && lowest.is_none_or(|later| *it < later))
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
    let is_later = |it: &Object| listing.date(it).as_second() >= time.as_second();
    let was_current = listing
        .snapshots()
        .iter()
        .any(|it| it.key.name.last() == reached && is_later(it));
    if was_current {
        Found::Revision(reached)
    } else if names().any(|it| it.last() > reached) {
        Found::GapAfter(reached)
    } else {
        Found::Latest
    }
}
