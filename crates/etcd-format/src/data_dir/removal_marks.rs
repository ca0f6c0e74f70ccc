//! Clears the marks that etcd 3.5 leaves on live members in the bucket `members_removed`.
//!
//! A real removal deletes the member from the bucket `members` in the same transaction, so a mark on a member that is
//! still there is false. No API of etcd deletes a mark, and a new member may receive it with the leader's database.

use std::collections::BTreeSet;

use druid_upgrade::etcd::member::MemberId;

use super::members::id;
use crate::bolt::{Commit, ReadAt, Reader, WalkError, WriteError, retain};
use crate::mvcc::bucket;

/// The repair of one database.
#[derive(Debug)]
pub struct Clearing {
    /// The members that are falsely marked.
    pub members: BTreeSet<MemberId>,
    /// The transaction that deletes their marks.
    pub commit: Commit,
}

/// `None` if the database has no false mark.
pub fn clear<S: ReadAt>(database: &S) -> Result<Option<Clearing>, WalkError<S::Error, WriteError>> {
    let mut reader = Reader::open(database)?;
    let members = &ids(&mut reader, bucket::MEMBERS)? & &ids(&mut reader, bucket::MEMBERS_REMOVED)?;
    if members.is_empty() {
        return Ok(None);
    }
    let is_kept = |key: &[u8]| id(key).is_none_or(|it| !members.contains(&it));
    let commit = retain(database, bucket::MEMBERS_REMOVED, is_kept)?;
    Ok(Some(Clearing { members, commit }))
}

/// The members in the bucket `members` or `members_removed`.
pub fn ids<S: ReadAt, V>(
    reader: &mut Reader<S>,
    bucket: &[u8],
) -> Result<BTreeSet<MemberId>, WalkError<S::Error, V>> {
    let mut found = BTreeSet::new();
    reader.rows(bucket, |row| {
        found.extend(id(row.key));
        Ok(())
    })?;
    Ok(found)
}
