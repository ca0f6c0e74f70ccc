//! Determines the format and the revision of a snapshot whose name reveals neither. All functions block.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use druid_backup_core::codec::{Codec, HEAD, Magic, extraction_command, sniff};
use druid_common::files::read_at::FileAt;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{self, ReadAt, Reader, WalkError};
use druid_etcd_format::mvcc::{RowKey, bucket, compaction_mark};
use druid_etcd_format::snapshot_file::{Database, Extent};
use druid_util::sha256::Sha256;
use thiserror::Error;

use crate::codec::{Limit, unpack};
use crate::encryption::KeyError;
use crate::encryption::format::{self, DecryptFailure};

/// Every page size is a multiple of this, and it suffices to recognize a tar archive.
const SECTOR: u64 = 512;
/// The limits that a restore applies to the objects of a store.
const LIMIT: Limit = Limit {
    bytes: 64 << 30,
    ratio: 1100,
};

/// Why a path is not a snapshot. The messages are printed after the path.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NoSnapshot {
    #[error("does not exist: specify the directory that contains v2/, or a snapshot file")]
    Missing,
    #[error("is a symbolic link whose target does not exist: make the target available")]
    BrokenLink,
    #[error(
        "is not a directory or a snapshot: specify the directory that contains v2/, or a file created by `etcdctl \
         snapshot save`"
    )]
    Unknown,
    #[error("is empty: check the command that produced it")]
    Empty,
    #[error("is a terminal: pipe a snapshot into the command")]
    Terminal,
    /// An archive, as k3s creates, or a manually compressed file.
    #[error("is an archive: extract it with `{0}` and specify the extracted file")]
    Packed(&'static str),
    #[error("cannot be read: {0}")]
    Unreadable(String),
    #[error("cannot be read: {0}")]
    Key(#[from] KeyError),
    #[error("is corrupt: {0}")]
    Damaged(String),
    #[error("is a truncated snapshot, which ends before its SHA-256: copy the snapshot again")]
    MissingChecksum,
    #[error(
        "cannot be copied to a temporary file in {}: {why}; free disk space, or specify another temporary directory",
        directory.display()
    )]
    Temporary { directory: PathBuf, why: String },
}

impl From<io::Error> for NoSnapshot {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            damaged(error)
        } else {
            Self::Unreadable(error.to_string())
        }
    }
}

impl From<DecryptFailure> for NoSnapshot {
    fn from(failure: DecryptFailure) -> Self {
        match failure {
            DecryptFailure::Key(error) => error.into(),
            DecryptFailure::Damaged(why) => Self::Damaged(why),
            DecryptFailure::Read(error) => error.into(),
        }
    }
}

fn damaged(why: impl Display) -> NoSnapshot {
    NoSnapshot::Damaged(why.to_string())
}

/// Reads the next piece, which is short only at the end of the input.
fn piece(from: impl Read) -> io::Result<Vec<u8>> {
    let mut piece = Vec::with_capacity(Extent::HEAD);
    from.take(Extent::HEAD as u64).read_to_end(&mut piece)?;
    Ok(piece)
}

/// Detects the compression format of a snapshot file.
pub(super) fn codec(mut file: &File) -> Result<Codec, NoSnapshot> {
    file.rewind()?;
    codec_of(&piece(file)?)
}

fn codec_of(head: &[u8]) -> Result<Codec, NoSnapshot> {
    if head.starts_with(format::MAGIC) {
        return Err(NoSnapshot::Key(KeyError::Missing {
            needed: format::recipients(head)?,
            configured: Vec::new(),
        }));
    }
    if let Some(tool) = extraction_command(head) {
        return Err(NoSnapshot::Packed(tool));
    }
    match sniff(head.get(..HEAD).unwrap_or(head)) {
        Magic::Packed(codec) => {
            // Corruption is reported when the entire file is read.
            let unpacked = piece(unpack(codec, head, LIMIT).take(SECTOR)).unwrap_or_default();
            extraction_command(&unpacked).map_or(Ok(codec), |tool| Err(NoSnapshot::Packed(tool)))
        }
        Magic::Database | Magic::Events => Ok(Codec::Plain),
        Magic::TooShort if head.is_empty() => Err(NoSnapshot::Empty),
        Magic::TooShort | Magic::Foreign => Err(NoSnapshot::Unknown),
    }
}

/// Copies a stream into an unnamed file, if it starts like a snapshot.
pub(super) fn received(mut stream: impl Read, directory: &Path) -> Result<File, NoSnapshot> {
    let head = piece(&mut stream)?;
    codec_of(&head)?;
    let extent = Extent::of(&head).ok();
    spool(head, unpack(Codec::Plain, stream, LIMIT), extent, directory)
}

/// Decompresses a database into an unnamed file.
pub(super) fn decompressed(
    mut file: &File,
    codec: Codec,
    directory: &Path,
) -> Result<File, NoSnapshot> {
    file.rewind()?;
    let mut unpacked = unpack(codec, file, LIMIT);
    let head = piece(&mut unpacked)?;
    let extent = Extent::of(&head).map_err(damaged)?;
    spool(head, unpacked, Some(extent), directory)
}

fn spool(
    head: Vec<u8>,
    mut rest: impl Read,
    extent: Option<Extent>,
    directory: &Path,
) -> Result<File, NoSnapshot> {
    let failed = |error: io::Error| NoSnapshot::Temporary {
        directory: directory.to_owned(),
        why: error.to_string(),
    };
    let mut file = tempfile::tempfile_in(directory).map_err(failed)?;
    let (mut next, mut bytes) = (head, 0);
    while !next.is_empty() {
        bytes += next.len() as u64;
        extent
            .map_or(Ok(()), |it| it.admit(bytes))
            .map_err(damaged)?;
        file.write_all(&next).map_err(failed)?;
        next = piece(&mut rest)?;
    }
    Ok(file)
}

/// Returns whether an uncompressed file of this size consists of pages only.
pub(super) fn lacks_checksum(bytes: u64) -> bool {
    bytes.is_multiple_of(SECTOR)
}

/// What the meta pages reveal about an uncompressed database.
pub(super) struct Layout {
    /// The size without preallocated space.
    pub(super) database_bytes: u64,
    /// Whether the file is exactly what etcd streams before the checksum of a snapshot.
    pub(super) is_streamed: bool,
}

pub(super) fn layout(mut file: &File) -> Result<Layout, NoSnapshot> {
    file.rewind()?;
    let head = piece(file)?;
    let database_bytes = bolt::length(&head).map_err(damaged)?;

    Ok(Layout {
        database_bytes,
        is_streamed: file.metadata()?.len() == database_bytes && bolt::is_unmodified_copy(&head),
    })
}

/// Returns the checksum that etcd would append to the first `bytes` of a database file.
pub(super) fn digest(mut file: &File, bytes: u64) -> io::Result<Bytes> {
    file.rewind()?;
    let mut database = file.take(bytes);
    let mut digest = Sha256::new();
    loop {
        let next = piece(&mut database)?;
        if next.is_empty() {
            return Ok(Bytes::copy_from_slice(&digest.finalize()));
        }
        digest.update(&next);
    }
}

/// Returns the revision of an uncompressed file, reading only a few pages.
pub(super) fn revision(file: &File) -> Result<Revision, NoSnapshot> {
    let file = FileAt::new(file.try_clone()?)?;
    let found = if lacks_checksum(file.size()) {
        revision_of(file)
    } else {
        revision_of(Database::of(file))
    };
    found.map_err(|error| match error {
        WalkError::Damage(damage) => damaged(damage),
        WalkError::Read(error) | WalkError::Visit(error) => error.into(),
    })
}

fn revision_of(
    database: impl ReadAt<Error = io::Error>,
) -> Result<Revision, WalkError<io::Error, io::Error>> {
    let mut reader = Reader::open::<io::Error>(database)?;
    let last = reader.last_key::<io::Error>(bucket::KEY)?;
    let mut revision = last
        .and_then(|it| RowKey::parse(&it))
        .map_or(Revision::FIRST, RowKey::main);
    // Compaction can remove the last row if it is a deletion.
    reader.rows(bucket::META, |row| {
        revision = revision.max(compaction_mark(row.key, row.value).unwrap_or(revision));
        Ok::<(), io::Error>(())
    })?;
    Ok(revision)
}
