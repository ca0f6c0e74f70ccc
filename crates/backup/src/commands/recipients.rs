//! Keeps the recipients of an encrypted store when a command adds a single snapshot to it.

use druid_store::StoreError;
use druid_store::encrypted::{check_header, recipients};
use druid_store::location::Location;

use super::output;

/// Returns a store that also encrypts to the recipients of the newest snapshot, unless the user has listed the recipients.
/// Only an authentic snapshot counts, or anyone who can write to the store could add a key.
pub async fn keep_recipients(command: &str, location: Location) -> Result<Location, StoreError> {
    let store = location.store.as_ref();
    let Some(keys) = store.keys().filter(|it| !it.has_recipients()) else {
        return Ok(location);
    };
    let (listing, _) = location.complete_listing().await?;
    let encrypted = listing
        .snapshots()
        .iter()
        .rev()
        .filter(|it| it.key.name.is_encrypted() && it.readable());
    for newest in encrypted.collect::<Vec<_>>() {
        let mut others = recipients(store, &newest.key).await?;
        if others.is_empty() {
            // The header is corrupt.
            continue;
        }
        let refused = |error| StoreError::key("read", &newest.key, error);
        let keyring = keys.current().map_err(refused)?;
        others.retain(|it| !keyring.has_any(std::slice::from_ref(it)));
        if let Ok(header) = check_header(store, &newest.key).await?
            && !keys.allows_unauthenticated()
        {
            others.retain(|it| !header.writers.contains(it));
            for recipient in &others {
                output::warn(
                    command,
                    &format!("keeping the recipient {recipient} of the newest snapshot"),
                );
            }
            let keys = keys.with_recipients(others).map_err(refused)?;
            return Ok(location.with_keys(Some(&keys)));
        }
        for recipient in others {
            let warning = format!(
                "warning: the new snapshot is not encrypted to {recipient}; --encryption-recipient keeps that key"
            );
            output::warn(command, &warning);
        }
        break;
    }
    Ok(location)
}
