//! Retention: decides which snapshots garbage collection deletes.
//!
//! # Invariant
//!
//! Garbage collection never deletes a snapshot that is needed to restore the latest revision of the cluster, or any
//! revision within `--restore-window`.
//!
//! A restore reads one full snapshot, its *base*, and the deltas after that base. The invariant holds for four reasons:
//!
//! 1. Only snapshots that precede the oldest required base can expire: see [`history`]. If the selected timeline has no
//!    readable full snapshot, no snapshot of any timeline expires.
//! 2. A snapshot must have expired by the hosts' clocks and also by the store's clock, so one wrong clock deletes
//!    nothing: see [`dating`]. That requires a store that reports upload times. Otherwise only the hosts' clocks count.
//! 3. A higher revision supersedes a lower one only within one history. The policy therefore applies only to the
//!    selected timeline, and to the ancestors whose every write it contains. Any other timeline is kept complete until
//!    it expires as a whole: see [`timelines`].
//! 4. *Readable* only means that the listing shows no defect, such as a size of zero or an unknown compression suffix.
//!    The caller therefore deletes nothing until it has downloaded and verified the [`successor`] of the expired
//!    snapshots. A corrupt or excluded snapshot supersedes no intact one: see [`exclusions`] and [`corruption`].
//!
//! [`decide`] is the entry point, and the module `collect` of `druid-backup` is the caller that deletes. Upload parts
//! are handled by [`super::leftovers`].

mod corruption;
mod dating;
mod exclusions;
mod exponential;
mod history;
mod timelines;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use jiff::{SignedDuration, Timestamp};

use super::listing::{Listing, Object};
use super::names::{Key, Kind};
pub use corruption::{Integrity, expired_corrupt_fulls};
pub use exclusions::deletable_despite_exclusions;
use exponential::RETAINED_WEEKS;
pub use timelines::{is_of_failed_restore, obsolete_records};

/// The minimum time for which an abandoned timeline is kept: the 35 days that the `Exponential` policy covers.
pub const ABANDONED_RETENTION: SignedDuration = SignedDuration::from_hours(RETAINED_WEEKS * 7 * 24);

/// A restore also looks failed if the old cluster still writes before the restored one has started. This is the time for
/// the restored cluster to start and to claim its timeline.
pub const FAILED_RESTORE_GRACE: SignedDuration = SignedDuration::from_mins(15);

/// The retention policy for full and delta snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub fulls: FullSnapshotPolicy,
    /// `--delta-snapshot-retention-period`: how long superseded deltas are kept, measured from their creation.
    pub deltas: SignedDuration,
    /// `--restore-window`: every revision of this period stays restorable. Zero disables the window.
    pub window: SignedDuration,
}

/// The retention policy for full snapshots: `--garbage-collection-policy`. Both policies follow the documentation of
/// etcd-backup-restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullSnapshotPolicy {
    /// Keeps one snapshot per hour, day and week: see [`exponential`].
    Exponential,
    /// Keeps the newest `--max-backups` readable snapshots.
    LimitBased(NonZeroUsize),
}

/// The present time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clocks {
    /// The time of the host that collects garbage.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub key: Key,
    pub reason: ExpiryReason,
}

impl Deletion {
    fn new(snapshot: &Object, reason: ExpiryReason) -> Self {
        Self {
            key: snapshot.key.clone(),
            reason,
        }
    }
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

    let snapshots = timelines::partition_snapshots(listing);
    let mut deletions = expired_by_both_clocks(listing, &snapshots.own_history, policy, now);

    let expired_timelines = timelines::expired(listing, policy, now.earlier());
    for snapshot in snapshots.abandoned.into_iter().rev() {
        if expired_timelines.contains(&listing.timelines().owner(&snapshot.key)) {
            deletions.push(Deletion::new(snapshot, ExpiryReason::Abandoned));
        }
    }
    deletions
}

/// Applies the policy once with the hosts' times and once with the store's times, and returns the deletions on which
/// both agree. There is no way to know in general which clock is right.
fn expired_by_both_clocks(
    listing: &Listing,
    snapshots: &[&Object],
    policy: &Policy,
    now: Clocks,
) -> Vec<Deletion> {
    let dated_by_store = dating::by_store(listing, snapshots, now.store);
    let expired_by_store: BTreeSet<Key> = history::expired(&dated_by_store, policy, now.store)
        .into_iter()
        .map(|deletion| deletion.key)
        .collect();

    let dated_by_writers = dating::by_writers(listing, snapshots, now.host);
    history::expired(&dated_by_writers, policy, now.host)
        .into_iter()
        .filter(|deletion| expired_by_store.contains(&deletion.key))
        .collect()
}

/// Returns the full snapshot that a restore depends on once the `deleted` snapshots are gone: the oldest remaining one
/// that has all their revisions. The caller must verify that snapshot first, and must delete nothing if there is none.
///
/// The successor need not be the newest full snapshot. Verifying the successor is sufficient, because the run deletes no
/// snapshot of the own history above its revision. If a newer full snapshot is corrupt, a restore can therefore still
/// use the successor and every delta that followed it before the run.
pub fn successor<'a>(listing: &'a Listing, deleted: &[Key]) -> Option<&'a Object> {
    let own_history = timelines::own_history(listing);
    let is_in_own_history = |key: &Key| own_history.contains(&listing.timelines().owner(key));
    let deleted: BTreeSet<&Key> = deleted
        .iter()
        .filter(|key| is_in_own_history(key))
        .collect();

    let mut remaining_fulls = listing
        .all_snapshots()
        .filter(|snapshot| snapshot.key.name.kind() == Kind::Full && snapshot.readable())
        .filter(|full| is_in_own_history(&full.key) && !deleted.contains(&full.key));

    match deleted.iter().map(|key| key.name.last()).max() {
        Some(highest_deleted) => {
            remaining_fulls.find(|full| full.key.name.last() >= highest_deleted)
        }
        // The revisions of an abandoned timeline are not comparable, so the newest full snapshot is its successor.
        None => remaining_fulls.next_back(),
    }
}

#[cfg(test)]
mod tests;
