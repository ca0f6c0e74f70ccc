//! Applies the retention policy to the snapshots of one history, with the dates of one clock.
//!
//! ```text
//! Full  delta  delta  Full  delta  delta  Full  delta  delta  Full  delta
//!                                         |         |<-- restore window -->| now
//! <----------- may expire --------------> oldest required base: kept, with all that follows
//! ```
//!
//! Before the oldest required base, full snapshots and deltas have separate rules. A delta that is kept there does not
//! keep its base, and a full snapshot does not keep its deltas. Only the restore window keeps complete chains.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::dating::DatedSnapshot;
use super::{Deletion, ExpiryReason, FullSnapshotPolicy, Policy, exponential};
use crate::names::{Key, Kind};

/// Returns the expired deltas and then the expired full snapshots, each newest first. `snapshots` must be in ascending
/// order of revision.
pub(super) fn expired(
    snapshots: &[DatedSnapshot<'_>],
    policy: &Policy,
    now: Timestamp,
) -> Vec<Deletion> {
    // From here on, every list is ordered newest first.
    let (fulls, deltas): (Vec<DatedSnapshot<'_>>, Vec<DatedSnapshot<'_>>) = snapshots
        .iter()
        .rev()
        .partition(|snapshot| snapshot.object.key.name.kind() == Kind::Full);

    let Some(base) = oldest_required_base(&fulls, policy.window, now) else {
        return Vec::new();
    };
    let expired_fulls = expired_fulls(&fulls, base, policy.fulls, now);

    let reason = ExpiryReason::DeltaExpired {
        kept: policy.deltas,
    };
    let mut deletions: Vec<Deletion> = deltas
        .iter()
        .filter(|delta| is_delta_superseded(delta, base.last_revision(), &expired_fulls))
        .filter(|delta| delta.age(now) > policy.deltas)
        .map(|delta| Deletion::new(delta.object, reason))
        .collect();

    deletions.extend(expired_fulls);
    deletions
}

/// Returns the full snapshot from which the start of the restore window is restored: the newest one that precedes the
/// window, or else the oldest one. Without a window, only the newest full snapshot is required.
fn oldest_required_base<'a>(
    fulls: &[DatedSnapshot<'a>],
    window: SignedDuration,
    now: Timestamp,
) -> Option<DatedSnapshot<'a>> {
    if window.is_zero() {
        return readable(fulls).next();
    }

    let before_window = readable(fulls).find(|full| full.age(now) >= window);
    before_window.or_else(|| readable(fulls).last())
}

/// Returns the full snapshots before `base` that no rule keeps.
///
/// The policy counts all readable full snapshots, including `base` and the later ones. It neither counts nor keeps an
/// unreadable snapshot, which therefore expires as soon as it precedes `base`.
fn expired_fulls(
    fulls: &[DatedSnapshot<'_>],
    base: DatedSnapshot<'_>,
    policy: FullSnapshotPolicy,
    now: Timestamp,
) -> Vec<Deletion> {
    let kept_by_policy: BTreeSet<&Key> = match policy {
        FullSnapshotPolicy::LimitBased(limit) => readable(fulls)
            .take(limit.get())
            .map(|full| &full.object.key)
            .collect(),
        FullSnapshotPolicy::Exponential => exponential::kept(readable(fulls).collect(), now),
    };
    let reason = match policy {
        FullSnapshotPolicy::LimitBased(limit) => ExpiryReason::BeyondLimit { limit },
        FullSnapshotPolicy::Exponential => ExpiryReason::Superseded,
    };

    let before_base = fulls
        .iter()
        .skip_while(|full| full.object != base.object)
        .skip(1);
    let mut deletions = Vec::new();
    for full in before_base {
        let has_future_date = full.taken > now;
        let is_kept = has_future_date
            || kept_by_policy.contains(&full.object.key)
            || is_awaited_by_migration(full, base.last_revision());
        if !is_kept {
            deletions.push(Deletion::new(full.object, reason));
        }
    }
    deletions
}

/// A migration waits for the snapshot with the suffix `.final`, so a later snapshot of the same revision must not
/// displace that snapshot.
fn is_awaited_by_migration(full: &DatedSnapshot<'_>, base_revision: Revision) -> bool {
    full.object.key.name.is_final() && full.last_revision() == base_revision
}

/// Returns whether the oldest required base makes a delta unnecessary.
///
/// A delta that ends exactly at the base's revision is usually kept, although no restore needs it. A new leader compares
/// the last stored revision with etcd, and would have to download the full snapshot without that delta. The delta is
/// released once a full snapshot of the same revision expires, which happens if the cluster is idle.
fn is_delta_superseded(
    delta: &DatedSnapshot<'_>,
    base_revision: Revision,
    expired_fulls: &[Deletion],
) -> bool {
    if delta.last_revision() == base_revision {
        return expired_fulls
            .iter()
            .any(|full| full.key.name.last() == base_revision);
    }
    delta.last_revision() < base_revision
}

fn readable<'a>(fulls: &[DatedSnapshot<'a>]) -> impl Iterator<Item = DatedSnapshot<'a>> {
    fulls.iter().copied().filter(|full| full.object.readable())
}
