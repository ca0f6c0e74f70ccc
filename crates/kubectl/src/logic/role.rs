//! The raft role of a member, as every table of the plugin shows it.

use druid_api::EtcdMember;
use serde::Serialize;
use strum::IntoStaticStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, IntoStaticStr)]
#[serde(rename_all = "camelCase")]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    Leader,
    Voter,
    Learner,
}

impl Role {
    /// Returns the role in an entry of `status.members`, which reports a learner only as a reason.
    pub(crate) fn from_status(member: &EtcdMember) -> Option<Self> {
        if member.reason == "Learner" {
            return Some(Self::Learner);
        }

        let is_leader = member.role.as_deref()? == "Leader";
        Some(if is_leader { Self::Leader } else { Self::Voter })
    }

    pub(crate) fn word(self) -> &'static str {
        self.into()
    }
}
