//! A temporary file with one entry per key, in key order.

use std::cmp::Ordering;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::run::{EntryReader, FILE_BUFFER_BYTES, FilePart, encode};

/// A lookup reads blocks of about this size. Only their positions are in memory.
const BLOCK_BYTES: usize = 2 << 10;

pub(crate) struct TableWriter<T> {
    out: BufWriter<Arc<File>>,
    table: Table<T>,
    /// The entries that are not written yet.
    block: Vec<u8>,
}

impl<T: Serialize> TableWriter<T> {
    pub(crate) fn new(temp_dir: &Path) -> io::Result<Self> {
        let file = Arc::new(tempfile::tempfile_in(temp_dir)?);
        Ok(Self {
            out: BufWriter::with_capacity(FILE_BUFFER_BYTES, Arc::clone(&file)),
            table: Table {
                file,
                block_starts: Vec::new(),
                file_bytes: 0,
                value: PhantomData,
            },
            block: Vec::new(),
        })
    }

    /// `key` must be greater than all earlier keys.
    pub(crate) fn push(&mut self, key: &[u8], value: &T) -> io::Result<()> {
        encode(key, value, &mut self.block)?;
        if self.block.len() >= BLOCK_BYTES {
            self.write_block()?;
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Table<T>> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        self.out.flush()?;
        Ok(self.table)
    }

    fn write_block(&mut self) -> io::Result<()> {
        self.out.write_all(&self.block)?;
        self.table.block_starts.push(self.table.file_bytes);
        self.table.file_bytes += self.block.len() as u64;
        self.block.clear();
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Table<T> {
    file: Arc<File>,
    block_starts: Vec<u64>,
    file_bytes: u64,
    value: PhantomData<T>,
}

impl<T: DeserializeOwned> Table<T> {
    /// Returns all keys with their values, in ascending order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = io::Result<(Vec<u8>, T)>> + use<T> {
        let mut reader = self.read_from(0, FILE_BUFFER_BYTES);
        std::iter::from_fn(move || {
            let mut next = || {
                if !reader.advance()? {
                    return Ok(None);
                }
                Ok(Some((reader.key().to_vec(), reader.value()?)))
            };
            next().transpose()
        })
    }

    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<T>> {
        let mut reader = self.read_from(self.block_of(key)?, BLOCK_BYTES);
        while reader.advance()? {
            match reader.key().cmp(key) {
                Ordering::Less => {}
                Ordering::Equal => return reader.value().map(Some),
                Ordering::Greater => break,
            }
        }
        Ok(None)
    }

    /// Returns the start of the last block whose first key is not greater than `key`.
    fn block_of(&self, key: &[u8]) -> io::Result<u64> {
        let mut candidates = self.block_starts.as_slice();
        while candidates.len() > 1 {
            let (lower, upper) = candidates.split_at(candidates.len() / 2);

            let mut reader = self.read_from(upper[0], BLOCK_BYTES);
            reader.advance()?;
            candidates = if reader.key() <= key { upper } else { lower };
        }
        Ok(candidates.first().copied().unwrap_or_default())
    }

    fn read_from(&self, start: u64, buffer_bytes: usize) -> EntryReader {
        let part = FilePart {
            file: Arc::clone(&self.file),
            bytes: start..self.file_bytes,
        };
        EntryReader::new(part, buffer_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_found_and_no_other() {
        let key = |number: u32| format!("{number:05}{}", "x".repeat(number as usize % 3000));

        for count in [0, 1, 2000] {
            let mut writer = TableWriter::new(&std::env::temp_dir()).unwrap();
            let stored = (0..count).map(|number| 2 * number + 1);
            for number in stored.clone() {
                writer.push(key(number).as_bytes(), &number).unwrap();
            }
            let table = writer.finish().unwrap();

            assert!(table.entries().map(|entry| entry.unwrap().1).eq(stored));
            for number in 0..=2 * count {
                let found = table.get(key(number).as_bytes()).unwrap();
                assert_eq!(found, (number % 2 == 1).then_some(number));
            }
        }
    }
}
