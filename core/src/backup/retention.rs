//! Retention: decides which snapshots garbage collection deletes.
//!
//! The two policies follow the documentation of etcd-backup-restore. `LimitBased` keeps a fixed number of the newest
//! full snapshots. `Exponential` keeps:
//!
//! - every full snapshot of the current hour,
//! - the newest of each of the previous 24 hours,
//! - the newest of each of the previous 7 days,
//! - the newest of each of the previous 5 weeks, which guarantees 4 complete weeks of history and matches the 35 days
//!   that etcd-backup-restore's code intends.
//!
//! Hours, days and ISO weeks are calendar periods in UTC, so a snapshot that represents a period continues to represent
//! it. etcd-backup-restore shifts its windows daily instead, and therefore never keeps a snapshot for more than nine
//! days.
//!
//! Under both policies:
//!
//! - Nothing is deleted unless the store has a readable full snapshot.
//! - Snapshots at or above the revision of the newest readable full snapshot are kept.
//! - Snapshots with a future timestamp are kept, because a clock has moved backward and their age is unknown.
//! - Earlier deltas are kept for `--delta-snapshot-retention-period`.
//! - Within `--restore-window`, all snapshots are kept, together with the full snapshot that precedes the window.
//!
//! These rules apply to the selected timeline, and to the ancestors whose every write it contains. Any other timeline
//! is *abandoned*: it holds the only copy of some writes. It is kept complete for [`ABANDONED_RETENTION`], or for the
//! restore window or the delta retention period if one is longer. The timeline of another Etcd is never deleted.
//!
//! Upload parts are handled by [`super::leftovers`].

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use jiff::{SignedDuration, Timestamp, tz::Offset};

use super::listing::{Listing, Object};
use super::names::{Key, Kind};
use super::timeline::{Reason, Timeline, TimelineId};

const RETAINED_HOURS: i64 = 24;
const RETAINED_DAYS: i64 = 7;
const RETAINED_WEEKS: i64 = 5;

/// As long as the `Exponential` policy keeps any snapshot.
pub const ABANDONED_RETENTION: SignedDuration = SignedDuration::from_hours(RETAINED_WEEKS * 7 * 24);

/// The retention policy for full and delta snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub fulls: FullSnapshotPolicy,
    /// How long deltas that precede the newest full snapshot are kept, measured from their creation.
    pub deltas: SignedDuration,
    /// Every revision of this period stays restorable.
    pub window: SignedDuration,
}

/// The retention policy for full snapshots: `--garbage-collection-policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullSnapshotPolicy {
    /// Keeps one snapshot per hour, day and week.
    Exponential,
    /// Keeps the newest `--max-backups` snapshots.
    LimitBased(NonZeroUsize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub key: Key,
    pub reason: ExpiryReason,
}

/// Why a snapshot is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryReason {
    /// At least `limit` newer full snapshots exist.
    BeyondLimit { limit: NonZeroUsize },
    /// The full snapshot is not the newest of any retained hour, day or week.
    Superseded,
    /// The timeline was abandoned before the retention period.
    Abandoned,
    /// The delta precedes the newest full snapshot and is older than the retention period.
    DeltaExpired {
        /// The retention period.
        kept: SignedDuration,
    },
}

/// Returns the snapshots to delete, in an order that is safe to interrupt: deltas before the full snapshots that they
/// depend on, and newer deltas first, so that the remaining part of a chain stays connected to its base.
pub fn decide(listing: &Listing, policy: &Policy, now: Timestamp) -> Vec<Deletion> {
    if !listing.bases().any(Object::readable) {
        return Vec::new();
    }
    let (timelines, inherited) = (listing.timelines(), inherited_timelines(listing));
    let is_inherited = |it: &&Object| inherited.contains(&timelines.owner(&it.key));
    let (own, others): (Vec<&Object>, Vec<&Object>) =
        listing.all_snapshots().partition(is_inherited);
    let expired = timelines
        .populated()
        .filter(|it| has_expired(listing, it, policy, now));
    let expired: Vec<TimelineId> = expired.map(|it| it.id).collect();
    let abandoned = others
        .iter()
        .rev()
        .filter(|it| expired.contains(&timelines.owner(&it.key)));
    let mut deletions = expired_snapshots(&own, policy, now);
    deletions.extend(abandoned.map(|it| Deletion {
        key: it.key.clone(),
        reason: ExpiryReason::Abandoned,
    }));
    deletions
}

/// Returns the timelines whose records are no longer needed, because only newer timelines have snapshots.
pub fn obsolete_records(listing: &Listing) -> impl Iterator<Item = &Timeline> {
    let oldest = listing
        .timelines()
        .populated()
        .next()
        .map(|it| it.id.min(listing.timeline().id));
    let all = listing.timelines().all().iter();
    all.filter(move |it| it.is_recorded && Some(it.id) < oldest)
}

/// Returns the selected timeline and the ancestors that it continues from their last revision.
fn inherited_timelines(listing: &Listing) -> Vec<TimelineId> {
    let (timelines, own) = (listing.timelines(), listing.timeline());
    let active = timelines.active();
    let generations = timelines
        .lineage(own.id)
        .zip(timelines.lineage(own.id).skip(1));
    let continued = generations.take_while(|(child, parent)| {
        child
            .fork_revision()
            .is_some_and(|fork| parent.last() <= Some(fork))
            && child
                .reason()
                .is_some_and(|it| it.is_bumped() || it == Reason::Resumed)
            && !parent.has_other_writer(own.writer())
            && !active.contains(parent)
    });
    continued
        .map(|(_, parent)| parent.id)
        .chain([own.id])
        .collect()
}

/// The retention of an abandoned timeline starts with its last snapshot or with its successor, whichever is later.
fn has_expired(listing: &Listing, abandoned: &Timeline, policy: &Policy, now: Timestamp) -> bool {
    let mut newer = listing
        .timelines()
        .populated()
        .filter(|it| it.id > abandoned.id);
    let replaced = newer
        .next()
        .map(|it| it.record.as_ref().map_or(now, |it| it.created));
    let since = abandoned.extent.as_ref().map(|it| it.written).max(replaced);
    let retention = ABANDONED_RETENTION.max(policy.window).max(policy.deltas);
    !abandoned.has_other_writer(listing.timeline().writer())
        && since.is_some_and(|it| now.duration_since(it) > retention)
}

/// Applies the policy to the snapshots of one history, which are ordered by revision.
fn expired_snapshots(snapshots: &[&Object], policy: &Policy, now: Timestamp) -> Vec<Deletion> {
    let newest_first = || snapshots.iter().rev().copied();
    let bases = || newest_first().filter(|it| it.key.name.kind() == Kind::Full);
    let fulls: Vec<&Object> = bases().filter(|it| it.readable()).collect();
    let precedes_window = |it: &&&Object| {
        policy.window.is_zero() || now.duration_since(created_at(it)) >= policy.window
    };
    let Some(oldest_required) = fulls.iter().find(precedes_window).or(fulls.last()) else {
        return Vec::new();
    };
    let is_deletable = |it: &&Object| {
        it.key.name.last() < oldest_required.key.name.last() && created_at(it) <= now
    };
    let kept = match policy.fulls {
        FullSnapshotPolicy::LimitBased(limit) => {
            fulls.iter().take(limit.get()).map(|it| &it.key).collect()
        }
        FullSnapshotPolicy::Exponential => kept_by_exponential_policy(&fulls, now),
    };
    let deltas = newest_first().filter(is_deletable);
    let deltas = deltas.filter(|it| it.key.name.kind() != Kind::Full);
    let is_expired = |it: &&Object| now.duration_since(created_at(it)) > policy.deltas;
    let expired_deltas = deltas.filter(is_expired).map(|it| Deletion {
        key: it.key.clone(),
        reason: ExpiryReason::DeltaExpired {
            kept: policy.deltas,
        },
    });
    // Unreadable full snapshots are never in `kept`, so they are deleted too.
    let expired_fulls = bases()
        .filter(is_deletable)
        .filter(|it| !kept.contains(&it.key));
    let expired_fulls = expired_fulls.map(|it| Deletion {
        key: it.key.clone(),
        reason: match policy.fulls {
            FullSnapshotPolicy::LimitBased(limit) => ExpiryReason::BeyondLimit { limit },
            FullSnapshotPolicy::Exponential => ExpiryReason::Superseded,
        },
    });
    expired_deltas.chain(expired_fulls).collect()
}

/// Returns the snapshots that may be deleted although a restore ignores the `excluded` keys: those that have expired if
/// excluded snapshots do not count, and the excluded snapshots before the newest full snapshot that a restore can use.
pub fn deletable_despite_exclusions(
    listing: &Listing,
    excluded: &BTreeSet<&str>,
    policy: &Policy,
    now: Timestamp,
) -> BTreeSet<Key> {
    let is_excluded = |key: &Key| excluded.contains(key.to_string().as_str());
    let usable = listing.without(is_excluded);
    let Some(base) = usable.bases().find(|it| it.readable()) else {
        return BTreeSet::new();
    };
    let keys = listing.all_snapshots().map(|it| &it.key);
    let superseded = keys.filter(|it| is_excluded(it) && it.name.last() < base.key.name.last());
    let expired = decide(&usable, policy, now).into_iter();
    expired
        .map(|it| it.key)
        .chain(superseded.cloned())
        .collect()
}

fn created_at(object: &Object) -> Timestamp {
    object.key.name.created().time()
}

/// Returns the full snapshots that the `Exponential` policy keeps.
fn kept_by_exponential_policy<'a>(fulls: &[&'a Object], now: Timestamp) -> BTreeSet<&'a Key> {
    let now = CalendarPeriods::of(now);
    let mut newest_first: Vec<&Object> = fulls.to_vec();
    newest_first.sort_by_key(|it| std::cmp::Reverse((created_at(it), it.key.name.last())));
    let mut represented_periods = BTreeSet::new();
    let mut kept = BTreeSet::new();
    for full in newest_first {
        let taken = CalendarPeriods::of(created_at(full));
        let periods = [
            (
                Period::Hour,
                taken.hour,
                (1..=RETAINED_HOURS).contains(&(now.hour - taken.hour)),
            ),
            (
                Period::Day,
                taken.day,
                (1..=RETAINED_DAYS).contains(&(now.day - taken.day)),
            ),
            (
                Period::Week,
                taken.week,
                (1..=RETAINED_WEEKS).contains(&(now.week - taken.week)),
            ),
        ];
        let mut keep = taken.hour == now.hour;
        for (unit, number, is_retained) in periods {
            // Snapshots are visited newest first, so the first one in a period represents it.
            keep |= represented_periods.insert((unit, number)) && is_retained;
        }
        if keep {
            kept.insert(&full.key);
        }
    }
    kept
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Period {
    Hour,
    Day,
    Week,
}

/// The UTC hour, day and week that contain a timestamp, numbered from 1970. Weeks start on Monday.
struct CalendarPeriods {
    hour: i64,
    day: i64,
    week: i64,
}

impl CalendarPeriods {
    fn of(time: Timestamp) -> Self {
        let second = time.as_second();
        let day = second.div_euclid(86_400);
        // The epoch is not a Monday, so days are shifted to align the week boundaries.
        let since_monday = Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH).weekday();
        let since_monday = i64::from(since_monday.to_monday_zero_offset());
        Self {
            hour: second.div_euclid(3600),
            day,
            week: (day + since_monday).div_euclid(7),
        }
    }
}

#[cfg(test)]
mod tests;
