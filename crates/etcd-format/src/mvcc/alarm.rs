//! The key of a row of bucket `alarm`.

use super::wire::{Fields, WireError};

/// `AlarmMember`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    pub member: u64,
    pub kind: AlarmKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// The database reached its quota.
    NoSpace,
    /// The member's data differs from its peers'.
    Corrupt,
    /// An alarm type of a later version.
    Other(i64),
}

impl Alarm {
    /// Decodes the record, and ignores unknown fields.
    pub fn decode(record: &[u8]) -> Result<Self, WireError> {
        let (mut member, mut kind) = (0, 0);
        let mut fields = Fields::of(record);
        while let Some(field) = fields.next_field()? {
            match field.number {
                1 => member = field.unsigned()?,
                2 => kind = field.signed()?,
                _ => {}
            }
        }
        let kind = match kind {
            1 => AlarmKind::NoSpace,
            2 => AlarmKind::Corrupt,
            other => AlarmKind::Other(other),
        };
        Ok(Self { member, kind })
    }
}
