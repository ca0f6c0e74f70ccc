//! A large temporary file on a volume that etcd may be using.

use std::borrow::Borrow;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

const SYNC_BYTES: usize = 4 << 20;
const RELEASE_BYTES: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volume {
    /// Only throughput matters.
    Idle,
    /// The WAL syncs of etcd would queue behind a large flush or discard, so the file is synced and freed in steps.
    SharedWithEtcd,
}

/// Bounds the unsynced bytes of a file on etcd's volume.
///
/// The writer itself waits for each sync. With syncs on another thread, a writer that is faster than the disk would make
/// each flush larger than the previous one.
#[derive(Debug)]
pub struct WritePacer {
    volume: Volume,
    unsynced: usize,
}

impl WritePacer {
    pub fn new(volume: Volume) -> Self {
        Self {
            volume,
            unsynced: 0,
        }
    }

    pub fn after_write(&mut self, file: &File, bytes: usize) -> io::Result<()> {
        self.unsynced += bytes;
        if self.volume == Volume::SharedWithEtcd && self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            file.sync_data()?;
        }
        Ok(())
    }
}

/// An unnamed file. Dropping it can block.
#[derive(Debug)]
pub struct Scratch {
    file: File,
    volume: Volume,
    pacer: WritePacer,
}

impl Scratch {
    pub fn new(directory: &Path, volume: Volume) -> io::Result<Self> {
        Ok(Self {
            file: tempfile::tempfile_in(directory)?,
            volume,
            pacer: WritePacer::new(volume),
        })
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.pacer.after_write(&self.file, bytes.len())
    }

    fn shrink(&self) -> io::Result<()> {
        for step in (0..self.file.metadata()?.len() / RELEASE_BYTES).rev() {
            self.file.set_len(step * RELEASE_BYTES)?;
            self.file.sync_data()?;
        }
        Ok(())
    }
}

impl Borrow<File> for Scratch {
    fn borrow(&self) -> &File {
        &self.file
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.volume == Volume::SharedWithEtcd {
            // Closing the file frees the rest.
            let _ = self.shrink();
        }
    }
}
