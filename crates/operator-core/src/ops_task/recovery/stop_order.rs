//! The order in which a restore task stops the members, so that a member with intact data has every acknowledged write.
//!
//! The seed backs up the last writes, and a member whose data fails the validation is the seed only as a last resort. A corrupt
//! majority can acknowledge writes without the intact members, so the members of such a cluster stop in two steps:
//!
//! 1. Corrupt members stop until the running ones are a minority. The cluster keeps its quorum, but every further write
//!    now needs an intact member.
//! 2. An intact member serves a linearizable read, which proves that it has all earlier writes. The other members stop.
//!
//! If no intact member catches up, no further member stops until the user accepts the possible loss.
//!
//! If all members are corrupt, only the leader's sidecar can store the last writes, from its watch. The leader therefore stops
//! last, as in a [hibernation](druid_sidecar_core::hibernation). In any other cluster, all members stop at once.

use druid_backup_core::restorable::{DataLoss, Loss, LossId};
use druid_etcd_format::Revision;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::quorum::{is_majority, quorum};

use super::RecoveryCluster;

/// Returns the members that must keep running for now. `is_overdue` is whether the timeout of the current step has expired,
/// and `accepted` is the loss that the task accepts.
pub(super) fn members_to_keep<'a>(
    cluster: &RecoveryCluster<'a>,
    is_overdue: bool,
    accepted: Loss,
) -> Vec<&'a MemberName> {
    let (mut corrupt, mut intact) = (Vec::new(), Vec::new());
    for (name, member) in cluster.resources {
        match member.instruction_of(cluster.task) {
            Some(_) => {}
            None if member.is_corrupt => corrupt.push(name),
            None => intact.push(name),
        }
    }

    if cluster.resources.values().all(|member| member.is_corrupt) {
        return Vec::from_iter(leader_to_keep(cluster, &corrupt, is_overdue));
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
    } else if is_catch_up_over(
        cluster,
        &intact,
        is_overdue && accepts_loss(cluster, accepted),
    ) {
        return Vec::new();
    }

    corrupt.into_iter().chain(intact).collect()
}

/// Returns the leader until all other members have stopped. It has then applied every acknowledged write.
fn leader_to_keep<'a>(
    cluster: &RecoveryCluster<'a>,
    without_hold: &[&'a MemberName],
    is_overdue: bool,
) -> Option<&'a MemberName> {
    // The leader steps down once it has lost its quorum, so only the missing hold identifies it then.
    if let [last] = without_hold {
        return (may_any_run_despite_hold(cluster) && !is_overdue).then_some(last);
    }
    let leader = cluster.etcd.leader()?;
    without_hold.iter().copied().find(|name| *name == leader)
}

/// Returns the loss of stopping the members before an intact one has caught up. The revision of the target identifies it,
/// because that stays the same while the cluster writes.
pub(super) fn loss_without_catch_up(cluster: &RecoveryCluster<'_>) -> Option<DataLoss> {
    let target = Revision::new(cluster.result.restore.as_ref()?.revision)?;
    Some(DataLoss {
        id: LossId::Revision(target),
        description: "writes that only the corrupt members have may be lost".to_owned(),
    })
}

fn accepts_loss(cluster: &RecoveryCluster<'_>, by_task: Loss) -> bool {
    let Some(loss) = loss_without_catch_up(cluster) else {
        return false;
    };
    let mut members = cluster.resources.values();
    by_task.accepts(&loss) || members.any(|member| member.accepted_loss.accepts(&loss))
}

fn is_catch_up_over(
    cluster: &RecoveryCluster<'_>,
    intact: &[&MemberName],
    may_give_up: bool,
) -> bool {
    // A pod that does not stop fails the task, so the other members keep serving.
    if may_give_up && cluster.stopping_members().is_none() {
        return true;
    }

    // The operator reads the pods before it queries the members, so this read has followed the end of the stopped pods.
    !may_any_run_despite_hold(cluster)
        && intact
            .iter()
            .any(|name| cluster.serving.contains_key(*name))
}

fn may_any_run_despite_hold(cluster: &RecoveryCluster<'_>) -> bool {
    let task = cluster.task;
    let mut members = cluster.resources.values();
    members.any(|member| member.is_stopping(task) || member.may_have_missed_hold(task))
}
