//! The *outline* of a database: everything that a [scan](crate::scan) reads. The values of etcd's keys read as zeros.
//!
//! [`super::Reader`] needs random access, but a download or an upload is sequential. Such a pass therefore stores the
//! outline, which is a small part of a typical database, and the walks that need no values read that instead.
//!
//! # Invariant
//!
//! A walk of the outline reports the same corruption and the same rows as a walk of the database, except for the content
//! of [`KeyValue::value`]. No other record of etcd has a field with that number, so every record decodes as it does in the
//! database.
//!
//! A sequential reader cannot know which pages are in use: a free page keeps its old header, and a value can imitate one.
//! Every page that starts with its own ID therefore counts as a node, and a byte is kept if any such node needs it.
//!
//! # Format
//!
//! Each page has a series of fragments: the offset in the page as `u32`, the length as `u32`, and the bytes. The outline
//! is temporary, so the index of the pages stays in memory, with 8 bytes per page.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::read::{self, ReadAt};
use super::{BoltDamage, ELEMENT, HEADER, IS_BUCKET, LEAF, grow, u16_at, u32_at, u64_at};
use crate::Revision;
use crate::mvcc::KeyValue;

/// A shorter record is kept whole, because a separate fragment would save little.
const MAX_WHOLE_RECORD_BYTES: u64 = 64;
/// A larger node is kept whole, which bounds the number of ranges that wait for later pages.
const MAX_OUTLINED_NODE_BYTES: u64 = 16 << 20;
const FRAGMENT_HEADER: usize = 8;
const META_PAGES: u64 = 2;
/// The minimum size of a read. It covers dozens of pages, which a walk often visits in turn.
const READ_AHEAD_BYTES: u64 = 8 << 10;

/// The start and the end of ranges, lowest first. They can overlap.
type Ranges = BinaryHeap<Reverse<(u64, u64)>>;

/// Converts a database that arrives in chunks of any size.
#[derive(Debug)]
pub struct OutlineWriter {
    page_size: usize,
    /// The first revision whose values are kept.
    values_from: Option<Revision>,
    /// The received bytes that do not fill a page yet.
    partial_page: Vec<u8>,
    /// The file ranges that remain to be kept.
    needed: Ranges,
    /// The file ranges of the long records that start in a later page, and are then divided.
    records: Ranges,
    /// For each page, the offset in the output at which its fragments end.
    page_ends: Vec<u64>,
}

impl OutlineWriter {
    /// `head` is the start of the database, as for [`super::length`]. It must be passed to [`Self::feed`] too.
    pub fn new(head: &[u8]) -> Result<Self, BoltDamage> {
        let page_size = read::page_size(head)?;
        Ok(Self {
            page_size,
            values_from: None,
            partial_page: Vec::new(),
            needed: BinaryHeap::from([Reverse((0, META_PAGES * page_size as u64))]),
            records: Ranges::new(),
            page_ends: Vec::new(),
        })
    }

    /// Also keeps the values whose [`KeyValue::mod_revision`] is at least `first`.
    #[must_use]
    pub fn keeping_values_from(self, first: Option<Revision>) -> Self {
        Self {
            values_from: first,
            ..self
        }
    }

    /// Adds the next chunk, and returns the bytes that the caller must append to the output.
    pub fn feed(&mut self, chunk: &[u8]) -> Vec<u8> {
        // Chunks of whole pages, which are the rule, are not copied.
        let mut joined = std::mem::take(&mut self.partial_page);
        let received = if joined.is_empty() {
            chunk
        } else {
            joined.extend_from_slice(chunk);
            &joined
        };

        let earlier_output = self.page_ends.last().copied().unwrap_or(0);
        let mut output = Vec::new();
        let mut pages = received.chunks_exact(self.page_size);
        for page in &mut pages {
            self.add_page(page, &mut output);
            self.page_ends.push(earlier_output + output.len() as u64);
        }

        self.partial_page = pages.remainder().to_vec();
        output
    }

    /// `output` contains everything that [`Self::feed`] has returned.
    pub fn finish<S>(self, output: S) -> Outline<S> {
        let whole_pages = self.page_ends.len() as u64 * self.page_size as u64;
        Outline {
            fragments: output,
            page_size: self.page_size as u64,
            size: whole_pages + self.partial_page.len() as u64,
            page_ends: self.page_ends,
            window: RefCell::default(),
        }
    }

    fn add_page(&mut self, page: &[u8], output: &mut Vec<u8>) {
        let id = self.page_ends.len() as u64;
        let page_start = id * page.len() as u64;
        let page_end = page_start + page.len() as u64;

        let node = node_ranges(id, page);
        let in_file =
            |range: Range<u64>| Reverse((page_start + range.start, page_start + range.end));
        self.needed.extend(node.needed.into_iter().map(in_file));
        self.records.extend(node.records.into_iter().map(in_file));

        while let Some(&Reverse((start, end))) = self.records.peek()
            && start < page_end
        {
            self.records.pop();
            let within_page = relative(&(start..end.min(page_end)), page_start);
            self.keep_record(start..end, page.get(within_page).unwrap_or_default());
        }

        while let Some(range) = self.take_needed_before(page_end) {
            let within_page = relative(&range, page_start);
            output.extend(grow::length(within_page.start).to_le_bytes());
            output.extend(grow::length(within_page.len()).to_le_bytes());
            output.extend_from_slice(page.get(within_page).unwrap_or_default());
        }
    }

    /// Keeps a record without the value of its key. `head` is the part of the record in its first page. If that part does not
    /// show where the value is, the record is kept whole.
    fn keep_record(&mut self, record: Range<u64>, head: &[u8]) {
        let value =
            KeyValue::locate_value(head).filter(|value| value.end <= record.end - record.start);
        let Some(value) = value.filter(|_| !self.keeps_value_of(head)) else {
            self.needed.push(Reverse((record.start, record.end)));
            return;
        };

        self.needed
            .push(Reverse((record.start, record.start + value.start)));
        if record.start + value.end < record.end {
            self.needed
                .push(Reverse((record.start + value.end, record.end)));
        }
    }

    fn keeps_value_of(&self, head: &[u8]) -> bool {
        self.values_from.is_some_and(|first| {
            KeyValue::mod_revision_in(head).is_none_or(|revision| revision >= first.get())
        })
    }

    /// Removes the first contiguous run of needed bytes below the file offset `limit`.
    fn take_needed_before(&mut self, limit: u64) -> Option<Range<u64>> {
        let Reverse((start, mut end)) = *self.needed.peek()?;
        if start >= limit {
            return None;
        }

        while let Some(&Reverse((next_start, next_end))) = self.needed.peek()
            && next_start <= end
        {
            end = end.max(next_end);
            self.needed.pop();
        }

        if end > limit {
            self.needed.push(Reverse((limit, end)));
        }
        Some(start..end.min(limit))
    }
}

/// What a walk reads if it arrives at a page, as offsets from the start of the page.
struct NodeRanges {
    needed: Vec<Range<u64>>,
    /// The long records, of which only a part is needed.
    records: Vec<Range<u64>>,
}

impl NodeRanges {
    fn first_bytes(length: u64) -> Self {
        let needed = 0..length;
        Self {
            needed: vec![needed],
            records: Vec::new(),
        }
    }
}

fn node_ranges(id: u64, page: &[u8]) -> NodeRanges {
    if u64_at(page, 0) != Some(id) {
        // The header suffices for the walk to reject the page.
        return NodeRanges::first_bytes(HEADER as u64);
    }

    let overflow_pages = u64::from(u32_at(page, 12).unwrap_or(0));
    let node_bytes = (1 + overflow_pages) * page.len() as u64;
    leaf_ranges(page, node_bytes).unwrap_or_else(|| NodeRanges::first_bytes(node_bytes))
}

/// Returns the ranges of a leaf, or `None` if the node must be kept whole.
fn leaf_ranges(first_page: &[u8], node_bytes: u64) -> Option<NodeRanges> {
    if u16_at(first_page, 8)? != LEAF || node_bytes > MAX_OUTLINED_NODE_BYTES {
        return None;
    }

    let elements_end = HEADER + usize::from(u16_at(first_page, 10)?) * ELEMENT;
    let mut ranges = NodeRanges::first_bytes(elements_end as u64);

    for element in (HEADER..elements_end).step_by(ELEMENT) {
        let field = |offset| u32_at(first_page, element + offset).map(u64::from);
        let is_bucket = u32_at(first_page, element)? & IS_BUCKET != 0;
        let key_start = element as u64 + field(4)?;
        let key_end = key_start + field(8)?;
        let value_bytes = field(12)?;
        if key_end + value_bytes > node_bytes {
            return None;
        }

        // The value of an inline bucket contains a leaf.
        if is_bucket || value_bytes <= MAX_WHOLE_RECORD_BYTES {
            ranges.needed.push(key_start..key_end + value_bytes);
        } else {
            ranges.needed.push(key_start..key_end);
            ranges.records.push(key_end..key_end + value_bytes);
        }
    }
    Some(ranges)
}

/// Reads an outline at the offsets of the original file.
#[derive(Debug)]
pub struct Outline<S> {
    fragments: S,
    page_size: u64,
    /// The size of the original file.
    size: u64,
    page_ends: Vec<u64>,
    window: RefCell<Window>,
}

/// The part of the fragments that was read last.
#[derive(Debug, Default)]
struct Window {
    start: u64,
    bytes: Vec<u8>,
}

impl Window {
    fn read<S: ReadAt>(&mut self, source: &S, range: &Range<u64>) -> Result<&[u8], S::Error> {
        let is_buffered =
            self.start <= range.start && range.end <= self.start + self.bytes.len() as u64;

        if !is_buffered {
            let read_ahead_end = source.size().min(range.start + READ_AHEAD_BYTES);
            let wanted = range.start..range.end.max(read_ahead_end);

            // A failed read must leave the window empty.
            let mut bytes = std::mem::take(&mut self.bytes);
            bytes.resize(relative(&wanted, wanted.start).len(), 0);
            source.read_at(wanted.start, &mut bytes)?;
            *self = Self {
                start: wanted.start,
                bytes,
            };
        }
        Ok(&self.bytes[relative(range, self.start)])
    }
}

impl<S> Outline<S> {
    /// Returns where the fragments of a page are. An incomplete last page has none.
    fn fragments_of(&self, page: u64) -> Option<Range<u64>> {
        let end_of = |page| self.page_ends.get(usize::try_from(page).ok()?).copied();
        let start = page.checked_sub(1).and_then(end_of).unwrap_or(0);
        Some(start..end_of(page)?)
    }
}

impl<S: ReadAt> ReadAt for Outline<S> {
    type Error = S::Error;

    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<(), S::Error> {
        into.fill(0);
        let end = offset + into.len() as u64;
        let mut window = self.window.borrow_mut();

        for page in offset / self.page_size..end.div_ceil(self.page_size) {
            let Some(fragments) = self.fragments_of(page) else {
                break;
            };
            let mut rest = window.read(&self.fragments, &fragments)?;

            while let Some((within_page, bytes)) = take_fragment(&mut rest) {
                let start = page * self.page_size + within_page;
                let overlap = start.max(offset)..end.min(start + bytes.len() as u64);
                if !overlap.is_empty() {
                    into[relative(&overlap, offset)]
                        .copy_from_slice(&bytes[relative(&overlap, start)]);
                }
            }
        }
        Ok(())
    }
}

/// Removes the first fragment, and returns its offset in the page and its bytes.
fn take_fragment<'a>(fragments: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let header = fragments.split_off(..FRAGMENT_HEADER)?;
    let bytes = fragments.split_off(..u32_at(header, 4)? as usize)?;
    Some((u32_at(header, 0)?.into(), bytes))
}

/// Converts file offsets to indexes into a buffer that starts at the file offset `base`.
fn relative(range: &Range<u64>, base: u64) -> Range<usize> {
    let index = |offset: u64| usize::try_from(offset - base).unwrap_or(usize::MAX);
    index(range.start)..index(range.end)
}

#[cfg(test)]
mod tests;
