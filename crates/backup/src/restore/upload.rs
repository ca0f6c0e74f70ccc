//! Stores a local database as a full snapshot.

use std::io::{self, Write as _};
use std::sync::Arc;

use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Name};
use druid_backup_core::timeline::Timeline;
use druid_common::files::read_at::FileAt;
use druid_etcd_format::bolt::ReadAt as _;
use druid_store::StoreError;
use druid_store::codec::{Packer, Packing, max_compressed_bytes};
use druid_store::encrypted::upload_name;
use druid_store::location::Location;
use druid_store::read::store_error;
use druid_store::upload::{Sink, Upload};
use druid_util::sha256::Sha256;
use thiserror::Error;
use tokio::runtime::Handle;

use super::copy_object;
use super::progress::Observer;
use super::read::{PIECE, ReadError};

/// Number of compression threads.
const THREADS: usize = 2;

#[derive(Debug, Error)]
pub enum UploadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot read the new database for the upload: {0}")]
    Disk(io::Error),
    #[error("{object} failed verification after the upload and was deleted: {why}")]
    ReadBack { object: Box<Key>, why: ReadError },
}

/// Uploads the database and its checksum with gzip. The snapshot becomes the base for restores, so it is deleted unless
/// it can be read back.
pub fn store(
    runtime: &Handle,
    location: &Location,
    timeline: &Timeline,
    name: Name,
    database: &FileAt,
    progress: &dyn Observer,
) -> Result<Object, UploadError> {
    let name = upload_name(location.store.as_ref(), name);
    let key = Key::new(&location.prefix, name).in_layout(timeline.layout());
    let bytes = database.size();
    let (sink, mut body) = Sink::new(Some(max_compressed_bytes(bytes)));
    body.timeline = Some(timeline.record_digest());
    let mut upload = Upload::start(
        runtime,
        Arc::clone(&location.store),
        key.to_string(),
        (sink, body),
    );
    if let Err(error) = pack(database, bytes, &mut upload, progress) {
        upload.abandon();
        return Err(match store_error(&error) {
            Some(failure) => failure.clone().into(),
            None => UploadError::Disk(error),
        });
    }
    let object = Object {
        key,
        bytes: Some(upload.finish()?),
    };
    let started = progress.start_stage("verifying the upload", Some(bytes));
    match started
        .map_err(ReadError::Spool)
        .and_then(|()| copy_object::verify(runtime, location, &object, progress))
    {
        Ok(()) => Ok(object),
        Err(ReadError::Store(error)) => Err(error.into()),
        Err(why) => {
            runtime.block_on(location.store.delete(&object.key.to_string()))?;
            let object = Box::new(object.key);
            Err(UploadError::ReadBack { object, why })
        }
    }
}

fn pack(
    database: &FileAt,
    bytes: u64,
    upload: &mut Upload,
    progress: &dyn Observer,
) -> io::Result<()> {
    progress.start_stage("uploading the full snapshot", Some(bytes))?;
    let mut packer = Packer::new(Packing::Gzip, THREADS, upload)?;
    let mut digest = Sha256::new();
    let mut piece = vec![0; PIECE];
    let mut at = 0;
    while at < bytes {
        let length = usize::try_from(bytes - at).unwrap_or(PIECE).min(PIECE);
        let piece = piece.get_mut(..length).unwrap_or_default();
        database.read_at(at, piece)?;
        digest.update(&*piece);
        packer.write_all(piece)?;
        at += length as u64;
        progress.advance(length as u64)?;
    }
    packer.write_all(&digest.finalize())?;
    packer.finish().map(drop)
}
