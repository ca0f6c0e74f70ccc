//! Checks the existing backups for the faults that a scratch snapshot cannot show: gaps, archived objects, lost segments and
//! missing keys. Only `druid verify` reads their content.

use druid_backup_core::leftovers::{Parts, missing_parts};
use druid_backup_core::listing::{Listing, Object, Refusal};
use druid_common::clock;
use druid_store::encrypted::{check_header, require_keys};
use druid_store::exclusions::Exclusions;
use druid_store::location::Location;
use druid_store::{Listed, Store, StoreError};
use futures_util::future::try_join_all;

use super::outcome::{Failure, Outcome, warning};

const PARALLEL_READS: usize = 32;

/// One listing of the store with its tags, which several checks share.
pub(super) struct StoreContents {
    location: Location,
    listed: Vec<Listed>,
    pub(super) listing: Listing,
    pub(super) exclusions: Exclusions,
}

impl StoreContents {
    pub(super) async fn read(location: Location) -> Result<Self, StoreError> {
        let (listing, listed) = location.complete_listing().await?;
        let exclusions = location.exclusions(&listed).await?;
        Ok(Self {
            location,
            listed,
            listing,
            exclusions,
        })
    }
}

pub(super) async fn check(contents: &StoreContents, parts: Parts) -> Outcome {
    let StoreContents {
        location,
        listed,
        listing,
        exclusions,
    } = contents;
    let listing = location
        .listing_for_restore(listing.clone(), listed, exclusions)
        .await?;

    let store = location.store.as_ref();
    require_keys(store, &listing).await?;
    listing.require_unambiguous()?;

    let chain = match listing.newest() {
        Ok(chain) => chain,
        Err(Refusal::Empty { .. }) => return Ok("none yet".to_owned()),
        // A restore falls back to the previous full snapshot.
        Err(refusal @ Refusal::Base { .. }) => return warning(refusal.to_string()),
        Err(refusal) => return Err(refusal.into()),
    };

    if let Some(snapshot) = missing_parts(&listing, parts, clock::now()) {
        return Err(format!("segments of {snapshot} are missing").into());
    }

    let deltas = chain.deltas.iter().map(|delta| &delta.object);
    let snapshots: Vec<&Object> = deltas.chain([&chain.base]).collect();
    for batch in snapshots.chunks(PARALLEL_READS) {
        try_join_all(batch.iter().map(|snapshot| open(store, snapshot))).await?;
    }

    Ok(format!(
        "the newest chain reaches revision {}; `druid verify` checks its content",
        chain.to
    ))
}

/// Reads the last byte and the encryption header of a snapshot.
async fn open(store: &dyn Store, snapshot: &Object) -> Result<(), Failure> {
    let key = &snapshot.key;
    let last = snapshot.bytes.unwrap_or(0).saturating_sub(1);
    if store
        .get(&key.to_string(), last..last + 1)
        .await?
        .is_empty()
    {
        return Err(format!("{key} is shorter than its listed size").into());
    }

    let header = check_header(store, key).await?;
    header
        .map(drop)
        .map_err(|failure| format!("{key}: {failure}").into())
}
