//! The bbolt writer. It creates a database from sorted rows and writes each page exactly once. Memory use is one page
//! per tree level, plus the output that has not been drained.

use thiserror::Error;

use super::grow::{Item, Pages, Tree, header, length};
use super::read::RootRows;
use super::{FORMAT, HEADER, IS_BUCKET, MAGIC, META, META_PAGE, NO_FREELIST, fnv1a};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WriteError {
    #[error("a row was written before any bucket was started")]
    NoBucket,
    #[error("bucket {bucket} was started twice")]
    BucketTwice { bucket: String },
    /// A key that is not greater than the one before it.
    #[error("a row of bucket {bucket} is out of order")]
    Order { bucket: String },
    /// bbolt allows 1 to 32768 bytes.
    #[error("bucket {bucket} cannot have a key of {length} bytes")]
    KeyLength { bucket: String, length: usize },
    /// bbolt allows less than 2 GiB.
    #[error("bucket {bucket} cannot have a value of {length} bytes")]
    ValueLength { bucket: String, length: usize },
}

const LONGEST_KEY: usize = 32768;
const LONGEST_VALUE: usize = (1 << 31) - 2;

/// A page size: a power of two from 1 KiB to 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSize(usize);

impl PageSize {
    /// etcd's page size on amd64. It is readable on every platform.
    pub const DEFAULT: Self = Self(4096);

    /// Returns `None` for an invalid page size.
    pub fn new(bytes: usize) -> Option<Self> {
        let possible = bytes.is_power_of_two() && (1024..=65536).contains(&bytes);
        possible.then_some(Self(bytes))
    }

    pub fn bytes(self) -> u64 {
        self.0 as u64
    }
}

/// Receives the rows of a new database.
pub trait Sink {
    type Error;

    /// Ends the previous bucket and starts a new one. Buckets may come in any order.
    fn bucket(&mut self, name: &[u8]) -> Result<(), Self::Error>;

    /// Appends a row to the bucket. Keys must be in ascending order.
    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Self::Error>;
}

/// Writes a database. The caller appends [`Self::out`] to the file, starting at page 2. [`Self::finish`] returns pages
/// 0 and 1.
#[derive(Debug)]
pub struct Writer {
    size: usize,
    pages: Pages,
    buckets: RootRows,
    current: Option<(Vec<u8>, Tree)>,
}

/// The final output that completes a database file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finish {
    /// The two meta pages. The file is not a valid database until they are written at offset 0.
    pub metas: Vec<u8>,
    /// The size of the file.
    pub bytes: u64,
}

impl Writer {
    /// Creates a writer for an empty database.
    pub fn new(size: PageSize) -> Self {
        Self::after(size.0, 2, RootRows::new())
    }

    /// Continues a database that has `next` pages and these buckets.
    pub(super) fn after(size: usize, next: u64, buckets: RootRows) -> Self {
        Self {
            size,
            pages: Pages {
                size,
                next,
                out: Vec::new(),
            },
            buckets,
            current: None,
        }
    }

    /// Returns the pending output. The caller must drain it completely.
    pub fn out(&mut self) -> &mut Vec<u8> {
        &mut self.pages.out
    }

    fn write_root(&mut self) -> u64 {
        self.end_bucket();
        let mut root = Tree::new(IS_BUCKET);
        for (name, value) in std::mem::take(&mut self.buckets) {
            root.add(0, &Item::leaf(IS_BUCKET, &name, &value), &mut self.pages);
        }
        root.finish(&mut self.pages)
    }

    /// Ends a transaction on an existing database. Returns its meta page, and the offset that bbolt uses for it.
    pub(super) fn commit(&mut self, txid: u64) -> (u64, Vec<u8>) {
        let (root, page) = (self.write_root(), txid % 2);
        let mut meta = Vec::new();
        self.meta(page, txid, root, &mut meta);
        (page * self.size as u64, meta)
    }

    /// Ends the last bucket and writes the root. The caller must drain `out` once more.
    pub fn finish(&mut self) -> Finish {
        let root = self.write_root();
        let mut metas = Vec::with_capacity(2 * self.size);
        for (page, txid) in [(0, 2), (1, 3)] {
            self.meta(page, txid, root, &mut metas);
        }
        Finish {
            metas,
            bytes: self.pages.next * self.size as u64,
        }
    }

    /// Appends a meta page. In a new file, both have the same root, as in a snapshot that etcd streams.
    fn meta(&self, page: u64, txid: u64, root: u64, into: &mut Vec<u8>) {
        let start = into.len();
        header(into, page, META_PAGE, 0, 0);
        for word in [MAGIC, FORMAT, length(self.size), 0] {
            into.extend(word.to_le_bytes());
        }
        for word in [root, 0, NO_FREELIST, self.pages.next, txid] {
            into.extend(word.to_le_bytes());
        }
        let sum = fnv1a(into.get(start + HEADER..).unwrap_or_default());
        into.extend(sum.to_le_bytes());
        debug_assert_eq!(into.len() - start, HEADER + META);
        into.resize(start + self.size, 0);
    }

    fn end_bucket(&mut self) {
        let Some((name, tree)) = self.current.take() else {
            return;
        };
        let mut value = vec![0; HEADER];
        match tree.only_leaf() {
            Some(leaf) if leaf.length() <= self.size / 4 => leaf.print(0, 0, &mut value),
            Some(_) | None => {
                let root = tree.finish(&mut self.pages);
                value.splice(..8, root.to_le_bytes());
            }
        }
        self.buckets.insert(name, value);
    }
}

impl Sink for Writer {
    type Error = WriteError;

    fn bucket(&mut self, name: &[u8]) -> Result<(), WriteError> {
        self.end_bucket();
        let bucket = || String::from_utf8_lossy(name).into_owned();
        if name.is_empty() || name.len() > LONGEST_KEY {
            return Err(WriteError::KeyLength {
                bucket: bucket(),
                length: name.len(),
            });
        }
        if self.buckets.contains_key(name) {
            return Err(WriteError::BucketTwice { bucket: bucket() });
        }
        self.current = Some((name.to_vec(), Tree::new(0)));
        Ok(())
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), WriteError> {
        let Some((name, tree)) = &mut self.current else {
            return Err(WriteError::NoBucket);
        };
        let bucket = || String::from_utf8_lossy(name).into_owned();
        if key.is_empty() || key.len() > LONGEST_KEY {
            return Err(WriteError::KeyLength {
                bucket: bucket(),
                length: key.len(),
            });
        }
        if value.len() > LONGEST_VALUE {
            return Err(WriteError::ValueLength {
                bucket: bucket(),
                length: value.len(),
            });
        }
        if key <= tree.last.as_slice() {
            return Err(WriteError::Order { bucket: bucket() });
        }
        tree.last.clear();
        tree.last.extend_from_slice(key);
        tree.add(0, &Item::leaf(0, key, value), &mut self.pages);
        Ok(())
    }
}

/// An invalid row, or a failure to drain the output.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DrainError<E> {
    #[error(transparent)]
    Row(#[from] WriteError),
    #[error("{0}")]
    Drain(E),
}

/// A writer that passes its output to a callback in batches. The callback must empty the buffer.
#[derive(Debug)]
pub struct StreamingWriter<F> {
    writer: Writer,
    drain: F,
    /// The minimum batch size, in bytes.
    pub at_least: usize,
}

impl<F> StreamingWriter<F> {
    /// Creates a writer with batches of 1 MiB.
    pub fn new<E>(size: PageSize, drain: F) -> Self
    where
        F: FnMut(&mut Vec<u8>) -> Result<(), E>,
    {
        Self {
            writer: Writer::new(size),
            drain,
            at_least: 1 << 20,
        }
    }

    /// Ends the database, and drains everything except the two meta pages.
    pub fn finish<E>(mut self) -> Result<Finish, E>
    where
        F: FnMut(&mut Vec<u8>) -> Result<(), E>,
    {
        let finish = self.writer.finish();
        (self.drain)(self.writer.out())?;
        Ok(finish)
    }
}

impl<E, F: FnMut(&mut Vec<u8>) -> Result<(), E>> Sink for StreamingWriter<F> {
    type Error = DrainError<E>;

    fn bucket(&mut self, name: &[u8]) -> Result<(), DrainError<E>> {
        Ok(self.writer.bucket(name)?)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), DrainError<E>> {
        self.writer.row(key, value)?;
        if self.writer.out().len() >= self.at_least {
            (self.drain)(self.writer.out()).map_err(DrainError::Drain)?;
        }
        Ok(())
    }
}
