//! The scope of a recovery while two Etcds form one cluster, as they do during a move.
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
    /// The members that the operator cannot hold.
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
    /// Returns the members of other Etcds that any of these Leases lists. Members that are only announced get no URLs,
    /// because a target's own announcement is no consent of the source.
    pub fn shared_in(leases: &[Lease]) -> Vec<JoinedMember> {
        let read = |mark: Mark| {
            leases
                .iter()
                .filter_map(move |it| mark.read(it.metadata.annotations.as_ref()?))
        };
        let announced = read(Mark::Announced).map(|mut shared| {
            for member in &mut shared.members {
                member.peer_urls.clear();
            }
            shared
        });
        match read(Mark::Observed)
            .chain(announced)
            .reduce(Shared::union)
            .map(|it| it.members)
        {
            None => Vec::new(),
            Some(members) if members.is_empty() => {
                vec![JoinedMember {
                    name: "unknown members".to_owned(),
                    peer_urls: Vec::new(),
                }]
            }
            Some(members) => {
                // A member without a name has never started.
                let started = members.into_iter().filter(|it| !it.name.0.is_empty());
                started
                    .map(|it| JoinedMember {
                        name: it.name.0,
                        peer_urls: it.peer_urls,
                    })
                    .collect()
            }
        }
    }

    /// Returns whether a member may have run. A target gets no pods while its source has no quorum.
    pub fn exist(&self) -> bool {
        self.resources
            .values()
            .any(|it| it.pod.is_some() || it.claim.is_some())
    }

    /// Returns whether one task may operate on both of these linked Etcds. Any tenant can name any source, so across
    /// namespaces each side must list a pod DNS name of the other, which no third namespace can claim.
    pub fn may_recover_with(&self, other: &Self) -> bool {
        let lists = |one: &Self, other: &Self| {
            let domain = format!(".{}-peer.{}.svc", other.name, other.namespace);
            one.foreign()
                .flat_map(|it| &it.peer_urls)
                .any(|it| it.contains(&domain))
        };
        let are_distinct = self
            .resources
            .keys()
            .all(|it| !other.resources.contains_key(it));
        are_distinct
            && (self.namespace == other.namespace || (lists(self, other) && lists(other, self)))
    }

    fn foreign(&self) -> impl Iterator<Item = &JoinedMember> {
        self.source.members().chain(self.shared)
    }

    /// Returns whether this target has removed a member of its source, which must then stay out.
    fn has_removed(&self, member: &MemberName) -> bool {
        !self.source.is_empty() && self.foreign().all(|it| it.name != member.0)
    }
}

impl Joined {
    /// Returns the scope of a task, and all members that it operates on. A side is `None` if it has no Etcd.
    pub fn of(
        task: &str,
        own: Option<EtcdMembers<'_>>,
        other: Option<EtcdMembers<'_>>,
    ) -> (Self, BTreeMap<MemberName, MemberResources>) {
        let foreign = own
            .iter()
            .flat_map(EtcdMembers::foreign)
            .chain(other.iter().flat_map(EtcdMembers::foreign));
        let mut joined = Self {
            etcd: other.map(|it| format!("{}/{}", it.namespace, it.name)),
            members: other
                .iter()
                .flat_map(|it| it.resources.keys().cloned())
                .collect(),
            outside: foreign.map(|it| MemberName(it.name.clone())).collect(),
            rival: None,
        };
        let mut all = BTreeMap::new();
        for (side, opposite) in [(own, other), (other, own)] {
            for (name, resources) in side.iter().flat_map(|it| it.resources) {
                joined.outside.remove(name);
                if resources.instruction_of(task).is_some()
                    || !opposite.is_some_and(|it| it.has_removed(name))
                {
                    all.insert(name.clone(), resources.clone());
                }
            }
        }
        (joined, all)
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

    /// Fails unless the task can hold every member of the cluster.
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
