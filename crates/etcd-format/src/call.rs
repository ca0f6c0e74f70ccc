//! The calls that observation, upgrades, scaling and maintenance make to one member.

use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Minor;
use serde::{Deserialize, Serialize};

/// One call to one member. This is an allow-list: anyone who can patch a member's Lease can make these calls, so
/// none of them takes a key or returns a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Call {
    /// `Maintenance.Status`, `/version`, `/readyz` and the quota.
    Status,
    /// The member list and the alarms, after a linearizable read.
    Membership,
    /// A linearizable read of the probe key. Only revisions are returned.
    ReadProbe,
    /// A write of the probe key.
    WriteProbe,
    /// `HashKV` at this revision, once the member has reached it. Revision 0 is the member's latest.
    Hash(i64),
    /// Whether authentication is enabled.
    Auth,
    /// Whether etcd's downgrade job is running in a cluster of this version.
    DowngradeJob(Minor),
    /// Starts etcd's downgrade job to this version, or cancels it.
    SetDowngradeJob(Option<Minor>),
    /// Transfers leadership to this member.
    MoveLeader(MemberId),
    /// Removes this member from the cluster.
    RemoveMember(MemberId),
    /// Compacts the history before this revision and waits until the space is free.
    Compact(i64),
    /// Defragments the member's database.
    Defragment,
    /// Disarms the NOSPACE alarm of this member.
    Disarm(MemberId),
    /// Disarms the CORRUPT alarm that names this member.
    DisarmCorrupt(MemberId),
    /// The member's compaction counters.
    Compactions,
    /// How many raft snapshots the member has saved since it started.
    RaftSnapshots,
    /// Commits [`RAFT_ENTRIES`] raft entries that create no revision.
    AppendEntries,
}

/// The number of entries that [`Call::AppendEntries`] commits.
pub const RAFT_ENTRIES: usize = 1000;

impl Call {
    /// Whether the call changes the member or its cluster.
    pub fn is_mutating(self) -> bool {
        match self {
            Self::Status
            | Self::Membership
            | Self::ReadProbe
            | Self::Hash(_)
            | Self::Auth
            | Self::DowngradeJob(_)
            | Self::Compactions
            | Self::RaftSnapshots => false,
            Self::WriteProbe
            | Self::SetDowngradeJob(_)
            | Self::MoveLeader(_)
            | Self::RemoveMember(_)
            | Self::Compact(_)
            | Self::Defragment
            | Self::Disarm(_)
            | Self::DisarmCorrupt(_)
            | Self::AppendEntries => true,
        }
    }

    /// The name of the call in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "Status",
            Self::Membership => "MemberList",
            Self::ReadProbe => "Range",
            Self::WriteProbe => "Txn",
            Self::Hash(_) => "HashKV",
            Self::Auth => "Authenticate",
            Self::DowngradeJob(_) => "Downgrade (validate)",
            Self::SetDowngradeJob(_) => "Downgrade",
            Self::MoveLeader(_) => "MoveLeader",
            Self::RemoveMember(_) => "MemberRemove",
            Self::Compact(_) => "Compact",
            Self::Defragment => "Defragment",
            Self::Disarm(_) | Self::DisarmCorrupt(_) | Self::AppendEntries => "Alarm",
            Self::Compactions | Self::RaftSnapshots => "GET /metrics",
        }
    }
}
