//! The bbolt file format of etcd's database: buckets of sorted rows. [`Reader`] validates every structure that it
//! reads, and [`Writer`] creates a file from sorted rows. Neither loads the file into memory.
//!
//! ```text
//! page      id u64, flags u16, count u16, overflow u32, elements, keys and values
//! branch    position u32, key length u32, child u64
//! leaf      flags u32, position u32, key length u32, value length u32; the value follows the key
//! meta      magic, format, page size, flags: u32; root, sequence, freelist, pages, txid, sum: u64
//! ```
//!
//! All integers are little-endian, and a position is relative to its element. Pages 0 and 1 are meta pages; the valid
//! one with the higher txid is current. Its root is a tree of buckets, whose values are a root page and a sequence
//! number. Root 0 marks an inline bucket, whose leaf page is part of the value. A page extends over `overflow`
//! following pages.
//!
//! Only the two meta pages have checksums, so corruption inside a value is not detectable here.

mod commit;
mod grow;
mod outline;
mod read;
mod search;
#[cfg(test)]
mod tests;
mod tree;
mod write;
#[cfg(test)]
mod write_tests;

use thiserror::Error;

pub use commit::{Commit, retain};
pub use outline::{Outline, OutlineWriter};
pub use read::{
    LastCommit, PastEnd, ReadAt, Reader, Row, WalkError, is_unmodified_copy, last_commit, length,
    walk,
};
pub use search::{RowSearch, WantedRow};
pub use write::{DrainError, Finish, PageSize, Sink, StreamingWriter, WriteError, Writer};

/// Corruption in a bbolt file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BoltDamage {
    /// The file is not a database, or its beginning is lost.
    #[error("neither meta page is valid")]
    NoMeta,
    /// The file ends before its last page.
    #[error("the file has {have} bytes and its pages need {need}")]
    Truncated {
        have: u64,
        /// The size according to the meta page.
        need: u64,
    },
    #[error("page {page} is referenced, but the file has only {pages} pages")]
    NoSuchPage { page: u64, pages: u64 },
    #[error("page {page} has the wrong page ID {found}")]
    PageId { page: u64, found: u64 },
    #[error("page {page} is neither a branch nor a leaf (flags {flags:#x})")]
    PageKind { page: u64, flags: u16 },
    #[error("page {page} extends past the end")]
    PageLength { page: u64 },
    /// Two pages reference or overflow into the same page.
    #[error("page {page} is referenced twice")]
    PageTwice { page: u64 },
    #[error("page {page} is a branch without elements")]
    EmptyBranch { page: u64 },
    #[error("element {element} of page {page} lies outside of the page")]
    ElementBounds { page: u64, element: u16 },
    /// A key that is not greater than the one before it.
    #[error("element {element} of page {page} is out of order")]
    KeyOrder { page: u64, element: u16 },
    /// Any corruption in the leaf of an inline bucket. bbolt does not check such a leaf.
    #[error("a bucket that is embedded in page {page} is malformed")]
    InlineBucket { page: u64 },
    /// A branch key is above a key of its child, or not above the keys of the previous child.
    #[error("element {element} of branch page {page} does not match the keys of its child page")]
    BranchKey { page: u64, element: u16 },
    /// bbolt compares the bytes that happen to be at that position.
    #[error("the key of element {element} lies outside of branch page {page}")]
    BranchKeyBounds { page: u64, element: u16 },
    #[error("element {element} of page {page} is at the top level but is not a bucket")]
    NotABucket { page: u64, element: u16 },
    /// etcd never creates nested buckets.
    #[error("element {element} of page {page} is a bucket inside a bucket")]
    NestedBucket { page: u64, element: u16 },
}

const MAGIC: u32 = 0xED0C_DAED;
const FORMAT: u32 = 2;
const HEADER: usize = 16;
const ELEMENT: usize = 16;
const META: usize = 64;
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META_PAGE: u16 = 0x04;
const IS_BUCKET: u32 = 0x01;
/// The page ID that marks an absent freelist. etcd does not persist the freelist.
const NO_FREELIST: u64 = u64::MAX;

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

fn array_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    array_at(bytes, at).map(u16::from_le_bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    array_at(bytes, at).map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    array_at(bytes, at).map(u64::from_le_bytes)
}
