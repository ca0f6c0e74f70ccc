//! Finds the snapshots that the keys of a store do not decrypt, with two requests per chain.
//!
//! A writer takes a full snapshot when its keys change. Within a chain, only the last deltas can therefore have another key
//! than the base.

use druid_backup_core::inventory::each_timeline;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Key;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::encrypted::recipients;
use crate::{Store, StoreError};

const PARALLEL_CHAINS: usize = 8;

/// Returns the snapshots of all timelines that a restore cannot use, because their key or that of their base is missing.
pub async fn undecryptable(store: &dyn Store, listing: &Listing) -> Result<Vec<Key>, StoreError> {
    let timelines: Vec<Listing> = each_timeline(listing).collect();
    let mut searches = Vec::new();
    for timeline in &timelines {
        let chains = timeline.snapshots().chunk_by(|_, next| !next.is_full());
        searches.extend(chains.map(|chain| undecryptable_end(store, chain)));
    }

    let ends: Vec<&[Object]> = stream::iter(searches)
        .buffered(PARALLEL_CHAINS)
        .try_collect()
        .await?;
    let snapshots = ends.into_iter().flatten();
    Ok(snapshots.map(|snapshot| snapshot.key.clone()).collect())
}

async fn undecryptable_end<'a>(
    store: &dyn Store,
    chain: &'a [Object],
) -> Result<&'a [Object], StoreError> {
    let (Some(first), Some(last)) = (chain.first(), chain.last()) else {
        return Ok(&[]);
    };
    if is_undecryptable(store, first).await? {
        return Ok(chain);
    }
    if chain.len() == 1 || !is_undecryptable(store, last).await? {
        return Ok(&[]);
    }

    let mut last_readable = 0;
    let mut first_affected = chain.len() - 1;
    while first_affected - last_readable > 1 {
        let middle = last_readable.midpoint(first_affected);
        if is_undecryptable(store, &chain[middle]).await? {
            first_affected = middle;
        } else {
            last_readable = middle;
        }
    }
    Ok(&chain[first_affected..])
}

/// A snapshot that is archived, corrupt or just deleted shows nothing about its key.
async fn is_undecryptable(store: &dyn Store, snapshot: &Object) -> Result<bool, StoreError> {
    let key = &snapshot.key;
    if !key.name.is_encrypted() || !snapshot.readable() {
        return Ok(false);
    }
    let Some(keys) = store.keys() else {
        return Ok(true);
    };
    let keyring = keys
        .current()
        .map_err(|error| StoreError::key("read", key, error))?;

    match recipients(store, key).await {
        Ok(found) => Ok(!found.is_empty() && !keyring.has_any(&found)),
        Err(error) if error.is_unretrievable() => Ok(false),
        Err(error) => Err(error),
    }
}
