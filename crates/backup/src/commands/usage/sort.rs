//! Sorts versions by key in bounded memory: sorted batches are written to temporary files, and then merged. The versions
//! of one key keep their order. No value is written.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::ops::Range;
use std::path::Path;
use std::thread::JoinHandle;

use druid_backup_core::usage::{Version, shared_directory};

/// One batch is filled while another thread sorts the previous one.
const BATCH_BYTES: usize = 24 << 20;
const FILE_BUFFER_BYTES: usize = 32 << 10;

/// A sorted batch on disk. Each entry is the length of a key, the key, and the encoded version.
pub(super) struct Run {
    file: File,
    bytes: u64,
    /// The directory that all keys of the run share.
    directory: Vec<u8>,
}

#[derive(Default)]
struct Batch {
    /// Each key, followed by its encoded version.
    entries: Vec<u8>,
    keys: Vec<Range<usize>>,
}

impl Batch {
    fn bytes(&self) -> usize {
        self.entries.len() + size_of_val(self.keys.as_slice())
    }

    fn write_sorted(self, file: File) -> io::Result<Run> {
        let Self { entries, mut keys } = self;
        keys.sort_by_key(|key| &entries[key.clone()]);

        let mut out = BufWriter::with_capacity(FILE_BUFFER_BYTES, file);
        for key in &keys {
            out.write_all(&key.len().to_le_bytes())?;
            out.write_all(&entries[key.start..key.end + Version::ENCODED_BYTES])?;
        }
        let mut file = out.into_inner()?;
        let bytes = file.stream_position()?;
        file.rewind()?;

        let first = keys.first().cloned().unwrap_or_default();
        let last = keys.last().cloned().unwrap_or_default();
        let directory = shared_directory(&entries[first], &entries[last]).to_vec();
        Ok(Run {
            file,
            bytes,
            directory,
        })
    }
}

pub(super) struct Sorter<'a> {
    temp_dir: &'a Path,
    batch: Batch,
    sorting: Option<JoinHandle<io::Result<Run>>>,
    runs: Vec<Run>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(temp_dir: &'a Path) -> Self {
        Self {
            temp_dir,
            batch: Batch::default(),
            sorting: None,
            runs: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, key: &[u8], version: Version) -> io::Result<()> {
        let start = self.batch.entries.len();
        self.batch.keys.push(start..start + key.len());
        self.batch.entries.extend_from_slice(key);
        self.batch.entries.extend_from_slice(&version.encode());

        if self.batch.bytes() >= BATCH_BYTES {
            self.start_run()?;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Vec<Run>> {
        if !self.batch.keys.is_empty() {
            self.start_run()?;
        }
        self.await_run()?;
        Ok(self.runs)
    }

    fn start_run(&mut self) -> io::Result<()> {
        self.await_run()?;

        let file = tempfile::tempfile_in(self.temp_dir)?;
        let batch = std::mem::take(&mut self.batch);
        self.sorting = Some(std::thread::Builder::new().spawn(|| batch.write_sorted(file))?);
        Ok(())
    }

    fn await_run(&mut self) -> io::Result<()> {
        if let Some(thread) = self.sorting.take() {
            let run = thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            self.runs.push(run);
        }
        Ok(())
    }
}

/// The next entry of a run. Among equal keys, the earlier run comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Vec<u8>,
    run: usize,
}

/// Reads the runs in key order.
pub(super) struct Merge {
    /// Each reader is positioned at the version that belongs to its head.
    readers: Vec<BufReader<File>>,
    heads: BinaryHeap<Reverse<Head>>,
    pub(super) shared_directory: Vec<u8>,
    pub(super) unread_bytes: u64,
}

impl Merge {
    pub(super) fn new(runs: Vec<Run>) -> io::Result<Self> {
        let directories = runs.iter().map(|run| run.directory.as_slice());
        let mut merge = Self {
            readers: Vec::new(),
            heads: BinaryHeap::new(),
            shared_directory: directories
                .reduce(shared_directory)
                .unwrap_or_default()
                .to_vec(),
            unread_bytes: runs.iter().map(|run| run.bytes).sum(),
        };

        for (index, run) in runs.into_iter().enumerate() {
            let mut reader = BufReader::with_capacity(FILE_BUFFER_BYTES, run.file);
            let mut key = Vec::new();
            read_key(&mut reader, &mut key)?;

            merge.heads.push(Reverse(Head { key, run: index }));
            merge.readers.push(reader);
        }
        Ok(merge)
    }

    /// Returns the lowest key that has unread versions.
    pub(super) fn next_key(&self) -> Option<&[u8]> {
        self.heads.peek().map(|head| head.0.key.as_slice())
    }

    /// Returns the next version, unless it belongs to another key.
    pub(super) fn next_version_of(&mut self, key: &[u8]) -> io::Result<Option<Version>> {
        let Some(mut head) = self.heads.peek_mut().filter(|head| head.0.key == key) else {
            return Ok(None);
        };

        let reader = &mut self.readers[head.0.run];
        let mut encoded = [0; Version::ENCODED_BYTES];
        reader.read_exact(&mut encoded)?;
        let version = Version::decode(&encoded).ok_or(io::ErrorKind::InvalidData)?;
        self.unread_bytes -= (size_of::<usize>() + key.len() + encoded.len()) as u64;

        if reader.fill_buf()?.is_empty() {
            PeekMut::pop(head);
        } else {
            read_key(reader, &mut head.0.key)?;
        }
        Ok(Some(version))
    }
}

fn read_key(reader: &mut BufReader<File>, key: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; size_of::<usize>()];
    reader.read_exact(&mut length)?;

    key.resize(usize::from_le_bytes(length), 0);
    reader.read_exact(key)
}

#[cfg(test)]
mod tests {
    use druid_backup_core::usage::VersionSource;

    use super::*;

    #[test]
    fn versions_of_a_key_keep_their_order_across_runs() {
        let temp_dir = std::env::temp_dir();
        let mut sorter = Sorter::new(&temp_dir);
        let padding = "x".repeat(BATCH_BYTES / 4);
        for (revision, name) in (1..).zip("babacbaab".chars()) {
            let version = Version {
                source: VersionSource::EndChain,
                revision,
                number: 1,
                bytes: 1,
            };
            sorter
                .push(format!("/app/{name}/{padding}").as_bytes(), version)
                .unwrap();
        }
        let runs = sorter.finish().unwrap();
        assert_eq!(runs.len(), 3);

        let mut merge = Merge::new(runs).unwrap();
        let mut revisions_by_key = Vec::new();
        while let Some(key) = merge.next_key().map(<[u8]>::to_vec) {
            let versions = std::iter::from_fn(|| merge.next_version_of(&key).unwrap());
            revisions_by_key.push(versions.map(|it| it.revision).collect::<Vec<_>>());
        }

        assert_eq!(
            revisions_by_key,
            [vec![2, 4, 7, 8], vec![1, 3, 6, 9], vec![5]]
        );
        assert_eq!(merge.shared_directory, b"/app/");
        assert_eq!(merge.unread_bytes, 0);
    }
}
