//! Parses one branch or leaf page.

use std::ops::Range;
use std::rc::Rc;

use super::{BRANCH, BoltDamage, ELEMENT, HEADER, LEAF, u16_at, u32_at, u64_at};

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
    pub(super) flags: u32,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) value_at: u64,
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

    pub(super) fn expect_leaf(self) -> Result<Self, BoltDamage> {
        if self.flags == LEAF {
            Ok(self)
        } else {
            Err(BoltDamage::PageKind {
                page: self.id,
                flags: self.flags,
            })
        }
    }

    fn element_at(number: u16) -> usize {
        HEADER + usize::from(number) * ELEMENT
    }

    /// Returns `length` bytes at `distance` from an element.
    fn slice(&self, number: u16, distance: usize, length: usize) -> Result<&'a [u8], BoltDamage> {
        Self::element_at(number)
            .checked_add(distance)
            .and_then(|start| self.bytes.get(start..start.checked_add(length)?))
            .ok_or(BoltDamage::ElementBounds {
                page: self.id,
                element: number,
            })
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
    ///
    /// A wrong order is reported after all elements were visited, because etcd reads the rows of an inline bucket in any order.
    pub(super) fn elements<E: From<BoltDamage>>(
        &self,
        before: &[u8],
        visit: &mut impl FnMut(Element<'a>) -> Result<(), E>,
    ) -> Result<Option<&'a [u8]>, E> {
        let mut last: Option<&[u8]> = None;
        let mut out_of_order = None;
        for number in 0..self.count {
            let flags = u32_at(self.slice(number, 0, 4)?, 0).unwrap_or(0);
            let position = self.number(number, 4)?;
            let key_length = self.number(number, 8)?;
            let value_length = self.number(number, 12)?;
            let key = self.slice(number, position, key_length)?;
            let distance = position.saturating_add(key_length);
            let value = self.slice(number, distance, value_length)?;
            // bbolt has no empty keys, so the first key is also greater than an empty `before`.
            if key <= last.unwrap_or(before) {
                out_of_order.get_or_insert(number);
            }
            last = Some(key);
            visit(Element {
                page: self.id,
                number,
                flags,
                key,
                value,
                value_at: self.at + (Self::element_at(number) + distance) as u64,
            })?;
        }

        match out_of_order {
            Some(number) => Err(self.out_of_order(number).into()),
            None => Ok(last),
        }
    }

    /// Returns the children of a branch, in key order.
    pub(super) fn children(&self) -> Result<Vec<Child>, BoltDamage> {
        if self.count == 0 {
            return Err(BoltDamage::EmptyBranch { page: self.id });
        }

        let branch: Rc<[u8]> = self.bytes.into();
        let mut children = Vec::with_capacity(usize::from(self.count));
        let mut last: Option<&[u8]> = None;
        for number in 0..self.count {
            let position = self.number(number, 0)?;
            let key_length = self.number(number, 4)?;
            let key = self.slice(number, position, key_length)?;
            if last.is_some_and(|last| key <= last) {
                return Err(self.out_of_order(number));
            }
            last = Some(key);

            let key_start = Self::element_at(number) + position;
            children.push(Child {
                id: u64_at(self.slice(number, 8, 8)?, 0).unwrap_or(0),
                bound: BranchKey {
                    page: self.id,
                    element: number,
                    branch: Rc::clone(&branch),
                    range: key_start..key_start + key_length,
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
    pub(super) fn bytes(&self) -> &[u8] {
        self.branch.get(self.range.clone()).unwrap_or_default()
    }

    pub(super) fn mismatch(&self) -> BoltDamage {
        BoltDamage::BranchKey {
            page: self.page,
            element: self.element,
        }
    }
}
