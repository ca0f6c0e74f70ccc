//! The value of a row of bucket `key`.

use std::ops::Range;

use super::wire::{Fields, WireError, put_bytes, put_number};

/// `mvccpb.KeyValue`. A tombstone has only the key. An empty record is valid: a restore writes one to raise the
/// revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValue<'a> {
    pub key: &'a [u8],
    pub create_revision: i64,
    /// The revision of this change.
    pub mod_revision: i64,
    /// The number of writes since the key was created.
    pub version: i64,
    pub value: &'a [u8],
    /// The lease ID, or 0.
    pub lease: i64,
}

impl<'a> KeyValue<'a> {
    /// Decodes the record, and ignores unknown fields.
    pub fn decode(record: &'a [u8]) -> Result<Self, WireError> {
        let mut found = Self::default();
        let mut fields = Fields::of(record);
        while let Some(field) = fields.next_field()? {
            match field.number {
                1 => found.key = field.bytes()?,
                2 => found.create_revision = field.signed()?,
                3 => found.mod_revision = field.signed()?,
                4 => found.version = field.signed()?,
                5 => found.value = field.bytes()?,
                6 => found.lease = field.signed()?,
                _ => {}
            }
        }
        Ok(found)
    }

    /// Returns the position of the value in a record that starts with `head`, or `None` if `head` does not show it.
    pub(crate) fn locate_value(head: &[u8]) -> Option<Range<u64>> {
        Fields::locate_bytes(head, 5)
    }

    /// Returns the revision of a record that starts with `head`, or `None` if `head` does not show it.
    pub(crate) fn mod_revision_in(head: &[u8]) -> Option<i64> {
        let mut fields = Fields::of(head);
        let mut complete_fields = std::iter::from_fn(|| fields.next_field().ok()?);
        complete_fields
            .find(|field| field.number == 3)?
            .signed()
            .ok()
    }

    /// Appends the record in etcd's encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, 1, self.key);
        put_number(out, 2, self.create_revision);
        put_number(out, 3, self.mod_revision);
        put_number(out, 4, self.version);
        put_bytes(out, 5, self.value);
        put_number(out, 6, self.lease);
    }
}
