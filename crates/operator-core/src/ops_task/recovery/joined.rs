//! The scope of a recovery while two Etcds form one cluster, as they do during a move. In a move, the members of
//! the *target* Etcd join the cluster of the *source* Etcd, and then remove the members of the source.
//!
//! The latest writes can be on the volumes or in the backup store of either Etcd. A task of either one therefore holds,
//! compares and rejoins the members of both. Members that it cannot hold block it, until the user abandons them.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::JoinedMember;
use druid_sidecar_core::shared::{Mark, Shared};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::coordination::v1::Lease;

use super::{MemberResources, Phase, Recovery, RecoveryBlocker, RecoveryCluster, comma_separated};
use crate::render::Source;

/// The part of the cluster that does not belong to the task's Etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    /// The other Etcd, as `namespace/name`.
    pub etcd: Option<String>,
    /// The members of the other Etcd.
    pub members: BTreeSet<MemberName>,
    /// The members that the operator cannot hold. The task proceeds only if the user abandons them.
    pub outside: BTreeSet<MemberName>,
    /// A recovery task of the other Etcd that is in progress.
    pub rival: Option<String>,
}

/// The task's Etcd, or the Etcd that shares its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Own,
    Other,
}

/// What the objects of one Etcd show about its cluster.
#[derive(Clone, Copy, Debug)]
pub struct EtcdMembers<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    pub resources: &'a BTreeMap<MemberName, MemberResources>,
    /// The members that the Etcd has joined.
    pub source: &'a Source,
    /// The members of other Etcds that its Leases list.
    pub shared: &'a [JoinedMember],
}

impl EtcdMembers<'_> {
    /// Returns the members of other Etcds that any of these Leases lists.
    pub fn shared_in(leases: &[Lease]) -> Vec<JoinedMember> {
        let observed = read_marks(leases, Mark::Observed);
        let announced = read_marks(leases, Mark::Announced).map(without_peer_urls);
        let Some(shared) = observed.chain(announced).reduce(Shared::union) else {
            return Vec::new();
        };

        // The cluster is shared, but the marks name no member. A placeholder blocks the task as these members would.
        if shared.members.is_empty() {
            return vec![JoinedMember {
                name: "unknown members".to_owned(),
                peer_urls: Vec::new(),
            }];
        }

        // A member without a name has never started.
        shared
            .members
            .into_iter()
            .filter(|member| !member.name.0.is_empty())
            .map(|member| JoinedMember {
                name: member.name.0,
                peer_urls: member.peer_urls,
            })
            .collect()
    }

    /// Returns whether a member may have run. A target gets no pods while its source has no quorum.
    pub fn exist(&self) -> bool {
        self.resources
            .values()
            .any(|member| member.pod.is_some() || member.pvc.is_some())
    }

    /// Returns whether one task may operate on both of these linked Etcds.
    pub fn may_recover_with(&self, other: &Self) -> bool {
        // The task identifies members by name.
        let has_duplicate_name = self
            .resources
            .keys()
            .any(|name| other.resources.contains_key(name));
        if has_duplicate_name {
            return false;
        }

        // Any tenant can name any source, so across namespaces both Etcds must consent.
        self.namespace == other.namespace || (self.lists_pod_of(other) && other.lists_pod_of(self))
    }

    /// Returns whether this Etcd lists a pod DNS name of `other` as a peer, which no third namespace can claim.
    fn lists_pod_of(&self, other: &Self) -> bool {
        let domain = format!(".{}-peer.{}.svc", other.name, other.namespace);
        self.foreign_members()
            .flat_map(|member| &member.peer_urls)
            .any(|url| url.contains(&domain))
    }

    /// Returns the members of other Etcds that this Etcd counts as part of its cluster.
    fn foreign_members(&self) -> impl Iterator<Item = &JoinedMember> {
        self.source.members().chain(self.shared)
    }

    /// Returns whether this Etcd is a target that has removed this member of its source.
    fn has_removed(&self, name: &MemberName) -> bool {
        let is_target = !self.source.is_empty();
        is_target && self.foreign_members().all(|member| member.name != name.0)
    }

    /// Returns the members of this Etcd that `task` operates on. A member that the move has removed must stay out of the
    /// cluster. If it already has an instruction, it remains in the scope, so that it is not left on hold.
    fn members_in_scope(
        &self,
        task: &str,
        counterpart: Option<EtcdMembers<'_>>,
    ) -> BTreeMap<MemberName, MemberResources> {
        let mut members = self.resources.clone();
        members.retain(|name, member| {
            let is_removed = counterpart.is_some_and(|etcd| etcd.has_removed(name));
            !is_removed || member.instruction_of(task).is_some()
        });
        members
    }
}

fn read_marks(leases: &[Lease], mark: Mark) -> impl Iterator<Item = Shared> {
    leases
        .iter()
        .filter_map(move |lease| mark.read(lease.metadata.annotations.as_ref()?))
}

/// A listed peer URL counts as consent in [`EtcdMembers::may_recover_with`], but a target's own announcement is no consent
/// of the source.
fn without_peer_urls(mut announced: Shared) -> Shared {
    for member in &mut announced.members {
        member.peer_urls.clear();
    }
    announced
}

impl Joined {
    /// Returns the scope of a task, and all members that it operates on. A side is `None` if it has no Etcd.
    pub fn from_etcds<'a>(
        task: &str,
        own: Option<EtcdMembers<'a>>,
        other: Option<EtcdMembers<'a>>,
    ) -> (Self, BTreeMap<MemberName, MemberResources>) {
        let mut joined = Self::default();
        let mut in_scope = BTreeMap::new();

        if let Some(own) = own {
            in_scope.extend(own.members_in_scope(task, other));
        }
        if let Some(other) = other {
            in_scope.extend(other.members_in_scope(task, own));
            joined.etcd = Some(format!("{}/{}", other.namespace, other.name));
            joined.members = other.resources.keys().cloned().collect();
        }

        // The operator cannot hold a member that either Etcd lists, but that belongs to neither.
        let etcds: Vec<_> = own.into_iter().chain(other).collect();
        joined.outside = etcds
            .iter()
            .flat_map(EtcdMembers::foreign_members)
            .map(|member| MemberName(member.name.clone()))
            .filter(|name| !etcds.iter().any(|etcd| etcd.resources.contains_key(name)))
            .collect();

        (joined, in_scope)
    }

    pub fn side_of(&self, member: &MemberName) -> Side {
        if self.members.contains(member) {
            Side::Other
        } else {
            Side::Own
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.outside.is_empty()
    }
}

impl Side {
    pub(super) fn opposite(self) -> Self {
        match self {
            Self::Own => Self::Other,
            Self::Other => Self::Own,
        }
    }
}

impl Recovery {
    /// Returns whether the task would recover a cluster of one member, which recovers on its own.
    pub fn is_needless(&self, cluster: &RecoveryCluster<'_>) -> bool {
        let is_single =
            cluster.resources.len() == 1 && cluster.joined.is_empty() && !self.abandon_other_etcd;
        is_single && self.restore.is_none() && cluster.phase() == Phase::Admission
    }

    /// Fails unless the task can hold every member of the cluster, or the user has abandoned the rest. A restore task
    /// refuses every shared cluster.
    pub(super) fn require_whole_cluster(&self, joined: &Joined) -> Result<(), RecoveryBlocker> {
        if self.restore.is_some() && !joined.is_empty() {
            return Err(RecoveryBlocker::RestoreRefused(format!(
                "the cluster includes {} of another Etcd; finish or roll back the move first, after kubectl druid \
                 recover if quorum is lost",
                comma_separated(joined.members.union(&joined.outside))
            )));
        }

        if !joined.outside.is_empty() && !self.abandon_other_etcd {
            return Err(RecoveryBlocker::OutsideMembers(comma_separated(
                &joined.outside,
            )));
        }
        Ok(())
    }
}
