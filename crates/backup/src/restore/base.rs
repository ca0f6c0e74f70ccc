//! Downloads a full snapshot, verifies its checksum, and [scans](druid_etcd_format::scan) its database.
//!
//! A restore stores the complete database. A verification stores only its [`Outline`], and runs the same checks on that.

use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use druid_backup_core::auth::AuthState;
use druid_backup_core::listing::Object;
use druid_backup_core::restorable::BaseFacts;
use druid_backup_core::retention::Integrity;
use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::Scratch;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{Outline, OutlineWriter, ReadAt};
use druid_etcd_format::snapshot_file::{
    self, Database, Digested, Extent, SnapshotDamage, SnapshotSummary, hex,
};
use druid_store::codec::{Unpack, unpack};
use druid_store::location::Location;
use druid_store::read::ObjectReader;
use druid_util::sha256::Sha256;
use tokio::runtime::Handle;

use super::pipeline::{self, Pipeline};
use super::progress::{ObservedFile, Observer, Progress};
use super::read::{self, LIMIT, PIECE, ReadError};

/// A full snapshot on local disk that a restore can use. Its summary has the findings that a restore tolerates.
#[derive(Debug)]
pub struct Base<F = FileAt<Scratch>> {
    /// An unnamed file with the database and its checksum.
    pub file: F,
    pub summary: SnapshotSummary,
    /// The revision that the database actually contains.
    pub holds: Revision,
}

/// A full snapshot in which the values of etcd's keys read as zeros.
pub type OutlinedBase = Base<Outline<FileAt<Scratch>>>;

impl<F: ReadAt> Base<F> {
    /// Returns what a restore must know about this snapshot to plan its route.
    pub(super) fn facts(&self) -> BaseFacts {
        BaseFacts {
            revision: self.holds,
            auth: AuthState::of_database(Database::of(&self.file)).ok(),
            findings: self.summary.findings.clone(),
        }
    }
}

/// A full snapshot whose checksum is valid.
pub(super) struct Scanned<F> {
    file: F,
    summary: SnapshotSummary,
}

impl<F: ReadAt> Scanned<F> {
    /// Returns the state of the users and roles, unless corruption hides it.
    pub(super) fn auth(&self) -> Option<AuthState> {
        AuthState::of_database(Database::of(&self.file)).ok()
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
    /// Stores the complete snapshot.
    pub fn complete(&self) -> Result<Base, ReadError> {
        self.require_restorable(self.scan_complete()?)
    }

    /// Stores the complete snapshot, also if its database is corrupt.
    pub(super) fn scan_complete(&self) -> Result<Scanned<FileAt<Scratch>>, ReadError> {
        let mut scratch = self.scratch()?;
        let snapshot = self.open(self.stored())?;
        let digested = self.download(snapshot, |piece| scratch.append(piece))?;

        let file = FileAt::new(scratch).map_err(ReadError::Spool)?;
        self.scan(file, digested)
    }

    /// Stores only the outline.
    pub fn outline(&self) -> Result<OutlinedBase, ReadError> {
        self.require_restorable(self.outline_from(self.stored())?)
    }

    /// Returns the state of the users and roles, also if another part of the database is corrupt. Stores only the outline.
    pub(crate) fn auth_state(&self) -> Result<AuthState, ReadError> {
        let scanned = self.outline_from(self.stored())?;
        AuthState::of_database(Database::of(&scanned.file))
            .map_err(|error| ReadError::Damaged(error.to_string()))
    }

    /// Returns whether the snapshot is intact, and otherwise where it was corrupted, with a description. Stores only the outline.
    pub(super) fn integrity(&self) -> Result<(Integrity, String), ReadError> {
        let scanned = match self.outline_from(self.stored()) {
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
    pub fn outline_and_stored_digest(&self) -> Result<(OutlinedBase, String), ReadError> {
        let digest = Arc::default();
        let scanned = self.outline_from(HashingReader {
            stored: self.stored(),
            digest: Arc::clone(&digest),
        })?;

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
    ) -> Result<Scanned<Outline<FileAt<Scratch>>>, ReadError> {
        let mut scratch = self.scratch()?;
        let snapshot = self.open(stored)?;
        let mut writer = OutlineWriter::new(&snapshot.head).map_err(SnapshotDamage::from)?;
        let digested = self.download(snapshot, |piece| scratch.append(&writer.feed(piece)))?;

        let file = FileAt::new(scratch).map_err(ReadError::Spool)?;
        self.scan(writer.finish(file), digested)
    }

    fn scratch(&self) -> Result<Scratch, ReadError> {
        Scratch::new(self.directory, self.progress.volume()).map_err(ReadError::Spool)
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

    fn scan<F: ReadAt<Error = io::Error>>(
        &self,
        file: F,
        digested: Digested,
    ) -> Result<Scanned<F>, ReadError> {
        self.progress
            .start_stage("verifying the full snapshot", Some(digested.bytes))
            .map_err(ReadError::Spool)?;
        let summary = snapshot_file::summarize(ObservedFile(&file, self.progress), digested)
            .map_err(ReadError::Spool)?;
        Ok(Scanned { file, summary })
    }

    /// Checks that a restore can copy the database, and that the database reaches the revision in the object's name.
    pub(super) fn require_restorable<F>(
        &self,
        Scanned { file, summary }: Scanned<F>,
    ) -> Result<Base<F>, ReadError> {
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
            file,
            summary,
            holds,
        })
    }
}

/// Fills the buffer. The piece is empty at the end of the input.
fn next_piece(input: &mut impl Read, mut buffer: Vec<u8>) -> Result<Vec<u8>, ReadError> {
    let length = read::fill(input, &mut buffer).map_err(|error| read::classify(&error))?;
    buffer.truncate(length);
    Ok(buffer)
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
