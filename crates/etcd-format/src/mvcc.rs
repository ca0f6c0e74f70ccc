//! The schema of etcd's database: its buckets and their row formats.
//!
//! The bucket `key` contains the history in revision order. Its keys are [`RowKey`]s, and its values [`KeyValue`]s.

mod alarm;
mod key_value;
mod lease;
mod row_key;
#[cfg(test)]
mod tests;
pub mod wire;

pub use alarm::{Alarm, AlarmKind};
pub use key_value::KeyValue;
pub use lease::Lease;
pub use row_key::{RowKey, RowKeyBytes};
pub use wire::{Field, Fields, WireError};

use crate::Revision;

/// The names of buckets.
pub mod bucket {
    /// The history: every change that no compaction removed.
    pub const KEY: &[u8] = b"key";
    /// The leases: 8 bytes, big-endian, and a [`super::Lease`].
    pub const LEASE: &[u8] = b"lease";
    /// Whether authentication is enabled.
    pub const AUTH: &[u8] = b"auth";
    pub const AUTH_USERS: &[u8] = b"authUsers";
    pub const AUTH_ROLES: &[u8] = b"authRoles";
    /// The active alarms. The key is a [`super::Alarm`], and the value is empty.
    pub const ALARM: &[u8] = b"alarm";
    /// The members: id in hexadecimal without leading zeros, and JSON.
    pub const MEMBERS: &[u8] = b"members";
    pub const MEMBERS_REMOVED: &[u8] = b"members_removed";
    /// The cluster version and the downgrade state.
    pub const CLUSTER: &[u8] = b"cluster";
    /// The member's own metadata. See [`super::meta`].
    pub const META: &[u8] = b"meta";

    /// All buckets that etcd requires, sorted by name.
    pub const ALL: [&[u8]; 10] = [
        ALARM,
        AUTH,
        AUTH_ROLES,
        AUTH_USERS,
        CLUSTER,
        KEY,
        LEASE,
        MEMBERS,
        MEMBERS_REMOVED,
        META,
    ];
}

/// The keys of bucket `meta`.
pub mod meta {
    /// The raft index of the last entry that was applied: `u64`, big-endian.
    pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
    /// The term of the last applied entry: `u64`, big-endian; since 3.5.
    pub const TERM: &[u8] = b"term";
    /// The raft membership as JSON; since 3.5.
    pub const CONF_STATE: &[u8] = b"confState";
    /// The schema version; since 3.6. Older versions do not start with this row.
    pub const STORAGE_VERSION: &[u8] = b"storageVersion";
    /// The revision of the last scheduled compaction, 17 bytes.
    pub const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
    /// The revision of the last completed compaction, 17 bytes.
    pub const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
}

/// The keys of bucket `auth`.
pub mod auth {
    /// One byte: 1 if authentication is enabled.
    pub const ENABLED: &[u8] = b"authEnabled";
    /// The number of changes to users and roles: `u64`, big-endian.
    pub const REVISION: &[u8] = b"authRevision";
}

/// The keys of bucket `cluster`.
pub mod cluster {
    /// The cluster version, such as `3.5.0`.
    pub const VERSION: &[u8] = b"clusterVersion";
    /// The state of a downgrade, as JSON; since 3.5.
    pub const DOWNGRADE: &[u8] = b"downgrade";
}

/// Returns the compaction revision in a `meta` row, or `None` for other rows. The current revision is never lower.
pub fn compaction_mark(key: &[u8], value: &[u8]) -> Option<Revision> {
    let is_mark = key == meta::SCHEDULED_COMPACTION || key == meta::FINISHED_COMPACTION;
    is_mark
        .then(|| RowKey::parse(value))
        .flatten()
        .map(RowKey::main)
}
