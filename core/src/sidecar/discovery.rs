//! Selects the member list to trust if more than one cluster responds.
//!
//! A Service can lead to the old members of a recovered cluster, or to a source that has restored its backup during a
//! move. The cluster ID does not always tell them apart, because a recovery may keep it. The responder's Lease does.

use serde_json::Value;

use super::fence::unfollowed_order;
use super::initialize::{Cluster, LeaseInstruction, StartInputs};
use super::membership::Listed;
use super::recovery::{InstructionAction, Order};
use crate::etcd::data_dir::ClusterId;
use crate::etcd::member::MemberId;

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

impl Search {
    /// `owner` has the IDs in the local data, and `leased` is the cluster in the member Lease.
    pub fn new(
        inputs: &StartInputs,
        owner: Option<(MemberId, ClusterId)>,
        leased: Option<ClusterId>,
    ) -> Self {
        let (member, cluster) = owner.unzip();
        let memory = inputs.memory.as_ref();
        if inputs.instruction.is_pending_join(memory) {
            return Self {
                cluster: None,
                replaced_id: member,
                checks_leases: true,
            };
        }
        // Any quorum at all must keep a seed from creating a cluster.
        if matches!(&inputs.instruction, LeaseInstruction::Order(it) if it.follow(memory) != InstructionAction::Done)
        {
            return Self::default();
        }
        Self {
            cluster: cluster.or(leased),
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
        status: Cluster,
        (member, cluster): (MemberId, ClusterId),
    ) -> Cluster {
        match (status, cluster == self.cluster) {
            (Cluster::NotListed, false) => Cluster::OtherCluster,
            (Cluster::Listed | Cluster::Added | Cluster::Elsewhere, false) => Cluster::OtherData,
            // The cluster has removed this ID, so the volume predates a rejoin.
            (Cluster::OtherData, true) if self.members.iter().all(|it| it.id != member) => {
                Cluster::SetBack
            }
            (_, _) => status,
        }
    }
}
