//! What a status is made from.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::{SignedDuration, Timestamp};

use super::scale_in_blocker::ScaleInBlocker;
use crate::api::{EtcdStatus, JoinedMember};
use crate::backup::snapshotter::Schedule;
use crate::duration::later;
use crate::etcd::cluster::ClusterState;
use crate::etcd::member::MemberName;
use crate::problem::Diagnostic as _;

/// Members that are leaving for good, or have to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScaleIn {
    /// How many are asked for.
    pub members: u16,
    /// Whether members of the cluster that was joined are among those that leave.
    pub of_source: bool,
    /// Why none leaves now, if that is so.
    pub waits: Option<ScaleInBlocker>,
}

impl ScaleIn {
    /// Why there are not yet as many as are asked for, as a word.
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
        match &self.waits {
            None if self.of_source => write!(f, "Members of the cluster that was joined leave"),
            None => write!(f, "Members leave until there are {members}"),
            Some(why) => write!(
                f,
                "{members} members are asked for, and none leaves now: {why}; {}",
                why.remedy()
            ),
        }
    }
}

/// Everything that is known of an Etcd when its status is made.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusInputs {
    /// The namespace.
    pub namespace: String,
    /// The name of the Etcd.
    pub name: String,
    /// `metadata.generation` of the Etcd.
    pub generation: i64,
    /// `spec.replicas`; 0 is hibernation.
    pub replicas: u16,
    /// Whether members are leaving for good, or have to.
    pub scale_in: Option<ScaleIn>,
    /// `spec.memberNamePrefix`.
    pub member_prefix: Option<String>,
    /// Where its members are, if somebody else runs them.
    pub addresses: Vec<String>,
    /// The members of the cluster that it joins, as the spec lists them.
    pub source: Vec<JoinedMember>,
    /// What keeps members from joining that cluster.
    pub held: Option<String>,
    /// Whether an approved change of the etcd version is unfinished. The pod template gets the new version only after
    /// the preflight and the snapshot, so the pods alone do not show that.
    pub version_change_pending: bool,
    /// Whether anything but the `ConfigMap` and a StatefulSet without replicas is wanted. If not,
    /// the status stays as it is.
    pub runtime_components: bool,
    /// The backups; `None` without a store that has a provider.
    pub backup: Option<Backup>,
    /// The leases of members, by the member. One that does not exist is not in it.
    pub leases: BTreeMap<MemberName, MemberLease>,
    /// The StatefulSet; one that belongs to somebody else counts as missing.
    pub stateful_set: Lookup<StatefulSet>,
    /// The pods of the StatefulSet, by name.
    pub pods: BTreeMap<String, Pod>,
    /// The claims of the StatefulSet that are not bound, by name, with the warnings about them.
    /// `Missing` is as good as none.
    pub claims: Lookup<BTreeMap<String, Vec<ClaimWarning>>>,
    /// What the members answered just now, if they were asked. Its names are those of members.
    pub live: Option<ClusterState>,
    /// When a lease counts as old.
    pub thresholds: Thresholds,
    /// The status as it is.
    pub previous: EtcdStatus,
}

/// The result of looking something up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup<T> {
    /// Here it is.
    Found(T),
    /// It does not exist.
    Missing,
    /// Nobody can tell, and why.
    Unknown(String),
}

/// A member's lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberLease {
    /// `spec.holderIdentity`.
    pub holder: Option<String>,
    /// `spec.renewTime`.
    pub renewed: Option<Timestamp>,
    /// What its sidecar says of its start, as long as it has not started.
    pub start: Option<String>,
}

/// The lease that tells of full, or of delta snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotLease {
    /// `metadata.creationTimestamp`.
    pub created: Timestamp,
    /// `spec.renewTime`: when the newest snapshot was taken.
    pub renewed: Option<Timestamp>,
}

/// The backups of an Etcd. Made by [`Backup::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub(super) full: Option<SnapshotLease>,
    pub(super) delta: Option<SnapshotLease>,
    pub(super) delta_period: Option<SignedDuration>,
    /// When the next full snapshot has to be there.
    pub(super) due: Timestamp,
}

/// How the backups of an Etcd are taken.
#[derive(Clone, Copy)]
pub struct BackupPlan<'a> {
    /// `deltaSnapshotPeriod`. Without it, the sidecar's own. Less than a second: no deltas.
    pub delta_period: Option<SignedDuration>,
    /// `fullSnapshotSchedule`; without it, once a day.
    pub schedule: Option<&'a dyn Schedule>,
    /// `etcdSnapshotTimeout`: how long a full snapshot may take.
    pub timeout: SignedDuration,
}

/// The sidecar's own `--delta-snapshot-period`.
const DELTA_PERIOD: SignedDuration = SignedDuration::from_secs(20);

impl Backup {
    /// From the two leases, as far as they exist.
    pub fn new(
        plan: &BackupPlan<'_>,
        full: Option<SnapshotLease>,
        delta: Option<SnapshotLease>,
    ) -> Self {
        let slot = full.map(|lease| {
            let last = lease.renewed.unwrap_or(lease.created);
            match plan.schedule {
                Some(schedule) => schedule.next_after(last).unwrap_or(Timestamp::MAX),
                None => later(last, SignedDuration::from_hours(24)),
            }
        });
        let period = plan.delta_period.unwrap_or(DELTA_PERIOD);
        Self {
            full,
            delta,
            delta_period: (period >= SignedDuration::from_secs(1)).then_some(period),
            due: later(slot.unwrap_or(Timestamp::MAX), plan.timeout),
        }
    }
}

/// A StatefulSet.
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
    /// `status.updateRevision`: what a pod gets that is created now.
    pub update_revision: String,
    /// Other revisions that need no update: they differ from the newest one only in what nobody
    /// asked for.
    pub good_revisions: BTreeSet<String>,
}

impl StatefulSet {
    /// Whether a pod of this revision needs no update.
    pub fn is_current(&self, revision: &str) -> bool {
        revision == self.update_revision || self.good_revisions.contains(revision)
    }
}

/// A pod of the StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// Its label `controller-revision-hash`.
    pub revision: Option<String>,
    /// Its condition `ContainersReady`.
    pub containers_ready: bool,
}

/// A warning about a volume claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimWarning {
    /// Who reported it.
    pub source: String,
    /// What was reported.
    pub message: String,
    /// When it was reported for the first time.
    pub first: Timestamp,
}

/// When a lease counts as old.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// So long after it was renewed, nobody can tell how the member is.
    pub unknown: SignedDuration,
    /// So long after that, the member is not ready.
    pub not_ready: SignedDuration,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            unknown: SignedDuration::from_mins(1),
            not_ready: SignedDuration::from_mins(5),
        }
    }
}

impl StatusInputs {
    /// The members that there are to be, with the names of their pods.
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

    /// Whether the containers of a pod are ready.
    pub(super) fn containers_ready(&self, pod: &str) -> bool {
        self.pods.get(pod).is_some_and(|pod| pod.containers_ready)
    }
}
