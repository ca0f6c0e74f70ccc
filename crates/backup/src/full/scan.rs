//! Scans a full snapshot while it is being written, so that a command without a later verification does not report a backup
//! that cannot be restored. Only the [outline](druid_etcd_format::bolt::Outline) of the database goes to the disk.

use std::io;
use std::path::{Path, PathBuf};

use druid_common::files::scratch::Volume;
use druid_etcd_format::bolt::OutlineWriter;
use druid_etcd_format::scan::{Findings, scan};
use druid_etcd_format::snapshot_file::Database;
use thiserror::Error;

use crate::restore::outline::OutlineSpool;

/// Why a snapshot is not known to be restorable.
#[derive(Debug, Error)]
pub enum ScanError {
    #[error(
        "the member's database is corrupt ({0}), so a restore would fail or lack data; keep the earlier backups, and take \
         a snapshot of another member"
    )]
    Corrupt(Findings),
    #[error(
        "it cannot be scanned in {}: {source}; check it with `druid verify`, and set --snapstore-temp-directory to a \
         directory with free space",
        directory.display()
    )]
    Disk {
        directory: PathBuf,
        source: io::Error,
    },
}

/// A failure of the disk is reported only at the end, so that it does not cost the snapshot.
pub(crate) struct SnapshotScan {
    directory: PathBuf,
    database_bytes: u64,
    /// `None` until the first chunk.
    outline: Option<io::Result<OutlineSpool>>,
}

impl SnapshotScan {
    pub(crate) fn new(directory: &Path, database_bytes: u64) -> Self {
        Self {
            directory: directory.to_owned(),
            database_bytes,
            outline: None,
        }
    }

    pub(crate) fn feed(&mut self, chunk: &[u8]) {
        let outline = self
            .outline
            .get_or_insert_with(|| start_outline(chunk, &self.directory));
        if let Ok(spool) = outline
            && let Err(error) = spool.feed(chunk)
        {
            *outline = Err(error);
        }
    }

    /// Fails unless a restore gets all data of the snapshot. Any other finding is a warning.
    pub(crate) fn finish(self) -> Result<(), ScanError> {
        let directory = self.directory.clone();
        let findings = self
            .findings()
            .map_err(|source| ScanError::Disk { directory, source })?;

        let lacks_data = findings.make_restore_incomplete() && !findings.may_be_migration();
        if lacks_data || findings.preventing_restore().is_some() {
            return Err(ScanError::Corrupt(findings));
        }
        if !findings.is_empty() {
            tracing::warn!("the member's database may be corrupt: {findings}");
        }
        Ok(())
    }

    fn findings(self) -> io::Result<Findings> {
        let spool = self.outline.ok_or(io::ErrorKind::UnexpectedEof)??;
        let database = Database::with_size(spool.finish()?, self.database_bytes);
        Ok(scan(database)?.findings)
    }
}

fn start_outline(head: &[u8], directory: &Path) -> io::Result<OutlineSpool> {
    let writer = OutlineWriter::new(head).map_err(io::Error::other)?;
    std::fs::create_dir_all(directory)?;
    OutlineSpool::new(writer, directory, Volume::SharedWithEtcd)
}
