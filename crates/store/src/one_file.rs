//! Presents a single snapshot file, such as the output of `etcdctl snapshot save`, as a read-only store.

mod content;

use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use druid_backup_core::codec::Codec;
use druid_backup_core::encryption::is_written_as;
use druid_backup_core::names::{Key, Kind, Name, Prefix, Suffix, UnixSeconds};
use druid_etcd_format::Revision;
use jiff::Timestamp;

pub use self::content::NoSnapshot;
use super::exclusions::ExcludeTag;
use super::{Body, ErrorKind, Listed, Store, StoreError, StoreFuture};
use crate::encryption::{Keys, format};

/// The constructors block.
#[derive(Debug)]
pub struct OneFile {
    file: Arc<File>,
    bytes: u64,
    codec: Codec,
    /// The path or URL, for messages.
    origin: String,
    name: Name,
    /// Whether the file has the name of a snapshot in a store. Otherwise [`Self::name`] is synthetic.
    is_named: bool,
    /// The checksum that is appended to a copy of a member's database. Empty for a snapshot.
    digest: Bytes,
    /// Whether a restore reads the file in place, so that it needs no checksum.
    is_read_in_place: bool,
}

impl OneFile {
    /// Fails unless the path is a regular file that starts like a snapshot.
    pub fn open(path: &Path) -> Result<Self, NoSnapshot> {
        match fs::metadata(path) {
            Ok(found) if found.is_file() => Self::of(File::open(path)?, &path.to_string_lossy()),
            Ok(_) => Err(NoSnapshot::Unknown),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            Err(_) if path.is_symlink() => Err(NoSnapshot::BrokenLink),
            Err(_) => Err(NoSnapshot::Missing),
        }
    }

    /// Opens the database of a stopped member. The file must not change until the restore has ended.
    pub fn in_place(database: &Path) -> Result<Self, NoSnapshot> {
        Ok(Self {
            is_read_in_place: true,
            ..Self::open(database)?
        })
    }

    /// Like [`Self::open`], but decrypts an encrypted file into `temporary`.
    pub(super) fn open_with(
        path: &Path,
        keys: Option<&Keys>,
        temporary: &Path,
    ) -> Result<Self, NoSnapshot> {
        match (Self::open(path), keys) {
            (Err(NoSnapshot::Key(_)), Some(_)) => {
                Self::receive(File::open(path)?, &path.to_string_lossy(), keys, temporary)
            }
            (Ok(file), Some(keys)) => Ok(keys.accept_plaintext().map(|()| file)?),
            (opened, _) => opened,
        }
    }

    /// Copies or decrypts a stream into an unnamed file in `temporary`, because a snapshot is read more than once.
    pub(super) fn receive(
        mut stream: impl Read,
        origin: &str,
        keys: Option<&Keys>,
        temporary: &Path,
    ) -> Result<Self, NoSnapshot> {
        let head = format::read_head(&mut stream)?;
        let stream = head.as_slice().chain(stream);
        if !head.starts_with(format::MAGIC) {
            keys.map_or(Ok(()), Keys::accept_plaintext)?;
            return Self::of(content::received(stream, temporary)?, origin);
        }
        // A user may give a file any name, but the name of a snapshot must be its own.
        let name = last_component(origin);
        let is_expected = |written: &str| {
            Name::parse(name).is_err() || is_written_as(name, last_component(written))
        };
        let decrypted = format::decrypt(stream, keys, &is_expected)?;
        Self::of(content::received(decrypted, temporary)?, origin)
    }

    fn of(file: File, origin: &str) -> Result<Self, NoSnapshot> {
        let (found, codec) = (file.metadata()?, content::codec(&file)?);
        let saved = Timestamp::try_from(found.modified()?)
            .ok()
            .and_then(UnixSeconds::of);
        let saved = saved
            .or(UnixSeconds::of(Timestamp::UNIX_EPOCH))
            .ok_or(NoSnapshot::Unknown)?;
        let name = Name::parse(last_component(origin)).ok().map(|name| {
            if name.is_encrypted() {
                // The file has been decrypted.
                name.with_suffix(Suffix::Known(codec))
            } else {
                name
            }
        });
        // The revision in a name is a lower bound.
        let revision = content::revision(&file).unwrap_or(Revision::FIRST);
        Ok(Self {
            file: Arc::new(file),
            bytes: found.len(),
            codec,
            origin: origin.to_owned(),
            is_named: name.is_some(),
            name: name.unwrap_or_else(|| Name::full(revision, saved, codec, false)),
            digest: Bytes::new(),
            is_read_in_place: false,
        })
    }

    /// Reads the revision for the listing, which requires decompressing the file into `temporary`.
    pub(super) fn find_revision(&mut self, temporary: &Path) -> Result<(), NoSnapshot> {
        if !self.is_named {
            let revision = content::revision(&self.plain(temporary)?)?;
            self.name = Name::full(revision, self.name.created(), self.codec, false);
        }
        Ok(())
    }

    /// Appends a computed checksum if the file is a copy of a member's database, compressed or not.
    pub(super) fn or_copied(self, temporary: &Path) -> Result<Self, NoSnapshot> {
        if self.is_named && self.codec != Codec::Plain {
            return Ok(self);
        }
        let mut plain = Self::of(self.plain(temporary)?, &self.origin)?;
        if content::lacks_checksum(plain.bytes) {
            plain.digest = content::digest(&plain.file, plain.bytes)?;
        }
        Ok(plain)
    }

    /// Like [`Self::find_revision`], but presents a member's database as the snapshot that etcd would stream: without
    /// preallocated space, and with a checksum. Unlike [`Self::or_copied`], this refuses a snapshot that lost its checksum.
    pub(super) fn or_member_database(mut self, temporary: &Path) -> Result<Self, NoSnapshot> {
        if self.is_named {
            let is_plain_full = self.codec == Codec::Plain && self.name.kind() == Kind::Full;
            if is_plain_full && content::lacks_checksum(self.bytes) {
                return Err(NoSnapshot::MissingChecksum);
            }
            return Ok(self);
        }

        // Reading the revision fails if the file ends before its last page.
        let plain = self.plain(temporary)?;
        let revision = content::revision(&plain)?;

        if content::lacks_checksum(plain.metadata()?.len()) {
            // A restored database can have the layout of a snapshot until etcd starts on it.
            let layout = content::layout(&plain)?;
            if layout.is_streamed && !self.origin.ends_with("snap/db") {
                return Err(NoSnapshot::MissingChecksum);
            }

            self.digest = content::digest(&plain, layout.database_bytes)?;
            self.bytes = layout.database_bytes;
            self.codec = Codec::Plain;
            self.file = Arc::new(plain);
        }

        self.name = Name::full(revision, self.name.created(), self.codec, false);
        Ok(self)
    }

    pub(super) fn is_member_database(&self) -> bool {
        !self.digest.is_empty()
    }

    fn plain(&self, temporary: &Path) -> Result<File, NoSnapshot> {
        if self.codec == Codec::Plain {
            return Ok(self.file.try_clone()?);
        }
        content::decompressed(&self.file, self.codec, temporary)
    }

    /// Returns the key under which the file is listed.
    pub(super) fn key(&self) -> Key {
        Key::new(&Prefix::default(), self.name.clone())
    }

    fn listed(&self) -> Listed {
        Listed {
            key: self.key().to_string(),
            bytes: Some(self.bytes + self.digest.len() as u64),
            uploaded: None,
            immutable_until: None,
            exclude_tag: ExcludeTag::Absent,
        }
    }

    fn failed(&self, verb: &'static str, why: String) -> StoreError {
        StoreError {
            verb,
            object: self.origin.clone(),
            kind: ErrorKind::Other(why),
        }
    }

    fn read_only<T: Send + 'static>(&self, verb: &'static str) -> StoreFuture<'_, T> {
        let why = "a snapshot file is read-only: specify a directory as the backup store";
        let error = self.failed(verb, why.to_owned());
        Box::pin(async { Err(error) })
    }

    async fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let (file, start) = (Arc::clone(&self.file), range.start);
        let stored = range.end.min(self.bytes).saturating_sub(start);
        let mut bytes = vec![0; usize::try_from(stored).map_err(io::Error::other)?];
        let work = tokio::task::spawn_blocking(move || {
            file.read_exact_at(&mut bytes, start).map(|()| bytes)
        });
        let mut bytes = work.await.map_err(io::Error::other)??;
        let appended = (self.bytes..).zip(self.digest.iter());
        bytes.extend(
            appended
                .filter(|(at, _)| range.contains(at))
                .map(|(_, byte)| *byte),
        );
        Ok(bytes.into())
    }
}

fn last_component(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl Store for OneFile {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        let mut objects = vec![self.listed()];
        objects.retain(|it| it.key.starts_with(prefix));
        Box::pin(async { Ok(objects) })
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        let object = self.listed();
        Box::pin(async move { Ok((object.key == key).then_some(object)) })
    }

    fn get<'a>(&'a self, _key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            self.read(range)
                .await
                .map_err(|error| self.failed("read", error.to_string()))
        })
    }

    fn put<'a>(&'a self, _key: &'a str, _body: Body) -> StoreFuture<'a, u64> {
        self.read_only("write")
    }

    fn delete<'a>(&'a self, _key: &'a str) -> StoreFuture<'a, ()> {
        self.read_only("delete")
    }

    fn member_database(&self) -> Option<&File> {
        self.is_read_in_place.then_some(&self.file)
    }
}
