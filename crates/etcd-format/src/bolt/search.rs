//! Finds the only row of a bucket in a database that arrives as a stream, without storing the stream.
//!
//! A page can precede the page that refers to it, so the search does not descend the tree. It examines every page that
//! starts with its own ID, and accepts the row wherever it appears: on a page of its own, or inline in the tree of
//! buckets. A free page can hold an earlier version, so the search suits only a row that never changes within one file.
//!
//! The row is absent if the stream has passed the current tree of buckets, and no page has named the bucket.

use super::read::{page_size, root_page};
use super::tree::{Element, Page, inline_elements};
use super::{BoltDamage, HEADER, LEAF, u32_at, u64_at};

/// Contains both meta pages for the largest page size.
const HEAD_BYTES: usize = 128 << 10;
/// An inline bucket fills at most a quarter of a page, so no node in the tree of buckets is longer.
const MAX_NODE_PAGES: usize = 4;

/// The row to find.
#[derive(Debug)]
pub struct WantedRow<T> {
    pub bucket: &'static [u8],
    pub key: &'static [u8],
    /// Must reject the value of a row that has the same key in another bucket.
    pub decode: fn(&[u8]) -> Option<T>,
}

#[derive(Debug)]
pub struct RowSearch<T> {
    wanted: WantedRow<T>,
    /// The received bytes, from the start of the next page to examine.
    pending: Vec<u8>,
    /// `None` until the meta pages have arrived.
    position: Option<Position>,
    is_bucket_named: bool,
    found: Option<T>,
}

#[derive(Clone, Copy, Debug)]
struct Position {
    page_size: usize,
    next_page: u64,
    /// The root of the tree of buckets.
    root: u64,
    /// The highest page that is known to belong to that tree.
    last_of_tree: u64,
}

impl<T> RowSearch<T> {
    pub fn new(wanted: WantedRow<T>) -> Self {
        Self {
            wanted,
            pending: Vec::new(),
            position: None,
            is_bucket_named: false,
            found: None,
        }
    }

    /// Returns whether the rest of the stream cannot change the result.
    pub fn is_complete(&self) -> bool {
        let has_passed_tree = self
            .position
            .is_some_and(|position| position.next_page > position.last_of_tree);
        self.found.is_some() || (has_passed_tree && !self.is_bucket_named)
    }

    /// Adds the next chunk, which can have any size. Fails if the stream is no database.
    pub fn feed(&mut self, chunk: &[u8]) -> Result<(), BoltDamage> {
        self.pending.extend_from_slice(chunk);
        if self.position.is_none() && self.pending.len() < HEAD_BYTES {
            return Ok(());
        }
        self.examine_pending(MAX_NODE_PAGES)
    }

    /// Returns the decoded row. The search must be complete, or the stream must have ended.
    pub fn finish(mut self) -> Result<Option<T>, BoltDamage> {
        self.examine_pending(1)?;
        Ok(self.found)
    }

    /// Examines each pending page from which `required_pages` have arrived.
    fn examine_pending(&mut self, required_pages: usize) -> Result<(), BoltDamage> {
        let mut position = match self.position {
            Some(position) => position,
            None => Position::start(&self.pending)?,
        };

        let mut pending = std::mem::take(&mut self.pending);
        let mut rest = pending.as_slice();
        while rest.len() >= required_pages * position.page_size {
            // Free pages and long values can contain anything, so a malformed node is no error.
            let _ = self.examine_page(rest, &mut position);

            position.next_page += 1;
            rest = rest.get(position.page_size..).unwrap_or_default();
        }

        pending.drain(..pending.len() - rest.len());
        self.pending = pending;
        self.position = Some(position);
        Ok(())
    }

    /// `bytes` starts with the next page.
    fn examine_page(&mut self, bytes: &[u8], position: &mut Position) -> Result<(), BoltDamage> {
        let id = position.next_page;
        let overflow = u32_at(bytes, 12).unwrap_or(u32::MAX) as usize;
        if u64_at(bytes, 0) != Some(id) || overflow >= MAX_NODE_PAGES {
            return Ok(());
        }

        let node = bytes.get(..(1 + overflow) * position.page_size);
        let page = Page::new(node.unwrap_or_default(), id, 0)?;
        if page.flags == LEAF {
            page.elements(&[], &mut |element| self.examine_element(&element))?;
        } else if id == position.root {
            // etcd has about a dozen buckets, so their tree has at most two levels.
            let leaves = page.children()?;
            position.last_of_tree = leaves.iter().map(|leaf| leaf.id).fold(id, u64::max);
        }
        Ok(())
    }

    fn examine_element(&mut self, element: &Element<'_>) -> Result<(), BoltDamage> {
        if !element.is_bucket() {
            self.examine_row(element);
            return Ok(());
        }
        if element.key != self.wanted.bucket {
            return Ok(());
        }

        self.is_bucket_named = true;
        let is_inline = u64_at(element.value, 0) == Some(0);
        if is_inline {
            let leaf = element.value.get(HEADER..).unwrap_or_default();
            inline_elements(leaf, element.page, 0, |row| {
                self.examine_row(&row);
                Ok::<(), BoltDamage>(())
            })?;
        }
        Ok(())
    }

    fn examine_row(&mut self, row: &Element<'_>) {
        if self.found.is_none() && row.key == self.wanted.key {
            self.found = (self.wanted.decode)(row.value);
        }
    }
}

impl Position {
    fn start(head: &[u8]) -> Result<Self, BoltDamage> {
        let root = root_page(head)?;
        Ok(Self {
            page_size: page_size(head)?,
            next_page: 0,
            root,
            last_of_tree: root,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{PageSize, Sink as _, Writer};
    use super::*;

    const CHUNK_BYTES: usize = 5000;
    const VALUE: [u8; 2048] = [7; 2048];

    /// Writes the buckets in this order. The rows of bucket `key` fill 400 KiB.
    fn database(page_size: usize, buckets: &[&str]) -> Vec<u8> {
        let mut writer = Writer::new(PageSize::new(page_size).unwrap());
        for bucket in buckets {
            writer.bucket(bucket.as_bytes()).unwrap();
            match *bucket {
                "key" => (0..100_u8).for_each(|key| writer.row(&[key], &[key; 4000]).unwrap()),
                "druid" => writer.row(b"origin", &VALUE).unwrap(),
                _ => writer.row(b"origin", &[1; 150]).unwrap(),
            }
        }
        let end = writer.finish();
        [end.metas.as_slice(), writer.out()].concat()
    }

    /// Returns whether the search finds the row, and how many bytes it reads.
    fn search(stream: &[u8]) -> (bool, usize) {
        let mut search = RowSearch::new(WantedRow {
            bucket: b"druid",
            key: b"origin",
            decode: |value| (value == VALUE).then_some(()),
        });

        let mut read = 0;
        for chunk in stream.chunks(CHUNK_BYTES) {
            if search.is_complete() {
                break;
            }
            search.feed(chunk).unwrap();
            read += chunk.len();
        }
        (search.finish().unwrap().is_some(), read)
    }

    #[test]
    fn row_is_found_at_any_position_and_page_size() {
        for page_size in [1024, 4096, 16 << 10, 64 << 10] {
            for buckets in [&["druid"][..], &["druid", "key"], &["auth", "key", "druid"]] {
                let (is_found, _) = search(&database(page_size, buckets));
                assert!(is_found, "{page_size} {buckets:?}");
            }
        }
    }

    #[test]
    fn search_ends_at_the_row() {
        let (_, read) = search(&database(4096, &["druid", "key"]));
        assert!(read < HEAD_BYTES + CHUNK_BYTES, "{read}");
    }

    #[test]
    fn search_without_the_bucket_ends_after_the_tree_of_buckets() {
        // With small pages, these buckets need a branch page.
        let buckets = ["a", "b", "c", "e", "f", "g", "h", "key"];
        for page_size in [1024, 4096, 64 << 10] {
            let database = database(page_size, &buckets);
            let free_pages = vec![0; 1 << 20];

            let (is_found, read) = search(&[&database[..], &free_pages].concat());

            assert!(!is_found);
            assert!(read < database.len() + MAX_NODE_PAGES * page_size + CHUNK_BYTES);
        }
    }
}
