//! Parses one branch or leaf page.

use std::ops::Range;
use std::rc::Rc;

use super::{BRANCH, BoltDamage, ELEMENT, HEADER, IS_BUCKET, LEAF, u16_at, u32_at, u64_at};

/// A branch or leaf page. For an inline leaf, `id` is the page that contains it.
pub(super) struct Page<'a> {
    bytes: &'a [u8],
    id: u64,
    /// The file offset of the page.
    at: u64,
    pub(super) flags: u16,
    count: u16,
}

/// A leaf element.
pub(super) struct Element<'a> {
    pub(super) page: u64,
    pub(super) number: u16,
    flags: u32,
    pub(super) key: &'a [u8],
    /// The value ends with the page at the latest.
    pub(super) value: &'a [u8],
    pub(super) value_at: u64,
    /// Whether the element claims a value that extends past the page.
    pub(super) is_overlong: bool,
}

impl Element<'_> {
    pub(super) fn is_bucket(&self) -> bool {
        self.flags & IS_BUCKET != 0
    }
}

impl<'a> Page<'a> {
    pub(super) fn new(bytes: &'a [u8], id: u64, at: u64) -> Result<Self, BoltDamage> {
        let too_long = BoltDamage::PageLength { page: id };
        let (Some(flags), Some(count)) = (u16_at(bytes, 8), u16_at(bytes, 10)) else {
            return Err(too_long);
        };
        if flags != BRANCH && flags != LEAF {
            return Err(BoltDamage::PageKind { page: id, flags });
        }
        if bytes.len() < HEADER + usize::from(count) * ELEMENT {
            return Err(too_long);
        }
        Ok(Self {
            bytes,
            id,
            at,
            flags,
            count,
        })
    }

    fn element_at(number: u16) -> usize {
        HEADER + usize::from(number) * ELEMENT
    }

    /// Returns `length` bytes at `distance` from an element.
    fn slice(&self, number: u16, distance: usize, length: usize) -> Result<&'a [u8], BoltDamage> {
        Self::element_at(number)
            .checked_add(distance)
            .and_then(|start| self.bytes.get(start..start.checked_add(length)?))
            .ok_or_else(|| self.out_of_bounds(number))
    }

    fn out_of_bounds(&self, number: u16) -> BoltDamage {
        BoltDamage::ElementBounds {
            page: self.id,
            element: number,
        }
    }

    fn number(&self, number: u16, field: usize) -> Result<usize, BoltDamage> {
        let bytes = self.slice(number, field, 4)?;
        Ok(u32_at(bytes, 0).unwrap_or(0) as usize)
    }

    /// Returns the first key of a branch or a leaf, unless that key is missing or outside of the page.
    pub(super) fn first_key(&self) -> Option<&'a [u8]> {
        if self.count == 0 {
            return None;
        }

        // A leaf element starts with its flags.
        let position_field = if self.flags == LEAF { 4 } else { 0 };
        let position = self.number(0, position_field).ok()?;
        let key_length = self.number(0, position_field + 4).ok()?;
        self.slice(0, position, key_length).ok()
    }

    fn out_of_order(&self, number: u16) -> BoltDamage {
        BoltDamage::KeyOrder {
            page: self.id,
            element: number,
        }
    }

    /// Visits the elements and returns the last key. `before` is the key that precedes this page, or empty.
    pub(super) fn elements<E: From<BoltDamage>>(
        &self,
        before: &[u8],
        visit: &mut impl FnMut(Element<'a>) -> Result<(), E>,
    ) -> Result<Option<&'a [u8]>, E> {
        let mut last: Option<&[u8]> = None;
        for number in 0..self.count {
            let element = self.element(number)?;

            // The value of a bucket describes its own end, and bbolt reads no further.
            if element.is_overlong && !element.is_bucket() {
                return Err(self.out_of_bounds(number).into());
            }

            // bbolt has no empty keys, so the first key is also greater than an empty `before`.
            if element.key <= last.unwrap_or(before) {
                return Err(self.out_of_order(number).into());
            }
            last = Some(element.key);
            visit(element)?;
        }
        Ok(last)
    }

    fn element(&self, number: u16) -> Result<Element<'a>, BoltDamage> {
        let flags = u32_at(self.slice(number, 0, 4)?, 0).unwrap_or(0);
        let position = self.number(number, 4)?;
        let key_length = self.number(number, 8)?;
        let value_length = self.number(number, 12)?;

        let key = self.slice(number, position, key_length)?;
        let value_start = Self::element_at(number) + position + key_length;
        let rest = self.bytes.get(value_start..).unwrap_or_default();
        Ok(Element {
            page: self.id,
            number,
            flags,
            key,
            value: rest.get(..value_length).unwrap_or(rest),
            value_at: self.at + value_start as u64,
            is_overlong: rest.len() < value_length,
        })
    }

    /// Returns the children of a branch, in key order.
    pub(super) fn children(&self) -> Result<Vec<Child>, BoltDamage> {
        if self.count == 0 {
            return Err(BoltDamage::EmptyBranch { page: self.id });
        }

        let branch: Rc<[u8]> = self.bytes.into();
        let mut children = Vec::with_capacity(usize::from(self.count));
        for number in 0..self.count {
            let position = self.number(number, 0)?;
            let key_length = self.number(number, 4)?;
            let key_start = Self::element_at(number).saturating_add(position);
            children.push(Child {
                id: u64_at(self.slice(number, 8, 8)?, 0).unwrap_or(0),
                bound: BranchKey {
                    page: self.id,
                    element: number,
                    branch: Rc::clone(&branch),
                    range: key_start..key_start.saturating_add(key_length),
                },
            });
        }
        Ok(children)
    }
}

/// An element of a branch.
pub(super) struct Child {
    pub(super) id: u64,
    pub(super) bound: BranchKey,
}

/// The lower bound for the keys of a child. All keys of the previous children are lower.
pub(super) struct BranchKey {
    page: u64,
    element: u16,
    /// The keys share one copy of their page, because the keys of a corrupt page can overlap and exceed its size.
    branch: Rc<[u8]>,
    range: Range<usize>,
}

impl BranchKey {
    /// Checks that the key separates its `child` from the keys that were visited before, which end at `previous_key`. bbolt
    /// checks the same when it opens a database. The key need not equal the child's first key.
    pub(super) fn check(&self, previous_key: &[u8], child: &Page<'_>) -> Result<(), BoltDamage> {
        let Self { page, element, .. } = *self;
        let key = self.branch.get(self.range.clone());
        let key = key.ok_or(BoltDamage::BranchKeyBounds { page, element })?;

        let follows_previous_key = previous_key.is_empty() || key > previous_key;
        let precedes_child = child.first_key().is_none_or(|first| key <= first);
        if follows_previous_key && precedes_child {
            Ok(())
        } else {
            Err(BoltDamage::BranchKey { page, element })
        }
    }
}

/// Visits the rows of an inline bucket that is embedded in page `id`, at the file offset `at`.
///
/// bbolt does not check an inline leaf, so etcd can run on a malformed one. The rows that can be located are therefore visited
/// before the corruption is reported.
pub(super) fn inline_elements<'a, E: From<BoltDamage>>(
    bytes: &'a [u8],
    id: u64,
    at: u64,
    mut visit: impl FnMut(Element<'a>) -> Result<(), E>,
) -> Result<(), E> {
    let leaf = Page {
        bytes,
        id,
        at,
        flags: u16_at(bytes, 8).unwrap_or(0),
        count: u16_at(bytes, 10).unwrap_or(0),
    };

    let mut is_malformed = leaf.flags != LEAF || bytes.len() < HEADER;
    let mut last_key: &[u8] = &[];
    for number in 0..leaf.count {
        let Ok(element) = leaf.element(number) else {
            is_malformed = true;
            continue;
        };

        // bbolt returns no value for a bucket.
        is_malformed |= element.is_bucket() || element.is_overlong || element.key <= last_key;
        last_key = element.key;
        if !element.is_bucket() {
            visit(element)?;
        }
    }

    if is_malformed {
        return Err(BoltDamage::InlineBucket { page: id }.into());
    }
    Ok(())
}
