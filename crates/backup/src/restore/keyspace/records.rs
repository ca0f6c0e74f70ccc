//! A temporary file of records. A new version can overwrite the old one, so that the size of the file does not depend on how
//! often a key is written.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use druid_etcd_format::mvcc::KeyValue;
use serde::{Deserialize, Serialize};

use crate::restore::read::PIECE;

/// The place of a record.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Slot {
    offset: usize,
    length: usize,
    capacity: usize,
}

#[derive(Debug)]
pub(super) struct Records {
    file: File,
    file_length: usize,
    /// The slots that follow those in the file. They are written together, which saves a system call per key.
    tail: Vec<u8>,
    encoded: Vec<u8>,
}

impl Records {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            file: tempfile::tempfile_in(directory)?,
            file_length: 0,
            tail: Vec::new(),
            encoded: Vec::new(),
        })
    }

    pub(super) fn write(
        &mut self,
        record: &KeyValue<'_>,
        replaced: Option<Slot>,
    ) -> io::Result<Slot> {
        self.encoded.clear();
        record.encode(&mut self.encoded);
        let length = self.encoded.len();

        let slot = match replaced {
            Some(slot) if length <= slot.capacity => slot,
            // The reserve keeps a record that grows steadily from moving on every write.
            Some(_) => self.allocate(length + length / 4)?,
            None => self.allocate(length)?,
        };

        match slot.offset.checked_sub(self.file_length) {
            Some(start) => self.tail[start..start + length].copy_from_slice(&self.encoded),
            None => self.file.write_all_at(&self.encoded, slot.offset as u64)?,
        }
        Ok(Slot { length, ..slot })
    }

    fn allocate(&mut self, capacity: usize) -> io::Result<Slot> {
        if self.tail.len() >= PIECE {
            self.file
                .write_all_at(&self.tail, self.file_length as u64)?;
            self.file_length += self.tail.len();
            self.tail.clear();
        }

        let offset = self.file_length + self.tail.len();
        self.tail.resize(self.tail.len() + capacity, 0);
        Ok(Slot {
            offset,
            length: 0,
            capacity,
        })
    }

    pub(super) fn read<'a>(&self, slot: Slot, buffer: &'a mut Vec<u8>) -> io::Result<KeyValue<'a>> {
        buffer.resize(slot.length, 0);

        match slot.offset.checked_sub(self.file_length) {
            Some(start) => buffer.copy_from_slice(&self.tail[start..start + slot.length]),
            None => self.file.read_exact_at(buffer, slot.offset as u64)?,
        }
        KeyValue::decode(buffer).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_does_not_grow_with_the_number_of_versions() {
        let mut records = Records::create(&std::env::temp_dir()).unwrap();
        let mut slots = [None; 100];
        let value = |key: u8, version: usize| vec![key; 5000 + version];

        for version in 0..=200 {
            for (key, slot) in (0..).zip(&mut slots) {
                let record = KeyValue {
                    value: &value(key, version),
                    ..KeyValue::default()
                };
                *slot = Some(records.write(&record, *slot).unwrap());
            }
        }

        let mut buffer = Vec::new();
        for (key, slot) in (0..).zip(slots) {
            let record = records.read(slot.unwrap(), &mut buffer).unwrap();
            assert_eq!(record.value, value(key, 200));
        }
        assert!((1..1_500_000).contains(&records.file.metadata().unwrap().len()));
    }
}
