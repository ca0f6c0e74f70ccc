//! Chooses the next member to defragment: one at a time, followers first, and only while all members are healthy.
//!
//! A member serves no requests during defragmentation, and a blocked leader blocks all writes. Leadership is therefore
//! transferred first, preferably to a member that is already defragmented. In contrast, etcd-backup-restore defragments
//! the active leader, restarts the round when one member fails, defragments a member once per URL, and runs even if
//! there is no space to reclaim.

use std::collections::BTreeSet;

use druid_upgrade::etcd::cluster::{self, AlarmKind, Answer, ClusterState};
use druid_upgrade::etcd::health::Unhealthy;
use druid_upgrade::etcd::links;
use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;

/// Reclaiming less than this does not justify a defragmentation.
const MIN_RECLAIMABLE_BYTES: u64 = 1 << 20;

/// The status that a member reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    pub id: MemberId,
    pub leads: bool,
    /// Whether the member votes, and has no broken link.
    pub can_lead: bool,
    /// The size of the database file, in bytes.
    pub size: u64,
    /// The number of bytes in use.
    pub in_use: u64,
}

/// One defragmentation round over all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    scope: DefragmentScope,
    done: BTreeSet<MemberId>,
}

/// Which members are defragmented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefragmentScope {
    /// Members that would reclaim at least 1 MiB and 5% of the file.
    Worthwhile,
    /// All members. After a compaction, the free space that a member reports is stale until its next write.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Transfer leadership, because the leader is the next member to defragment.
    TransferLeadership {
        from: MemberId,
        to: MemberId,
    },
    Defragment(MemberId),
    Finished,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DefragmentBlocker {
    /// The members' data is inconsistent.
    #[error("alarm CORRUPT is raised")]
    Corrupt,
    /// A member is unhealthy, its health is unknown, or an upgrade is in progress.
    #[error("{0}")]
    Because(String),
}

impl Answered {
    /// Returns the members that have responded, in name order.
    pub fn all(seen: &ClusterState) -> Vec<Self> {
        let broken_links = seen.broken_links();
        let is_connected = |name| !broken_links.iter().any(|link| link.has_end(name));

        seen.answers()
            .map(|(name, status)| Self {
                id: status.id,
                leads: status.leader == status.id,
                can_lead: !status.learner && is_connected(name),
                size: status.db_size,
                in_use: status.db_size_in_use,
            })
            .collect()
    }
}

/// Returns whether the sidecar of member `own` may perform the next step of a scheduled round.
///
/// Every sidecar runs the schedule, but only the leader's starts a round. A new leader may start its own round, so a
/// round ends when leadership is lost. The exception is the last step, which defragments `own` after it has transferred
/// leadership.
pub fn may_continue(own: MemberId, next: Next, members: &[Answered]) -> bool {
    let leads = members.iter().any(|it| it.id == own && it.leads);
    leads || matches!(next, Next::Finished) || next == Next::Defragment(own)
}

impl Round {
    pub fn new(scope: DefragmentScope) -> Self {
        Self {
            scope,
            done: BTreeSet::new(),
        }
    }

    /// Returns the next step. `members` must contain every member of the cluster.
    pub fn next(&self, members: &[Answered]) -> Next {
        let due = |member: &&Answered| {
            let wanted = self.scope == DefragmentScope::All || worthwhile(member);
            wanted && !self.done.contains(&member.id)
        };
        let next = members.iter().filter(due);
        let Some(member) = next.min_by_key(|it| (it.leads, it.id)) else {
            return Next::Finished;
        };
        let successors = members
            .iter()
            .filter(|it| it.can_lead && it.id != member.id);
        match successors.min_by_key(|it| (!self.done.contains(&it.id), it.id)) {
            Some(successor) if member.leads => Next::TransferLeadership {
                from: member.id,
                to: successor.id,
            },
            Some(_) | None => Next::Defragment(member.id),
        }
    }

    /// Records that a member has been defragmented.
    pub fn done(&mut self, id: MemberId) {
        self.done.insert(id);
    }
}

/// Checks that all members are healthy. A NOSPACE alarm does not block, because defragmentation is its remedy.
///
/// # Errors
/// Returns the first blocker.
pub fn require_healthy(seen: &ClusterState) -> Result<(), DefragmentBlocker> {
    if seen.has_alarm(AlarmKind::Corrupt) {
        return Err(DefragmentBlocker::Corrupt);
    }
    let blocked = |why: String| Err(DefragmentBlocker::Because(why));
    if seen.members.is_empty() {
        return blocked("no member was queried".to_owned());
    }
    if let cluster::Answered::Unknown(why) = &seen.alarms {
        return blocked(format!("cannot list alarms: {why}"));
    }
    let Some(leader) = seen.leader().and_then(|name| seen.members[name].status()) else {
        return blocked("there is no leader that a majority agrees on".to_owned());
    };
    for (name, answer) in &seen.members {
        let status = match answer {
            Answer::Silent(why) => return blocked(format!("{name}: {why}")),
            Answer::Status(status) => status,
        };
        return blocked(match seen.unhealthy(status) {
            None if status.leader == leader.id => continue,
            None | Some(Unhealthy::NoLeader) => format!("{name} does not know the leader"),
            Some(Unhealthy::NotListed) => format!("{name} is not in the member list"),
            Some(Unhealthy::Learner) => format!("{name} is a learner"),
            Some(Unhealthy::NotReady(why)) => format!("{name}: {why}"),
            Some(Unhealthy::Behind(entries)) => format!("{name} is {entries} raft entries behind"),
        });
    }
    Ok(())
}

/// Checks that no link between two members is down or may still come up, because a round transfers leadership.
///
/// Under NOSPACE, the round is a repair and no write succeeds anyway. It then continues, and defragments the leader
/// without a transfer if no other member can lead.
///
/// # Errors
/// Names the broken links.
pub fn require_links(seen: &ClusterState) -> Result<(), DefragmentBlocker> {
    match links::describe(&seen.blocking_links()) {
        Some(links) if !seen.has_alarm(AlarmKind::NoSpace) => {
            Err(DefragmentBlocker::Because(links))
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that no upgrade is in progress. Restarted members may be sent a raft snapshot, and receiving one during
/// defragmentation can corrupt the database (etcd 3.4 before 3.4.38, 3.5 before 3.5.23).
///
/// # Errors
/// Fails if the members run different versions.
pub fn require_same_version(seen: &ClusterState) -> Result<(), DefragmentBlocker> {
    let versions: BTreeSet<_> = seen.answers().map(|(_, status)| status.version).collect();
    if versions.len() < 2 {
        return Ok(());
    }
    let versions: Vec<_> = versions.iter().map(ToString::to_string).collect();
    let versions = versions.join(" and ");
    Err(DefragmentBlocker::Because(format!(
        "members run {versions}; waiting for the upgrade to finish"
    )))
}

fn worthwhile(member: &Answered) -> bool {
    let free = member.size.saturating_sub(member.in_use);
    free >= MIN_RECLAIMABLE_BYTES && free >= member.size / 20
}

#[cfg(test)]
mod tests {
    use druid_upgrade::examples::{Changed as _, NEW, seen};

    use super::*;

    fn member(id: u64, leads: bool, free: u64) -> Answered {
        Answered {
            id: MemberId(id),
            leads,
            can_lead: true,
            size: (10 << 20) + free,
            in_use: 10 << 20,
        }
    }

    #[test]
    fn leader_is_defragmented_last_after_leadership_transfer() {
        let free = 5 << 20;
        let mut members = [
            member(1, true, free),
            member(3, false, free),
            member(2, false, free),
        ];
        let mut round = Round::new(DefragmentScope::Worthwhile);
        let mut order = Vec::new();
        loop {
            match round.next(&members) {
                Next::Defragment(id) => {
                    order.push(id.0);
                    round.done(id);
                }
                Next::TransferLeadership { from, to } => {
                    assert_eq!((from.0, to.0, order.len()), (1, 2, 2));
                    for it in &mut members {
                        it.leads = it.id == to;
                    }
                }
                Next::Finished => break,
            }
        }
        assert_eq!(order, [2, 3, 1]);
    }

    #[test]
    fn broken_link_postpones_a_round_unless_the_database_is_full() {
        let mut cluster = seen(NEW);
        cluster.cut(2, 3);
        let blocker = require_links(&cluster.etcd).unwrap_err();
        assert_eq!(blocker.to_string(), "m2 and m3 cannot reach each other");

        cluster.alarm(AlarmKind::NoSpace);
        assert_eq!(require_links(&cluster.etcd), Ok(()));

        let mut round = Round::new(DefragmentScope::All);
        round.done(MemberId(2));
        round.done(MemberId(3));
        let next = round.next(&Answered::all(&cluster.etcd));
        assert_eq!(next, Next::Defragment(MemberId(1)));
    }

    #[test]
    fn sole_voter_is_defragmented_without_leadership_transfer() {
        let free = 5 << 20;
        let round = Round::new(DefragmentScope::Worthwhile);
        let alone = [member(1, true, free)];
        assert_eq!(round.next(&alone), Next::Defragment(MemberId(1)));
        let learner = Answered {
            can_lead: false,
            ..member(2, false, 0)
        };
        let beside_a_learner = [member(1, true, free), learner];
        assert_eq!(round.next(&beside_a_learner), Next::Defragment(MemberId(1)));
    }

    #[test]
    fn after_losing_leadership_only_the_own_member_is_defragmented() {
        let free = 5 << 20;
        let ours = [member(1, true, free), member(2, false, free)];
        let lost = [member(1, false, free), member(2, true, free)];
        let (own, other) = (MemberId(1), MemberId(2));
        let hand_over = Next::TransferLeadership {
            from: other,
            to: own,
        };
        assert!(may_continue(own, Next::Defragment(other), &ours));
        assert!(!may_continue(own, Next::Defragment(other), &lost));
        assert!(!may_continue(own, hand_over, &lost));
        assert!(may_continue(own, Next::Defragment(own), &lost));
        assert!(may_continue(own, Next::Finished, &lost));
        assert!(!may_continue(own, Next::Defragment(other), &[]));
    }

    #[test]
    fn leadership_moves_to_a_defragmented_member() {
        let free = 5 << 20;
        let mut round = Round::new(DefragmentScope::Worthwhile);
        round.done(MemberId(3));
        let members = [
            member(1, true, free),
            member(2, false, 0),
            member(3, false, 0),
        ];
        let (from, to) = (MemberId(1), MemberId(3));
        assert_eq!(round.next(&members), Next::TransferLeadership { from, to });
    }

    #[test]
    fn new_leader_is_defragmented_last() {
        let free = 5 << 20;
        let mut round = Round::new(DefragmentScope::Worthwhile);
        round.done(MemberId(1));
        let members = [
            member(1, false, free),
            member(2, true, free),
            member(3, false, free),
        ];
        assert_eq!(round.next(&members), Next::Defragment(MemberId(3)));
    }

    #[test]
    fn member_without_free_space_is_skipped_unless_scope_is_all() {
        let round = Round::new(DefragmentScope::Worthwhile);
        let little = [member(1, true, MIN_RECLAIMABLE_BYTES - 1)];
        assert_eq!(round.next(&little), Next::Finished);
        let large = Answered {
            id: MemberId(1),
            leads: false,
            can_lead: true,
            size: 1 << 30,
            in_use: (1 << 30) - (40 << 20),
        };
        assert_eq!(round.next(&[large]), Next::Finished);
        assert_eq!(round.next(&[]), Next::Finished);
        let all = Round::new(DefragmentScope::All);
        assert_eq!(all.next(&little), Next::Defragment(MemberId(1)));
        assert_eq!(all.next(&[]), Next::Finished);
    }
}
