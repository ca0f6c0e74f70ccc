//! Finds the latest state of one key in a database.

use std::convert::Infallible;

use crate::backup::database::{self, CopyError};
use crate::etcd::Revision;
use crate::etcd::bolt::ReadAt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    Found(Value),
    /// The key was deleted at this revision.
    Deleted(Revision),
    /// The key never existed, or its deletion was compacted.
    Absent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    pub bytes: Vec<u8>,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    /// The lease ID, or 0 for none.
    pub lease: i64,
}

/// Scans a database without the snapshot checksum. The row of a revision bump has the empty key, and never matches.
pub fn lookup<S: ReadAt>(source: S, key: &[u8]) -> Result<Lookup, CopyError<S::Error, Infallible>> {
    let mut latest = Lookup::Absent;
    database::history::<S, Infallible>(
        &mut database::open::<S, Infallible>(source)?,
        |row, record, _| {
            if record.key == key && !key.is_empty() {
                latest = if row.is_tombstone() {
                    Lookup::Deleted(row.main())
                } else {
                    Lookup::Found(Value {
                        bytes: record.value.to_vec(),
                        create_revision: record.create_revision,
                        mod_revision: record.mod_revision,
                        version: record.version,
                        lease: record.lease,
                    })
                };
            }
            Ok(())
        },
    )?;
    Ok(latest)
}
