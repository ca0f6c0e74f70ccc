//! Checks the existing backups for the faults that a scratch snapshot cannot show: gaps, archived objects, lost segments and
//! missing keys. Only `druid verify` reads their content.

use druid_backup_core::listing::{Object, Refusal};
use druid_store::encrypted::{check_header, require_keys};
use druid_store::location::Location;
use druid_store::{ErrorKind, Store, StoreError};

use super::outcome::{Outcome, warning};

pub(super) async fn check(location: &Location) -> Outcome {
    let (listing, store) = (location.listing().await?, location.store.as_ref());
    require_keys(store, &listing).await?;

    let chain = match listing.newest() {
        Ok(chain) => chain,
        Err(Refusal::Empty { .. }) => return Ok("none yet".to_owned()),
        // A restore falls back to the previous full snapshot.
        Err(refusal @ Refusal::Base { .. }) => return warning(refusal.to_string()),
        Err(refusal) => return Err(refusal.into()),
    };

    let newest_delta = chain.deltas.last().map(|delta| &delta.object);
    for snapshot in [Some(&chain.base), newest_delta].into_iter().flatten() {
        read_both_ends(store, snapshot).await?;
        let header = check_header(store, &snapshot.key).await?;
        header.map_err(|failure| format!("{}: {failure}", snapshot.key))?;
    }

    if let Err(ambiguity) = listing.require_unambiguous() {
        return warning(ambiguity.to_string());
    }
    Ok(format!(
        "the newest chain reaches revision {}; `druid verify` checks its content",
        chain.to
    ))
}

async fn read_both_ends(store: &dyn Store, snapshot: &Object) -> Result<(), StoreError> {
    let key = snapshot.key.to_string();
    let last = snapshot.bytes.unwrap_or(0).saturating_sub(1);

    for offset in [0, last] {
        if store.get(&key, offset..offset + 1).await?.is_empty() {
            return Err(StoreError {
                verb: "read",
                object: key,
                kind: ErrorKind::Other("the object is shorter than its listed size".to_owned()),
            });
        }
    }
    Ok(())
}
