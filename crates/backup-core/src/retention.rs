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
//! - Nothing is deleted until the caller has verified the full snapshot that supersedes it: see [`successor`].
//! - The newest readable full snapshot and all later snapshots are kept.
//! - A snapshot must have expired by the writers' clocks and also by the store's, so one wrong clock deletes nothing.
//! - Snapshots with a future timestamp are kept, unless the store's clock shows their age.
//! - Earlier deltas are kept for `--delta-snapshot-retention-period`.
//! - Within `--restore-window`, all snapshots are kept, together with the full snapshot that precedes the window.
//!
//! These rules apply to the selected timeline, and to the ancestors whose every write it contains. Any other timeline
//! is *abandoned*: it holds the only copy of some writes. It is kept complete for [`ABANDONED_RETENTION`], or for the
//! restore window or the delta retention period if one is longer. The timeline of another Etcd is never deleted.
//!
//! The snapshot of a failed restore is deleted sooner, because etcd-backup-restore would prefer it for its high revision.
//! It expires after [`FAILED_RESTORE_GRACE`], and only once the caller has verified the whole chain that replaces it.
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

/// A restore also looks failed if the old cluster still writes before the restored one has started. This is the time for
/// the restored cluster to start and to claim its timeline.
pub const FAILED_RESTORE_GRACE: SignedDuration = SignedDuration::from_mins(15);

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

/// The present time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clocks {
    pub host: Timestamp,
    /// A lower bound for the store's time, or the host's time if the store reports none.
    pub store: Timestamp,
}

impl Clocks {
    /// Returns the earlier of the two times, so that one fast clock cannot make an object look older than it is.
    pub fn earlier(self) -> Timestamp {
        self.host.min(self.store)
    }
}

impl From<Timestamp> for Clocks {
    fn from(now: Timestamp) -> Self {
        Self {
            host: now,
            store: now,
        }
    }
}

/// A snapshot and the time at which it was taken.
type Dated<'a> = (&'a Object, Timestamp);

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
    /// The timeline was abandoned before the retention period, or its restore failed.
    Abandoned,
    /// The delta precedes the newest full snapshot and is older than the retention period.
    DeltaExpired {
        /// The retention period.
        kept: SignedDuration,
    },
}

/// Returns the snapshots to delete, in an order that is safe to interrupt: deltas before the full snapshots that they
/// depend on, and newer deltas first, so that the remaining part of a chain stays connected to its base.
pub fn decide(listing: &Listing, policy: &Policy, now: Clocks) -> Vec<Deletion> {
    if !listing.bases().any(Object::readable) {
        return Vec::new();
    }
    let (timelines, inherited) = (listing.timelines(), inherited_timelines(listing));
    let is_inherited = |it: &&Object| inherited.contains(&timelines.owner(&it.key));
    let (own, others): (Vec<&Object>, Vec<&Object>) =
        listing.all_snapshots().partition(is_inherited);
    let earlier_clock = now.earlier();
    let expired = timelines.populated().filter(|it| {
        is_redundant(listing, it, earlier_clock) || has_expired(listing, it, policy, earlier_clock)
    });
    let expired: Vec<TimelineId> = expired.map(|it| it.id).collect();
    let abandoned = others
        .iter()
        .rev()
        .filter(|it| expired.contains(&timelines.owner(&it.key)));
    let date = |it: &Object| match it.key.name.created().time() {
        named if named > now.host => listing.skewed_upload_time(&it.key.name).unwrap_or(named),
        named => named,
    };
    let by_name: Vec<Dated<'_>> = own.iter().map(|it| (*it, date(it))).collect();
    let confirmed = expired_snapshots(
        &dated_by_store(listing, &by_name, now.store),
        policy,
        now.store,
    );
    let confirmed: BTreeSet<&Key> = confirmed.iter().map(|it| &it.key).collect();
    let mut deletions = expired_snapshots(&by_name, policy, now.host);
    deletions.retain(|it| confirmed.contains(&it.key));
    deletions.extend(abandoned.map(|it| Deletion {
        key: it.key.clone(),
        reason: ExpiryReason::Abandoned,
    }));
    deletions
}

/// Replaces the times that the store's clock or the revision order contradicts.
fn dated_by_store<'a>(listing: &Listing, by_name: &[Dated<'a>], now: Timestamp) -> Vec<Dated<'a>> {
    let mut earliest = Timestamp::MIN;
    let corrected = by_name.iter().map(|&(object, named)| {
        let taken = listing
            .skewed_upload_time(&object.key.name)
            .unwrap_or(named)
            .max(earliest);
        if taken <= now {
            earliest = taken;
        }
        (object, taken)
    });
    corrected.collect()
}

/// Returns the full snapshot that a restore depends on once `deleted` are gone: the first that has all their revisions.
pub fn successor<'a>(listing: &'a Listing, deleted: &[Key]) -> Option<&'a Object> {
    let inherited = inherited_timelines(listing);
    let is_own = |key: &Key| inherited.contains(&listing.timelines().owner(key));
    let deleted: BTreeSet<&Key> = deleted.iter().filter(|it| is_own(it)).collect();
    let mut kept = listing.all_snapshots().filter(|it| {
        it.key.name.kind() == Kind::Full
            && it.readable()
            && is_own(&it.key)
            && !deleted.contains(&it.key)
    });
    match deleted.iter().map(|it| it.name.last()).max() {
        Some(highest) => kept.find(|it| it.key.name.last() >= highest),
        None => kept.next_back(),
    }
}

/// Returns whether a timeline only repeats a state of its parent, because its restore failed and the selected timeline
/// continued.
fn is_redundant(listing: &Listing, timeline: &Timeline, now: Timestamp) -> bool {
    let is_past_grace = timeline
        .extent
        .as_ref()
        .is_some_and(|extent| now.duration_since(extent.written) > FAILED_RESTORE_GRACE);

    is_past_grace
        && timeline.id != listing.timeline().id
        && timeline.fork_revision().is_some()
        && listing.timelines().is_failed_restore(timeline)
}

/// Returns whether a snapshot belongs to a failed restore. The caller deletes it only if the newest chain is intact.
pub fn is_of_failed_restore(listing: &Listing, snapshot: &Key) -> bool {
    let timelines = listing.timelines();
    let owner = timelines.get(timelines.owner(snapshot));
    owner.is_some_and(|timeline| timelines.is_failed_restore(timeline))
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
            && (child.starting_restore().is_some()
                || child
                    .reason()
                    .is_some_and(|it| it.is_bumped() || it == Reason::Resumed))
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
    let replaced = newer.next().map(|it| {
        it.created()
            .max(listing.timelines().started(it))
            .unwrap_or(now)
    });
    let written = abandoned
        .extent
        .as_ref()
        .map(|it| it.written.max(it.newest.created().time()));
    let uploaded = abandoned
        .extent
        .as_ref()
        .and_then(|it| listing.skewed_upload_time(&it.newest));
    let since = written.max(uploaded).max(replaced);
    let retention = ABANDONED_RETENTION.max(policy.window).max(policy.deltas);
    !abandoned.has_other_writer(listing.timeline().writer())
        && since.is_some_and(|it| now.duration_since(it) > retention)
}

/// Applies the policy to the snapshots of one history, which are ordered by revision.
fn expired_snapshots(snapshots: &[Dated<'_>], policy: &Policy, now: Timestamp) -> Vec<Deletion> {
    let (bases, deltas): (Vec<Dated<'_>>, Vec<Dated<'_>>) = snapshots
        .iter()
        .rev()
        .partition(|it| it.0.key.name.kind() == Kind::Full);
    let fulls: Vec<Dated<'_>> = bases.iter().copied().filter(|it| it.0.readable()).collect();
    let precedes_window =
        |it: &&Dated<'_>| policy.window.is_zero() || now.duration_since(it.1) >= policy.window;
    let Some(&(oldest_required, _)) = fulls.iter().find(precedes_window).or(fulls.last()) else {
        return Vec::new();
    };
    let limit = oldest_required.key.name.last();
    let (kept, reason) = match policy.fulls {
        FullSnapshotPolicy::LimitBased(limit) => (
            fulls.iter().take(limit.get()).map(|it| &it.0.key).collect(),
            ExpiryReason::BeyondLimit { limit },
        ),
        FullSnapshotPolicy::Exponential => (
            kept_by_exponential_policy(&fulls, now),
            ExpiryReason::Superseded,
        ),
    };
    // Unreadable full snapshots are never in `kept`, so they are deleted too. A migration waits for the final snapshot.
    let is_awaited = |key: &Key| key.name.is_final() && key.name.last() == limit;
    let older = bases
        .iter()
        .skip_while(|it| it.0 != oldest_required)
        .skip(1);
    let expired_fulls: Vec<Deletion> = older
        .filter(|(it, taken)| *taken <= now && !kept.contains(&it.key) && !is_awaited(&it.key))
        .map(|(it, _)| Deletion {
            key: it.key.clone(),
            reason,
        })
        .collect();
    // The delta that ends at a full snapshot saves a new leader that download, so it stays until the first one expires.
    let is_idle = expired_fulls.iter().any(|it| it.key.name.last() == limit);
    let is_covered =
        |it: &Object| it.key.name.last() < limit || (is_idle && it.key.name.last() == limit);
    let reason = ExpiryReason::DeltaExpired {
        kept: policy.deltas,
    };
    let expired_deltas = deltas
        .iter()
        .filter(|(it, taken)| is_covered(it) && now.duration_since(*taken) > policy.deltas)
        .map(|(it, _)| Deletion {
            key: it.key.clone(),
            reason,
        });
    expired_deltas.chain(expired_fulls).collect()
}

/// Returns the snapshots that may be deleted although a restore can use only `usable`, because the others are excluded or
/// corrupt: those that have expired if the others do not count, and the others before the newest usable full snapshot.
pub fn deletable_despite_exclusions(
    listing: &Listing,
    usable: &Listing,
    policy: &Policy,
    now: Clocks,
) -> BTreeSet<Key> {
    let Some(base) = usable.bases().find(|it| it.readable()) else {
        return BTreeSet::new();
    };
    let position = |it: &Key| (it.name.last(), it.name.created());
    let is_usable: BTreeSet<&Key> = usable.all_snapshots().map(|it| &it.key).collect();
    let keys = listing.all_snapshots().map(|it| &it.key);
    let superseded =
        keys.filter(|it| !is_usable.contains(it) && position(it) < position(&base.key));
    let expired = decide(usable, policy, now).into_iter();
    expired
        .map(|it| it.key)
        .chain(superseded.cloned())
        .collect()
}

/// Returns the snapshots to keep in case all those with unreadable tags are excluded.
///
/// A restore uses such snapshots, so they expire as usual and displace others. A user who grants the missing permission may
/// then find them excluded. Therefore, `known_usable` also keeps what the policy would keep without them. That ends after
/// [`ABANDONED_RETENTION`], because a scanner may tag every new snapshot.
pub fn kept_in_case_of_exclusions(
    known_usable: &Listing,
    policy: &Policy,
    now: Clocks,
) -> BTreeSet<Key> {
    // Without a full snapshot, the deltas would restore nothing.
    if !known_usable.bases().any(Object::readable) {
        return BTreeSet::new();
    }

    let deletions = decide(known_usable, policy, now);
    let expired: BTreeSet<&Key> = deletions.iter().map(|deletion| &deletion.key).collect();
    let is_recent = |snapshot: &Object| {
        let age = now
            .host
            .min(now.store)
            .duration_since(known_usable.date(snapshot));
        age <= ABANDONED_RETENTION
    };

    known_usable
        .all_snapshots()
        .filter(|snapshot| is_recent(snapshot) && !expired.contains(&snapshot.key))
        .map(|snapshot| snapshot.key.clone())
        .collect()
}

/// Returns the full snapshots that the `Exponential` policy keeps.
fn kept_by_exponential_policy<'a>(fulls: &[Dated<'a>], now: Timestamp) -> BTreeSet<&'a Key> {
    let now = CalendarPeriods::of(now);
    let mut newest_first = fulls.to_vec();
    newest_first.sort_by_key(|(it, taken)| std::cmp::Reverse((*taken, it.key.name.last())));
    let mut represented_periods = BTreeSet::new();
    let mut kept = BTreeSet::new();
    for (full, taken) in newest_first {
        let taken = CalendarPeriods::of(taken);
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
