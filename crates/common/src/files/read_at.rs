//! Positional file reads, which let `druid_etcd_format` read a database without loading it into memory.

use std::borrow::Borrow;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use druid_etcd_format::bolt::ReadAt;

/// An open file and its size at the time it was opened.
#[derive(Debug)]
pub struct FileAt<F = File> {
    file: F,
    size: u64,
}

impl FileAt {
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::new(File::open(path)?)
    }
}

impl<F: Borrow<File>> FileAt<F> {
    pub fn new(file: F) -> io::Result<Self> {
        let size = file.borrow().metadata()?.len();
        Ok(Self { file, size })
    }

    pub fn file(&self) -> &File {
        self.file.borrow()
    }
}

impl<F: Borrow<File>> ReadAt for FileAt<F> {
    type Error = io::Error;

    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file.borrow().read_exact_at(into, offset)
    }
}
