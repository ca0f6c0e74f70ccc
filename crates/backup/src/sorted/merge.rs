//! Reads several runs in key order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;

use super::run::{EntryReader, FILE_BUFFER_BYTES, Run};

/// A run that is positioned at its next entry.
struct Head {
    reader: EntryReader,
    run: usize,
}

/// The greatest head has the lowest key. Among equal keys, it is that of the earliest run.
impl Ord for Head {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.reader.key(), other.run).cmp(&(self.reader.key(), self.run))
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.run == other.run
    }
}

impl Eq for Head {}

pub(crate) struct Merge<T> {
    heads: BinaryHeap<Head>,
    pub(crate) unread_bytes: u64,
    value: PhantomData<T>,
}

impl<T: DeserializeOwned> Merge<T> {
    pub(crate) fn new(runs: Vec<Run<T>>) -> io::Result<Self> {
        let mut merge = Self {
            heads: BinaryHeap::new(),
            unread_bytes: 0,
            value: PhantomData,
        };

        for (run, Run { part, .. }) in runs.into_iter().enumerate() {
            merge.unread_bytes += part.bytes.end - part.bytes.start;

            let mut reader = EntryReader::new(part, FILE_BUFFER_BYTES);
            if reader.advance()? {
                merge.heads.push(Head { reader, run });
            }
        }
        Ok(merge)
    }

    /// Returns the lowest key that has unread entries.
    pub(crate) fn next_key(&self) -> Option<&[u8]> {
        self.heads.peek().map(|head| head.reader.key())
    }

    /// Returns the next value, unless it belongs to another key.
    pub(crate) fn next_value_of(&mut self, key: &[u8]) -> io::Result<Option<T>> {
        if self.next_key() != Some(key) {
            return Ok(None);
        }
        self.next_value()
    }

    pub(crate) fn next_value(&mut self) -> io::Result<Option<T>> {
        let Some(mut head) = self.heads.peek_mut() else {
            return Ok(None);
        };

        let value = head.reader.value()?;
        self.unread_bytes -= head.reader.entry_bytes();
        if !head.reader.advance()? {
            PeekMut::pop(head);
        }
        Ok(Some(value))
    }
}
