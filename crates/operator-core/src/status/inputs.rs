//! The inputs from which the status of an Etcd is computed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use druid_api::{EtcdStatus, JoinedMember};
use druid_etcd_format::Revision;
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::problem::Diagnostic as _;
use jiff::Timestamp;

use super::scale_in_blocker::ScaleInBlocker;
use super::scaling::is_scaling_out;
use crate::assessment::{Backup, Evidence, RunningTask};
use crate::leases::{MemberLease, Thresholds};
use crate::pod_blocker::PodBlocker;
use crate::pods::PodFacts;

/// A scale-in that is in progress or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleIn {
    /// The desired number of members.
    pub members: u16,
    /// Whether members of the source cluster are being removed.
    pub of_source: bool,
    /// Set while the scale-in is blocked.
    pub waits: Option<ScaleInBlocker>,
}

impl ScaleIn {
    /// Returns the reason for the condition `ScaleOperationComplete`.
    pub fn reason(&self) -> &'static str {
        let leaving = if self.of_source {
            "BootstrapMembersRemoval"
        } else {
            "ScalingIn"
        };
        self.waits.as_ref().map_or(leaving, ScaleInBlocker::code)
    }
}

impl fmt::Display for ScaleIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members;
        let noun = if members == 1 { "member" } else { "members" };
        match &self.waits {
            None if self.of_source => write!(f, "Removing the members of the source cluster"),
            None => write!(f, "Scaling in to {members} {noun}"),
            Some(why) => write!(
                f,
                "Scaling in to {members} {noun} is blocked: {why}; {}",
                why.remedy()
            ),
        }
    }
}

/// Everything that determines the status.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct StatusInputs {
    pub namespace: String,
    /// The name of the Etcd.
    pub name: String,
    /// `metadata.generation` of the Etcd.
    pub generation: i64,
    /// `spec.replicas`; 0 is hibernation.
    pub replicas: u16,
    pub scale_in: Option<ScaleIn>,
    /// `spec.memberNamePrefix`.
    pub member_prefix: Option<String>,
    /// The addresses of externally managed members.
    pub addresses: Vec<String>,
    /// The members of the source cluster, as the spec lists them.
    pub source: Vec<JoinedMember>,
    /// What blocks the members from joining the source cluster, or from restoring the source store.
    pub held: Option<String>,
    /// Whether a pod still has access to the source store, or members have yet to be added.
    pub bootstrap_pending: bool,
    /// Whether an approved change of the etcd version is unfinished. The pod template gets the new version only after
    /// the preflight and the snapshot, so the pods alone do not show that.
    pub version_change_pending: bool,
    /// Whether `spec.auth` enables authentication.
    pub requires_authentication: bool,
    /// False if only the ConfigMap and a StatefulSet without replicas are created. The status then stays unchanged.
    pub runtime_components: bool,
    /// The backups; `None` without a store that has a provider.
    pub backup: Option<Backup>,
    /// The existing member Leases.
    pub leases: BTreeMap<MemberName, MemberLease>,
    /// A StatefulSet that the Etcd does not own counts as missing.
    pub stateful_set: Lookup<StatefulSet>,
    /// The pods of the StatefulSet, by name.
    pub pods: BTreeMap<String, PodFacts>,
    /// The pods that are denied or unschedulable, by name.
    pub pod_blockers: BTreeMap<String, PodBlocker>,
    /// The warnings of each unbound PVC. `Missing` is equivalent to an empty map.
    pub pvcs: Lookup<BTreeMap<String, Vec<PvcWarning>>>,
    /// The members' responses by member name, if they were queried.
    pub live: Option<ClusterState>,
    pub thresholds: Thresholds,
    /// The task that holds the arbiter's grant, if any.
    pub running_tasks: Vec<RunningTask>,
    /// The stored result of [`super::restore_bump`].
    pub restore_bump: Option<Revision>,
    /// The stored status.
    pub previous: EtcdStatus,
}

/// The result of reading an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup<T> {
    Found(T),
    Missing,
    /// The read failed with this error.
    Unknown(String),
}

impl<T> Lookup<T> {
    /// Derives a value from the object, if it was found.
    pub fn map<U>(&self, derive: impl FnOnce(&T) -> U) -> Lookup<U> {
        self.and_then(|found| Lookup::Found(derive(found)))
    }

    /// Looks something up in the object, if it was found.
    pub fn and_then<'a, U>(&'a self, look_up: impl FnOnce(&'a T) -> Lookup<U>) -> Lookup<U> {
        match self {
            Self::Found(found) => look_up(found),
            Self::Missing => Lookup::Missing,
            Self::Unknown(why) => Lookup::Unknown(why.clone()),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatefulSet {
    /// `metadata.generation`.
    pub generation: i64,
    /// `status.observedGeneration`.
    pub observed_generation: i64,
    /// `spec.replicas`.
    pub wanted: u16,
    /// `status.replicas`: the pods that exist.
    pub existing: u16,
    /// `status.readyReplicas`.
    pub ready: u16,
    /// `status.updateRevision`: the revision of new pods.
    pub update_revision: String,
    /// Older revisions that need no update, because they differ only in changes that no user requested.
    pub good_revisions: BTreeSet<String>,
}

impl StatefulSet {
    /// Returns whether a pod of this revision needs no update.
    pub fn is_current(&self, revision: &str) -> bool {
        revision == self.update_revision || self.good_revisions.contains(revision)
    }
}

/// A warning Event about a PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PvcWarning {
    /// The reporting component.
    pub source: String,
    pub message: String,
    /// The time of the first occurrence.
    pub first: Timestamp,
}

impl StatusInputs {
    /// Returns the desired members, with the names of their pods.
    pub(super) fn expected(&self) -> impl Iterator<Item = (MemberName, String)> {
        (0..self.replicas).map(|ordinal| {
            let address = self.addresses.get(usize::from(ordinal)).cloned();
            let pod = format!(
                "{}-{}",
                self.name,
                address.unwrap_or_else(|| ordinal.to_string())
            );
            let member = match &self.member_prefix {
                Some(prefix) => format!("{prefix}-{pod}"),
                None => pod.clone(),
            };
            (MemberName(member), pod)
        })
    }

    pub(super) fn is_pod_ready(&self, pod: &str) -> bool {
        self.pods.get(pod).is_some_and(|pod| pod.is_ready)
    }

    pub fn evidence(&self) -> Evidence<'_> {
        let scale_in = self
            .scale_in
            .as_ref()
            .filter(|scale_in| !scale_in.of_source);

        Evidence {
            members: self.expected().collect(),
            requested_members: scale_in.map_or(self.replicas, |scale_in| scale_in.members),
            is_spec_pending: self.previous.observed_generation != Some(self.generation),
            is_scaling_out: is_scaling_out(self),
            requires_authentication: self.requires_authentication,
            has_other_endpoints: !self.addresses.is_empty() || !self.source.is_empty(),
            is_surveyed: self.live.is_some(),
            live: self.live.as_ref(),
            pods: Some(&self.pods),
            leases: Some(&self.leases),
            thresholds: self.thresholds,
            backup: self.backup.as_ref(),
            catalog: None,
            running_tasks: &self.running_tasks,
            status: &self.previous,
        }
    }
}
