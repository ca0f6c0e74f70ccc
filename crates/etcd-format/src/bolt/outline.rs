//! The *outline* of a database: its structure, its keys and its short values. All other bytes read as zeros.
//!
//! [`super::Reader`] needs random access, but a download is sequential. A verification therefore stores the outline, which
//! is a small part of a typical database, and walks that instead of a complete copy.
//!
//! # Invariant
//!
//! A walk of the outline reports the same corruption and the same rows as a walk of the database, except for the content
//! of values that are longer than [`MAX_VALUE_BYTES`].
//!
//! A sequential reader cannot know which pages are in use: a free page keeps its old header, and a value can imitate one.
//! Every page that starts with its own ID therefore counts as a node, and a byte is kept if any such node needs it.
//!
//! # Format
//!
//! Each page has a series of fragments: the offset in the page as `u32`, the length as `u32`, and the bytes. The outline
//! is temporary, so the index of the pages stays in memory, with 8 bytes per page.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::read::{self, ReadAt};
use super::{BoltDamage, ELEMENT, HEADER, IS_BUCKET, LEAF, grow, u16_at, u32_at, u64_at};

/// The compaction markers and the auth state are shorter.
const MAX_VALUE_BYTES: u64 = 64;
/// A larger node is kept whole, which bounds the number of ranges that wait for later pages.
const MAX_OUTLINED_NODE_BYTES: u64 = 16 << 20;
const FRAGMENT_HEADER: usize = 8;
const META_PAGES: u64 = 2;

/// Converts a database that arrives in chunks of any size.
#[derive(Debug)]
pub struct OutlineWriter {
    page_size: usize,
    /// The received bytes that do not fill a page yet.
    partial_page: Vec<u8>,
    /// The start and the end of the file ranges that remain to be kept, lowest first. They can overlap.
    needed: BinaryHeap<Reverse<(u64, u64)>>,
    /// For each page, the offset in the output at which its fragments end.
    page_ends: Vec<u64>,
}

impl OutlineWriter {
    /// `head` is the start of the database, as for [`super::length`]. It must be passed to [`Self::feed`] too.
    pub fn new(head: &[u8]) -> Result<Self, BoltDamage> {
        let page_size = read::page_size(head)?;
        Ok(Self {
            page_size,
            partial_page: Vec::new(),
            needed: BinaryHeap::from([Reverse((0, META_PAGES * page_size as u64))]),
            page_ends: Vec::new(),
        })
    }

    /// Adds the next chunk, and returns the bytes that the caller must append to the output.
    pub fn feed(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut received = std::mem::take(&mut self.partial_page);
        received.extend_from_slice(chunk);

        let earlier_output = self.page_ends.last().copied().unwrap_or(0);
        let mut output = Vec::new();
        for page in received.chunks_exact(self.page_size) {
            self.add_page(page, &mut output);
            self.page_ends.push(earlier_output + output.len() as u64);
        }

        received.drain(..received.len() - received.len() % self.page_size);
        self.partial_page = received;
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
        }
    }

    fn add_page(&mut self, page: &[u8], output: &mut Vec<u8>) {
        let id = self.page_ends.len() as u64;
        let page_start = id * page.len() as u64;
        for range in needed_ranges(id, page) {
            self.needed
                .push(Reverse((page_start + range.start, page_start + range.end)));
        }

        while let Some(range) = self.take_needed_before(page_start + page.len() as u64) {
            let within_page = relative(&range, page_start);
            output.extend(grow::length(within_page.start).to_le_bytes());
            output.extend(grow::length(within_page.len()).to_le_bytes());
            output.extend_from_slice(page.get(within_page).unwrap_or_default());
        }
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

/// Returns what a walk reads if it arrives at this page, as offsets from the start of the page.
fn needed_ranges(id: u64, page: &[u8]) -> Vec<Range<u64>> {
    if u64_at(page, 0) != Some(id) {
        // The header suffices for the walk to reject the page.
        let header = 0..HEADER as u64;
        return vec![header];
    }

    let overflow_pages = u64::from(u32_at(page, 12).unwrap_or(0));
    let whole_node = 0..(1 + overflow_pages) * page.len() as u64;
    leaf_ranges(page, whole_node.end).unwrap_or_else(|| vec![whole_node])
}

/// Returns the ranges of a leaf without its long values, or `None` if the node must be kept whole.
fn leaf_ranges(first_page: &[u8], node_bytes: u64) -> Option<Vec<Range<u64>>> {
    if u16_at(first_page, 8)? != LEAF || node_bytes > MAX_OUTLINED_NODE_BYTES {
        return None;
    }

    let elements_end = HEADER + usize::from(u16_at(first_page, 10)?) * ELEMENT;
    let header_and_elements = 0..elements_end as u64;
    let mut ranges = vec![header_and_elements];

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
        if is_bucket || value_bytes <= MAX_VALUE_BYTES {
            ranges.push(key_start..key_end + value_bytes);
        } else {
            ranges.push(key_start..key_end);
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
}

impl<S: ReadAt> Outline<S> {
    fn read_fragments(&self, page: u64) -> Result<Vec<u8>, S::Error> {
        let end_of = |page| self.page_ends.get(usize::try_from(page).ok()?).copied();
        // An incomplete last page has no fragments.
        let Some(end) = end_of(page) else {
            return Ok(Vec::new());
        };
        let start = page.checked_sub(1).and_then(end_of).unwrap_or(0);

        let mut fragments = vec![0; relative(&(start..end), start).len()];
        self.fragments.read_at(start, &mut fragments)?;
        Ok(fragments)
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

        for page in offset / self.page_size..end.div_ceil(self.page_size) {
            let fragments = self.read_fragments(page)?;
            let mut rest = fragments.as_slice();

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
