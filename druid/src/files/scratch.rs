//! A large temporary file on a volume that etcd may be using.

use std::borrow::Borrow;
use std::fs::File;
use std::io;
use std::path::Path;

const RELEASE_BYTES: u64 = 32 << 20;

/// An unnamed file that is freed in steps. Freeing gigabytes at once delays the WAL syncs of etcd, especially if the
/// volume is mounted with `discard`. Dropping it blocks.
#[derive(Debug)]
pub(crate) struct Scratch(File);

impl Scratch {
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        tempfile::tempfile_in(directory).map(Self)
    }

    pub(crate) fn file(&self) -> &File {
        &self.0
    }

    fn shrink(&self) -> io::Result<()> {
        for step in (0..self.0.metadata()?.len() / RELEASE_BYTES).rev() {
            self.0.set_len(step * RELEASE_BYTES)?;
            self.0.sync_data()?;
        }
        Ok(())
    }
}

impl Borrow<File> for Scratch {
    fn borrow(&self) -> &File {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Closing the file frees the rest.
        let _ = self.shrink();
    }
}
