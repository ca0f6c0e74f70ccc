//! The value of a row of bucket `lease`.

use super::wire::{Fields, WireError, put_number};

/// `leasepb.Lease`. The grant time is not stored: the TTL restarts when a leader is elected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    pub id: i64,
    /// The TTL in seconds.
    pub ttl: i64,
    /// The remaining TTL at the last checkpoint in seconds, or 0 without a checkpoint.
    pub remaining_ttl: i64,
}

impl Lease {
    /// Decodes the record, and ignores unknown fields.
    pub fn decode(record: &[u8]) -> Result<Self, WireError> {
        let mut found = Self::default();
        let mut fields = Fields::of(record);
        while let Some(field) = fields.next_field()? {
            match field.number {
                1 => found.id = field.signed()?,
                2 => found.ttl = field.signed()?,
                3 => found.remaining_ttl = field.signed()?,
                _ => {}
            }
        }
        Ok(found)
    }

    /// Appends the record in etcd's encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, 1, self.id);
        put_number(out, 2, self.ttl);
        put_number(out, 3, self.remaining_ttl);
    }
}
