//! How a member stops without failing its clients' requests. `druid start-etcd` runs these steps on SIGTERM, so they
//! are the same for an in-place restart, a deleted pod and an eviction, unless the member is [fenced](crate::fence):
//!
//! 1. `/readyz` fails while etcd keeps serving, until the pod has left the client Service.
//! 2. A leader transfers leadership to its [`successor`].
//! 3. etcd gets SIGTERM. It asks its clients to reconnect, and finishes the requests in flight.
//!
//! Readiness needs neither the operator nor an RBAC permission, and leaves no state behind that could keep a healthy
//! member out of the Service.

use std::cmp::Reverse;
use std::time::Duration;

use druid_upgrade::etcd::links::{LinkEnd, LinkState};
use druid_upgrade::etcd::member::MemberId;

/// The interval of kubelet's readiness probe.
pub const PROBE_PERIOD_SECONDS: u8 = 1;

/// The consecutive failed probes after which kubelet marks the pod as not ready.
pub const PROBE_FAILURE_THRESHOLD: u8 = 2;

/// The time from kubelet's status update until every node routes around the pod. kube-proxy alone can take a second,
/// its default `minSyncPeriod`. No API shows when all nodes are done.
pub const PROPAGATION_SECONDS: u8 = 2;

/// How long a member can get new connections through the client Service after `/readyz` has begun to fail.
pub const SERVICE_REMOVAL_TIME: Duration = Duration::from_secs(
    (PROBE_PERIOD_SECONDS * PROBE_FAILURE_THRESHOLD + PROPAGATION_SECONDS) as u64,
);

/// The limit for finding a successor and transferring leadership to it.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The status that another member has reported to a leader that is stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub links: LinkEnd,
    /// The leader, according to this member.
    pub leader: MemberId,
    pub is_learner: bool,
    pub applied_index: u64,
}

/// Selects the next leader. Raft drops all writes until the successor has caught up, or for an election timeout if it
/// is unreachable. The successor is therefore the most advanced voting member that follows `leader`.
///
/// A successor would cut off every voter that it cannot reach, so its links count before its progress.
pub fn successor(leader: MemberId, candidates: &[Candidate]) -> Option<MemberId> {
    let voters = candidates
        .iter()
        .filter(|member| member.links.id != leader && !member.is_learner);
    let worst_link = |member: &Candidate| {
        let others = voters
            .clone()
            .filter(|other| other.links.id != member.links.id);
        let links = others.map(|other| member.links.link_to(&other.links));
        links.max().unwrap_or(LinkState::Up)
    };

    voters
        .clone()
        .filter(|member| member.leader == leader && worst_link(member) != LinkState::Down)
        .max_by_key(|member| (Reverse(worst_link(member)), member.applied_index))
        .map(|member| member.links.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::tests::end;

    const LEADER: MemberId = MemberId(1);

    fn follower(id: u64, applied_index: u64) -> Candidate {
        Candidate {
            links: end(id, &[1, 2, 3, 4]),
            leader: LEADER,
            is_learner: false,
            applied_index,
        }
    }

    #[test]
    fn the_most_advanced_follower_succeeds_the_leader() {
        let candidates = [follower(2, 7), follower(3, 9), follower(4, 8)];
        assert_eq!(successor(LEADER, &candidates), Some(MemberId(3)));
    }

    #[test]
    fn follower_that_cannot_reach_another_is_no_successor() {
        let cut_off = |id| Candidate {
            links: end(id, &[1, 4]),
            ..follower(id, 9)
        };
        let candidates = [cut_off(2), cut_off(3), follower(4, 7)];
        assert_eq!(successor(LEADER, &candidates), Some(MemberId(4)));
        assert_eq!(successor(LEADER, &candidates[..2]), None);
    }

    #[test]
    fn the_leader_a_learner_and_a_partitioned_member_are_no_successors() {
        let learner = Candidate {
            is_learner: true,
            ..follower(2, 9)
        };
        let partitioned = Candidate {
            leader: MemberId::NONE,
            ..follower(3, 9)
        };
        assert_eq!(
            successor(LEADER, &[follower(1, 9), learner, partitioned]),
            None
        );
    }
}
