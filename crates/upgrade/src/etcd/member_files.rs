//! The facts in a member's data directory that etcd's API does not expose.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::member::MemberId;

/// What etcd 3.6 or 3.7 would find if it were started on a member's data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFiles {
    /// The owner of the data directory.
    pub member: MemberId,
    /// The membership in the database, which 3.6 uses. 3.5 uses its v2 store.
    pub database: ConfState,
    /// The raft configuration. 3.4 does not always persist it.
    pub raft: Option<ConfState>,
    /// Whether the newest raft snapshot has keys or users of the v2 API.
    pub v2_in_snapshot: bool,
    /// Whether the WAL after that snapshot has requests of the v2 API.
    pub v2_in_log: bool,
    /// The members in the bucket `members_removed`. `None` if an older sidecar responded.
    #[serde(default)]
    pub removed: Option<BTreeSet<MemberId>>,
    /// Whether the WAL after that snapshot has any entry in the v2 encoding, including those that 3.4 and 3.5 write
    /// themselves. `None` if an older sidecar responded.
    #[serde(default)]
    pub v2_entries: Option<bool>,
}

/// The voters and learners of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfState {
    pub voters: BTreeSet<MemberId>,
    pub learners: BTreeSet<MemberId>,
}

impl ConfState {
    /// Builds the state from pairs of a member ID and whether that member votes.
    pub fn of(members: impl IntoIterator<Item = (MemberId, bool)>) -> Self {
        let mut state = Self::default();
        for (id, votes) in members {
            if votes {
                state.voters.insert(id);
            } else {
                state.learners.insert(id);
            }
        }
        state
    }

    /// Returns all voters and learners.
    pub fn members(&self) -> BTreeSet<MemberId> {
        &self.voters | &self.learners
    }
}
