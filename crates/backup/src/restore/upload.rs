//! Stores a local database as a full snapshot.
//!
//! **Invariant:** the object appears only after the database has passed [`verify_database`], and stays only if it can be read
//! back. The upload keeps the database's outline for that check, which therefore does not read the file again.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Name};
use druid_backup_core::timeline::Timeline;
use druid_common::files::read_at::FileAt;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt as _;
use druid_store::StoreError;
use druid_store::codec::{Packer, Packing, compression_threads, max_compressed_bytes};
use druid_store::encrypted::upload_name;
use druid_store::location::Location;
use druid_store::read::store_error;
use druid_store::upload::{Sink, Upload};
use druid_util::sha256::Sha256;
use thiserror::Error;
use tokio::runtime::Handle;

use super::copy_object;
use super::outline::{OutlineSpool, StoredOutline};
use super::progress::{ObservedFile, Observer};
use super::read::{self, ReadError};
use super::read_back::{ReadBackError, verify_database};

#[derive(Debug, Error)]
pub enum UploadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot read the new database for the upload: {0}")]
    Disk(io::Error),
    #[error("the database failed verification: {0}")]
    Invalid(ReadBackError),
    #[error("{object} failed verification after the upload and was deleted: {why}")]
    ReadBack { object: Box<Key>, why: ReadError },
}

/// A database on local disk.
#[derive(Clone, Copy, Debug)]
pub struct LocalDatabase<'a> {
    pub file: &'a FileAt,
    /// A directory for a temporary file.
    pub spool: &'a Path,
}

/// Uploads the database and its checksum with gzip. The database must have the revision in `name`.
pub fn store(
    runtime: &Handle,
    location: &Location,
    timeline: &Timeline,
    name: Name,
    database: LocalDatabase<'_>,
    progress: &dyn Observer,
) -> Result<Object, UploadError> {
    let name = upload_name(location.store.as_ref(), name);
    let key = Key::new(&location.prefix, name).in_layout(timeline.layout());
    let bytes = database.file.size();
    let (sink, mut body) = Sink::new(Some(max_compressed_bytes(bytes)));
    body.timeline = Some(timeline.record_digest());
    let mut upload = Upload::start(
        runtime,
        Arc::clone(&location.store),
        key.to_string(),
        (sink, body),
    );

    if let Err(error) = pack_and_verify(database, key.name.last(), &mut upload, progress) {
        upload.abandon();
        return Err(error);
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

fn pack_and_verify(
    database: LocalDatabase<'_>,
    revision: Revision,
    upload: &mut Upload,
    progress: &dyn Observer,
) -> Result<(), UploadError> {
    let outline = pack(database, upload, progress).map_err(|error| match store_error(&error) {
        Some(failure) => failure.clone().into(),
        None => UploadError::Disk(error),
    })?;

    let verified = match &outline {
        Some(outline) => verify_database(outline, revision, progress),
        None => verify_database(database.file, revision, progress),
    };
    verified.map_err(UploadError::Invalid)
}

/// Returns the outline of the database, if the volume has space for it.
fn pack(
    LocalDatabase { file, spool }: LocalDatabase<'_>,
    upload: &mut Upload,
    progress: &dyn Observer,
) -> io::Result<Option<StoredOutline>> {
    progress.start_stage("uploading the full snapshot", Some(file.size()))?;
    let mut outline = OutlineSpool::if_spare(&read::head(file)?, spool, progress.volume())?;
    let mut packer = Packer::new(Packing::Gzip, compression_threads(), upload)?;
    let mut digest = Sha256::new();

    read::each_piece_at(&ObservedFile(file, progress), |piece| {
        digest.update(piece);
        packer.write_all(piece)?;
        outline.as_mut().map_or(Ok(()), |spool| spool.feed(piece))
    })?;

    packer.write_all(&digest.finalize())?;
    packer.finish()?;
    outline.map(OutlineSpool::finish).transpose()
}
