//! Checks that a cluster is still the only writer of its timeline. The snapshotter audits periodically, and before
//! every full snapshot and garbage collection.
//!
//! A former leader and the compaction Job also write to the timeline, so an unexpected snapshot is compared with etcd.
//!
//! Backup stores have no common locking, so a second writer is detected, not prevented.

use std::collections::{BTreeMap, BTreeSet};

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::locate::{Cluster, Evidence, Probe, may_resume};
use crate::history::History;
use crate::listing::Listing;
use crate::names::{Kind, Name};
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
    delta_period.map_or(MAX_PERIOD, |it| {
        it.saturating_mul(3).clamp(MIN_PERIOD, MAX_PERIOD)
    })
}

/// What a writer expects to find in its timeline.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    cluster: String,
    origin: Option<Origin>,
    /// The cluster's revision when it was located.
    located_at: Option<Revision>,
    known: BTreeSet<Name>,
    /// The revisions at which this cluster or the compaction Job may store a full snapshot.
    boundaries: BTreeSet<Revision>,
    had_snapshots: bool,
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

    /// Announces a snapshot before its upload.
    pub fn expect(&mut self, name: &Name) {
        self.boundaries.insert(name.last());
        self.known.insert(name.clone());
    }

    /// Announces a full snapshot whose timestamp is not yet known.
    pub fn expect_full(&mut self, last: Revision) {
        self.boundaries.insert(last);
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
        let (timelines, own) = (listing.timelines(), listing.timeline());
        if !self.is_same_cluster(cluster)
            || !timelines.admits(own, cluster.revision)
            || timelines.is_continued_elsewhere(own)
            || may_resume(timelines, own, cluster)
        {
            return Ok(Verdict::Relocate);
        }
        if timelines.is_disputed(own.id) {
            return Ok(Verdict::Disputed);
        }
        let newest_first = listing.snapshots().iter().rev().filter(|it| it.readable());
        for object in newest_first
            .filter(|it| !self.is_expected(&it.key.name))
            .take(MAX_COMPARISONS)
        {
            if object.key.name.last() > cluster.revision
                || evidence.compare(object, None)? == History::Other
            {
                return Ok(Verdict::Disputed);
            }
        }
        self.accept(listing);
        if self.had_snapshots && listing.newest().is_err() {
            return Ok(Verdict::Broken);
        }
        if listing.tail_overlaps() && self.may_replace_chain(listing, cluster.author.now) {
            return Ok(Verdict::Overlapping);
        }
        let now = cluster.author.now;
        let is_superseded =
            own.extent.is_some() && timelines.active().iter().all(|it| it.id != own.id);
        // A claim has no effect while the clocks of the writers disagree, so it is not repeated at every audit.
        if is_superseded
            && self
                .claimed_at
                .is_none_or(|it| now.duration_since(it).abs() > MAX_PERIOD)
        {
            self.claimed_at = Some(now);
            return Ok(Verdict::Claim);
        }
        Ok(Verdict::Continue)
    }

    pub fn is_same_cluster(&self, cluster: &Cluster) -> bool {
        cluster.author.cluster == self.cluster
            && cluster
                .author
                .origin
                .is_none_or(|it| self.origin == Some(it))
            && self
                .located_at
                .is_none_or(|it| cluster.log_reaches_back_to(it))
    }

    /// Returns whether a full snapshot may replace the newest chain because of a fault that can recur.
    pub fn may_replace_chain(&mut self, listing: &Listing, now: Timestamp) -> bool {
        let base = listing.tail().0.map(|it| it.key.name.clone());
        self.replaced
            .retain(|_, found| now.duration_since(*found).abs() < SignedDuration::from_hours(1));
        if self.replaced.len() < MAX_REPLACEMENTS_PER_HOUR {
            self.replaced.insert(base.clone(), now);
        }
        self.replaced.contains_key(&base)
    }

    pub(super) fn is_expected(&self, name: &Name) -> bool {
        match name.kind() {
            Kind::Full => self.boundaries.contains(&name.last()),
            Kind::Delta { .. } => self.known.contains(name),
        }
    }

    /// Remembers the listed snapshots, and forgets those that garbage collection has deleted.
    fn accept(&mut self, listing: &Listing) {
        let base = listing.bases().next().map(|it| it.key.name.last());
        self.known.retain(|it| Some(it.last()) >= base);
        self.boundaries.retain(|it| Some(*it) >= base);
        self.had_snapshots |= !listing.snapshots().is_empty();
        for object in listing.snapshots() {
            self.expect(&object.key.name);
        }
    }
}
