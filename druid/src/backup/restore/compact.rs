//! Snapshot compaction: merges the newest chain into one compacted full snapshot, without running etcd.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::Arc;

use druid_core::backup::compaction::{self, CompactionError};
use druid_core::backup::database::CopyError;
use druid_core::backup::listing::Object;
use druid_core::backup::names::{Key, UnixSeconds};
use druid_core::backup::replay::Plan;
use druid_core::etcd::bolt::{DrainError, ReadAt as _};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use thiserror::Error;

use super::database::{self, Replayed, RestoreError};
use super::output::{close, into_file};
use super::read::{self, PIECE, ReadError};
use super::source::{Progress, Source};
use crate::backup::codec::{Packer, Packing};
use crate::backup::store::StoreError;
use crate::backup::store::read::store_error;
use crate::backup::store::upload::Upload;
use crate::files::read_at::FileAt;

/// A new full snapshot in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Compacted {
    pub(crate) replayed: Replayed,
    pub(crate) report: compaction::Report,
    pub(crate) object: Object,
    /// Uncompressed size.
    pub(crate) unpacked: u64,
}

/// Why a snapshot compaction failed.
#[derive(Debug, Error)]
pub(crate) enum CompactError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("cannot compact the restored database: {0}")]
    Compaction(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The system clock is set before 1970.
    #[error("{0} is not valid in a snapshot name; correct the system clock")]
    Unnameable(Timestamp),
    #[error("{object} failed verification after the upload and was deleted: {why}")]
    ReadBack { object: Box<Key>, why: ReadError },
}

/// Number of compression threads.
const THREADS: usize = 2;

/// Compacts the newest chain into a new full snapshot in the same store. The snapshot is downloaded and verified
/// afterward, because it becomes the base for restores.
pub(crate) fn compact(
    source: &Source<'_>,
    now: Timestamp,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Compacted, CompactError> {
    let created = UnixSeconds::of(now).ok_or(CompactError::Unnameable(now))?;
    let disk = |error| disk(source, error);
    let whole = tempfile::tempfile_in(source.spool).map_err(disk)?;
    let replayed = database::replay(source, &Plan::nobody(), &whole, progress)?;
    let whole = FileAt::new(whole).map_err(disk)?;
    let smaller = tempfile::tempfile_in(source.spool).map_err(disk)?;
    let (report, unpacked) = shrink(&whole, &smaller, source)?;
    drop(whole);
    let is_final = replayed.chain.base.key.name.is_final();
    let name = compaction::name(source.listing, report.revision, created, is_final);
    let key = Key::new(&source.location.prefix, name);
    let bytes = upload(source, &key, &FileAt::new(smaller).map_err(disk)?, unpacked)?;
    let object = Object {
        key,
        bytes: Some(bytes),
    };
    read_back(source, &object)?;
    Ok(Compacted {
        replayed,
        report,
        object,
        unpacked,
    })
}

fn shrink(
    whole: &FileAt,
    into: &File,
    source: &Source<'_>,
) -> Result<(compaction::Report, u64), CompactError> {
    let disk = |error| disk(source, error);
    let mut sink = into_file(into);
    let report = compaction::compact(whole, &mut sink).map_err(|error| match error {
        CompactionError::Copy(
            CopyError::Read(error) | CopyError::Write(DrainError::Drain(error)),
        ) => disk(error),
        error @ (CompactionError::Copy(_) | CompactionError::TooManyRows) => {
            CompactError::Compaction(error.to_string())
        }
    })?;
    let bytes = close(sink, into).map_err(disk)?;
    Ok((report, bytes))
}

/// Wraps a local I/O error.
fn disk(source: &Source<'_>, error: io::Error) -> CompactError {
    let path = source.spool.to_owned();
    RestoreError::Disk {
        path,
        source: error,
    }
    .into()
}

/// Compresses and uploads the database, followed by its checksum.
fn upload(
    source: &Source<'_>,
    key: &Key,
    database: &FileAt,
    bytes: u64,
) -> Result<u64, CompactError> {
    let store = Arc::clone(&source.location.store);
    // Incompressible data grows slightly.
    let at_most = Some(bytes + bytes / 100 + (1 << 20));
    let mut upload = Upload::start(source.runtime, store, key.to_string(), at_most);
    match pack(database, bytes, &mut upload) {
        Ok(()) => Ok(upload.finish()?),
        Err(error) => {
            upload.abandon();
            Err(match store_error(&error) {
                Some(failure) => failure.clone().into(),
                None => disk(source, error),
            })
        }
    }
}

fn pack(database: &FileAt, bytes: u64, upload: &mut Upload) -> io::Result<()> {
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
    }
    packer.write_all(&digest.finalize())?;
    packer.finish().map(drop)
}

fn read_back(source: &Source<'_>, object: &Object) -> Result<(), CompactError> {
    let Source {
        runtime,
        location,
        spool,
        ..
    } = source;
    let why = match read::base(runtime, location, object, spool, |_| ()) {
        Ok(_) => return Ok(()),
        Err(ReadError::Store(error)) => return Err(error.into()),
        Err(why) => why,
    };
    runtime.block_on(location.store.delete(&object.key.to_string()))?;
    Err(CompactError::ReadBack {
        object: Box::new(object.key.clone()),
        why,
    })
}
