//! The subset of the protobuf wire format that etcd and Kubernetes store: varints and byte strings.

use std::ops::Range;

use thiserror::Error;

/// Why a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    #[error("truncated in field {field}")]
    Cut {
        /// The field number, or 0 if the tag itself is truncated.
        field: u64,
    },
    #[error("a varint exceeds 64 bits")]
    Number,
    #[error("invalid field number {field}")]
    Field { field: u64 },
    #[error("field {field} has the unexpected wire type {found}")]
    Type { field: u64, found: u8 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    /// A fixed 32-bit or 64-bit value, which etcd's records do not use.
    Fixed(u8),
}

/// A field of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    pub number: u64,
    content: Content<'a>,
}

impl<'a> Field<'a> {
    /// Returns an `int64`. Negative values are ten-byte varints in two's complement.
    pub fn signed(&self) -> Result<i64, WireError> {
        self.unsigned().map(u64::cast_signed)
    }

    pub(crate) fn unsigned(&self) -> Result<u64, WireError> {
        match self.content {
            Content::Number(number) => Ok(number),
            Content::Bytes(_) => Err(self.other_type(BYTES)),
            Content::Fixed(found) => Err(self.other_type(found)),
        }
    }

    pub fn bytes(&self) -> Result<&'a [u8], WireError> {
        match self.content {
            Content::Bytes(bytes) => Ok(bytes),
            Content::Number(_) => Err(self.other_type(VARINT)),
            Content::Fixed(found) => Err(self.other_type(found)),
        }
    }

    fn other_type(&self, found: u8) -> WireError {
        let field = self.number;
        WireError::Type { field, found }
    }
}

const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const BYTES: u8 = 2;
const FIXED_32: u8 = 5;

/// The fields of a record, in wire order.
pub struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    pub fn of(record: &'a [u8]) -> Self {
        Self { rest: record }
    }

    pub fn next_field(&mut self) -> Result<Option<Field<'a>>, WireError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.varint(0)?;
        let number = tag >> 3;
        if number == 0 || number > MAX_FIELD_NUMBER {
            return Err(WireError::Field { field: number });
        }
        let kind = tag.to_le_bytes()[0] & 7;
        let content = match kind {
            VARINT => Content::Number(self.varint(number)?),
            BYTES => {
                let length = self.varint(number)?;
                Content::Bytes(self.take(length, number)?)
            }
            FIXED_64 | FIXED_32 => {
                self.take(if kind == FIXED_64 { 8 } else { 4 }, number)?;
                Content::Fixed(kind)
            }
            // Groups were deprecated before etcd existed.
            found => {
                let field = number;
                return Err(WireError::Type { field, found });
            }
        };
        Ok(Some(Field { number, content }))
    }

    /// Returns the position of the first byte string with this field number. `head` need only reach the start of that content.
    pub(super) fn locate_bytes(head: &'a [u8], number: u64) -> Option<Range<u64>> {
        let mut fields = Self::of(head);
        loop {
            let mut after_tag = Self::of(fields.rest);
            if after_tag.varint(0).ok()? == number << 3 | u64::from(BYTES) {
                let length = after_tag.varint(number).ok()?;
                let start = (head.len() - after_tag.rest.len()) as u64;
                return Some(start..start.checked_add(length)?);
            }
            fields.next_field().ok()?;
        }
    }

    fn take(&mut self, length: u64, field: u64) -> Result<&'a [u8], WireError> {
        let split = usize::try_from(length)
            .ok()
            .and_then(|length| self.rest.split_at_checked(length));
        let (taken, rest) = split.ok_or(WireError::Cut { field })?;
        self.rest = rest;
        Ok(taken)
    }

    fn varint(&mut self, field: u64) -> Result<u64, WireError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.rest.split_first().ok_or(WireError::Cut { field })?;
            self.rest = rest;
            if shift == 63 && *byte > 1 {
                return Err(WireError::Number);
            }
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(WireError::Number)
    }
}

const MAX_FIELD_NUMBER: u64 = (1 << 29) - 1;

/// Appends a varint field unless it is zero.
pub(crate) fn put_number(out: &mut Vec<u8>, field: u8, number: i64) {
    if number != 0 {
        out.push(field << 3 | VARINT);
        put_varint(out, number.cast_unsigned());
    }
}

/// Appends a bytes field unless it is empty.
pub(crate) fn put_bytes(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        out.push(field << 3 | BYTES);
        put_varint(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    loop {
        let [lowest, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            return out.push(lowest);
        }
        out.push(lowest | 0x80);
    }
}
