//! The role of an Etcd whose cluster has members of another Etcd, as during a move.
//!
//! Quorum then depends on both Etcds, so neither may stop, restart or evict members on its own. The condition
//! `ClusterShared` stores the role: the end of a reconcile assesses it, and the next reconcile acts on it.
//!
//! A target announces itself on the Leases of a local source, and gets no pods until the source has applied its role.
//! Any other source detects the move from the member list or through its sidecars. While the cluster is shared, the
//! objects have no owner references, because foreground deletion would stop members before they have left. A retired
//! source runs no pods, and its member Leases outlive it.

use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::{Etcd, EtcdStatus, names};
use jiff::Timestamp;

use crate::assessment::MOVE_SOURCE;
use crate::render::Source;

pub mod marks;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Alone,
    /// The Etcd joins the cluster of a source.
    Target,
    /// Members of a target have joined, or are about to.
    Source,
    /// A source that runs no member, and whose target the operator cannot see. The target may have removed the members.
    StoppedSource,
    /// The cluster has moved away. The volumes and backups are outdated, so no member may ever start again.
    Retired,
}

/// When the pods of an Etcd may stop, for hibernation or deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Now,
    /// After the Etcd has removed its own members from the cluster.
    AfterLeaving,
    /// After the move has ended.
    AfterMove,
}

impl Role {
    /// Returns the role of an Etcd with its effective spec.
    pub fn of(etcd: &Etcd) -> Self {
        if Source::of(etcd).is_empty() {
            Self::recorded(etcd.status.as_ref())
        } else {
            Self::Target
        }
    }

    pub fn recorded(status: Option<&EtcdStatus>) -> Self {
        let condition = status.and_then(|it| find(it, Kind::ClusterShared));
        let mut all = [
            Self::Target,
            Self::Source,
            Self::StoppedSource,
            Self::Retired,
        ]
        .into_iter();
        all.find(|role| condition.is_some_and(|it| it.reason == role.reason()))
            .unwrap_or(Self::Alone)
    }

    fn reason(self) -> &'static str {
        match self {
            Self::Alone => "",
            Self::Target => "MoveTarget",
            Self::Source => MOVE_SOURCE,
            Self::StoppedSource => "MoveSourceStopped",
            Self::Retired => "Retired",
        }
    }

    pub fn is_shared(self) -> bool {
        matches!(self, Self::Target | Self::Source | Self::StoppedSource)
    }

    /// Decides when the pods may stop. `source` is the cluster that this Etcd has joined.
    pub fn stop(self, source: &Source) -> Stop {
        match self {
            Self::Target if !source.kept.is_empty() => Stop::AfterLeaving,
            // The source's members are being removed, so the cluster cannot be left to them.
            Self::Target if !source.dropped.is_empty() => Stop::AfterMove,
            Self::Source => Stop::AfterMove,
            Self::Alone | Self::Target | Self::StoppedSource | Self::Retired => Stop::Now,
        }
    }
}

/// Decides when the pods of an Etcd with its effective spec may stop.
pub fn stop(etcd: &Etcd) -> Stop {
    if etcd
        .metadata
        .annotations
        .as_ref()
        .is_some_and(|it| it.contains_key(names::ABANDON_MOVE))
    {
        Stop::Now
    } else {
        Role::of(etcd).stop(&Source::of(etcd))
    }
}

/// The state of the target that has announced itself on a source's Leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetState {
    /// There is no such Etcd, or it has scaled to zero.
    Absent,
    Joining,
    /// It has removed all members of the source.
    Finished,
}

impl TargetState {
    /// `uid` is the UID in the announcement. A recreated target can continue a join, but an unrelated Etcd of the same
    /// name must not count as finished.
    pub fn of(target: &Etcd, uid: &str) -> Self {
        let status = target.status.as_ref();
        let has_source = !Source::of(target).is_empty()
            || status.is_some_and(|it| find(it, Kind::BootstrappedWithExistingCluster).is_some());
        let has_members =
            target.spec.replicas.0 > 0 || status.is_some_and(|it| it.members.is_some());
        if has_source && has_members {
            Self::Joining
        } else if !has_source && target.metadata.uid.as_deref() == Some(uid) {
            Self::Finished
        } else {
            Self::Absent
        }
    }
}

/// The state of the healthiest member of the Etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnMembers {
    Serving,
    WithoutQuorum,
    Stopped,
}

/// The evidence about members of other Etcds. All lists hold their names.
#[derive(Clone, Debug)]
pub struct SharingInputs<'a> {
    pub before: Role,
    pub source: &'a Source,
    pub own: OwnMembers,
    /// According to the member list, or `None` if it is unknown.
    pub listed: Option<Vec<String>>,
    /// According to the sidecar that reported last.
    pub reported: Vec<String>,
    /// According to the target.
    pub announced: Vec<String>,
    pub target: TargetState,
    /// Whether the Etcd or one of its Leases has the annotation [`names::RETIRED`].
    pub is_marked_retired: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sharing {
    pub role: Role,
    others: Vec<String>,
}

impl SharingInputs<'_> {
    pub fn assess(self) -> Sharing {
        if !self.source.is_empty() {
            return Sharing {
                role: Role::Target,
                others: self.source.members().map(|it| it.name.clone()).collect(),
            };
        }
        let is_serving = self.own == OwnMembers::Serving;
        let has_moved = self.is_marked_retired || self.target == TargetState::Finished;
        if self.before == Role::Retired || has_moved && !is_serving {
            return Sharing {
                role: Role::Retired,
                others: Vec::new(),
            };
        }
        // Only the member list shows that the announced members are gone. A pod stays ready for a moment after its member
        // was removed or has lost quorum.
        let is_announced = self.target == TargetState::Joining || self.listed.is_none();
        let mut others = self.listed.unwrap_or(self.reported);
        others.extend(self.announced.into_iter().filter(|_| is_announced));
        others.sort();
        others.dedup();
        let role = if others.is_empty() {
            Role::Alone
        } else if self.own == OwnMembers::Stopped && self.target == TargetState::Absent {
            Role::StoppedSource
        } else {
            Role::Source
        };
        Sharing { role, others }
    }
}

impl Sharing {
    /// Sets or removes the condition `ClusterShared`.
    pub fn apply(&self, status: &mut EtcdStatus, now: Timestamp) {
        let (kind, others) = (Kind::ClusterShared, self.others.join(", "));
        let (truth, message) = match self.role {
            Role::Alone => return merge(status, &[kind], Vec::new(), now),
            Role::Target | Role::Source => (
                Truth::True,
                format!(
                    "The cluster is shared with {others}; evictions and rolling updates wait for kubectl druid move \
                     --finish or --back; to delete this Etcd regardless of quorum, annotate it with {}=true",
                    names::ABANDON_MOVE
                ),
            ),
            Role::StoppedSource => (
                Truth::Unknown,
                format!("The cluster was shared with {others}, and no member of this Etcd is running"),
            ),
            Role::Retired => (
                Truth::False,
                "The cluster has moved to another Etcd; this Etcd runs no pods, whatever spec.replicas is".to_owned(),
            ),
        };
        merge(
            status,
            &[kind],
            vec![Finding::new(kind, truth, self.role.reason(), message)],
            now,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_pod_does_not_prove_that_an_abandoned_target_has_left() {
        for (listed, role) in [(None, Role::Source), (Some(Vec::new()), Role::Alone)] {
            let inputs = SharingInputs {
                before: Role::Source,
                source: &Source::default(),
                own: OwnMembers::Serving,
                listed,
                reported: Vec::new(),
                announced: vec!["next-0".to_owned()],
                target: TargetState::Absent,
                is_marked_retired: false,
            };
            assert_eq!(inputs.assess().role, role);
        }
    }
}
