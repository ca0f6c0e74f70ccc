//! What a member's data directory says and its API does not.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::member::MemberId;

/// What etcd 3.6 or 3.7 would find if it were started on a member's data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFiles {
    /// Whose they are.
    pub member: MemberId,
    /// The members in the database. 3.6 goes by these; 3.5 goes by its v2 store.
    pub database: ConfState,
    /// The members as raft counts them. 3.4 does not always write that down.
    pub raft: Option<ConfState>,
    /// Whether the newest raft snapshot has keys or users of the v2 API.
    pub v2_in_snapshot: bool,
    /// Whether the log after that snapshot has requests of the v2 API.
    pub v2_in_log: bool,
    /// The members in the bucket `members_removed`. Older sidecars do not report them.
    #[serde(default)]
    pub removed: BTreeSet<MemberId>,
    /// Whether the log after that snapshot has any entry in the v2 encoding, including those that 3.4 and 3.5 write
    /// themselves. `None` if an older sidecar answered.
    #[serde(default)]
    pub v2_entries: Option<bool>,
}

/// Who is a member, and who of these votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfState {
    /// Those that vote.
    pub voters: BTreeSet<MemberId>,
    /// Those that do not.
    pub learners: BTreeSet<MemberId>,
}

impl ConfState {
    /// From members, each with whether it votes.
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

    /// Voters and learners.
    pub fn members(&self) -> BTreeSet<MemberId> {
        &self.voters | &self.learners
    }
}
