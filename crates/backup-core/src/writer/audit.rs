//! Checks that a cluster is still the only writer of its timeline. The snapshotter audits periodically, and before
//! every full snapshot and garbage collection.
//!
//! A former leader and the compaction Job also write to the timeline, so an unexpected snapshot is compared with etcd. A
//! snapshot is expected only by its exact name: a copy of the cluster can store a full snapshot of any revision.
//!
//! Backup stores have no common locking, so a second writer is detected, not prevented. The cluster that detects
//! the other starts a timeline with the reason `SecondWriter`. That record makes the other cluster leave too, so that
//! neither supersedes the snapshots on the timeline that they shared.

use std::collections::{BTreeMap, BTreeSet};

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::locate::{Cluster, Evidence, Probe, may_return_to_v2};
use crate::history::History;
use crate::listing::Listing;
use crate::names::{Key, Name};
use crate::origin::Origin;

const MIN_PERIOD: SignedDuration = SignedDuration::from_secs(3);
const MAX_PERIOD: SignedDuration = SignedDuration::from_mins(5);

/// Bounds the downloads of one audit. Histories do not converge, so the newest snapshots are the best evidence.
const MAX_COMPARISONS: usize = 4;

/// Two snapshotters of one cluster overlap all the time, and a bucket may archive every upload. The full snapshots that
/// replace such chains must not evict the older ones.
const MAX_REPLACEMENTS_PER_HOUR: usize = 2;

/// Returns the interval between audits. In a large store, most are [spot checks](super::spot_check).
pub fn period(delta_period: Option<SignedDuration>) -> SignedDuration {
    delta_period.map_or(MAX_PERIOD, |period| {
        period.saturating_mul(3).clamp(MIN_PERIOD, MAX_PERIOD)
    })
}

/// What a writer expects to find in its timeline.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    cluster: String,
    origin: Option<Origin>,
    /// The cluster's revision when it was located.
    located_at: Option<Revision>,
    /// The snapshots that this writer has announced, or has accepted from an earlier listing.
    known: BTreeSet<Name>,
    /// The latest delta snapshot that this writer has stored.
    last_upload: Option<Key>,
    /// Distinguishes a timeline that has lost all snapshots from a new one.
    had_snapshots: bool,
    /// When the verdict was last [`Verdict::Claim`].
    claimed_at: Option<Timestamp>,
    /// The bases of the chains that have recently needed a replacement, and when that was found.
    replaced: BTreeMap<Option<Name>, Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Continue,
    /// Another timeline has superseded this one. A full snapshot shows every reader that the timeline is still active.
    Claim,
    /// Snapshots of the newest chain were deleted or are unreadable, so a full snapshot is required.
    Broken,
    /// A former leader stored the same revisions. etcd-backup-restore needs a full snapshot after them.
    Overlapping,
    /// The cluster must locate its timeline again.
    Relocate,
    /// Another cluster writes to this timeline, so this cluster must leave it.
    Disputed,
}

impl Audit {
    /// Starts with the selected timeline, as it was when the cluster was located.
    pub fn new(listing: &Listing, cluster: &Cluster) -> Self {
        let mut audit = Self {
            cluster: cluster.author.cluster.clone(),
            origin: cluster.author.origin,
            located_at: Some(cluster.revision),
            ..Self::default()
        };
        audit.accept(listing);
        audit
    }

    /// Announces a snapshot of this writer. An audit that lists the snapshot before that downloads and compares it.
    pub fn expect(&mut self, name: &Name) {
        self.known.insert(name.clone());
    }

    pub fn record_upload(&mut self, delta: Key) {
        self.last_upload = Some(delta);
    }

    /// Returns the latest upload if the listed timeline ends before it. Either the listing lags, or the store has lost that
    /// snapshot. The remaining chain is intact, so nothing else shows the loss until the next write.
    pub fn unlisted_upload(&self, listing: &Listing) -> Option<Key> {
        let delta = self.last_upload.as_ref()?;
        (listing.timeline().last() < Some(delta.name.last())).then(|| delta.clone())
    }

    /// Audits a listing in which the own timeline is selected.
    ///
    /// # Errors
    /// Returns the [`Probe`] for a missing comparison.
    pub fn check(
        &mut self,
        listing: &Listing,
        cluster: &Cluster,
        evidence: &Evidence,
    ) -> Result<Verdict, Probe> {
        let now = cluster.author.now;
        if self.must_relocate(listing, cluster) {
            return Ok(Verdict::Relocate);
        }
        if listing.timelines().is_disputed(listing.timeline().id)
            || self.has_foreign_snapshot(listing, cluster, evidence)?
        {
            return Ok(Verdict::Disputed);
        }

        // The state changes only from here on, so the caller can repeat the call after a probe.
        self.accept(listing);

        if self.had_snapshots && listing.newest().is_err() {
            return Ok(Verdict::Broken);
        }
        if listing.tail_overlaps() && self.may_replace_chain(listing, now) {
            return Ok(Verdict::Overlapping);
        }
        if self.is_claim_due(listing, now) {
            self.claimed_at = Some(now);
            return Ok(Verdict::Claim);
        }
        Ok(Verdict::Continue)
    }

    /// Returns whether the cluster's next snapshot belongs on another timeline.
    fn must_relocate(&self, listing: &Listing, cluster: &Cluster) -> bool {
        let timelines = listing.timelines();
        let own = listing.timeline();

        !self.is_same_cluster(cluster)
            || !timelines.admits(own, cluster.revision)
            || timelines.is_continued_elsewhere(own)
            || may_return_to_v2(timelines, own, cluster)
    }

    /// Returns whether etcd is still the cluster that was located. A restore can replace etcd's data while the snapshotter
    /// keeps running, and can keep the cluster ID.
    pub fn is_same_cluster(&self, cluster: &Cluster) -> bool {
        // The origin is expensive to read, so most audits have none to compare.
        let has_new_origin =
            cluster.author.origin.is_some() && cluster.author.origin != self.origin;
        let has_same_raft_log = self
            .located_at
            .is_none_or(|revision| cluster.log_reaches_back_to(revision));

        cluster.author.cluster == self.cluster && !has_new_origin && has_same_raft_log
    }

    /// Returns whether one of the newest unexpected snapshots is proven to be of another history. A snapshot that cannot be
    /// compared is accepted.
    fn has_foreign_snapshot(
        &self,
        listing: &Listing,
        cluster: &Cluster,
        evidence: &Evidence,
    ) -> Result<bool, Probe> {
        let newest_first = listing.snapshots().iter().rev();
        let unexpected = newest_first
            .filter(|snapshot| snapshot.readable() && !self.is_expected(&snapshot.key.name));

        for snapshot in unexpected.take(MAX_COMPARISONS) {
            // The cluster was queried after the listing, so none of its own snapshots can be ahead of it.
            let is_ahead_of_cluster = snapshot.key.name.last() > cluster.revision;
            if is_ahead_of_cluster || evidence.compare(snapshot, None)? == History::Other {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the timeline looks inactive although its cluster is running. An idle cluster stores no deltas, so
    /// without a claim a restore could select another timeline until the next scheduled snapshot.
    fn is_claim_due(&self, listing: &Listing, now: Timestamp) -> bool {
        let own = listing.timeline();
        let looks_inactive = own.extent.is_some() && !listing.timelines().is_active(own.id);

        // A claim has no effect while the clocks of the writers disagree, so it is not repeated at every audit.
        let was_claimed_recently = self
            .claimed_at
            .is_some_and(|claimed| now.duration_since(claimed).abs() <= MAX_PERIOD);
        looks_inactive && !was_claimed_recently
    }

    /// Returns whether a full snapshot may replace the newest chain because of a fault that can recur, and if so, counts the
    /// chain against [`MAX_REPLACEMENTS_PER_HOUR`]. A chain counts only once, so a failed replacement can be retried.
    pub fn may_replace_chain(&mut self, listing: &Listing, now: Timestamp) -> bool {
        self.replaced
            .retain(|_, found| now.duration_since(*found).abs() < SignedDuration::from_hours(1));

        let base = listing.bases().next().map(|full| full.key.name.clone());
        if self.replaced.len() < MAX_REPLACEMENTS_PER_HOUR {
            self.replaced.insert(base.clone(), now);
        }
        self.replaced.contains_key(&base)
    }

    pub(super) fn is_expected(&self, name: &Name) -> bool {
        self.known.contains(name)
    }

    /// Expects the listed snapshots from now on, and drops those that garbage collection has deleted.
    fn accept(&mut self, listing: &Listing) {
        // The later entries stay even if they are not listed, because their uploads may be in progress.
        if let Some(newest_full) = listing.bases().next() {
            let base_revision = newest_full.key.name.last();
            self.known.retain(|name| name.last() >= base_revision);
        }

        for snapshot in listing.snapshots() {
            self.had_snapshots = true;
            self.expect(&snapshot.key.name);
        }
    }
}
