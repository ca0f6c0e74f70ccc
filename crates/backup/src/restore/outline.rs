//! Stores the [`Outline`] of a database in an unnamed file, while the database is read sequentially.

use std::io;
use std::path::Path;

use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::{Scratch, Volume};
use druid_etcd_format::bolt::{self, Outline, OutlineWriter};

use super::spare_space::spare_bytes;

pub(crate) type StoredOutline = Outline<FileAt<Scratch>>;

pub(crate) struct OutlineSpool {
    writer: OutlineWriter,
    scratch: Scratch,
}

impl OutlineSpool {
    pub(crate) fn new(writer: OutlineWriter, directory: &Path, volume: Volume) -> io::Result<Self> {
        let scratch = Scratch::new(directory, volume)?;
        Ok(Self { writer, scratch })
    }

    /// Starts an outline beside a complete file that begins with `head`. Returns `None` if the caller must walk that file
    /// instead: the meta pages are invalid, or the volume lacks the space. With short values, an outline is as large as its
    /// database.
    pub(super) fn if_spare(
        head: &[u8],
        directory: &Path,
        volume: Volume,
    ) -> io::Result<Option<Self>> {
        let (Ok(database_bytes), Ok(writer)) = (bolt::length(head), OutlineWriter::new(head))
        else {
            return Ok(None);
        };
        if spare_bytes(directory, database_bytes)? == 0 {
            return Ok(None);
        }
        Self::new(writer, directory, volume).map(Some)
    }

    pub(crate) fn feed(&mut self, piece: &[u8]) -> io::Result<()> {
        self.scratch.append(&self.writer.feed(piece))
    }

    pub(crate) fn finish(self) -> io::Result<StoredOutline> {
        Ok(self.writer.finish(FileAt::new(self.scratch)?))
    }
}
