//! Checks a protobuf record the way that etcd's decoders do.
//!
//! Up to 3.6, etcd rejects a known field that has the wrong wire type. The decoder of 3.7 skips such a field as unknown.

use super::finding::{Finding, RestoreImpact, RowDefect, RowName, V3_7, Versions};
use crate::mvcc::{Fields, WireError};

/// The wire type that opens a group.
const START_GROUP: u8 = 3;

/// The type of each field of a message, starting with field 1.
pub(super) type Schema = &'static [FieldType];

#[derive(Clone, Copy)]
pub(super) enum FieldType {
    Number,
    Bytes,
    Message(Schema),
}

use FieldType::{Bytes, Message, Number};

/// `mvccpb.KeyValue`.
pub(super) const KEY_VALUE: Schema = &[Bytes, Number, Number, Number, Bytes, Number];
/// `leasepb.Lease`.
pub(super) const LEASE: Schema = &[Number, Number, Number];
/// `etcdserverpb.AlarmMember`.
pub(super) const ALARM: Schema = &[Number, Number];
/// `authpb.User`: the name, the password hash, the roles and the options.
pub(super) const USER: Schema = &[Bytes, Bytes, Bytes, Message(&[Number])];
/// `authpb.Role`: the name and the permissions.
pub(super) const ROLE: Schema = &[Bytes, Message(&[Number, Bytes, Bytes])];

/// Why a record cannot be decoded, and by which versions.
pub(super) struct Undecodable {
    error: WireError,
    fails: Versions,
    may_fail: Versions,
}

impl Undecodable {
    /// A record that is not a sequence of fields.
    ///
    /// Up to 3.6, etcd drops the excess bits of a varint and of a field number, and every version skips a group in an unknown
    /// field. The rest of the record then determines whether etcd fails.
    fn malformed(error: WireError, schema: Schema) -> Self {
        let may_be_tolerated = match error {
            WireError::Number => true,
            WireError::Field { field } => field != 0,
            WireError::Type { field, found } => found == START_GROUP && field > schema.len() as u64,
            WireError::Cut { .. } => false,
        };
        Self {
            error,
            fails: if may_be_tolerated {
                Versions::None
            } else {
                Versions::All
            },
            may_fail: Versions::All,
        }
    }

    pub(super) fn finding(self, row: RowName, restore: RestoreImpact) -> Finding {
        let defect = RowDefect::Undecodable(self.error);
        Finding {
            may_fail: self.may_fail,
            ..Finding::in_row(row, defect, restore, self.fails)
        }
    }
}

pub(super) fn check(record: &[u8], schema: Schema) -> Result<(), Undecodable> {
    match find_wrong_type(record, schema)? {
        None => Ok(()),
        Some(error) => Err(Undecodable {
            error,
            fails: Versions::Before(V3_7),
            may_fail: Versions::None,
        }),
    }
}

/// Returns the first field with a wrong type. Fails if the record is not a sequence of fields.
fn find_wrong_type(record: &[u8], schema: Schema) -> Result<Option<WireError>, Undecodable> {
    let malformed = |error| Undecodable::malformed(error, schema);
    let mut first_wrong_type = None;
    let mut fields = Fields::of(record);

    while let Some(field) = fields.next_field().map_err(malformed)? {
        let index = usize::try_from(field.number - 1).unwrap_or(usize::MAX);
        let wrong_type = match schema.get(index) {
            None => None,
            Some(Number) => field.signed().err(),
            Some(Bytes) => field.bytes().err(),
            Some(Message(inner)) => match field.bytes() {
                Ok(message) => find_wrong_type(message, inner)?,
                Err(error) => Some(error),
            },
        };
        first_wrong_type = first_wrong_type.or(wrong_type);
    }
    Ok(first_wrong_type)
}
