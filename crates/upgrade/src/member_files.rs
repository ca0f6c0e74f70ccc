//! Finds defects in data directories that etcd 3.5 tolerates and 3.6 does not, and plans their repair.
//!
//! Membership is stored in three places that can diverge unnoticed: the member list, each member's database, and the
//! raft configuration. 3.6 also does not start on data of the v2 API.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::refusal::Refusal;
use super::wal_replay::reaches_3_7;
use crate::etcd::cluster::{Answer, Answered, ClusterState, Listed};
use crate::etcd::member::{MemberId, MemberName};
use crate::etcd::member_files::{ConfState, MemberFiles};
use crate::etcd::version::{Minor, Version};

/// The first minor version that stores the raft configuration in its database. In the database of an earlier version,
/// that entry may be a stale remnant of a rollback.
const KEEPS_CONF_STATE: Minor = Minor::new(3, 5);
/// The first minor version without a v2 store.
const WITHOUT_V2: Minor = Minor::new(3, 6);

/// Whether the preflight for this version step must read the members' data directories.
pub fn are_required(from: Version, to: Version) -> bool {
    reaches_3_6(from, to) || reaches_3_7(from, to)
}

pub(super) fn reaches_3_6(from: Version, to: Version) -> bool {
    from.minor < WITHOUT_V2 && WITHOUT_V2 <= to.minor
}

/// Returns a warning that names the members whose data directories were not read.
pub fn unchecked_warning(
    to: Version,
    etcd: &ClusterState,
    files: &BTreeMap<MemberName, Answered<MemberFiles>>,
) -> Option<String> {
    let names = etcd.members.keys().filter(|it| !files.contains_key(it));
    let names: Vec<_> = names.map(MemberName::to_string).collect();
    let blockers = if to.minor > WITHOUT_V2 {
        "v2 entries in the WAL block etcd 3.7"
    } else {
        "removed members and v2 data block etcd 3.6"
    };
    (!names.is_empty()).then(|| {
        format!(
            "{blockers}, and were not checked on {}: run the preflight with --data-dir on the host of each member",
            names.join(", ")
        )
    })
}

/// Returns the defects in the data directories that were read.
pub(super) fn find_defects(
    etcd: &ClusterState,
    files: &BTreeMap<MemberName, Answered<MemberFiles>>,
) -> BTreeSet<Refusal> {
    let mut defects = BTreeSet::new();
    for (member, files) in files {
        let Answered::Known(files) = files else {
            continue;
        };
        if files.v2_in_snapshot || files.v2_in_log {
            defects.insert(Refusal::V2Data {
                member: member.clone(),
                in_log: files.v2_in_log,
            });
        }
        let Answered::Known(listed) = &etcd.membership else {
            continue;
        };
        let live = ConfState::of(listed.iter().map(|it| (it.id, !it.learner)));
        defects.extend(database_defects(member, &files.database, &live));
        let marked = files.removed.iter().flat_map(|it| it & &live.members());
        defects.extend(marked.map(|id| Refusal::MemberMarkedRemoved {
            member: member.clone(),
            id,
        }));
        let status = etcd.members.get(member).and_then(Answer::status);
        let is_stored = status.is_some_and(|it| it.version.minor >= KEEPS_CONF_STATE);
        if let Some(raft) = files.raft.as_ref().filter(|it| is_stored && **it != live) {
            defects.extend(raft_defects(member, raft, listed));
        }
    }
    defects
}

fn database_defects(member: &MemberName, database: &ConfState, live: &ConfState) -> Vec<Refusal> {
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

/// Explains a raft configuration that differs from the member list.
fn raft_defects(member: &MemberName, raft: &ConfState, listed: &[Listed]) -> Vec<Refusal> {
    let lost = listed
        .iter()
        .filter(|it| !it.learner && raft.learners.contains(&it.id));
    let mut defects: Vec<_> = lost
        .map(|it| Refusal::LearnerFlagLost {
            member: it.name.clone(),
            id: it.id,
        })
        .collect();
    if defects.is_empty() {
        defects.push(Refusal::RaftMembersDiffer {
            member: member.clone(),
        });
    }
    defects
}

/// A fix for a refusal that druid applies on request. No repair changes a key or disrupts a voting member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repair {
    /// Commits no-op entries until every member has saved a raft snapshot. Earlier WAL entries are never replayed.
    RaftSnapshot,
    /// Removes a learner that cannot be promoted, so that it can rejoin.
    RemoveLearner { member: MemberName, id: MemberId },
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RaftSnapshot => f.write_str(
                "force a raft snapshot on every member, with requests that change no key; no member is restarted",
            ),
            Self::RemoveLearner { member, .. } => write!(
                f,
                "remove the non-voting member {member}; druid's sidecar rejoins it, and in other clusters you \
                 must add it again with an empty data directory"
            ),
        }
    }
}

/// Returns the repairs in execution order, or none if the cluster has any other blocker. At most one member is removed.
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
