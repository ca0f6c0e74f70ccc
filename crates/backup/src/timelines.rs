//! Writes the records of [`druid_backup_core::timeline`].

use std::hash::{BuildHasher as _, RandomState};

use druid_backup_core::origin::Origin;
use druid_backup_core::timeline::{Author, Timeline};
use druid_etcd_format::data_dir::ClusterId;
use druid_store::StoreError;
use druid_store::location::Location;
use druid_store::put::put_bytes;

pub fn author(cluster: ClusterId, writer: Option<String>, origin: Option<Origin>) -> Author {
    let random = RandomState::new().hash_one(cluster) >> u32::BITS;
    Author {
        cluster: cluster.to_string(),
        writer,
        origin,
        now: druid_common::clock::now(),
        salt: u32::try_from(random).unwrap_or(u32::MAX),
    }
}

pub async fn write_record(location: &Location, timeline: &Timeline) -> Result<(), StoreError> {
    let key = timeline.record_key(&location.prefix);
    let text = format!("{:#}\n", serde_json::json!(timeline.record));
    put_bytes(location.store.as_ref(), &key, text.into()).await
}
