//! Writes a delta snapshot to a temporary file. All functions block.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use druid_backup_core::delta::{Change, DeltaDamage, Encoder, Event};
use druid_backup_core::history::Fingerprint;
use druid_backup_core::snapshotter::Spool as Spooled;
use druid_etcd::Event as Seen;
use druid_etcd_format::Revision;
use druid_store::codec::{Packer, Packing};
use jiff::Timestamp;
use thiserror::Error;

use super::leases::Leases;

/// A delta, ready to upload.
#[derive(Clone, Debug)]
pub(crate) struct SealedFile {
    /// An unnamed temporary file.
    pub(crate) file: Arc<File>,
    pub(crate) bytes: u64,
    pub(crate) start: Revision,
    pub(crate) last: Revision,
    /// The fingerprint of the last revision.
    pub(crate) end: Option<Fingerprint>,
}

#[derive(Debug, Error)]
pub(super) enum SpoolError {
    #[error(
        "cannot write the temporary file of a delta snapshot: {0}; free disk space, or set --snapstore-temp-directory \
         to another disk"
    )]
    Disk(#[from] io::Error),
    #[error("etcd sent an invalid event: {0}")]
    Event(#[from] DeltaDamage),
    /// A revision below 1.
    #[error("etcd sent an event with invalid revision {0}")]
    Revision(i64),
}

/// A delta that is being written.
pub(super) struct Spool {
    encoder: Encoder,
    packer: Packer<File>,
    /// Encoded bytes that are not yet compressed.
    text: Vec<u8>,
    pub(super) has: Spooled,
}

/// Number of encoded bytes to buffer before compressing.
const BUFFER_BYTES: usize = 64 << 10;

impl Spool {
    /// Creates an empty spool whose first revision will be `start`.
    pub(super) fn create(
        directory: &Path,
        packing: Packing,
        start: Revision,
        preceding: Option<Fingerprint>,
    ) -> Result<Self, SpoolError> {
        // The directory is on the data volume, which may have been emptied since the sidecar started.
        std::fs::create_dir_all(directory)?;
        let file = tempfile::tempfile_in(directory)?;
        Ok(Self {
            encoder: Encoder::continuing(preceding),
            packer: Packer::new(packing, 0, file)?,
            text: Vec::new(),
            has: Spooled {
                start,
                to: start,
                bytes: 0,
            },
        })
    }

    /// Appends an event of the current or the next revision.
    pub(super) fn push(
        &mut self,
        seen: &Seen,
        time: Timestamp,
        backlog_end: i64,
        leases: &Leases,
    ) -> Result<(), SpoolError> {
        let event = event(seen, time, backlog_end, leases)?;
        let before = self.text.len();
        self.encoder.push(&event, &mut self.text)?;
        self.has.to = event.revision;
        self.has.bytes += (self.text.len() - before) as u64;
        if self.text.len() >= BUFFER_BYTES {
            self.packer.write_all(&self.text)?;
            self.text.clear();
        }
        Ok(())
    }

    pub(super) fn seal(mut self, end: Option<Fingerprint>) -> Result<SealedFile, SpoolError> {
        let summary = self.encoder.finish(&mut self.text)?;
        self.packer.write_all(&self.text)?;
        let file = self.packer.finish()?;
        let bytes = file.metadata()?.size();
        Ok(SealedFile {
            file: Arc::new(file),
            bytes,
            start: summary.first,
            last: summary.last,
            end,
        })
    }
}

/// Converts a watch event into a delta event. Revisions up to `backlog_end` were written while the watch was not read.
pub(super) fn event<'a>(
    seen: &'a Seen,
    time: Timestamp,
    backlog_end: i64,
    leases: &Leases,
) -> Result<Event<'a>, SpoolError> {
    let revision = |it: i64| Revision::new(it).ok_or(SpoolError::Revision(it));
    let is_late = seen.mod_revision() <= backlog_end;
    Ok(match seen {
        Seen::Put(kv) => Event {
            key: &kv.key,
            revision: revision(kv.mod_revision)?,
            change: Change::Put {
                created: revision(kv.create_revision)?,
                version: kv.version,
                value: &kv.value,
                lease: kv.lease,
                lease_ttl: leases.granted(kv.lease),
            },
            time,
            is_late,
        },
        Seen::Delete { key, mod_revision } => Event {
            key,
            revision: revision(*mod_revision)?,
            change: Change::Delete,
            time,
            is_late,
        },
    })
}
