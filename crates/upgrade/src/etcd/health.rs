//! The definition of a healthy member, shared by upgrades, scaling, maintenance, the status and `doctor`.

use super::cluster::{Answered, ClusterState, MAX_RAFT_LAG, Status};
use super::member::MemberId;

/// Why a responding member is unhealthy, in descending order of severity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unhealthy {
    /// The member is not in the member list.
    NotListed,
    /// The member's status or the member list shows a learner.
    Learner,
    NoLeader,
    /// The readiness check fails.
    NotReady(String),
    /// The member serves clients but lags by this many raft entries. Only operations that stop a member consider this.
    Behind(u64),
}

impl Status {
    /// Whether the member reports that it serves clients, which implies a successful quorum read.
    pub fn serves(&self) -> bool {
        self.unhealthy().is_none()
    }

    fn unhealthy(&self) -> Option<Unhealthy> {
        if self.learner {
            Some(Unhealthy::Learner)
        } else if self.leader == MemberId::NONE {
            Some(Unhealthy::NoLeader)
        } else {
            self.ready.clone().err().map(Unhealthy::NotReady)
        }
    }
}

impl ClusterState {
    /// Returns why the member with this status is unhealthy. An unknown member list is ignored, so a caller that
    /// depends on the list must check it separately.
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

    /// Returns the number of committed entries that the member has not applied, if it exceeds [`MAX_RAFT_LAG`].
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
    fn most_severe_problem_is_reported() {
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
        status.leader = MemberId::NONE;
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
