//! The blockers of a member replacement.

use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Minor;
use thiserror::Error;

/// Why a replacement cannot continue. `Display` includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReplacementBlocker {
    #[error("{name:?} is not a member of this Etcd; specify one of {}", pods.join(", "))]
    NoSuchMember { name: String, pods: Vec<String> },
    #[error(
        "{0} is the only member, so no other member has its data; scale out first, or run kubectl druid restore"
    )]
    OnlyMember(MemberName),
    #[error(
        "{0} got a new PVC after this task was created; to replace the member again, create a new task"
    )]
    AlreadyReplaced(MemberName),
    #[error(
        "no other member returns the member list ({0}); if the cluster has permanently lost its quorum, run kubectl \
         druid recover"
    )]
    MembersUnknown(String),
    #[error(
        "quorum requires {needed} other voting members, but only {serving} of them serve{}; start the other members \
         first",
        down.iter().flat_map(|it| ["; ", it]).collect::<String>()
    )]
    NoQuorum {
        serving: usize,
        needed: usize,
        /// Each member that does not serve, with the reason.
        down: Vec<String>,
    },
    #[error(
        "{0} is not serving, and removing a running member would reduce redundancy further; wait for {0}, or replace \
         it first"
    )]
    PeerDown(MemberName),
    #[error(
        "{0} of another Etcd has joined this cluster, so only a dead member can be replaced; finish or reverse the move first"
    )]
    Moving(MemberName),
    #[error(
        "this is the last member on etcd {0}: without it the cluster version rises, and a rollback needs etcd's \
         downgrade job; to accept that, unset spec.upgrade.holdLast and paused, then create a new task"
    )]
    LastOnVersion(Minor),
    #[error("cannot compare the members' data ({0}); check the etcd logs")]
    NotComparable(String),
    #[error(
        "no quorum of the other members has identical data, so this member may hold the correct copy; find the \
         diverged member with kubectl druid doctor, and replace that member instead"
    )]
    NoAgreement,
    #[error(
        "the new member's data differs from that of the other members; check its disk, and replace it again"
    )]
    NewMemberDiffers,
    #[error(
        "timed out waiting for {0}; a removed member joins automatically once its pod runs, and a new task continues \
         the replacement"
    )]
    TimedOut(String),
}

impl ReplacementBlocker {
    /// Returns whether an election or a restart can cause this blocker, so that it may clear within seconds.
    pub fn may_clear(&self) -> bool {
        match self {
            Self::MembersUnknown(_)
            | Self::NoQuorum { .. }
            | Self::PeerDown(_)
            | Self::NotComparable(_) => true,
            Self::NoSuchMember { .. }
            | Self::OnlyMember(_)
            | Self::AlreadyReplaced(_)
            | Self::Moving(_)
            | Self::LastOnVersion(_)
            | Self::NoAgreement
            | Self::NewMemberDiffers
            | Self::TimedOut(_) => false,
        }
    }
}
