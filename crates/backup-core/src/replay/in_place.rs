//! Decides whether a restore builds the new database in the downloaded file of its base, which saves writing the rows again.
//!
//! The replay is the same either way. In place, the leaves of bucket `key` stay where they are, so no row can be omitted,
//! and the database is not defragmented. The new branch pages make it up to about 1% larger than the snapshot.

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
    // An earlier revision omits rows. A later one adds rows, which may need the space that a rewrite frees.
    let ends_at_base = chain.to.get() == base.revision;
    let is_dense = base.history_bytes >= base.bytes / 100 * MIN_FILL_PERCENT;

    // A cluster with a NOSPACE alarm needs all the space that a rewrite frees.
    ends_at_base && omits_nothing(plan) && is_dense && !base.has_alarm
}

/// The password hashes of omitted users would remain in the free pages.
fn omits_nothing(plan: &Plan) -> bool {
    plan.retained == Retained::Everything && !plan.omits_users
}
