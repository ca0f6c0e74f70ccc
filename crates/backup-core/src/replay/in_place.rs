//! Decides whether a restore builds the new database in the downloaded file of its base, which saves writing the rows again.
//!
//! The replay is the same either way. In place, the pages of bucket `key` stay where they are, so no row can be added or
//! omitted, and the database is not defragmented. It grows only by the other buckets, so it fits the quota as the
//! snapshot did.

use druid_etcd_format::bolt::Sink;
use druid_etcd_format::mvcc::bucket;
use druid_etcd_format::snapshot_file::SnapshotSummary;

use super::plan::Plan;
use super::selection::Retained;
use crate::listing::{Chain, Listing, Object};

/// The share of the file that its rows must fill, in percent. Page headers and padding take a fifth of a typical database
/// without free pages, so a rewrite would gain little.
const MIN_FILL_PERCENT: u64 = 75;

/// Returns the full snapshot for which [`is_possible`] can be expected to hold, as far as the names tell.
pub fn candidate<'a>(listing: &'a Listing, plan: &Plan) -> Option<&'a Object> {
    let base = listing.bases().next()?;
    let is_newest = listing
        .snapshots()
        .iter()
        .all(|snapshot| snapshot.key.name.last() <= base.key.name.last());

    (is_newest && omits_nothing(plan)).then_some(base)
}

pub fn is_possible(chain: &Chain, base: &SnapshotSummary, plan: &Plan) -> bool {
    let ends_at_base = chain.to.get() == base.revision;
    let is_dense = base.history_bytes >= base.bytes / 100 * MIN_FILL_PERCENT;

    // A cluster with a NOSPACE alarm needs all the space that a rewrite frees.
    ends_at_base && omits_nothing(plan) && is_dense && !base.has_alarm
}

/// The password hashes of omitted users would remain in the free pages.
fn omits_nothing(plan: &Plan) -> bool {
    plan.retained == Retained::Everything && !plan.omits_users
}

/// Passes every bucket except `key` to a sink that has that bucket already.
#[derive(Debug)]
pub struct WithoutHistory<'a, K> {
    inner: &'a mut K,
    in_history: bool,
}

impl<'a, K> WithoutHistory<'a, K> {
    pub fn new(inner: &'a mut K) -> Self {
        Self {
            inner,
            in_history: false,
        }
    }
}

impl<K: Sink> Sink for WithoutHistory<'_, K> {
    type Error = K::Error;

    fn bucket(&mut self, name: &[u8]) -> Result<(), K::Error> {
        self.in_history = name == bucket::KEY;
        if self.in_history {
            return Ok(());
        }
        self.inner.bucket(name)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), K::Error> {
        if self.in_history {
            return Ok(());
        }
        self.inner.row(key, value)
    }
}
