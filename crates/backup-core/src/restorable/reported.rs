//! Detects a store that has lost its newest snapshots.
//!
//! Such a store looks intact, like a Local store on another node or an outdated copy of a bucket. Only the snapshot Leases,
//! which record every upload outside the store, show the loss.

use druid_etcd_format::Revision;

use super::{DataLoss, LossId};
use crate::listing::Listing;

/// Returns the loss of a restore that ends at `reached`, if the selected timeline no longer has the `reported` revision. An
/// excluded snapshot counts as present, because the user has chosen to restore without it.
pub fn missing_reported_revisions(
    listing: &Listing,
    reached: Revision,
    reported: Revision,
) -> Option<DataLoss> {
    let is_stored = listing.timeline().last() >= Some(reported)
        || listing.excluded().any(|name| name.last() >= reported);
    if reached >= reported || is_stored {
        return None;
    }

    Some(DataLoss {
        id: LossId::Revision(reported),
        description: format!(
            "the store ends at revision {reached}, but the snapshot Leases report revision {reported} as backed up (check \
             that this is the same store, and for a Local store the same node)"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Prefix;

    const FULL: &str = "p/v2/Full-00000000-00000006-10.gz";
    const DELTA: &str = "p/v2/Incr-00000007-00000056-20.gz";

    fn listing(keys: &[&str]) -> Listing {
        let objects = keys.iter().map(|key| (*key, Some(9)));
        Listing::read(&Prefix::parse("p").unwrap(), objects)
    }

    fn lost(listing: &Listing, reached: i64) -> Option<String> {
        let [reached, reported] = [reached, 56].map(|it| Revision::new(it).unwrap());
        missing_reported_revisions(listing, reached, reported).map(|loss| loss.id.to_string())
    }

    #[test]
    fn deleted_snapshots_are_a_loss_but_excluded_ones_are_not() {
        assert_eq!(lost(&listing(&[FULL]), 6).as_deref(), Some("56"));
        assert_eq!(lost(&listing(&[FULL, DELTA]), 56), None);
        assert_eq!(lost(&listing(&[FULL, DELTA]).excluding([DELTA]), 6), None);
    }

    #[test]
    fn full_snapshot_may_reach_further_than_its_name() {
        assert_eq!(lost(&listing(&[FULL]), 56), None);
    }
}
