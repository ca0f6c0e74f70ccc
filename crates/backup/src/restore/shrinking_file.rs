//! Frees the pages of a downloaded full snapshot as they are read, so that a restore needs space for only one database.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::ops::Range;

use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::Scratch;
use druid_common::files::volume::VolumeSpace;
use druid_common::os;
use druid_etcd_format::bolt::{ReadAt, Reader};

/// Pages are freed in batches of this size, in which neighbors need only one system call.
const BATCH_BYTES: usize = 8 << 20;
/// Freeing scattered pages is slow, so it is skipped if the volume has this much space beyond a second database.
const AMPLE_BYTES: u64 = 1 << 30;

/// A database in which each bucket can be read once.
pub(super) struct ShrinkingFile {
    file: FileAt<Scratch>,
    /// The meta pages and the root bucket, which contains the small buckets.
    pinned: Vec<Range<u64>>,
    batch: RefCell<Vec<Range<u64>>>,
    batch_bytes: Cell<usize>,
    frees_pages: bool,
}

impl ShrinkingFile {
    pub(super) fn new(file: FileAt<Scratch>) -> io::Result<Self> {
        let free = VolumeSpace::of_file(file.file())?.free;
        let is_tight = free < file.size() + AMPLE_BYTES;
        Self::freeing_if(is_tight, file)
    }

    fn freeing_if(frees_pages: bool, file: FileAt<Scratch>) -> io::Result<Self> {
        let mut this = Self {
            file,
            frees_pages,
            pinned: Vec::new(),
            batch: RefCell::default(),
            batch_bytes: Cell::new(0),
        };
        Reader::open::<Infallible>(&this).map_err(io::Error::other)?;
        this.pinned = this.batch.take();
        Ok(this)
    }

    fn free_batch(&self) {
        let mut batch = self.batch.take();
        batch.sort_unstable_by_key(|it| it.start);
        batch.dedup_by(|next, run| {
            let is_adjacent = next.start == run.end;
            if is_adjacent {
                run.end = next.end;
            }
            is_adjacent
        });
        for range in batch {
            // A file system without holes needs space for both files, and otherwise fails the write.
            let _ = os::punch_hole(self.file.file(), range);
        }
    }
}

impl ReadAt for ShrinkingFile {
    type Error = io::Error;

    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, into)?;
        if self.frees_pages && !self.pinned.iter().any(|it| it.contains(&offset)) {
            self.batch
                .borrow_mut()
                .push(offset..offset + into.len() as u64);
            self.batch_bytes.update(|it| it + into.len());
            if self.batch_bytes.get() >= BATCH_BYTES {
                self.batch_bytes.set(0);
                self.free_batch();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use druid_common::files::scratch::Volume;
    use druid_etcd_format::bolt::{Sink as _, walk};

    use super::super::output::FileSink;
    use super::*;

    #[test]
    fn pages_are_freed_after_their_rows_were_read() {
        let scratch = Scratch::new(&std::env::temp_dir(), Volume::Idle).unwrap();
        let mut sink = FileSink::new(scratch.file(), Volume::Idle).unwrap();
        // The second bucket is embedded in the root page, which is read again after the first batches.
        for (bucket, rows, bytes) in [(b"a", 3000_u16, 9000), (b"b", 1, 1)] {
            sink.bucket(bucket).unwrap();
            (0..rows).for_each(|it| sink.row(&it.to_be_bytes(), &vec![7; bytes]).unwrap());
        }
        sink.close().unwrap();
        let consumed = ShrinkingFile::freeing_if(true, FileAt::new(scratch).unwrap()).unwrap();
        let mut intact = 0;
        let count = |row: druid_etcd_format::bolt::Row<'_>| {
            intact += usize::from(row.value == vec![7; row.value.len()]);
            Ok::<(), Infallible>(())
        };
        walk(&consumed, count).unwrap();
        assert_eq!(intact, 3001);
        assert!(consumed.file.file().metadata().unwrap().blocks() * 512 < BATCH_BYTES as u64);
    }
}
