//! Selects the member list to trust if more than one cluster responds.
//!
//! A Service can lead to the old members of a recovered cluster, or to a source that has restored its backup during a
//! move. The cluster ID does not always tell them apart, because a recovery may keep it. The responder's Lease does.
//!
//! The search prefers the cluster ID of the local data, and ignores a responder whose Lease has an unfollowed recovery
//! order. Membership changes go only to the cluster that the start decision saw.

use druid_etcd_format::data_dir::ClusterId;
use druid_upgrade::etcd::member::MemberId;
use serde_json::Value;

use super::fence::unfollowed_order;
use super::initialize::{LeaseInstruction, MembershipStatus, StartInputs};
use super::lease::LeaseState;
use super::membership::Listed;
use super::recovery::{InstructionAction, Order};

/// Which cluster a member looks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// The preferred cluster.
    pub cluster: Option<ClusterId>,
    /// The ID that this member had before a recovery. The recovered cluster does not list it.
    replaced_id: Option<MemberId>,
    /// Whether the responders' Leases are checked. Only then may the search go beyond a response from another cluster.
    pub checks_leases: bool,
}

/// What a member's own Lease shows about its last run. It stands in for the IDs in lost data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastRun {
    pub cluster: Option<ClusterId>,
    /// The member's ID before a recovery. `None` once the member has reported that it has joined.
    pub replaced_id: Option<MemberId>,
}

/// What the Lease of a responding member shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Responder {
    Current,
    /// The member runs against a recovery order, or its Lease cannot be read.
    Untrusted,
    /// The member has no Lease in this namespace, or the search does not check it.
    Unchecked,
}

/// The response of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub cluster: ClusterId,
    /// The member list. Empty unless a quorum has confirmed it.
    pub members: Vec<Listed>,
    pub responder: Responder,
}

/// The weight of a response, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    Ignored,
    OtherCluster,
    /// The preferred cluster runs, and may need this member for its quorum.
    WithoutQuorum,
    Preferred,
}

impl Responder {
    pub fn of(lease: &Value) -> Self {
        if matches!(unfollowed_order(lease), Some(Order::Hold | Order::Join)) {
            Self::Untrusted
        } else {
            Self::Current
        }
    }
}

impl LastRun {
    pub fn of(lease: &Value) -> Self {
        let state = LeaseState::of(lease);
        Self {
            cluster: state.cluster(),
            replaced_id: state
                .member()
                .filter(|_| unfollowed_order(lease) == Some(Order::Join)),
        }
    }
}

impl Search {
    /// `owner` has the IDs in the local data.
    pub fn new(
        inputs: &StartInputs,
        owner: Option<(MemberId, ClusterId)>,
        leased: LastRun,
    ) -> Self {
        let (member, cluster) = owner.unzip();
        let memory = inputs.order_record.as_ref();
        if inputs.instruction.is_pending_join(memory) {
            return Self {
                cluster: None,
                replaced_id: member.or(leased.replaced_id),
                checks_leases: true,
            };
        }
        // Any quorum at all must keep a seed from creating a cluster.
        if matches!(&inputs.instruction, LeaseInstruction::Order(it) if it.follow(memory) != InstructionAction::Done)
        {
            return Self::default();
        }
        Self {
            cluster: cluster.or(leased.cluster),
            replaced_id: None,
            checks_leases: !matches!(inputs.instruction, LeaseInstruction::Unknown(_)),
        }
    }

    pub fn rank(&self, response: &Response) -> Rank {
        let is_replaced = match response.responder {
            Responder::Current => false,
            Responder::Untrusted => true,
            Responder::Unchecked => response
                .members
                .iter()
                .any(|it| Some(it.id) == self.replaced_id),
        };
        match (
            self.cluster.map(|it| it == response.cluster),
            response.members.is_empty(),
        ) {
            _ if is_replaced => Rank::Ignored,
            (Some(true) | None, false) => Rank::Preferred,
            (Some(true), true) => Rank::WithoutQuorum,
            (Some(false), false) => Rank::OtherCluster,
            (Some(false) | None, true) => Rank::Ignored,
        }
    }

    /// Returns the response whose member list applies, with its endpoint.
    pub fn choose<T>(&self, responses: Vec<(T, Response)>) -> Option<(T, Response)> {
        let best = responses.into_iter().max_by_key(|(_, it)| self.rank(it))?;
        matches!(self.rank(&best.1), Rank::Preferred | Rank::OtherCluster).then_some(best)
    }
}

impl Response {
    /// Corrects a member's status in the list by the IDs in its data.
    pub fn status_of_data(
        &self,
        status: MembershipStatus,
        (member, cluster): (MemberId, ClusterId),
    ) -> MembershipStatus {
        match (status, cluster == self.cluster) {
            (MembershipStatus::NotListed, false) => MembershipStatus::OtherCluster,
            (
                MembershipStatus::Listed | MembershipStatus::Added | MembershipStatus::Elsewhere,
                false,
            ) => MembershipStatus::OtherData,
            // The cluster has removed this ID, so the volume predates a rejoin.
            (MembershipStatus::OtherData, true)
                if self.members.iter().all(|it| it.id != member) =>
            {
                MembershipStatus::SetBack
            }
            (_, _) => status,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::annotate;
    use crate::recovery::{Instruction, OrderProgress};

    #[test]
    fn the_id_in_the_lease_counts_as_replaced_until_the_member_has_joined() {
        let join = Instruction::new("t", Order::Join);
        let mut lease = Instruction::patch(Some(&join), None);
        lease["spec"]["holderIdentity"] = "a1:c2:Member".into();
        let last_run = |replaced_id| LastRun {
            cluster: Some(ClusterId(0xc2)),
            replaced_id,
        };
        assert_eq!(LastRun::of(&lease), last_run(Some(MemberId(0xa1))));
        let report = join.report(OrderProgress::Done).patch(&lease).unwrap();
        annotate(&mut lease, &report);
        assert_eq!(LastRun::of(&lease), last_run(None));
    }
}
