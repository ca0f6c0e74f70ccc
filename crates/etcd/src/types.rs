//! The request and response types of the etcd client, independent of the generated protobuf types.

use druid_upgrade::etcd::cluster::{Alarm, AlarmKind};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::version::Minor;
use serde::{Deserialize, Serialize};

use super::pb;

/// A key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kv {
    pub key: Vec<u8>,
    /// Empty if only keys were requested.
    pub value: Vec<u8>,
    pub mod_revision: i64,
    pub create_revision: i64,
    /// The number of writes since the key was created.
    pub version: i64,
    /// The lease ID, or 0.
    pub lease: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys<'a> {
    One(&'a [u8]),
    /// All keys with this prefix. The empty prefix matches every key.
    Prefix(&'a [u8]),
    /// A half-open range.
    Range(&'a [u8], &'a [u8]),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeOptions {
    /// The maximum number of keys, or 0 for no limit.
    pub limit: i64,
    /// The revision to read, or 0 for the latest.
    pub revision: i64,
    /// Read the member's local state, without confirming quorum.
    pub serializable: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Sorted by key.
    pub kvs: Vec<Kv>,
    /// The number of matching keys, regardless of the limit.
    pub count: i64,
    /// Whether the limit truncated the result.
    pub more: bool,
    /// The revision of the store when it was read.
    pub revision: i64,
}

/// The outcome of a compare-and-set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cas {
    /// Whether the key had the expected value and was updated.
    pub succeeded: bool,
    /// The revision after the transaction.
    pub revision: i64,
    /// The key's actual value, if the comparison failed.
    pub current: Option<Vec<u8>>,
}

/// `Maintenance.Status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: MemberId,
    /// The cluster ID.
    pub cluster: u64,
    /// The etcd version of the member.
    pub version: String,
    /// The leader, according to this member.
    pub leader: MemberId,
    pub term: u64,
    /// The last raft entry that the member knows to be committed.
    pub raft_index: u64,
    pub raft_applied_index: u64,
    pub revision: i64,
    /// The size of the database file, in bytes.
    pub db_size: u64,
    /// The number of bytes in use.
    pub db_size_in_use: u64,
    /// The minor version of the database format. Reported by 3.6 and later.
    pub(crate) storage_version: Option<Minor>,
    /// `--quota-backend-bytes`. Reported by 3.6 and later.
    pub(crate) quota: i64,
    /// The target of etcd's downgrade job, if one is running. Reported by 3.6 and later.
    pub downgrade: Option<Minor>,
    pub learner: bool,
    pub errors: Vec<String>,
}

/// An entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: MemberId,
    /// Empty until the member has started.
    pub name: MemberName,
    pub peer_urls: Vec<String>,
    /// Empty until the member has started.
    pub client_urls: Vec<String>,
    pub learner: bool,
}

/// The response of `HashKV`. Only hashes with the same `compact_revision` are comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashKv {
    /// The hash of the uncompacted history up to the requested revision.
    pub hash: u32,
    /// The revision of the last compaction.
    pub compact_revision: i64,
    /// The member's current revision.
    pub revision: i64,
}

impl Keys<'_> {
    /// Returns `key` and `range_end` for an etcd request.
    pub(super) fn bounds(self) -> (Vec<u8>, Vec<u8>) {
        match self {
            Self::One(key) => (key.to_vec(), Vec::new()),
            Self::Prefix([]) => (vec![0], vec![0]),
            Self::Prefix(prefix) => (prefix.to_vec(), after(prefix)),
            Self::Range(first, end) => (first.to_vec(), end.to_vec()),
        }
    }
}

/// Returns the first key after all keys with this prefix. A single zero byte means that there is no upper bound.
fn after(prefix: &[u8]) -> Vec<u8> {
    let kept = prefix.iter().rposition(|byte| *byte < u8::MAX);
    kept.map_or_else(
        || vec![0],
        |last| {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end
        },
    )
}

pub(super) fn alarm_of(alarm: pb::AlarmMember) -> Alarm {
    let kind = match pb::AlarmType::try_from(alarm.alarm) {
        Ok(pb::AlarmType::Nospace) => AlarmKind::NoSpace,
        Ok(pb::AlarmType::Corrupt) => AlarmKind::Corrupt,
        Ok(pb::AlarmType::None) | Err(_) => AlarmKind::Unknown,
    };
    Alarm {
        member: MemberId(alarm.member_id),
        kind,
    }
}

impl From<pb::KeyValue> for Kv {
    fn from(kv: pb::KeyValue) -> Self {
        Self {
            key: kv.key,
            value: kv.value,
            mod_revision: kv.mod_revision,
            create_revision: kv.create_revision,
            version: kv.version,
            lease: kv.lease,
        }
    }
}

impl From<pb::Member> for Member {
    fn from(member: pb::Member) -> Self {
        Self {
            id: MemberId(member.id),
            name: MemberName(member.name),
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
            learner: member.is_learner,
        }
    }
}
