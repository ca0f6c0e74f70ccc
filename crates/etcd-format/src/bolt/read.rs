//! The bbolt reader. Any input yields rows or a [`BoltDamage`], never a panic. Memory use is one page, the branches
//! above that page, and one bit per page.

use std::collections::BTreeMap;

use thiserror::Error;

use super::tree::{BranchKey, Element, Page, inline_elements};
use super::{BoltDamage, FORMAT, HEADER, LEAF, MAGIC, META, fnv1a, u32_at, u64_at};

/// Random access to a file or a buffer.
pub trait ReadAt {
    type Error;

    /// Returns the size in bytes.
    fn size(&self) -> u64;

    /// Fills `into` with the bytes at `offset`. A short read is an error.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<(), Self::Error>;
}

/// A read past the end of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("cannot read {length} bytes at offset {offset}: unexpected end of data")]
pub struct PastEnd {
    pub offset: u64,
    pub length: u64,
}

impl ReadAt for [u8] {
    type Error = PastEnd;

    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<(), PastEnd> {
        let length = into.len();
        let found = usize::try_from(offset)
            .ok()
            .and_then(|start| self.get(start..start.checked_add(length)?))
            .ok_or(PastEnd {
                offset,
                length: length as u64,
            })?;
        into.copy_from_slice(found);
        Ok(())
    }
}

impl<S: ReadAt + ?Sized> ReadAt for &S {
    type Error = S::Error;

    fn size(&self) -> u64 {
        S::size(self)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<(), S::Error> {
        S::read_at(self, offset, into)
    }
}

/// Why a walk stopped early. `R` is the error of the source, and `V` the error of the visitor.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WalkError<R, V> {
    /// The file is malformed.
    #[error(transparent)]
    Damage(#[from] BoltDamage),
    #[error("{0}")]
    Read(R),
    /// The visitor stopped the walk.
    #[error("{0}")]
    Visit(V),
}

/// Returns the size of the database according to its meta pages. The first 128 KiB suffice for the largest page size,
/// 64 KiB. The file may be longer if it has pages that were never used.
pub fn length(head: &[u8]) -> Result<u64, BoltDamage> {
    Ok(Meta::of_head(head)?.length())
}

/// What a meta page records about a transaction. The ID alone is ambiguous, because every new file counts from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastCommit {
    pub id: u64,
    pub root_page: u64,
    pub pages: u64,
}

/// Returns the last committed transaction, from the same leading bytes as [`length`].
pub fn last_commit(head: &[u8]) -> Result<LastCommit, BoltDamage> {
    let meta = Meta::of_head(head)?;
    Ok(LastCommit {
        id: meta.txid,
        root_page: meta.root,
        pages: meta.pages,
    })
}

/// Returns the page size, from the same leading bytes as [`length`].
pub(super) fn page_size(head: &[u8]) -> Result<usize, BoltDamage> {
    Ok(Meta::of_head(head)?.page_size)
}

/// Returns the root page of the tree of buckets, from the same leading bytes as [`length`].
pub(super) fn root_page(head: &[u8]) -> Result<u64, BoltDamage> {
    Ok(Meta::of_head(head)?.root)
}

/// Returns whether both meta pages have the same root, as in the copy that bbolt streams for a snapshot. Every commit
/// that changes a row writes a new root to one of them.
pub fn is_unmodified_copy(head: &[u8]) -> bool {
    let Ok(Some(first)) = Meta::at(&head, 0) else {
        return false;
    };
    matches!(Meta::at(&head, first.page_size), Ok(Some(second)) if second.root == first.root)
}

/// One row of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    pub bucket: &'a [u8],
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// The file offset of the value.
    pub value_at: u64,
}

/// Visits every row, ordered by bucket name and key. Rows may be visited before corruption is detected.
pub fn walk<S: ReadAt, V>(
    source: S,
    mut visit: impl FnMut(Row<'_>) -> Result<(), V>,
) -> Result<(), WalkError<S::Error, V>> {
    let mut reader = Reader::open(source)?;
    for name in reader.names() {
        reader.rows(&name, &mut visit)?;
    }
    Ok(())
}

/// The values of the root tree, by bucket name.
pub(super) type RootRows = BTreeMap<Vec<u8>, Vec<u8>>;

/// An open database, whose buckets can be read on demand.
#[derive(Debug)]
pub struct Reader<S> {
    source: S,
    meta: Meta,
    buckets: Vec<Bucket>,
    claimed: Pages,
    buffer: Vec<u8>,
    tolerated_damage: Option<BoltDamage>,
}

#[derive(Clone, Debug)]
struct Bucket {
    name: Vec<u8>,
    body: Body,
    /// Whether the bucket's pages have been marked as in use.
    visited: bool,
}

#[derive(Clone, Copy, Debug)]
enum Body {
    Tree {
        root: u64,
    },
    /// An inline bucket, whose leaf page is embedded in a value on the given page.
    Inline {
        page: u64,
        at: u64,
        length: usize,
    },
}

impl<S: ReadAt> Reader<S> {
    /// Reads the meta pages and the bucket names.
    pub fn open<V>(source: S) -> Result<Self, WalkError<S::Error, V>> {
        let meta = Meta::latest(&source).map_err(WalkError::Read)?;
        let meta = meta.ok_or(BoltDamage::NoMeta)?;
        let have = source.size();
        let need = meta.length();
        if have < need {
            return Err(BoltDamage::Truncated { have, need }.into());
        }
        let mut reader = Self {
            source,
            meta,
            buckets: Vec::new(),
            claimed: Pages::new(meta.pages),
            buffer: Vec::new(),
            tolerated_damage: None,
        };
        reader.buckets = reader.read_buckets()?;
        Ok(reader)
    }

    /// Returns the sorted bucket names.
    pub fn names(&self) -> Vec<Vec<u8>> {
        self.buckets.iter().map(|it| it.name.clone()).collect()
    }

    pub fn has(&self, bucket: &[u8]) -> bool {
        self.buckets.iter().any(|it| it.name == bucket)
    }

    /// Returns the page size in bytes.
    pub fn page_size(&self) -> usize {
        self.meta.page_size
    }

    /// Returns the size of the pages visited so far. After all buckets were visited, the rest of the file is free.
    pub fn bytes_in_use(&self) -> u64 {
        let metas = 2;
        (self.claimed.count + metas).saturating_mul(self.meta.page_size as u64)
    }

    /// Returns the first corruption in the pages visited so far that hides no row, and therefore fails no walk: a wrong branch
    /// key, a bucket that claims to extend past its page, or a last page that claims to extend past the end.
    pub fn tolerated_damage(&self) -> Option<&BoltDamage> {
        self.tolerated_damage.as_ref()
    }

    /// Visits the rows of a bucket in key order. A missing bucket is treated as empty.
    pub fn rows<V>(
        &mut self,
        bucket: &[u8],
        mut visit: impl FnMut(Row<'_>) -> Result<(), V>,
    ) -> Result<(), WalkError<S::Error, V>> {
        let Some(found) = self.buckets.iter_mut().find(|it| it.name == bucket) else {
            return Ok(());
        };
        let (body, again) = (found.body, found.visited);
        found.visited = true;

        let row = |element: Element<'_>| visit(row_of(bucket, &element)?).map_err(WalkError::Visit);
        match body {
            Body::Inline { page, at, length } => {
                let bytes = filled(&mut self.buffer, length);
                let read = self.source.read_at(at, bytes);
                read.map_err(WalkError::Read)?;
                inline_elements(bytes, page, at, row)
            }
            Body::Tree { root } if again => self.unclaimed(|reader| reader.trees(&[root], row)),
            Body::Tree { root } => self.trees(&[root], row),
        }
    }

    /// Returns the last key of a bucket, or `None` if the bucket is missing or empty. Usually reads only the last leaf.
    pub fn last_key<V>(
        &mut self,
        bucket: &[u8],
    ) -> Result<Option<Vec<u8>>, WalkError<S::Error, V>> {
        let mut last = None;
        self.last_rows(bucket, AFTER_ETCD_KEYS, |row| {
            last = Some(row.key.to_vec());
            Ok(())
        })?;
        Ok(last)
    }

    /// Visits the last rows of a bucket in key order: every row from the key `start` on, and some of the rows before it. Reads no
    /// earlier leaf, so corruption there does not fail the walk.
    pub fn last_rows<V>(
        &mut self,
        bucket: &[u8],
        start: &[u8],
        mut visit: impl FnMut(Row<'_>) -> Result<(), V>,
    ) -> Result<(), WalkError<S::Error, V>> {
        let found = self.buckets.iter().find(|it| it.name == bucket);
        let Some(Body::Tree { root }) = found.map(|it| it.body) else {
            return self.rows(bucket, visit);
        };

        let leaves = self.unclaimed(|reader| reader.last_leaves(root, start))?;
        let row = |element: Element<'_>| visit(row_of(bucket, &element)?).map_err(WalkError::Visit);
        self.unclaimed(|reader| reader.trees(&leaves, row))
    }

    /// Returns the last leaves of a tree in key order, from the last leaf whose first key is at most `start`. The search goes
    /// backward instead of comparing branch keys, because a wrong branch key would hide rows.
    fn last_leaves<V>(
        &mut self,
        root: u64,
        start: &[u8],
    ) -> Result<Vec<u64>, WalkError<S::Error, V>> {
        let mut todo = vec![root];
        let mut leaves = Vec::new();

        while let Some(id) = todo.pop() {
            self.claimed.claim(id)?;
            let page = self.page(id)?;
            if page.flags != LEAF {
                todo.extend(page.children()?.iter().map(|child| child.id));
                continue;
            }

            leaves.push(id);
            if page.first_key().is_some_and(|first| first <= start) {
                break;
            }
        }

        leaves.reverse();
        Ok(leaves)
    }

    /// Reads pages that another walk may claim too. A separate bitmap still detects cycles.
    fn unclaimed<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let claimed = std::mem::replace(&mut self.claimed, Pages::new(self.meta.pages));
        let result = read(self);
        self.claimed = claimed;
        result
    }

    /// The number of pages and the id of the last transaction.
    pub(super) fn end(&self) -> (u64, u64) {
        (self.meta.pages, self.meta.txid)
    }

    /// Every bucket as it is stored in the root tree.
    pub(super) fn root_rows<V>(&mut self) -> Result<RootRows, WalkError<S::Error, V>> {
        let mut rows = RootRows::new();
        self.unclaimed(|reader| {
            reader.trees(&[reader.meta.root], |element| {
                rows.insert(element.key.to_vec(), element.value.to_vec());
                Ok(())
            })
        })?;
        Ok(rows)
    }

    fn read_buckets<V>(&mut self) -> Result<Vec<Bucket>, WalkError<S::Error, V>> {
        let mut buckets = Vec::new();
        let mut overlong = None;
        self.trees(&[self.meta.root], |element| {
            if element.is_overlong {
                overlong.get_or_insert(BoltDamage::ElementBounds {
                    page: element.page,
                    element: element.number,
                });
            }

            let body = bucket_body(&element)?;
            buckets.push(Bucket {
                name: element.key.to_vec(),
                body,
                visited: false,
            });
            Ok(())
        })?;

        self.tolerated_damage = self.tolerated_damage.take().or(overlong);
        Ok(buckets)
    }

    /// Visits the leaf elements of adjacent trees in order. The walk is iterative, because a chain of pages may be as long as
    /// the file. Pages are claimed when they are pushed, so the page count bounds the stack.
    fn trees<V>(
        &mut self,
        roots: &[u64],
        mut visit: impl FnMut(Element<'_>) -> Result<(), WalkError<S::Error, V>>,
    ) -> Result<(), WalkError<S::Error, V>> {
        let mut todo: Vec<(u64, Option<BranchKey>)> = Vec::new();
        for root in roots.iter().rev() {
            self.claimed.claim(*root)?;
            todo.push((*root, None));
        }
        let mut last = Vec::new();

        while let Some((id, bound)) = todo.pop() {
            let page = self.page(id)?;
            let wrong_bound = bound.and_then(|bound| bound.check(&last, &page).err());

            if page.flags == LEAF {
                if let Some(key) = page.elements(&last, &mut visit)? {
                    last.clear();
                    last.extend_from_slice(key);
                }
            } else {
                let children = page.children()?;
                for child in &children {
                    self.claimed.claim(child.id)?;
                }
                let first_on_top = children.into_iter().rev();
                todo.extend(first_on_top.map(|child| (child.id, Some(child.bound))));
            }

            if let Some(damage) = wrong_bound {
                self.tolerated_damage.get_or_insert(damage);
            }
        }
        Ok(())
    }

    /// Reads a claimed page and its overflow pages.
    fn page<V>(&mut self, id: u64) -> Result<Page<'_>, WalkError<S::Error, V>> {
        let too_long = BoltDamage::PageLength { page: id };
        let (size, pages) = (self.meta.page_size, self.meta.pages);
        // `id < pages`, and pages * size fits in the file.
        let at = id * size as u64;
        let read = self.source.read_at(at, filled(&mut self.buffer, size));
        read.map_err(WalkError::Read)?;
        let mut overflow = u64::from(u32_at(&self.buffer, 12).unwrap_or(u32::MAX));

        // bbolt does not check the end of a page. The page overlaps another one unless only free pages follow it.
        let following_pages = pages - id - 1;
        let is_past_end = overflow > following_pages;
        for more in 1..=overflow.min(following_pages) {
            self.claimed.claim(id + more)?;
        }
        if is_past_end {
            self.tolerated_damage.get_or_insert(too_long.clone());
            overflow = following_pages.min((MAX_GUESSED_PAGE / size) as u64);
        }

        let whole = usize::try_from((overflow + 1) * size as u64).ok();
        let whole = whole
            .filter(|whole| *whole <= LARGEST_PAGE)
            .ok_or(too_long)?;
        let bytes = filled(&mut self.buffer, whole);
        if let Some(rest) = bytes.get_mut(size..).filter(|it| !it.is_empty()) {
            let read = self.source.read_at(at + size as u64, rest);
            read.map_err(WalkError::Read)?;
        }
        let page = Page::new(bytes, id, at)?;
        match u64_at(bytes, 0) {
            Some(found) if found == id => Ok(page),
            found => {
                let found = found.unwrap_or(0);
                Err(BoltDamage::PageId { page: id, found }.into())
            }
        }
    }
}

/// Fails for a nested bucket, which etcd never creates.
fn row_of<'a>(bucket: &'a [u8], element: &Element<'a>) -> Result<Row<'a>, BoltDamage> {
    if element.is_bucket() {
        return Err(BoltDamage::NestedBucket {
            page: element.page,
            element: element.number,
        });
    }

    Ok(Row {
        bucket,
        key: element.key,
        value: element.value,
        value_at: element.value_at,
    })
}

/// etcd's keys start with text, or with a positive number in big-endian order. A higher key only lengthens a search.
const AFTER_ETCD_KEYS: &[u8] = &[0xff];

/// This exceeds the largest raft message, and so any row. A larger page is corrupt and is not allocated.
const LARGEST_PAGE: usize = 1 << 30;

/// How much is read of a page whose length is corrupt.
const MAX_GUESSED_PAGE: usize = 4 << 20;

/// Returns the first `length` bytes of `buffer`, growing the buffer if necessary.
fn filled(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    if buffer.len() < length {
        buffer.resize(length, 0);
    }
    buffer.get_mut(..length).unwrap_or_default()
}

/// Parses a bucket value: a root page and a sequence number. Root 0 means that an inline leaf page follows.
fn bucket_body(element: &Element<'_>) -> Result<Body, BoltDamage> {
    let Element { page, number, .. } = *element;
    let root = u64_at(element.value, 0);
    let root = root.filter(|_| element.is_bucket() && element.value.len() >= HEADER);
    match root {
        Some(0) => Ok(Body::Inline {
            page,
            at: element.value_at + HEADER as u64,
            length: element.value.len() - HEADER,
        }),
        Some(root) => Ok(Body::Tree { root }),
        None => Err(BoltDamage::NotABucket {
            page,
            element: number,
        }),
    }
}

/// One bit per page, set once the page is referenced.
#[derive(Debug)]
struct Pages {
    end: u64,
    bits: Vec<u64>,
    count: u64,
}

impl Pages {
    /// All pages below `end` are in the file, so the file size bounds the bitmap.
    fn new(end: u64) -> Self {
        let words = usize::try_from(end.div_ceil(64)).unwrap_or(0);
        Self {
            end,
            bits: vec![0; words],
            count: 0,
        }
    }

    fn claim(&mut self, page: u64) -> Result<(), BoltDamage> {
        let word = usize::try_from(page / 64).unwrap_or(usize::MAX);
        let no_such = BoltDamage::NoSuchPage {
            page,
            pages: self.end,
        };
        if page < 2 || page >= self.end {
            return Err(no_such);
        }
        let word = self.bits.get_mut(word).ok_or(no_such)?;
        let bit = 1 << (page % 64);
        if *word & bit != 0 {
            return Err(BoltDamage::PageTwice { page });
        }
        *word |= bit;
        self.count += 1;
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
struct Meta {
    page_size: usize,
    root: u64,
    /// The high-water mark: the first page that was never allocated. The file may be longer.
    pages: u64,
    txid: u64,
}

impl Meta {
    fn of_head(head: &[u8]) -> Result<Self, BoltDamage> {
        match Self::latest(&head) {
            Ok(Some(meta)) => Ok(meta),
            Ok(None) | Err(PastEnd { .. }) => Err(BoltDamage::NoMeta),
        }
    }

    /// Returns the size in bytes up to the high-water mark.
    fn length(&self) -> u64 {
        self.pages.saturating_mul(self.page_size as u64)
    }

    fn at<S: ReadAt>(source: &S, offset: usize) -> Result<Option<Self>, S::Error> {
        let mut page = [0; HEADER + META];
        let offset = offset as u64;
        if source.size() < offset + page.len() as u64 {
            return Ok(None);
        }
        source.read_at(offset, &mut page)?;
        Ok(page.get(HEADER..).and_then(Self::parse))
    }

    fn parse(meta: &[u8]) -> Option<Self> {
        let page_size = usize::try_from(u32_at(meta, 8)?).ok()?;
        let sane = u32_at(meta, 0)? == MAGIC
            && u32_at(meta, 4)? == FORMAT
            && u64_at(meta, 56)? == fnv1a(meta.get(..56)?)
            && page_size.is_power_of_two()
            && page_size >= 1024;
        sane.then_some(Self {
            page_size,
            root: u64_at(meta, 16)?,
            pages: u64_at(meta, 40)?,
            txid: u64_at(meta, 48)?,
        })
    }

    /// Returns the latest valid meta page. If the first is corrupt, the page size is unknown, so every possible offset
    /// of the second is tried.
    fn latest<S: ReadAt>(source: &S) -> Result<Option<Self>, S::Error> {
        let Some(first) = Self::at(source, 0)? else {
            for size in (0..15).map(|power| 1024_usize << power) {
                let found = Self::at(source, size)?.filter(|meta| meta.page_size == size);
                if found.is_some() {
                    return Ok(found);
                }
            }
            return Ok(None);
        };
        let second = Self::at(source, first.page_size)?;
        let later = |it: &Self| it.txid > first.txid && it.page_size == first.page_size;
        Ok(Some(second.filter(later).unwrap_or(first)))
    }
}
