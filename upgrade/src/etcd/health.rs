//! Whether a member is healthy: the one answer that upgrades, scaling, maintenance, the status and the doctor go by.

use super::cluster::{Answered, ClusterState, MAX_RAFT_LAG, Status};
use super::member::MemberId;

/// Why a member that answers is not healthy, the gravest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unhealthy {
    /// The member list does not have it.
    NotListed,
    /// It does not vote, by its own word or by the list.
    Learner,
    /// It knows of no leader.
    NoLeader,
    /// It says why it cannot serve.
    NotReady(String),
    /// It serves, so many raft entries behind. Only what takes a member away minds that.
    Behind(u64),
}

impl Status {
    /// Whether the member says that it serves clients. One that does has read from a quorum.
    pub fn serves(&self) -> bool {
        self.unhealthy().is_none()
    }

    fn unhealthy(&self) -> Option<Unhealthy> {
        if self.learner {
            Some(Unhealthy::Learner)
        } else if self.leader == MemberId::NOBODY {
            Some(Unhealthy::NoLeader)
        } else {
            self.ready.clone().err().map(Unhealthy::NotReady)
        }
    }
}

impl ClusterState {
    /// Why the member that gave this status is not healthy. A member list that is not known counts against nobody:
    /// whoever needs it asks for it.
    pub fn unhealthy(&self, status: &Status) -> Option<Unhealthy> {
        if let Answered::Known(list) = &self.membership {
            match list.iter().find(|listed| listed.id == status.id) {
                None => return Some(Unhealthy::NotListed),
                Some(listed) if listed.learner => return Some(Unhealthy::Learner),
                Some(_) => {}
            }
        }
        status
            .unhealthy()
            .or_else(|| self.lag(status).map(Unhealthy::Behind))
    }

    /// How many committed entries it has not applied, if that is more than a healthy member may.
    pub fn lag(&self, status: &Status) -> Option<u64> {
        let behind = self.committed().saturating_sub(status.raft_applied_index);
        (behind > MAX_RAFT_LAG).then_some(behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::version::Version;
    use crate::examples::{name, seen};

    #[test]
    fn each_fault_hides_those_that_are_less_grave() {
        let mut cluster = seen(Version::new(3, 5, 27)).etcd;
        let mut status = cluster.members[&name(2)].status().unwrap().clone();
        status.raft_applied_index -= MAX_RAFT_LAG;
        assert_eq!(cluster.unhealthy(&status), None);
        status.raft_applied_index -= 1;
        let behind = Unhealthy::Behind(MAX_RAFT_LAG + 1);
        assert_eq!(cluster.unhealthy(&status), Some(behind));
        assert!(status.serves());
        status.ready = Err("503".to_owned());
        let not_ready = Unhealthy::NotReady("503".to_owned());
        assert_eq!(cluster.unhealthy(&status), Some(not_ready));
        assert!(!status.serves());
        status.leader = MemberId::NOBODY;
        assert_eq!(cluster.unhealthy(&status), Some(Unhealthy::NoLeader));
        if let Answered::Known(list) = &mut cluster.membership {
            list[1].learner = true;
        }
        assert_eq!(cluster.unhealthy(&status), Some(Unhealthy::Learner));
        status.id = MemberId(9);
        assert_eq!(cluster.unhealthy(&status), Some(Unhealthy::NotListed));
        cluster.membership = Answered::Unknown("no quorum".to_owned());
        assert_eq!(cluster.unhealthy(&status), Some(Unhealthy::NoLeader));
        status.learner = true;
        assert_eq!(cluster.unhealthy(&status), Some(Unhealthy::Learner));
    }
}
