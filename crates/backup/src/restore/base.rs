//! Downloads a full snapshot, verifies its checksum, and [scans](druid_etcd_format::scan) its database.
//!
//! The download stores the database's [`Outline`](druid_etcd_format::bolt::Outline), and the scan reads that. Only a restore
//! also stores the complete database.

mod content;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use druid_backup_core::auth::{AuthState, AuthTables};
use druid_backup_core::database::compaction_revision;
use druid_backup_core::history::{self, Fingerprint};
use druid_backup_core::listing::Object;
use druid_backup_core::restorable::BaseFacts;
use druid_backup_core::retention::Integrity;
use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::Scratch;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{OutlineWriter, ReadAt as _};
use druid_etcd_format::snapshot_file::{
    self, Database, Digested, Extent, SnapshotDamage, SnapshotSummary, hex,
};
use druid_store::codec::{Unpack, unpack};
use druid_store::location::Location;
use druid_store::read::ObjectReader;
use druid_util::sha256::Sha256;
use tokio::runtime::Handle;

use self::content::{CompleteFile, Content};
pub(super) use self::content::{DatabaseView, OwnedFile};
use super::outline::{OutlineSpool, StoredOutline};
use super::pipeline::{self, Pipeline};
use super::progress::{ObservedFile, Observer, Progress};
use super::read::{self, LIMIT, PIECE, ReadError, next_piece};

/// A full snapshot that a restore can use. Its summary has the findings that a restore tolerates.
#[derive(Debug)]
pub struct Base {
    content: Content,
    pub summary: SnapshotSummary,
    /// The revision that the database actually contains.
    pub holds: Revision,
}

impl Base {
    /// Returns the database for a walk that reads no value of etcd's keys.
    pub(super) fn structure(&self) -> DatabaseView<'_> {
        Database::with_size(self.content.structure(), self.summary.database_bytes())
    }

    /// Returns the database with all values that were stored. The others read as zeros.
    pub(super) fn database(&self) -> DatabaseView<'_> {
        Database::with_size(self.content.with_values(), self.summary.database_bytes())
    }

    /// Like [`Self::database`], for a last walk that reads each bucket once.
    pub(super) fn into_file(self) -> io::Result<OwnedFile> {
        self.content.into_file()
    }

    /// Returns whether the values of all revisions from `first` on were stored.
    pub(super) fn has_values_from(&self, first: Revision) -> bool {
        match self.content {
            Content::Complete { .. } => true,
            // An outline selects the values by the revisions in their records, which corruption can have changed.
            Content::Outline { values_from, .. } => {
                values_from.is_some_and(|kept| kept <= first) && self.summary.findings.is_empty()
            }
        }
    }

    /// Returns the fingerprint of the last revision, unless a compaction or corruption may have changed its rows.
    pub(super) fn last_fingerprint(&self) -> Option<Fingerprint> {
        let is_compacted = compaction_revision(self.database()).ok()? >= self.holds;
        if is_compacted || !self.summary.findings.is_empty() || !self.has_values_from(self.holds) {
            return None;
        }
        history::of_database(self.database(), self.holds).ok()?
    }

    /// Returns what a restore must know about this snapshot to plan its route.
    pub(super) fn facts(&self) -> BaseFacts {
        BaseFacts {
            revision: self.holds,
            findings: self.summary.findings.clone(),
        }
    }
}

/// A full snapshot whose checksum is valid.
pub(super) struct Scanned {
    content: Content,
    summary: SnapshotSummary,
}

impl Scanned {
    /// Returns the state of the users and roles. Fails if corruption hides it.
    pub(super) fn auth(&self) -> Result<AuthState, ReadError> {
        let bytes = self.summary.database_bytes();
        AuthState::of_database(Database::with_size(self.content.with_values(), bytes))
            .map_err(|error| ReadError::Damaged(error.to_string()))
    }

    /// Returns the users and roles, unless they are corrupt.
    pub(super) fn auth_tables(&self) -> Option<AuthTables> {
        let bytes = self.summary.database_bytes();
        AuthTables::of_database(Database::with_size(self.content.with_values(), bytes))
    }
}

pub struct BaseDownload<'a> {
    pub runtime: &'a Handle,
    pub location: &'a Location,
    pub object: &'a Object,
    /// The directory for the unnamed file.
    pub directory: &'a Path,
    pub progress: &'a dyn Observer,
}

/// A snapshot of which the first piece has been decompressed.
struct OpenSnapshot<R> {
    head: Vec<u8>,
    rest: Unpack<R>,
}

impl BaseDownload<'_> {
    /// Stores the complete snapshot, also if its database is corrupt.
    pub(super) fn scan_complete(&self) -> Result<Scanned, ReadError> {
        if let Some(database) = self.location.store.member_database() {
            return self.scan_in_place(database).map_err(ReadError::Spool);
        }

        let volume = self.progress.volume();
        let mut scratch = Scratch::new(self.directory, volume).map_err(ReadError::Spool)?;
        let snapshot = self.open(self.stored())?;
        let mut outline = OutlineSpool::if_spare(&snapshot.head, self.directory, volume)
            .map_err(ReadError::Spool)?;

        let digested = self.download(snapshot, |piece| {
            scratch.append(piece)?;
            outline.as_mut().map_or(Ok(()), |spool| spool.feed(piece))
        })?;

        let content = Content::Complete {
            file: CompleteFile::Downloaded(FileAt::new(scratch).map_err(ReadError::Spool)?),
            outline: outline
                .map(OutlineSpool::finish)
                .transpose()
                .map_err(ReadError::Spool)?,
        };
        self.scan(content, digested).map_err(ReadError::Spool)
    }

    /// Stores the outline and the values from a revision on, also if the database is corrupt.
    pub(super) fn scan_outline(&self, values_from: Option<Revision>) -> Result<Scanned, ReadError> {
        self.outline_from(self.stored(), values_from)
    }

    /// Stores only the outline.
    pub fn outline(&self) -> Result<Base, ReadError> {
        self.require_restorable(self.scan_outline(None)?)
    }

    /// Stores as little as possible for a base that [has the values](Base::has_values_from) from `first` on.
    pub(super) fn with_values_from(&self, first: Revision) -> Result<Base, ReadError> {
        let outlined = self.require_restorable(self.scan_outline(Some(first))?)?;
        if outlined.has_values_from(first) {
            return Ok(outlined);
        }

        drop(outlined);
        self.require_restorable(self.scan_complete()?)
    }

    /// Returns the state of the users and roles, also if another part of the database is corrupt. Stores only the outline.
    pub(crate) fn auth_state(&self) -> Result<AuthState, ReadError> {
        self.scan_outline(None)?.auth()
    }

    /// Returns whether the snapshot is intact, and otherwise where it was corrupted, with a description. Stores only the outline.
    pub(super) fn integrity(&self) -> Result<(Integrity, String), ReadError> {
        let scanned = match self.scan_outline(None) {
            Err(ReadError::Damaged(why)) => return Ok((Integrity::CorruptInStore, why)),
            scanned => scanned?,
        };

        Ok(match self.require_restorable(scanned) {
            Ok(base) if base.summary.findings.is_empty() => (Integrity::Intact, String::new()),
            Ok(base) => (
                Integrity::CorruptAtSource {
                    is_restorable: true,
                },
                base.summary.findings.to_string(),
            ),
            Err(error) => (
                Integrity::CorruptAtSource {
                    is_restorable: false,
                },
                error.to_string(),
            ),
        })
    }

    /// Like [`Self::outline`], and also returns the hexadecimal SHA-256 of the stored bytes.
    pub fn outline_and_stored_digest(&self) -> Result<(Base, String), ReadError> {
        let digest = Arc::default();
        let stored = HashingReader {
            stored: self.stored(),
            digest: Arc::clone(&digest),
        };
        let scanned = self.outline_from(stored, None)?;

        // Every decoder rejects trailing bytes, so it has read the whole object.
        let digest = digest
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        Ok((self.require_restorable(scanned)?, hex(&digest.finalize())))
    }

    fn outline_from(
        &self,
        stored: impl Read + Send + 'static,
        values_from: Option<Revision>,
    ) -> Result<Scanned, ReadError> {
        let snapshot = self.open(stored)?;
        let writer = OutlineWriter::new(&snapshot.head)
            .map_err(SnapshotDamage::from)?
            .keeping_values_from(values_from);
        let mut spool = OutlineSpool::new(writer, self.directory, self.progress.volume())
            .map_err(ReadError::Spool)?;

        let digested = self.download(snapshot, |piece| spool.feed(piece))?;

        let content = Content::Outline {
            outline: spool.finish().map_err(ReadError::Spool)?,
            values_from,
        };
        self.scan(content, digested).map_err(ReadError::Spool)
    }

    /// A copy would only add a checksum that is computed from the same file.
    fn scan_in_place(&self, database: &File) -> io::Result<Scanned> {
        let file = FileAt::new(database.try_clone()?)?;
        let digested = Digested::without_digest(file.size());

        let content = Content::Complete {
            outline: self.outline_of(&file)?,
            file: CompleteFile::InPlace(file),
        };
        self.scan(content, digested)
    }

    /// The sequential read also loads the page cache for the walk that copies the rows.
    fn outline_of(&self, file: &FileAt) -> io::Result<Option<StoredOutline>> {
        let head = read::head(file)?;
        let volume = self.progress.volume();
        let Some(mut spool) = OutlineSpool::if_spare(&head, self.directory, volume)? else {
            return Ok(None);
        };

        self.progress
            .start_stage("reading the database", Some(file.size()))?;
        read::each_piece_at(&ObservedFile(file, self.progress), |piece| {
            spool.feed(piece)
        })?;
        spool.finish().map(Some)
    }

    fn stored(&self) -> ObjectReader {
        read::stored(self.runtime, &self.location.store, self.object)
    }

    fn open(
        &self,
        stored: impl Read + Send + 'static,
    ) -> Result<OpenSnapshot<impl Read>, ReadError> {
        self.progress
            .observe(Progress::Base(&self.object.key))
            .map_err(ReadError::Spool)?;
        self.progress
            .start_stage("downloading the full snapshot", self.object.bytes)
            .map_err(ReadError::Spool)?;

        let (codec, compressed) = read::decode(stored, self.location.store.keys(), self.object)?;
        let mut rest = unpack(codec, compressed, LIMIT);
        let head = next_piece(&mut rest, vec![0; PIECE])?;
        if head.is_empty() {
            return Err(SnapshotDamage::Size { bytes: 0 }.into());
        }
        Ok(OpenSnapshot { head, rest })
    }

    /// Passes each piece to `write`, and verifies the checksum.
    fn download(
        &self,
        snapshot: OpenSnapshot<impl Read>,
        write: impl FnMut(&[u8]) -> io::Result<()> + Send,
    ) -> Result<Digested, ReadError> {
        let trailer = pipeline::run(|pipeline| self.decompress(snapshot, &pipeline), write)?;
        Ok(trailer.finish()?)
    }

    fn decompress(
        &self,
        OpenSnapshot { head, mut rest }: OpenSnapshot<impl Read>,
        pipeline: &Pipeline,
    ) -> Result<(), ReadError> {
        let extent = Extent::of(&head)?;

        let mut piece = head;
        let mut decompressed_bytes = 0;
        let mut reported_bytes = 0;
        while !piece.is_empty() {
            decompressed_bytes += piece.len() as u64;
            extent.admit(decompressed_bytes)?;
            pipeline.feed(piece)?;

            self.progress
                .advance(rest.taken() - reported_bytes)
                .map_err(ReadError::Spool)?;
            reported_bytes = rest.taken();

            piece = next_piece(&mut rest, pipeline.buffer())?;
        }
        Ok(())
    }

    fn scan(&self, content: Content, digested: Digested) -> io::Result<Scanned> {
        self.progress
            .start_stage("verifying the full snapshot", Some(digested.bytes))?;

        let structure = ObservedFile(content.structure(), self.progress);
        let summary = snapshot_file::summarize(structure, digested)?;
        Ok(Scanned { content, summary })
    }

    /// Checks that a restore can copy the database, and that the database reaches the revision in the object's name.
    pub(super) fn require_restorable(
        &self,
        Scanned { content, summary }: Scanned,
    ) -> Result<Base, ReadError> {
        if summary.findings.preventing_restore().is_some() {
            return Err(SnapshotDamage::Database(Box::new(summary.findings)).into());
        }

        let named = self.object.key.name.last();
        let Some(holds) = Revision::new(summary.revision).filter(|holds| *holds >= named) else {
            return Err(ReadError::Damaged(format!(
                "the full snapshot is named for revision {named} and reaches only {}",
                summary.revision
            )));
        };
        Ok(Base {
            content,
            summary,
            holds,
        })
    }
}

/// The digest is shared, because the decoders do not return their reader.
struct HashingReader {
    stored: ObjectReader,
    digest: Arc<Mutex<Sha256>>,
}

impl Read for HashingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.stored.read(buffer)?;
        let mut digest = self.digest.lock().unwrap_or_else(PoisonError::into_inner);
        digest.update(&buffer[..length]);
        Ok(length)
    }
}
