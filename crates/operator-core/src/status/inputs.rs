//! The inputs from which the status of an Etcd is computed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use druid_api::{EtcdStatus, JoinedMember};
use druid_backup_core::snapshotter::Schedule;
use druid_backup_core::timeline::TimelineStatus;
use druid_etcd_format::Revision;
use druid_sidecar_core::auth::AuthReport;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::corruption::CorruptionReport;
use druid_sidecar_core::data_loss::LossReport;
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::problem::Diagnostic as _;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::scale_in_blocker::ScaleInBlocker;
use crate::pod_blocker::PodBlocker;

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
    pub pods: BTreeMap<String, Pod>,
    /// The pods that are denied or unschedulable, by name.
    pub pod_blockers: BTreeMap<String, PodBlocker>,
    /// The warnings of each unbound PVC. `Missing` is equivalent to an empty map.
    pub claims: Lookup<BTreeMap<String, Vec<ClaimWarning>>>,
    /// The members' responses by member name, if they were queried.
    pub live: Option<ClusterState>,
    pub thresholds: Thresholds,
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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberLease {
    /// `spec.holderIdentity`.
    pub holder: Option<String>,
    /// `spec.renewTime`.
    pub renewed: Option<Timestamp>,
    /// The sidecar's report on why the member has not started yet.
    pub start: Option<String>,
    /// Why the sidecar's snapshots fail.
    pub backup_failure: Option<String>,
    /// The sidecar's report on its timeline. It is outdated unless the member is the leader.
    pub standing: Option<TimelineStatus>,
    /// The member's last restore.
    pub restore: Option<RestoreReport>,
    /// The member's last start without its data.
    pub loss: Option<LossReport>,
    /// The last corrupt data that the member has replaced.
    pub corruption: Option<CorruptionReport>,
    pub auth: Option<AuthReport>,
}

/// The Lease that records the latest full snapshot or delta snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotLease {
    /// `metadata.creationTimestamp`.
    pub created: Timestamp,
    /// `spec.renewTime`: when the newest snapshot was taken.
    pub renewed: Option<Timestamp>,
}

/// The backup state of an Etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub(super) full: Option<SnapshotLease>,
    pub(super) delta: Option<SnapshotLease>,
    pub(super) delta_period: Option<SignedDuration>,
    /// The deadline of the next full snapshot.
    pub(super) due: Timestamp,
}

/// The backup schedule of an Etcd.
#[derive(Clone, Copy)]
pub struct BackupPlan<'a> {
    /// `deltaSnapshotPeriod`. Default: the sidecar's default. Less than a second disables delta snapshots.
    pub delta_period: Option<SignedDuration>,
    /// `fullSnapshotSchedule`. Default: every 24 hours.
    pub schedule: Option<&'a dyn Schedule>,
    /// `etcdSnapshotTimeout`: how long a full snapshot may take.
    pub timeout: SignedDuration,
}

/// The default of the sidecar's `--delta-snapshot-period`.
const DEFAULT_DELTA_PERIOD: SignedDuration = SignedDuration::from_secs(20);

impl Backup {
    /// Derives the state from the schedule and the two snapshot Leases.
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
        let period = plan.delta_period.unwrap_or(DEFAULT_DELTA_PERIOD);
        Self {
            full,
            delta,
            delta_period: (period >= SignedDuration::from_secs(1)).then_some(period),
            due: later(slot.unwrap_or(Timestamp::MAX), plan.timeout),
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

/// A pod of the StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// The `controller-revision-hash` label.
    pub revision: Option<String>,
    /// The `ContainersReady` condition.
    pub containers_ready: bool,
    /// Whether the etcd container passes its readiness probe, which requires a quorum, in a pod that is not being deleted.
    pub is_etcd_ready: bool,
    /// Whether the pod is bound to a node.
    pub is_scheduled: bool,
}

/// A warning Event about a PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimWarning {
    /// The reporting component.
    pub source: String,
    pub message: String,
    /// The time of the first occurrence.
    pub first: Timestamp,
}

/// The Lease ages at which a member's state changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    /// The time from the last renewal until the member is `Unknown`.
    pub unknown: SignedDuration,
    /// The additional time until the member is `NotReady`.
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

    /// Returns whether the containers of a pod are ready.
    pub(super) fn containers_ready(&self, pod: &str) -> bool {
        self.pods.get(pod).is_some_and(|pod| pod.containers_ready)
    }
}
