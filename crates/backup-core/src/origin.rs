//! The lineage that a restore records in the restored database, where the next snapshotter finds it.
//!
//! `druid restore` cannot start a timeline itself: its credentials may be read-only, and the restored cluster may never
//! write to that store. The origin is therefore a row in a bucket that etcd ignores, replicates and keeps through
//! defragmentation. No client can see it, except in a snapshot. The row never changes within one file,
//! because every restore writes a new file.
//!
//! Released sidecars search only the first 64 MiB of a snapshot stream, for a page of 4 KiB that starts with the row. A
//! restore therefore gives the row a page of its own near the start of the file. A defragmentation can move it anywhere.

use std::convert::Infallible;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Row, RowSearch, WantedRow};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::database::{self, CopyError, Rows};
use super::timeline_id::TimelineId;

pub(super) const BUCKET: &[u8] = b"druid";
const KEY: &[u8] = b"restoredFrom";
/// Half a page of 4 KiB. bbolt embeds a bucket in its parent's page unless it exceeds a quarter of a page.
const PADDED_BYTES: usize = 2048;

/// Identifies a restore. All members of the restored cluster get the same value. The JSON field names are a stored
/// format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    pub timeline: TimelineId,
    /// The time in that timeline's record. It distinguishes the initial timelines of different stores.
    pub timeline_created: Option<Timestamp>,
    /// The last restored revision.
    pub revision: Revision,
    pub bumped_to: Option<Revision>,
    /// The store's newest timeline and its last revision. They distinguish repeated restores of the same point.
    pub store_end: (TimelineId, Option<Revision>),
    /// The time of a single member's restore. It also distinguishes restores from a file or an unchanged store.
    pub restored_at: Option<Timestamp>,
    /// The [raft index](super::raft_index) at which the cluster started, unless it is etcdutl's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_index: Option<u64>,
}

impl Origin {
    /// Returns whether another restore of the same backup would record the same origin. That applies to a restore of several
    /// members without `--raft-index`, because their databases must be equal.
    pub fn is_repeatable(self) -> bool {
        self.restored_at.is_none() && self.raft_index.is_none()
    }

    /// An older snapshotter omits the raft index when it copies an origin into a timeline record.
    pub(super) fn is_recorded_as(self, recorded: Self) -> bool {
        let raft_index = recorded.raft_index.or(self.raft_index);
        self == Self {
            raft_index,
            ..recorded
        }
    }

    pub(super) fn rows(self) -> Rows {
        let text = serde_json::json!(self).to_string();
        Rows::from([(KEY.to_vec(), format!("{text:PADDED_BYTES$}").into_bytes())])
    }

    fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// Starts a search for the origin in a snapshot stream.
    pub fn search() -> RowSearch<Self> {
        RowSearch::new(WantedRow {
            bucket: BUCKET,
            key: KEY,
            decode: Self::decode,
        })
    }

    pub fn of_database<S: ReadAt>(
        source: S,
    ) -> Result<Option<Self>, CopyError<S::Error, Infallible>> {
        let mut origin = None;
        database::open(source)?.rows(BUCKET, |row: Row<'_>| {
            if row.key == KEY {
                origin = Self::decode(row.value);
            }
            Ok::<(), CopyError<_, _>>(())
        })?;
        Ok(origin)
    }
}
