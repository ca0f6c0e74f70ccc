//! Decides which full snapshots may replace older backups, given their exclude tags.
//!
//! A restore skips an excluded full snapshot, so that snapshot replaces nothing. A full snapshot with unreadable tags may be
//! excluded, so it replaces nothing either, until [`UNREADABLE_TAGS_GRACE`] has passed.

use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::{Key, Kind};
use druid_backup_core::retention::{ABANDONED_RETENTION, Clocks};
use druid_store::location::Location;
use druid_store::{Listed, StoreError};
use jiff::SignedDuration;

/// The time for a user to notice the warning and to grant the permission. It must end, because a malware scanner can tag every
/// snapshot of a user who has never had the permission, and that store would grow without limit.
const UNREADABLE_TAGS_GRACE: SignedDuration = ABANDONED_RETENTION;

/// Removes the full snapshots that are, or may be, excluded. A delta replaces no snapshot, so its tags are not requested.
pub(super) async fn without_excluded_fulls(
    location: &Location,
    listing: &Listing,
    listed: &[Listed],
    clocks: Clocks,
) -> Result<Listing, StoreError> {
    let is_full = |object: &&Listed| {
        Key::parse(&location.prefix, &object.key).is_ok_and(|key| key.name.kind() == Kind::Full)
    };
    let fulls: Vec<Listed> = listed.iter().filter(is_full).cloned().collect();
    let exclusions = location.exclusions(&fulls).await?;

    let mut unusable = exclusions.excluded;
    for snapshot in listing.all_snapshots() {
        let key = snapshot.key.to_string();
        if exclusions.unknown.contains(&key) && !is_past_grace(listing, snapshot, clocks) {
            unusable.insert(key);
        }
    }
    Ok(listing.without(|key| unusable.contains(&key.to_string())))
}

/// The grace period advances only with new full snapshots. Otherwise a pause of the backups would let the last ones, which are
/// the most likely to be excluded, replace all others.
fn is_past_grace(listing: &Listing, full: &Object, clocks: Clocks) -> bool {
    listing.bases().next().is_some_and(|newest| {
        let backed_up_until = listing.date(newest).min(clocks.earlier());
        backed_up_until.duration_since(listing.date(full)) > UNREADABLE_TAGS_GRACE
    })
}
