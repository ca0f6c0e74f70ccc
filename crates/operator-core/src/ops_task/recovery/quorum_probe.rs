//! Selects the members from which a recovery requests a linearizable read.
//!
//! Such a read proves a quorum. Without one, it blocks until its timeout, and the outage would grow by that much at every
//! step. A read is therefore skipped if the member's status shows that it cannot succeed. The admission also refuses a
//! recovery while any pod is ready, so a skipped read never is the only evidence of a quorum.

use std::time::Duration;

use druid_upgrade::etcd::cluster::{Answer, ClusterState};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::quorum::is_majority;

/// An election may be in progress, so this exceeds etcd's own timeout of 7 s.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(8);
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumProbe {
    /// The first observation of an attempt, which also gives a member time that was too slow to return its status.
    First,
    Repeated,
}

impl QuorumProbe {
    pub fn timeout(self) -> Duration {
        match self {
            Self::First => FIRST_READ_TIMEOUT,
            Self::Repeated => READ_TIMEOUT,
        }
    }

    /// `etcd` has the status of every member. A relayed read also shows whether the operator reaches the sidecar.
    pub fn includes(self, etcd: &ClusterState, member: &MemberName, is_relayed: bool) -> bool {
        let Some(status) = etcd.members.get(member).and_then(Answer::status) else {
            return self == Self::First || is_relayed;
        };

        let may_elect_leader = is_majority(etcd.answers().count(), etcd.members.len());
        status.leader != MemberId::NONE || may_elect_leader
    }
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::cluster::{Answered, Status};

    use super::super::model::member_status;
    use super::*;

    const LED: Option<MemberId> = Some(MemberId(1));
    const LEADERLESS: Option<MemberId> = Some(MemberId::NONE);
    const SILENT: Option<MemberId> = None;

    fn probed(probe: QuorumProbe, leaders: [Option<MemberId>; 3], is_relayed: bool) -> Vec<bool> {
        let answer = |leader| match leader {
            Some(leader) => Answer::Status(Status {
                leader,
                ..member_status(1)
            }),
            None => Answer::Silent(String::new()),
        };
        let names = ["a", "b", "c"].map(MemberName::from);
        let etcd = ClusterState {
            members: names.iter().cloned().zip(leaders.map(answer)).collect(),
            membership: Answered::Unknown(String::new()),
            alarms: Answered::Unknown(String::new()),
            has_new_pod: false,
        };

        let included = names
            .iter()
            .map(|name| probe.includes(&etcd, name, is_relayed));
        included.collect()
    }

    #[test]
    fn member_without_a_leader_is_read_only_if_an_election_can_succeed() {
        for probe in [QuorumProbe::First, QuorumProbe::Repeated] {
            assert!(!probed(probe, [LEADERLESS, SILENT, SILENT], false)[0]);
            assert!(probed(probe, [LEADERLESS, LEADERLESS, SILENT], false)[0]);
            assert!(probed(probe, [LED, SILENT, SILENT], false)[0]);
        }
    }

    #[test]
    fn silent_member_is_read_once_unless_it_is_relayed() {
        assert_eq!(probed(QuorumProbe::First, [SILENT; 3], false), [true; 3]);
        assert_eq!(
            probed(QuorumProbe::Repeated, [SILENT; 3], false),
            [false; 3]
        );
        assert_eq!(probed(QuorumProbe::Repeated, [SILENT; 3], true), [true; 3]);
    }
}
