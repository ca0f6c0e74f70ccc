//! Groups the snapshots of a store by the keys that decrypt them.

use std::collections::BTreeMap;
use std::sync::Arc;

use druid_backup_core::listing::{Listing, Object};
use druid_store::encrypted::recipients;
use druid_store::{Store, StoreError};
use druid_util::lines::Lines;
use druid_util::units;
use jiff::Timestamp;
use serde::Serialize;
use tokio::task::JoinSet;

const PARALLEL_REQUESTS: usize = 16;

#[derive(Debug, Serialize)]
pub(super) struct KeyUsage {
    /// Any one of these keys decrypts the snapshots. Empty if the headers are corrupt or archived, or were not written by druid.
    recipients: Vec<String>,
    snapshots: u64,
    oldest: Timestamp,
    newest: Timestamp,
    /// Whether `--encryption-key` has one of the keys. Omitted without that flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    available: Option<bool>,
}

/// Reads the header of every encrypted snapshot. The result is ordered by the newest snapshot.
pub(super) async fn usage(
    store: &Arc<dyn Store>,
    listing: &Listing,
) -> Result<Vec<KeyUsage>, StoreError> {
    let keyring = store.keys().and_then(|it| it.current().ok());
    let is_encrypted = |it: &&Object| it.key.name.is_encrypted() && it.readable();
    let encrypted: Vec<&Object> = listing.all_snapshots().filter(is_encrypted).collect();
    let mut groups = BTreeMap::new();
    for batch in encrypted.chunks(PARALLEL_REQUESTS) {
        let mut requests = JoinSet::new();
        for object in batch {
            let (store, key) = (Arc::clone(store), object.key.clone());
            requests.spawn(async move {
                let found = recipients(store.as_ref(), &key).await;
                (key.name.created().time(), found)
            });
        }
        for (created, found) in requests.join_all().await {
            let recipients = match found {
                Err(error) if error.is_archived() => Vec::new(),
                // Garbage collection has deleted the snapshot since the listing.
                Err(error) if error.is_unretrievable() => continue,
                found => found?,
            };
            let group = groups.entry(recipients.clone()).or_insert(KeyUsage {
                available: keyring.as_ref().map(|it| it.has_any(&recipients)),
                recipients,
                snapshots: 0,
                oldest: created,
                newest: created,
            });
            group.snapshots += 1;
            group.oldest = group.oldest.min(created);
            group.newest = group.newest.max(created);
        }
    }
    let mut groups: Vec<KeyUsage> = groups.into_values().collect();
    groups.sort_by_key(|it| it.newest);
    Ok(groups)
}

pub(super) fn text(groups: &[KeyUsage]) -> Lines {
    let mut text = Lines::default();
    for group in groups {
        text.add("");
        text.add(format_args!(
            "{}, {} to {}, encrypted to:",
            units::counted(group.snapshots, "snapshot"),
            group.oldest,
            group.newest
        ));
        for recipient in &group.recipients {
            text.add(format_args!("  {recipient}"));
        }
        if group.recipients.is_empty() {
            text.add("  unknown keys; run `druid verify`, and keep your old keys if the snapshots are archived");
        } else if group.available == Some(false) {
            text.add("  warning: --encryption-key has none of these keys");
        }
    }
    text
}
