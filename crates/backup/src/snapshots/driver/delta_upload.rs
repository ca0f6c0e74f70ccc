//! Uploads a sealed delta snapshot.

use std::sync::Arc;

use druid_backup_core::listing::Object;
use druid_backup_core::names::Key;
use druid_store::encrypted::check_header;
use druid_store::put::upload;
use druid_store::watchdog::Watchdog;
use druid_store::{ErrorKind, Store, StoreError};
use thiserror::Error;

use crate::capture::SealedFile;

#[derive(Debug, Error)]
pub(super) enum DeltaUploadError {
    #[error("the system clock is before 1970; correct it")]
    ClockBeforeEpoch,
    #[error("the delta snapshot upload {0}")]
    Stalled(#[source] ErrorKind),
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub(super) async fn upload_delta(
    store: Arc<dyn Store>,
    key: Key,
    sealed: &SealedFile,
) -> Result<Object, DeltaUploadError> {
    let path = key.to_string();
    let watchdog = Watchdog::for_job();
    let store = watchdog.watch(store);

    let uploaded = watchdog
        .run(upload(store.as_ref(), &path, &sealed.file, sealed.bytes))
        .await
        .map_err(DeltaUploadError::Stalled)?;

    let bytes = match uploaded {
        Ok(bytes) => Some(bytes),
        Err(refusal) if is_stored_encrypted(store.as_ref(), &key, &refusal).await => {
            let stored = store.head(&path).await.ok().flatten();
            stored.ok_or(refusal)?.bytes
        }
        Err(error) => return Err(error.into()),
    };
    Ok(Object { key, bytes })
}

/// An earlier upload of this delta may have succeeded unnoticed, and a lock then refuses the next one. The store recognizes
/// equal content, but each encryption gives other bytes. An authentic header identifies the object instead.
async fn is_stored_encrypted(store: &dyn Store, key: &Key, refusal: &StoreError) -> bool {
    matches!(refusal.kind, ErrorKind::Immutable(_))
        && key.name.is_encrypted()
        && matches!(check_header(store, key).await, Ok(Ok(_)))
}
