//! The file format of sorted entries. Each has the lengths of its key and its value, the key, and the encoded value.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::marker::PhantomData;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) const FILE_BUFFER_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 2 * size_of::<u32>();

/// Appends an entry, and returns the position of its key.
pub(super) fn encode(
    key: &[u8],
    value: &impl Serialize,
    out: &mut Vec<u8>,
) -> io::Result<Range<usize>> {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    let key_start = out.len();
    out.extend_from_slice(key);
    let key_end = out.len();
    postcard::to_extend(value, out).map_err(io::Error::other)?;

    let length = |bytes: usize| u32::try_from(bytes).map_err(io::Error::other);
    let header = [length(key.len())?, length(out.len() - key_end)?].map(u32::to_le_bytes);
    out[start..key_start].copy_from_slice(header.as_flattened());
    Ok(key_start..key_end)
}

/// Returns the complete entry whose key [`encode`] has put at `key`.
pub(super) fn entry_at<'a>(encoded: &'a [u8], key: &Range<usize>) -> &'a [u8] {
    let header = encoded[..key.start].last_chunk().copied();
    let value_bytes = u32::from_le_bytes(header.unwrap_or_default()) as usize;
    &encoded[key.start - HEADER_BYTES..key.end + value_bytes]
}

/// Sorted entries in a part of a file. Many runs share one file, because a process can open only a limited number.
#[derive(Debug)]
pub(crate) struct Run<T> {
    pub(super) part: FilePart,
    /// The lowest and the highest key.
    pub(crate) bounds: [Vec<u8>; 2],
    pub(super) value: PhantomData<fn() -> T>,
}

#[derive(Clone, Debug)]
pub(super) struct FilePart {
    pub(super) file: Arc<File>,
    pub(super) bytes: Range<u64>,
}

impl Read for FilePart {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = usize::try_from(self.bytes.end - self.bytes.start).unwrap_or(usize::MAX);
        let wanted = remaining.min(buffer.len());

        let read = self.file.read_at(&mut buffer[..wanted], self.bytes.start)?;
        self.bytes.start += read as u64;
        Ok(read)
    }
}

/// Reads one entry at a time into its own buffer.
pub(super) struct EntryReader {
    input: BufReader<FilePart>,
    /// The key of the current entry, followed by its value.
    entry: Vec<u8>,
    key_bytes: usize,
}

impl EntryReader {
    pub(super) fn new(part: FilePart, buffer_bytes: usize) -> Self {
        Self {
            input: BufReader::with_capacity(buffer_bytes, part),
            entry: Vec::new(),
            key_bytes: 0,
        }
    }

    /// Reads the next entry. Returns `false` at the end.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(false);
        }

        let mut header = [[0; size_of::<u32>()]; 2];
        self.input.read_exact(header.as_flattened_mut())?;
        let [key_bytes, value_bytes] = header.map(|length| u32::from_le_bytes(length) as usize);

        self.key_bytes = key_bytes;
        self.entry.resize(key_bytes + value_bytes, 0);
        self.input.read_exact(&mut self.entry)?;
        Ok(true)
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.entry[..self.key_bytes]
    }

    pub(super) fn value<T: DeserializeOwned>(&self) -> io::Result<T> {
        postcard::from_bytes(&self.entry[self.key_bytes..]).map_err(io::Error::other)
    }

    /// Returns the size of the current entry in the file.
    pub(super) fn entry_bytes(&self) -> u64 {
        (HEADER_BYTES + self.entry.len()) as u64
    }
}
