//! The order in which a restore task stops the members, so that a member with intact data has every acknowledged write.
//!
//! The seed backs up the last writes, and a member whose data fails the validation is the seed only as a last resort. A corrupt
//! majority can acknowledge writes without the intact members, so the members of such a cluster stop in two steps:
//!
//! 1. Corrupt members stop until the running ones are a minority. The cluster keeps its quorum, but every further write
//!    now needs an intact member.
//! 2. An intact member serves a linearizable read, which proves that it has all earlier writes. The other members stop.
//!
//! A member that does not catch up in time must not block the repair, so the others then stop too, and the task's result names
//! the possible loss. In any other cluster, all members stop at once.

use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::{is_majority, quorum};

use super::{MemberResources, RecoveryCluster};

/// Returns the members that must keep running for now. `is_overdue` is whether the timeout of the current step has expired.
pub(super) fn members_to_keep<'a>(
    cluster: &RecoveryCluster<'a>,
    is_overdue: bool,
) -> Vec<&'a MemberName> {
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
        return Vec::new();
    }

    // Without a quorum, no intact member can catch up. After the first hold, the cause may be an election.
    let is_corrupt_majority = is_majority(corrupt.len(), members);
    let is_first_stop = without_hold == members;
    if is_first_stop && (!is_corrupt_majority || cluster.serving.is_empty()) {
        return Vec::new();
    }

    if is_corrupt_majority {
        // A member that does not serve stops first, because the quorum does not depend on it.
        corrupt.sort_by_key(|name| cluster.serving.contains_key(*name));
        let surplus = corrupt.len() - (quorum(members) - 1);
        corrupt.drain(..surplus);
    } else if is_catch_up_over(cluster, &intact, is_overdue) {
        return Vec::new();
    }

    corrupt.into_iter().chain(intact).collect()
}

fn is_catch_up_over(
    cluster: &RecoveryCluster<'_>,
    intact: &[&MemberName],
    is_overdue: bool,
) -> bool {
    // A pod that does not stop fails the task, so the other members keep serving.
    if is_overdue && cluster.stopping_members().is_none() {
        return true;
    }

    // The operator reads the pods before it queries the members, so this read has followed the end of the stopped pods.
    let mut resources = cluster.resources.values();
    let is_any_running = resources.any(|member| may_run_despite_hold(member, cluster.task));
    !is_any_running
        && intact
            .iter()
            .any(|name| cluster.serving.contains_key(*name))
}

fn may_run_despite_hold(member: &MemberResources, task: &str) -> bool {
    member.is_stopping(task) || member.may_have_missed_hold(task)
}
