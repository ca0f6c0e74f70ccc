//! Predicts a restore of the latest revision from the names in a listing, for callers that restore nothing.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::{BaseChoice, Loss, Read, ReadSoFar, Refusal, RestoreRequest, RestoreStep, Route};
use crate::agreement::Comparison;
use crate::listing::Listing;
use crate::point::Target;

/// Predicts a restore of the latest revision. Unread objects are judged by their names.
pub fn predict(listing: &Listing, known: &ReadSoFar, loss: Loss) -> Result<Route, Refusal> {
    let request = request_latest(listing, loss)?;

    match request.next(&known.trusting_names(listing))? {
        RestoreStep::Replay(route) => Ok(route),
        // Not expected: the result of every read is known or assumed.
        RestoreStep::Read(_) => Err(request.explain_missing_base(known)),
    }
}

/// Returns the next comparisons whose results could change the prediction.
pub fn pending_comparisons(listing: &Listing, known: &ReadSoFar) -> Option<Vec<Comparison>> {
    let request = request_latest(listing, Loss::Accepted).ok()?;

    match request.next(&known.with_named_revisions(listing)).ok()? {
        RestoreStep::Read(Read::Compare(comparisons)) => Some(comparisons),
        RestoreStep::Read(Read::Base(_) | Read::Cut(..)) | RestoreStep::Replay(_) => None,
    }
}

pub(super) fn request_latest(listing: &Listing, loss: Loss) -> Result<RestoreRequest, Refusal> {
    // Only a restore to a time depends on the current time.
    let now = Timestamp::MAX;
    RestoreRequest::new(listing, &BaseChoice::Newest, Target::Latest, loss, now)
}

/// How far the backups reach according to their names. A member compares its own data with this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupCoverage {
    /// The highest revision in the name of a readable object.
    pub last: Revision,
    /// When that object was written.
    pub written: Timestamp,
}

/// Returns the coverage, or `None` if the store has no readable snapshot.
pub fn coverage_by_name(listing: &Listing) -> Option<BackupCoverage> {
    let highest = listing
        .snapshots()
        .iter()
        .filter(|snapshot| snapshot.readable())
        .max_by_key(|snapshot| (snapshot.last_revision(), snapshot.key.name.created()))?;

    Some(BackupCoverage {
        last: highest.last_revision(),
        written: highest.named_time(),
    })
}
