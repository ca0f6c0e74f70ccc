//! The order in which a restore task stops the members, so that a member with intact data has every acknowledged write.
//!
//! The seed backs up the last writes, and a member whose data fails the validation is the seed only as a last resort. A corrupt
//! majority can acknowledge writes without the intact members, so the members of such a cluster stop in two steps:
//!
//! 1. Corrupt members stop until the running ones are a minority. The cluster keeps its quorum, but every further write
//!    now needs an intact member.
//! 2. An intact member serves a linearizable read, which proves that it has all earlier writes. The other members stop.
//!
//! In any other cluster, all members stop at once.

use std::collections::BTreeSet;

use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::{is_majority, quorum};

use super::{MemberResources, RecoveryCluster};

/// Which of the members without a hold may stop.
#[derive(Debug)]
pub(super) enum NextStop<'a> {
    All,
    Only(BTreeSet<&'a MemberName>),
    /// None, until the members on hold have stopped and an intact member serves.
    AfterCatchUp,
}

pub(super) fn next_stop<'a>(cluster: &RecoveryCluster<'a>) -> NextStop<'a> {
    let (mut corrupt, mut intact) = (Vec::new(), Vec::new());
    for (name, member) in cluster.resources {
        match member.instruction_of(cluster.task) {
            Some(_) => {}
            None if member.is_corrupt => corrupt.push(name),
            None => intact.push(name),
        }
    }

    let members = cluster.resources.len();
    let without_hold = corrupt.len() + intact.len();
    if corrupt.is_empty() || intact.is_empty() || !is_majority(without_hold, members) {
        return NextStop::All;
    }

    let serves = |name: &&MemberName| cluster.serving.contains_key(*name);
    if is_majority(corrupt.len(), members) {
        // Without a quorum, no intact member can catch up. After the first hold, the cause may be an election.
        if cluster.serving.is_empty() && without_hold == members {
            return NextStop::All;
        }

        // A member that does not serve goes first, because the quorum does not depend on it.
        corrupt.sort_by_key(serves);
        let surplus = corrupt.len() - (quorum(members) - 1);
        return NextStop::Only(corrupt.into_iter().take(surplus).collect());
    }

    // The operator reads the pods before it queries the members, so this read has followed the end of the stopped pods.
    let mut resources = cluster.resources.values();
    let is_any_running = resources.any(|member| may_run_despite_hold(member, cluster.task));
    let has_caught_up = !is_any_running && intact.iter().any(serves);
    if without_hold == members || has_caught_up {
        NextStop::All
    } else {
        NextStop::AfterCatchUp
    }
}

fn may_run_despite_hold(member: &MemberResources, task: &str) -> bool {
    member.is_stopping(task) || member.may_have_missed_hold(task)
}
