//! Checks that a file is the database of the member that holds a transaction.
//!
//! The pages of another database would make a snapshot with a valid checksum and wrong content. Each check excludes a case
//! that the others miss:
//!
//! | Check | Excludes |
//! |---|---|
//! | The WAL beside the file has the member's IDs. | Another member, whose file may have had the same commits |
//! | The file has committed the transaction at the same time as the member. | A copy, and a file that etcd has replaced |
//! | The member has the file's last change. | A twin cluster: etcd derives its IDs from settings that many share |

use std::convert::Infallible;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use druid_etcd_format::bolt::{self, Reader, Row, WalkError};
use druid_etcd_format::data_dir::ClusterId;
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket};
use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;

use super::FileView;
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

/// `in_file` ranges from the file's last transaction before the stream was requested to that after `head` has arrived.
pub(super) fn require_transaction(
    head: &[u8],
    in_file: RangeInclusive<u64>,
) -> Result<(), OtherFile> {
    match bolt::last_transaction(head) {
        Ok(streamed) if in_file.contains(&streamed) => Ok(()),
        Ok(_) | Err(_) => Err(OtherFile::Transaction),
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
    pub(super) fn read(
        database: FileView,
    ) -> Result<Option<Self>, WalkError<io::Error, Infallible>> {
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
