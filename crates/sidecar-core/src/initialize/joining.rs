//! The start rules under which a member gets its data from a running cluster, or waits for that cluster.
//!
//! A member list counts only if a quorum has confirmed it ([`crate::discovery`]). This member's etcd is stopped, so that
//! quorum has every committed write without the local data.

use super::decision::{Action, Refusal, Wait};
use super::inputs::{LeaseInstruction, LocalData, Origin, Probe, StartInputs};
use super::rule::{NEXT_RULE, RuleResult, refuse, start, start_once_lease_is_readable, wait};
use crate::membership::MembershipStatus;

/// Checks this member against the member list of a multi-member cluster. The list of its own cluster is authoritative:
/// a member that is not listed must join as a new member, even if its data is intact.
pub(super) fn check_membership(inputs: &StartInputs) -> RuleResult {
    if !inputs.has_peers() {
        return NEXT_RULE;
    }

    let is_empty = matches!(inputs.data, LocalData::Absent | LocalData::Incomplete);
    match inputs.cluster {
        MembershipStatus::NotYet => Err(Probe::Cluster),

        // Either side of these conflicts may be the right one, so the user decides.
        MembershipStatus::Taken => refuse(Refusal::NameTaken),
        MembershipStatus::OtherData => refuse(Refusal::OtherData),
        MembershipStatus::OtherCluster => refuse(Refusal::OtherCluster),

        MembershipStatus::NotListed => join_unless_scaled_in(inputs),

        // etcd cannot run on a volume that was set back: see `set_back`.
        //
        // A learner with outdated peer URLs also rejoins, because the peers may have to reach it before it can be promoted.
        // Updating its peer URLs is not an option: before etcd 3.5.31 and 3.6.12, a learner whose URLs were changed never
        // becomes a voter.
        MembershipStatus::SetBack | MembershipStatus::Elsewhere => {
            start_once_lease_is_readable(inputs, Action::Rejoin)
        }

        MembershipStatus::Added if is_empty => start(Action::Follow),
        MembershipStatus::Added | MembershipStatus::Listed | MembershipStatus::Silent => NEXT_RULE,
    }
}

/// Keeps a member that a scale-in has removed from adding itself again.
///
/// The pod outlives the removal, and only the Lease distinguishes it from a new member. The operator marks the Lease before
/// the removal, and the sidecar reads the Lease after the member list. The sidecar therefore cannot see the removal without
/// the mark. Waiting for an unreadable Lease is safe, because the cluster is available without this member.
fn join_unless_scaled_in(inputs: &StartInputs) -> RuleResult {
    match &inputs.instruction {
        LeaseInstruction::Unknown(why) => wait(Wait::Unlisted { why: why.clone() }),
        LeaseInstruction::Leave | LeaseInstruction::Malformed { leaves: true, .. } => {
            wait(Wait::Left)
        }
        LeaseInstruction::Nothing
        | LeaseInstruction::Order(_)
        | LeaseInstruction::KeepVolumes(_)
        | LeaseInstruction::Malformed { leaves: false, .. } => join_unless_moved(inputs),
    }
}

/// Keeps out a member that was removed after its cluster moved to another Etcd, even if its Lease was recreated. The
/// evidence is a member of the cluster that `initial-cluster` does not list.
fn join_unless_moved(inputs: &StartInputs) -> RuleResult {
    let Some(unknown_member) = &inputs.unknown_member else {
        return start(Action::Join);
    };

    // A member that has removed itself in order to rejoin, or that was replaced, was not removed by the move.
    if inputs.sharing.is_rejoining || was_replaced_during_move(inputs) {
        return start(Action::Join);
    }

    wait(Wait::UnknownMember {
        member: unknown_member.clone(),
    })
}

/// Recognizes a member replacement during a move: the volume is new, and the move has removed none of the member's peers.
fn was_replaced_during_move(inputs: &StartInputs) -> bool {
    let are_all_peers_listed = inputs.is_multi_member && inputs.unlisted_peer.is_none();
    inputs.is_shared() && inputs.data == LocalData::Absent && are_all_peers_listed
}

/// Replaces missing or corrupt data by rejoining the running cluster, which replicates its data to the member. The member
/// needs a new ID, because it has forgotten the votes and the entries of the old one.
pub(super) fn rejoin_running_cluster(inputs: &StartInputs) -> RuleResult {
    let is_listed = matches!(
        inputs.cluster,
        MembershipStatus::Listed | MembershipStatus::Added
    );
    if inputs.has_peers() && is_listed {
        return start_once_lease_is_readable(inputs, Action::Rejoin);
    }
    NEXT_RULE
}

/// Waits indefinitely for the existing cluster that the member is configured to join. That cluster is the only valid
/// source of data, so the member must not rebuild, restore or bootstrap.
pub(super) fn wait_for_existing_cluster(inputs: &StartInputs) -> RuleResult {
    if inputs.has_peers() && inputs.origin == Origin::Existing {
        return wait(Wait::Source);
    }
    NEXT_RULE
}

/// Keeps a member from restoring or bootstrapping while the members of another Etcd may have the cluster's data. See
/// [`crate::shared`].
pub(super) fn wait_for_shared_cluster(inputs: &StartInputs) -> RuleResult {
    if inputs.is_shared() {
        return wait(Wait::Shared);
    }
    NEXT_RULE
}
