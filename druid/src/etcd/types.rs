//! The request and response types of the etcd client, independent of the generated protobuf types.

use druid_core::etcd::cluster::{Alarm, AlarmKind};
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::etcd::version::Minor;
use serde::{Deserialize, Serialize};

use super::pb;

/// A key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kv {
    pub(crate) key: Vec<u8>,
    /// Empty if only keys were requested.
    pub(crate) value: Vec<u8>,
    pub(crate) mod_revision: i64,
    pub(crate) create_revision: i64,
    /// The number of writes since the key was created.
    pub(crate) version: i64,
    /// The lease ID, or 0.
    pub(crate) lease: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys<'a> {
    One(&'a [u8]),
    /// All keys with this prefix. The empty prefix matches every key.
    Prefix(&'a [u8]),
    /// A half-open range.
    Range(&'a [u8], &'a [u8]),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RangeOptions {
    /// The maximum number of keys, or 0 for no limit.
    pub(crate) limit: i64,
    /// The revision to read, or 0 for the latest.
    pub(crate) revision: i64,
    /// Read the member's local state, without confirming quorum.
    pub(crate) serializable: bool,
    /// Omit the values.
    pub(crate) keys_only: bool,
    /// Return only the count.
    pub(crate) count_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// Sorted by key.
    pub(crate) kvs: Vec<Kv>,
    /// The number of matching keys, regardless of the limit.
    pub(crate) count: i64,
    /// Whether the limit truncated the result.
    pub(crate) more: bool,
    /// The revision of the store when it was read.
    pub(crate) revision: i64,
}

/// The outcome of a compare-and-set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cas {
    /// Whether the key had the expected value and was updated.
    pub(crate) succeeded: bool,
    /// The revision after the transaction.
    pub(crate) revision: i64,
    /// The key's actual value, if the comparison failed.
    pub(crate) current: Option<Vec<u8>>,
}

/// `Maintenance.Status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberStatus {
    pub(crate) id: MemberId,
    /// The cluster ID.
    pub(crate) cluster: u64,
    /// The etcd version of the member.
    pub(crate) version: String,
    /// The leader, according to this member.
    pub(crate) leader: MemberId,
    pub(crate) term: u64,
    /// The last raft entry that the member knows to be committed.
    pub(crate) raft_index: u64,
    pub(crate) raft_applied_index: u64,
    pub(crate) revision: i64,
    /// The size of the database file, in bytes.
    pub(crate) db_size: u64,
    /// The number of bytes in use.
    pub(crate) db_size_in_use: u64,
    /// The minor version of the database format. Reported by 3.6 and later.
    pub(crate) storage_version: Option<Minor>,
    /// The target of etcd's downgrade job, if one is running. Reported by 3.6 and later.
    pub(crate) downgrade: Option<Minor>,
    pub(crate) learner: bool,
    pub(crate) errors: Vec<String>,
}

/// An entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) id: MemberId,
    /// Empty until the member has started.
    pub(crate) name: MemberName,
    pub(crate) peer_urls: Vec<String>,
    /// Empty until the member has started.
    pub(crate) client_urls: Vec<String>,
    pub(crate) learner: bool,
}

/// The response of `HashKV`. Only hashes with the same `compact_revision` are comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashKv {
    /// The hash of the uncompacted history up to the requested revision.
    pub(crate) hash: u32,
    /// The revision of the last compaction.
    pub(crate) compact_revision: i64,
    /// The member's current revision.
    pub(crate) revision: i64,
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
