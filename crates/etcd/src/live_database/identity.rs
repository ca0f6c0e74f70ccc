//! Checks that a file is the database of the member that holds a transaction.
//!
//! The pages of another database would make a snapshot with a valid checksum and wrong content. Each check excludes a case
//! that the others miss:
//!
//! | Check | Excludes |
//! |---|---|
//! | The WAL beside the file has the member's IDs. | Another member, whose file may have had the same commits |
//! | The file has committed the transaction at the same time as the member. | A copy, and a database from the leader that the member has not opened yet |
//! | The member has the file's last change. | A twin cluster: etcd derives its IDs from settings that many share |
//!
//! Every reader passes the first two checks. A scan or a hash omits the last one: it reads the volume beside its own member,
//! and must also work if the last change is corrupt.

use std::convert::Infallible;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use druid_common::files::read_at::FileAt;
use druid_etcd_format::bolt::{LastCommit, Reader, Row, WalkError};
use druid_etcd_format::data_dir::ClusterId;
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket};
use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;

use crate::{Client, Keys, MemberStatus, RangeOptions};

/// Why a file is not known to be the member's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OtherFile {
    #[error("member/wal is missing, or does not belong to member {0}")]
    Owner(MemberId),
    #[error("the member does not write to this file")]
    Transaction,
    #[error("the member does not confirm the last change in this file")]
    LastChange,
}

/// `owner` is from the WAL.
pub(super) fn require_owner(
    owner: Option<(MemberId, ClusterId)>,
    status: &MemberStatus,
) -> Result<(), OtherFile> {
    if owner == Some((status.id, ClusterId(status.cluster))) {
        Ok(())
    } else {
        Err(OtherFile::Owner(status.id))
    }
}

/// The file that has the database's name at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileState {
    device_and_inode: (u64, u64),
    commit: LastCommit,
}

impl FileState {
    pub(super) fn new(metadata: &Metadata, commit: LastCommit) -> Self {
        Self {
            device_and_inode: (metadata.dev(), metadata.ino()),
            commit,
        }
    }
}

/// `before` is from before the stream was requested, and `after` from after it has begun.
pub(super) fn require_transaction(
    streamed: LastCommit,
    before: FileState,
    after: FileState,
) -> Result<(), OtherFile> {
    // The commits of a file that has been replaced prove nothing about its successor.
    let is_same_file = before.device_and_inode == after.device_and_inode;
    let is_between = before.commit.id < streamed.id && streamed.id < after.commit.id;
    let is_earlier_commit = is_same_file && (streamed == before.commit || is_between);

    if streamed == after.commit || is_earlier_commit {
        Ok(())
    } else {
        Err(OtherFile::Transaction)
    }
}

/// The last row of bucket `key` that changes a key.
pub(super) struct LastChange {
    revision: i64,
    key: Vec<u8>,
    /// `None` for a deletion.
    value: Option<Vec<u8>>,
}

impl LastChange {
    /// Returns `None` if the last row is a revision bump, or if there is no row.
    pub(super) fn read(database: FileAt) -> Result<Option<Self>, WalkError<io::Error, Infallible>> {
        let mut reader = Reader::open(database)?;
        let Some(last_key) = reader.last_key(bucket::KEY)? else {
            return Ok(None);
        };

        let mut last = None;
        reader.last_rows(bucket::KEY, &last_key, |row| {
            last = Self::from_row(&row);
            Ok(())
        })?;
        Ok(last)
    }

    fn from_row(row: &Row<'_>) -> Option<Self> {
        let row_key = RowKey::parse(row.key)?;
        let record = KeyValue::decode(row.value).ok()?;
        if record.key.is_empty() {
            return None;
        }

        Some(Self {
            revision: row_key.main().get(),
            key: record.key.to_vec(),
            value: (!row_key.is_tombstone()).then(|| record.value.to_vec()),
        })
    }

    /// A failed read confirms nothing. The member may lack the revision, or have compacted it.
    pub(super) async fn is_on_member(&self, client: &Client, deadline: Duration) -> bool {
        let options = RangeOptions {
            revision: self.revision,
            serializable: true,
            ..RangeOptions::default()
        };
        let Ok(found) = client.range(Keys::One(&self.key), options, deadline).await else {
            return false;
        };

        match (found.kvs.first(), &self.value) {
            (Some(kv), Some(value)) => kv.mod_revision == self.revision && kv.value == *value,
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(id: u64) -> LastCommit {
        LastCommit {
            id,
            root_page: 100 + id,
            pages: 500,
        }
    }

    fn file(inode: u64, id: u64) -> FileState {
        FileState {
            device_and_inode: (1, inode),
            commit: commit(id),
        }
    }

    #[test]
    fn streamed_transaction_is_one_that_the_file_has_committed_meanwhile() {
        let is_accepted = |streamed| require_transaction(streamed, file(1, 5), file(1, 7)).is_ok();
        assert_eq!(
            [4, 5, 6, 7, 8].map(commit).map(is_accepted),
            [false, true, true, true, false]
        );

        let of_another_file = LastCommit {
            root_page: 3,
            ..commit(5)
        };
        assert!(!is_accepted(of_another_file));
    }

    #[test]
    fn file_that_has_replaced_another_must_be_at_the_streamed_transaction() {
        let is_accepted = |streamed| require_transaction(streamed, file(1, 5), file(2, 7)).is_ok();
        assert_eq!([5, 6, 7].map(commit).map(is_accepted), [false, false, true]);
    }
}
