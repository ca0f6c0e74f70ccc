//! What 3.5 lives with and 3.6 does not. Members are kept in three places, which can differ unnoticed: in the
//! member list, in each database and in raft. And 3.6 stops at whatever is left of the v2 API.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::refusal::Refusal;
use super::wal_replay::reaches_3_7;
use crate::etcd::cluster::{Answer, Answered, ClusterState, Listed};
use crate::etcd::member::{MemberId, MemberName};
use crate::etcd::member_files::{ConfState, MemberFiles};
use crate::etcd::version::{Minor, Version};

/// The first series that has raft's members in its database. What an earlier one has there may be left from a
/// later one.
const KEEPS_CONF_STATE: Minor = Minor::new(3, 5);
/// The first series without a v2 store.
const WITHOUT_V2: Minor = Minor::new(3, 6);

/// Whether the members' data directories have to be read before this step.
pub fn matter(from: Version, to: Version) -> bool {
    reaches_3_6(from, to) || reaches_3_7(from, to)
}

pub(super) fn reaches_3_6(from: Version, to: Version) -> bool {
    from.minor < WITHOUT_V2 && WITHOUT_V2 <= to.minor
}

/// The warning for members whose data directories were not read.
pub fn unseen(
    to: Version,
    etcd: &ClusterState,
    files: &BTreeMap<MemberName, Answered<MemberFiles>>,
) -> Option<String> {
    let names = etcd.members.keys().filter(|it| !files.contains_key(it));
    let names: Vec<_> = names.map(MemberName::to_string).collect();
    let blockers = if to.minor > WITHOUT_V2 {
        "v2 entries in the write-ahead log stop etcd 3.7"
    } else {
        "removed members and data of the v2 API stop etcd 3.6"
    };
    (!names.is_empty()).then(|| {
        format!(
            "{blockers}, and were not looked for in {}: run the preflight on the host of each member, with --data-dir",
            names.join(", ")
        )
    })
}

/// What is wrong with those that were read.
pub(super) fn judge(
    etcd: &ClusterState,
    files: &BTreeMap<MemberName, Answered<MemberFiles>>,
) -> BTreeSet<Refusal> {
    let mut found = BTreeSet::new();
    for (member, files) in files {
        let Answered::Known(files) = files else {
            continue;
        };
        if files.v2_in_snapshot || files.v2_in_log {
            found.insert(Refusal::V2Data {
                member: member.clone(),
                in_log: files.v2_in_log,
            });
        }
        let Answered::Known(listed) = &etcd.membership else {
            continue;
        };
        let live = ConfState::of(listed.iter().map(|it| (it.id, !it.learner)));
        found.extend(of_database(member, &files.database, &live));
        let marked = (&files.removed & &live.members()).into_iter();
        found.extend(marked.map(|id| Refusal::MemberMarkedRemoved {
            member: member.clone(),
            id,
        }));
        let status = etcd.members.get(member).and_then(Answer::status);
        let kept = status.is_some_and(|it| it.version.minor >= KEEPS_CONF_STATE);
        if let Some(raft) = files.raft.as_ref().filter(|it| kept && **it != live) {
            found.extend(of_raft(member, raft, listed));
        }
    }
    found
}

fn of_database(member: &MemberName, database: &ConfState, live: &ConfState) -> Vec<Refusal> {
    let zombies = &database.members() - &live.members();
    let zombies = zombies.into_iter().map(|id| Refusal::ZombieMember {
        member: member.clone(),
        id,
    });
    let voters = &live.voters - &database.voters;
    let lost = voters.into_iter().map(|id| Refusal::PromotionLost {
        member: member.clone(),
        id,
    });
    zombies.chain(lost).collect()
}

/// Of a raft that counts otherwise than the member list.
fn of_raft(member: &MemberName, raft: &ConfState, listed: &[Listed]) -> Vec<Refusal> {
    let lost = listed
        .iter()
        .filter(|it| !it.learner && raft.learners.contains(&it.id));
    let mut found: Vec<_> = lost
        .map(|it| Refusal::LearnerFlagLost {
            member: it.name.clone(),
            id: it.id,
        })
        .collect();
    if found.is_empty() {
        found.push(Refusal::RaftMembersDiffer {
            member: member.clone(),
        });
    }
    found
}

/// What druid does about a refusal when it is asked to. None of it changes a key, or disturbs a member that votes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repair {
    /// Entries that change nothing go through raft until every member has saved a snapshot: what is before it in
    /// the log is never read again.
    RaftSnapshot,
    /// A member that can never vote is removed, so that it can join anew.
    RemoveLearner {
        /// Its name.
        member: MemberName,
        /// Its number.
        id: MemberId,
    },
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RaftSnapshot => f.write_str(
                "force a raft snapshot on every member, with requests that change no key; no member is restarted",
            ),
            Self::RemoveLearner { member, .. } => write!(
                f,
                "remove {member}, which has no vote; druid's sidecar lets it join again, elsewhere add it with \
                 an empty data directory"
            ),
        }
    }
}

/// What can be repaired, in order: nothing while anything else is wrong with the cluster, and one member at most.
pub fn repairs(refusals: &[Refusal]) -> Vec<Repair> {
    let (mut snapshot, mut removal) = (None, None);
    for refusal in refusals {
        if let Refusal::V2Data { in_log, .. } = refusal {
            snapshot = snapshot.or(in_log.then_some(Repair::RaftSnapshot));
        } else if let Refusal::RaftSnapshotRequired { .. } = refusal {
            snapshot = Some(Repair::RaftSnapshot);
        } else if let Refusal::LearnerFlagLost { member, id } = refusal {
            removal = Some(Repair::RemoveLearner {
                member: member.clone(),
                id: *id,
            });
        } else {
            return Vec::new();
        }
    }
    snapshot.into_iter().chain(removal).collect()
}
