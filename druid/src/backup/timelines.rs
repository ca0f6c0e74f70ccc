//! Reads and writes the records of [`druid_core::backup::timeline`].

use std::hash::{BuildHasher as _, RandomState};

use druid_core::backup::listing::Listing;
use druid_core::backup::timeline::{Author, Timeline};
use druid_core::etcd::data_dir::ClusterId;

use super::store::location::Location;
use super::store::{ErrorKind, Listed, StoreError};
use super::upload::put_bytes;

const MAX_RECORD_BYTES: u64 = 1 << 20;

pub(crate) fn author(cluster: ClusterId, writer: Option<String>) -> Author {
    let random = RandomState::new().hash_one(cluster) >> u32::BITS;
    Author {
        cluster: cluster.to_string(),
        writer,
        now: crate::clock::now(),
        salt: u32::try_from(random).unwrap_or(u32::MAX),
    }
}

pub(crate) async fn write_record(
    location: &Location,
    timeline: &Timeline,
) -> Result<(), StoreError> {
    let key = timeline.record_key(&location.prefix);
    let text = format!("{:#}\n", serde_json::json!(timeline.record));
    put_bytes(location.store.as_ref(), &key, text.into()).await
}

/// Parses listed keys and reads the records among them. A corrupt record does not block a restore, because its key
/// alone assigns the snapshots.
pub(crate) async fn read_listing(
    location: &Location,
    listed: &[Listed],
) -> Result<Listing, StoreError> {
    let objects = listed.iter().map(|it| (it.key.as_str(), it.bytes));
    let listing = Listing::read(&location.prefix, objects);
    let mut timelines = listing.timelines().all().to_vec();
    for timeline in timelines.iter_mut().filter(|it| it.is_recorded) {
        let key = timeline.record_key(&location.prefix);
        match location.store.get(&key, 0..MAX_RECORD_BYTES).await {
            Ok(bytes) => timeline.record = serde_json::from_slice(&bytes).ok(),
            // Garbage collection has deleted the record since the listing.
            Err(error) if error.kind == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(listing.with_timelines(timelines))
}
