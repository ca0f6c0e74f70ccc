//! A store wrapper through which no snapshot is uploaded as plaintext, and the checks that read only headers.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use druid_backup_core::access::Access;
use druid_backup_core::encryption::{
    authenticated_name, is_written_as, newest_encrypted, plaintext_in_newest_chain,
};
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::{Key, Name, Prefix, Suffix};
use druid_backup_core::timeline::{Timeline, TimelineId};
use tokio::sync::mpsc::Receiver;

use crate::encryption::format::{self, Claims, DecryptFailure, MAGIC, MAX_HEADER_BYTES};
use crate::encryption::{KeyError, Keyring, Keys};
use crate::upload::Sink;
use crate::{Body, Listed, Piece, Store, StoreError, StoreFuture};

/// Encrypts uploads. Downloads stay encrypted, because they are ranges, and because a copy needs the stored bytes.
#[derive(Debug)]
struct Encrypting {
    inner: Arc<dyn Store>,
    prefix: Prefix,
    keys: Keys,
}

/// Returns the store itself if there are no keys.
pub fn wrap(inner: Arc<dyn Store>, prefix: &Prefix, keys: Option<&Keys>) -> Arc<dyn Store> {
    match keys {
        None => inner,
        Some(keys) => Arc::new(Encrypting {
            inner,
            prefix: prefix.clone(),
            keys: keys.clone(),
        }),
    }
}

/// Returns the name under which a new snapshot is uploaded to this store.
pub fn upload_name(store: &dyn Store, name: Name) -> Name {
    match store.keys() {
        Some(_) => name.with_suffix(Suffix::Encrypted),
        None => name,
    }
}

impl Store for Encrypting {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        self.inner.list(prefix)
    }

    fn is_excluded<'a>(&'a self, key: &'a str) -> StoreFuture<'a, bool> {
        self.inner.is_excluded(key)
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        self.inner.head(key)
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.inner.get(key, range)
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        // Timeline records and copy manifests contain no etcd data.
        if Name::parse(key.rsplit('/').next().unwrap_or(key)).is_err() {
            return self.inner.put(key, body);
        }
        Box::pin(async move {
            let refused = |error| StoreError::key("write", key, error);
            let parsed = Key::parse(&self.prefix, key).ok();
            let parsed = parsed.filter(|it| it.name.is_encrypted());
            let parsed = parsed.ok_or_else(|| refused(KeyError::PlaintextUpload))?;
            let keyring = self.keys.current().map_err(refused)?;
            let (sink, encrypted) = Sink::new(body.at_most.map(format::encrypted_size));
            // The thread fails only if either end has stopped. The sink is then dropped, which aborts the upload.
            tokio::task::spawn_blocking(move || {
                encrypt_body(body, &keyring, &authenticated_name(&parsed), sink)
            });
            self.inner.put(key, encrypted).await
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.inner.delete(key)
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        self.inner.access(key)
    }

    fn keys(&self) -> Option<&Keys> {
        Some(&self.keys)
    }
}

/// A body that is already an age file, as in a copy, passes unchanged. No snapshot format starts like one.
fn encrypt_body(
    Body {
        mut pieces,
        timeline,
        ..
    }: Body,
    keyring: &Keyring,
    name: &str,
    mut sink: Sink,
) -> io::Result<()> {
    let first = pieces.blocking_recv();
    if matches!(&first, Some(Piece::Bytes(bytes)) if bytes.starts_with(MAGIC)) {
        write_pieces(first, &mut pieces, &mut sink)?;
    } else {
        let mut writer = format::encrypt(keyring, name, timeline.as_ref(), &mut sink)?;
        write_pieces(first, &mut pieces, &mut writer)?;
        writer.finish()?;
    }
    sink.end()
}

fn write_pieces(
    mut next: Option<Piece>,
    rest: &mut Receiver<Piece>,
    output: &mut impl Write,
) -> io::Result<()> {
    while let Piece::Bytes(bytes) = next.ok_or(io::ErrorKind::BrokenPipe)? {
        output.write_all(&bytes)?;
        next = rest.blocking_recv();
    }
    Ok(())
}

/// Returns whether `written`, the name in a header, belongs to this key.
pub fn is_name_of(key: &Key, written: &str) -> bool {
    is_written_as(&authenticated_name(key), written)
}

async fn head(store: &dyn Store, key: &Key) -> Result<Bytes, StoreError> {
    store.get(&key.to_string(), 0..MAX_HEADER_BYTES).await
}

/// Returns the recipients of an encrypted snapshot, unverified. A corrupt header has none.
pub async fn recipients(store: &dyn Store, key: &Key) -> Result<Vec<String>, StoreError> {
    Ok(format::recipients(&head(store, key).await?).unwrap_or_default())
}

/// Returns the header of a snapshot if a restore would accept it. The outer error is a failed request.
pub async fn check_header(
    store: &dyn Store,
    key: &Key,
) -> Result<Result<Claims, DecryptFailure>, StoreError> {
    if !key.name.is_encrypted() {
        let accepted = store.keys().map_or(Ok(()), Keys::accept_plaintext);
        return Ok(accepted.map(|()| Claims::default()).map_err(Into::into));
    }
    let head = head(store, key).await?;
    let content = format::decrypt(&head[..], store.keys(), &|it| is_name_of(key, it));
    Ok(content.and_then(|_| format::claims(&head)))
}

/// Compares each record with the digest in the newest authentic full snapshot of its timeline, and treats a modified
/// record as corrupt. Also returns the key of the current timeline's record if it claims the snapshot of another timeline.
///
/// The headers that `recover_timelines` has read are not reused: it skips unreadable ones, and precedes the exclusions.
///
/// The initial record is exempt: it decides nothing about other timelines, and may be written after its snapshots.
pub async fn authenticate_records(
    store: &dyn Store,
    listing: Listing,
) -> Result<(Listing, Option<String>), StoreError> {
    if store.keys().is_none_or(|it| it.allows_unauthenticated) {
        return Ok((listing, None));
    }
    let (mut modified, mut forged) = (Vec::new(), None);
    for timeline in listing.timelines().all() {
        if timeline.is_recorded
            && timeline.id != TimelineId::INITIAL
            && let Some(written) = written_record(store, &listing.on(timeline.id)).await?
            && written != timeline.record_digest()
        {
            let [key, _] = timeline.record_digest();
            if written[0] != key && timeline.id >= listing.timeline().id {
                forged = Some(key);
            }
            modified.push(Timeline {
                record: None,
                ..timeline.clone()
            });
        }
    }
    Ok((listing.with_timelines(modified), forged))
}

/// Adds the timelines whose records were deleted. Their snapshots would otherwise pass for those of an older timeline, but
/// each full snapshot names its record. A snapshot that cannot be read must not block the store, and is skipped.
pub(super) async fn recover_timelines(store: &dyn Store, mut listing: Listing) -> Listing {
    if store.keys().is_none() {
        return listing;
    }
    let listed: Vec<TimelineId> = listing.timelines().populated().map(|it| it.id).collect();
    for id in listed {
        while let Ok(Some([key, _])) = written_record(store, &listing.on(id)).await
            && let Some(lost) = Timeline::from_record_key(&Prefix::default(), &key)
            && listing.timelines().get(lost.id).is_none()
        {
            listing = listing.with_timelines([Timeline {
                is_recorded: false,
                ..lost
            }]);
        }
    }
    listing
}

async fn written_record(
    store: &dyn Store,
    listing: &Listing,
) -> Result<Option<[String; 2]>, StoreError> {
    let bases: Vec<&Object> = listing.bases().filter(|it| it.readable()).collect();
    for base in bases {
        match check_header(store, &base.key).await {
            Ok(Ok(header)) => return Ok(header.timeline),
            Err(error) if !error.is_unretrievable() => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Ok(None)
}

/// Fails if the keys are invalid, or if there are none although the store has encrypted snapshots.
pub async fn require_keys(store: &dyn Store, listing: &Listing) -> Result<(), StoreError> {
    let refused = |error| StoreError::key("write to", "the backup store", error);
    match (store.keys(), newest_encrypted(listing)) {
        (Some(keys), _) => keys.current().map(drop).map_err(refused),
        (None, None) => Ok(()),
        (None, Some(newest)) => {
            let needed = recipients(store, &newest.key).await.unwrap_or_default();
            Err(refused(KeyError::Required { needed }))
        }
    }
}

/// Returns the snapshot because of which the newest chain does not match the keys: one that is not encrypted, or a
/// full snapshot that has other recipients or is not authentic.
pub async fn outdated_snapshot(
    store: &dyn Store,
    listing: &Listing,
) -> Result<Option<Key>, StoreError> {
    let (Some(keys), Some(base)) = (store.keys(), listing.tail().0) else {
        return Ok(None);
    };
    if let Some(plaintext) = plaintext_in_newest_chain(listing).next() {
        return Ok(Some(plaintext.key.clone()));
    }
    let keyring = keys.current();
    let keyring = keyring.map_err(|error| StoreError::key("read", &base.key, error))?;
    let wanted = keyring.recipient_names();
    if !base.readable() {
        return Ok(Some(base.key.clone()));
    }
    let is_current = match check_header(store, &base.key).await {
        Ok(Ok(Claims {
            recipients,
            writers,
            ..
        })) => {
            for recipient in recipients
                .iter()
                .filter(|it| !wanted.contains(it) && !writers.contains(it))
            {
                tracing::warn!(
                    recipient,
                    "new snapshots are no longer encrypted to this recipient"
                );
            }
            recipients.len() == wanted.len() && wanted.iter().all(|it| recipients.contains(it))
        }
        Err(error) if error.is_archived() => true,
        Err(error) if !error.is_unretrievable() => return Err(error),
        Ok(Err(_)) | Err(_) => false,
    };
    Ok((!is_current).then(|| base.key.clone()))
}

/// Returns whether a snapshot may be encrypted to other keys only. An archived snapshot may be, but a corrupt one is not.
pub async fn lacks_key(store: &dyn Store, key: &Key) -> Result<bool, StoreError> {
    let (true, Some(keys)) = (key.name.is_encrypted(), store.keys()) else {
        return Ok(key.name.is_encrypted());
    };
    let keyring = keys.current();
    let keyring = keyring.map_err(|error| StoreError::key("read", key, error))?;
    let known = || (keyring.undecryptable.lock()).unwrap_or_else(PoisonError::into_inner);
    if known().contains(&key.to_string()) {
        return Ok(true);
    }
    let lacks = match recipients(store, key).await {
        Ok(found) => !found.is_empty() && !keyring.has_any(&found),
        Err(error) if error.is_unretrievable() => error.is_archived(),
        Err(error) => return Err(error),
    };
    if lacks {
        known().insert(key.to_string());
    }
    Ok(lacks)
}
