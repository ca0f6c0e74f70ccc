//! Sorts entries in batches. The entries of one key keep their order.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::marker::PhantomData;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use serde::Serialize;

use super::run::{FILE_BUFFER_BYTES, FilePart, Run, encode, entry_at};

/// One batch is filled while another thread sorts the previous one.
const BATCH_BYTES: usize = 8 << 20;

#[derive(Default)]
struct Batch {
    entries: Vec<u8>,
    keys: Vec<Range<usize>>,
}

impl Batch {
    fn bytes(&self) -> usize {
        self.entries.len() + size_of_val(self.keys.as_slice())
    }

    /// Appends the sorted entries to the file of `part`.
    fn write_sorted<T>(self, part: FilePart) -> io::Result<Run<T>> {
        let Self { entries, mut keys } = self;
        keys.sort_by_key(|key| &entries[key.clone()]);

        let mut out = BufWriter::with_capacity(FILE_BUFFER_BYTES, Arc::clone(&part.file));
        for key in &keys {
            out.write_all(entry_at(&entries, key))?;
        }
        out.flush()?;

        let bounds = [keys.first(), keys.last()];
        Ok(Run {
            part,
            bounds: bounds.map(|key| entries[key.cloned().unwrap_or_default()].to_vec()),
            value: PhantomData,
        })
    }
}

pub(crate) struct Sorter<T> {
    file: Arc<File>,
    file_bytes: u64,
    batch: Batch,
    sorting: Option<JoinHandle<io::Result<Run<T>>>>,
    runs: Vec<Run<T>>,
}

impl<T: Serialize + 'static> Sorter<T> {
    pub(crate) fn new(temp_dir: &Path) -> io::Result<Self> {
        Ok(Self {
            file: Arc::new(tempfile::tempfile_in(temp_dir)?),
            file_bytes: 0,
            batch: Batch::default(),
            sorting: None,
            runs: Vec::new(),
        })
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &T) -> io::Result<()> {
        let key = encode(key, value, &mut self.batch.entries)?;
        self.batch.keys.push(key);

        if self.batch.bytes() >= BATCH_BYTES {
            self.start_run()?;
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Vec<Run<T>>> {
        if !self.batch.keys.is_empty() {
            self.start_run()?;
        }
        self.await_run()?;
        Ok(self.runs)
    }

    fn start_run(&mut self) -> io::Result<()> {
        self.await_run()?;

        let batch = std::mem::take(&mut self.batch);
        let start = self.file_bytes;
        self.file_bytes += batch.entries.len() as u64;
        let part = FilePart {
            file: Arc::clone(&self.file),
            bytes: start..self.file_bytes,
        };

        self.sorting = Some(std::thread::Builder::new().spawn(|| batch.write_sorted(part))?);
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

#[cfg(test)]
mod tests {
    use super::super::Merge;
    use super::*;

    #[test]
    fn entries_of_a_key_keep_their_order_across_runs() {
        let mut sorter = Sorter::new(&std::env::temp_dir()).unwrap();
        let padding = "x".repeat(BATCH_BYTES / 4);
        for (number, name) in (1_u32..).zip("babacbaab".chars()) {
            let key = format!("/app/{name}/{padding}");
            sorter.push(key.as_bytes(), &number).unwrap();
        }
        let runs = sorter.finish().unwrap();
        assert_eq!(runs.len(), 3);

        let mut merge = Merge::new(runs).unwrap();
        let mut numbers_by_key = Vec::new();
        while let Some(key) = merge.next_key().map(<[u8]>::to_vec) {
            let numbers = std::iter::from_fn(|| merge.next_value_of(&key).unwrap());
            numbers_by_key.push(numbers.collect::<Vec<_>>());
        }

        assert_eq!(
            numbers_by_key,
            [vec![2, 4, 7, 8], vec![1, 3, 6, 9], vec![5]]
        );
        assert_eq!(merge.unread_bytes, 0);
    }
}
