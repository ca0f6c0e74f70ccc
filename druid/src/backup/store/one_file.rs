//! Presents a single snapshot file, such as the output of `etcdctl snapshot save`, as a read-only store.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use druid_core::backup::codec::{Codec, HEAD, Magic, extraction_command, sniff};
use druid_core::backup::names::{Key, Name, Prefix, UnixSeconds};
use druid_core::etcd::Revision;
use druid_core::etcd::bolt::{Reader, WalkError};
use druid_core::etcd::mvcc::{RowKey, bucket};
use druid_core::etcd::snapshot_file::Database;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use thiserror::Error;
use tokio::sync::OnceCell;

use super::local::Local;
use super::{Answer, Body, ErrorKind, Listed, Store, StoreError};
use crate::backup::codec::{Limit, unpack};
use crate::files::read_at::FileAt;

#[derive(Debug)]
pub(crate) struct OneFile {
    directory: Local,
    file: String,
    object: Listed,
    /// Set for a copy of a member's database, which lacks the trailing checksum.
    digest: Option<Digest>,
}

/// The checksum that etcd would append to the database, computed on first use.
#[derive(Debug)]
struct Digest {
    path: PathBuf,
    /// The offset of the checksum.
    at: u64,
    cached: OnceCell<Bytes>,
}

/// Why a path is not a snapshot. The messages are printed after the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoSnapshot {
    /// The file does not exist or has an unknown format.
    #[error(
        "is not a directory or a snapshot: specify the directory that contains v2/, or a file created by `etcdctl \
         snapshot save`"
    )]
    Unknown,
    #[error("is empty: copy it again")]
    Empty,
    /// An archive, as k3s creates, or a manually compressed file.
    #[error("is an archive: extract it with `{0}` and specify the extracted file")]
    Packed(&'static str),
}

/// Number of bytes required to recognize a tar archive.
const ARCHIVE: u64 = 512;
const PIECE: usize = 1 << 18;

impl OneFile {
    /// Fails unless the file starts like a snapshot.
    pub(crate) fn open(path: &Path) -> Result<Self, NoSnapshot> {
        if !path.is_file() {
            return Err(NoSnapshot::Unknown);
        }
        let codec = codec(path)?;
        let read = Self::read(path, codec).ok().flatten();
        read.ok_or(NoSnapshot::Unknown)
    }

    /// Appends a computed checksum if the file is a copy of a member's database.
    #[must_use]
    pub(crate) fn or_copied(mut self, path: &Path) -> Self {
        let bytes = self.object.bytes.unwrap_or_default();
        if codec(path) == Ok(Codec::Plain) && bytes.is_multiple_of(ARCHIVE) {
            self.object.bytes = Some(bytes + Sha256::output_size() as u64);
            self.digest = Some(Digest {
                path: path.to_owned(),
                at: bytes,
                cached: OnceCell::new(),
            });
        }
        self
    }

    fn read(path: &Path, codec: Codec) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
            return Ok(None);
        };
        let file_name = name.to_string_lossy().into_owned();
        let found = fs::metadata(path)?;
        let saved = Timestamp::try_from(found.modified()?).unwrap_or(Timestamp::UNIX_EPOCH);
        let saved = UnixSeconds::of(saved).or(UnixSeconds::of(Timestamp::UNIX_EPOCH));
        let name = match (Name::parse(&file_name), saved) {
            (Ok(name), _) => name,
            (Err(_), None) => return Ok(None),
            // The revision of a compressed or corrupt file is only known after a full read.
            (Err(_), Some(saved)) => {
                let revision = revision(file).unwrap_or(Revision::FIRST);
                Name::full(revision, saved, codec, false)
            }
        };
        Ok(Some(Self {
            directory: Local::new(directory.to_owned()),
            file: file_name,
            object: Listed {
                key: Key::new(&Prefix::default(), name).to_string(),
                bytes: Some(found.len()),
                immutable_until: None,
                excluded: false,
            },
            digest: None,
        }))
    }

    fn read_only<T: Send + 'static>(&self, verb: &'static str) -> Answer<'_, T> {
        let error = StoreError {
            verb,
            object: self.file.clone(),
            kind: ErrorKind::Other(
                "a snapshot file is read-only: specify a directory as the backup store".to_owned(),
            ),
        };
        Box::pin(async { Err(error) })
    }
}

/// Detects the compression format of a snapshot file.
fn codec(path: &Path) -> Result<Codec, NoSnapshot> {
    let beginning = |from: &mut dyn io::Read| {
        let mut head = Vec::new();
        // A read or decompression error leaves the header short.
        let _ = from.take(ARCHIVE).read_to_end(&mut head);
        head
    };
    let open = || File::open(path).map_err(|_| NoSnapshot::Unknown);
    let head = beginning(&mut open()?);
    if let Some(tool) = extraction_command(&head) {
        return Err(NoSnapshot::Packed(tool));
    }
    match sniff(head.get(..HEAD).unwrap_or(&head)) {
        Magic::Packed(codec) => {
            let (bytes, ratio) = (u64::MAX, u64::MAX);
            let unpacked = beginning(&mut unpack(codec, open()?, Limit { bytes, ratio }));
            let tool = extraction_command(&unpacked);
            tool.map_or(Ok(codec), |tool| Err(NoSnapshot::Packed(tool)))
        }
        Magic::Database | Magic::Events => Ok(Codec::Plain),
        Magic::TooShort if head.is_empty() => Err(NoSnapshot::Empty),
        Magic::TooShort | Magic::Foreign => Err(NoSnapshot::Unknown),
    }
}

impl Digest {
    async fn bytes(&self) -> io::Result<&Bytes> {
        let cached = self.cached.get_or_try_init(|| async {
            let path = self.path.clone();
            let work = tokio::task::spawn_blocking(move || {
                let (mut digest, mut buffer) = (Sha256::new(), vec![0; PIECE]);
                let mut file = File::open(path)?;
                loop {
                    match file.read(&mut buffer)? {
                        0 => return Ok(Bytes::copy_from_slice(&digest.finalize())),
                        read => digest.update(buffer.get(..read).unwrap_or_default()),
                    }
                }
            });
            work.await.map_err(io::Error::other)?
        });
        cached.await
    }
}

/// Returns the revision of the last row.
fn revision(file: File) -> Option<Revision> {
    let database = Database::of(FileAt::new(file).ok()?);
    let mut reader = Reader::open::<io::Error>(database).ok()?;
    let last: Result<_, WalkError<io::Error, io::Error>> = reader.last_key(bucket::KEY);
    Some(RowKey::parse(&last.ok()??)?.main())
}

impl Store for OneFile {
    fn list<'a>(&'a self, prefix: &'a str) -> Answer<'a, Vec<Listed>> {
        let found = self.object.key.starts_with(prefix);
        let objects = found.then(|| self.object.clone()).into_iter().collect();
        Box::pin(async { Ok(objects) })
    }

    fn marked<'a>(&'a self, _: &'a str, listed: Vec<Listed>) -> Answer<'a, Vec<Listed>> {
        Box::pin(async { Ok(listed) })
    }

    fn head<'a>(&'a self, key: &'a str) -> Answer<'a, Option<Listed>> {
        let found = (self.object.key == key).then(|| self.object.clone());
        Box::pin(async { Ok(found) })
    }

    fn get<'a>(&'a self, _key: &'a str, range: Range<u64>) -> Answer<'a, Bytes> {
        let Some(digest) = self.digest.as_ref().filter(|it| range.end > it.at) else {
            return self.directory.get(&self.file, range);
        };
        Box::pin(async move {
            let mut bytes = Vec::new();
            if range.start < digest.at {
                let stored = self.directory.get(&self.file, range.start..digest.at);
                bytes.extend_from_slice(&stored.await?);
            }
            let cached = digest.bytes().await.map_err(|error| StoreError {
                verb: "read",
                object: self.file.clone(),
                kind: ErrorKind::Other(error.to_string()),
            })?;
            let within = |at: u64| usize::try_from(at.saturating_sub(digest.at)).unwrap_or(0);
            let (from, to) = (within(range.start), within(range.end).min(cached.len()));
            bytes.extend_from_slice(cached.get(from..to).unwrap_or_default());
            Ok(bytes.into())
        })
    }

    fn put<'a>(&'a self, _key: &'a str, _body: Body) -> Answer<'a, u64> {
        self.read_only("write")
    }

    fn delete<'a>(&'a self, _key: &'a str) -> Answer<'a, ()> {
        self.read_only("delete")
    }
}
