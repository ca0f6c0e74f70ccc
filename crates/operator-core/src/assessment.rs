//! Assesses an Etcd from one observation. The operator derives its conditions and metrics from the result, and the
//! plugin its reports, so both agree on what they have seen, and the plugin needs no operator.
//!
//! | Question | Answer | Module |
//! |---|---|---|
//! | Are clients served? | [`Service`], and each [`Member`] | `service`, `members` |
//! | What is restorable? | [`BackupHealth`] | `backups` |
//! | Which running activity explains an absence? | [`Explanation`] | `activity` |
//!
//! Two rules hold for every answer:
//!
//! - **Direct evidence outranks a Lease.** A member's response, a pod's readiness and a listing of the store describe the
//!   present. A Lease outlives its writer by a minute, and says nothing about what happened to an uploaded snapshot.
//! - **Unknown never counts as healthy.** Every answer has a value for missing evidence.

mod activity;
mod backups;
mod members;
mod service;

use std::collections::BTreeMap;

use druid_api::EtcdStatus;
use druid_backup_core::catalog::Catalog;
use druid_upgrade::etcd::cluster::{Answer, ClusterState};
use druid_upgrade::etcd::member::MemberName;

pub(crate) use self::activity::MOVE_SOURCE;
pub use self::activity::{Explanation, RunningTask};
pub use self::backups::{BACKUP_FAILED, Backup, BackupHealth, BackupPlan, SnapshotLease};
pub use self::members::{Member, MemberReason, MemberState};
pub use self::service::Service;
pub(crate) use self::service::{NOT_CHECKED, QUORUM_NOT_FORMED, Reported};
use crate::leases::{MemberLease, Thresholds};
use crate::pods::PodFacts;
pub use crate::timing::Timing;

/// What an observer knows about an Etcd that is not hibernated.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Evidence<'a> {
    /// The members of the spec that is in effect, with the names of their pods.
    pub members: Vec<(MemberName, String)>,
    /// The number of members in the latest spec. It is lower during a scale-in or a hibernation.
    pub requested_members: u16,
    /// Whether the operator has yet to report on the latest spec.
    pub is_spec_pending: bool,
    pub is_scaling_out: bool,
    /// Whether `spec.auth` enables authentication.
    pub requires_authentication: bool,
    /// Whether clients also reach members outside the Etcd's pods: externally managed ones, or those of a source cluster.
    pub has_other_endpoints: bool,

    /// Whether the observer has tried to query the members. Otherwise only the Leases decide, as in etcd-druid.
    pub is_surveyed: bool,
    /// The responses. A member without an entry was not queried.
    pub live: Option<&'a ClusterState>,
    /// `None` if the pods are unknown.
    pub pods: Option<&'a BTreeMap<String, PodFacts>>,
    /// `None` if the Leases are unreadable.
    pub leases: Option<&'a BTreeMap<MemberName, MemberLease>>,
    pub thresholds: Thresholds,

    /// `None` without a backup store.
    pub backup: Option<&'a Backup>,
    /// `None` unless the observer has listed the store.
    pub catalog: Option<&'a Catalog>,

    pub running_tasks: &'a [RunningTask],
    /// The stored status. It is the only record of the past, such as whether the cluster has ever served.
    pub status: &'a EtcdStatus,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// One entry for each of [`Evidence::members`], in the same order.
    pub members: Vec<Member>,
    pub service: Service,
    /// `None` without a backup store.
    pub backups: Option<BackupHealth>,
}

/// Assesses an Etcd. `timing` records when time alone changes the result.
pub fn assess(evidence: &Evidence<'_>, timing: &mut Timing) -> Assessment {
    let mut members = members::assess(evidence, timing);
    activity::explain(evidence, &mut members, timing.now);

    let service = service::assess(evidence, &members, timing);
    let backups = evidence
        .backup
        .map(|backup| backups::assess(evidence, backup, &members, service, timing));

    Assessment {
        members,
        service,
        backups,
    }
}

impl Assessment {
    /// Returns the members that are known to get no requests from clients.
    pub fn absent_members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_absent)
    }

    /// Returns the activity because of which clients are not served, if the outage is planned and has no other cause.
    pub fn planned_outage(&self) -> Option<&Explanation> {
        if self.service == Service::Served {
            return None;
        }

        let explanations: Option<Vec<&Explanation>> = self
            .absent_members()
            .map(|member| member.explanation.as_ref())
            .collect();
        let first = *explanations?.first()?;
        first.plans_outage().then_some(first)
    }
}

impl Evidence<'_> {
    /// Returns the responses if any member has responded. Total silence is no evidence about the members, because the
    /// observer's network may be at fault.
    pub fn responses(&self) -> Option<&ClusterState> {
        let live = self.live?;
        let has_responded = |name| live.members.get(name).and_then(Answer::status).is_some();
        let mut names = self.members.iter().map(|(name, _)| name);
        names.any(has_responded).then_some(live)
    }

    /// Returns whether clients depend on the Etcd's own pods, and none of those is ready.
    pub fn has_no_endpoint(&self) -> bool {
        let is_none_ready = self
            .pods
            .is_some_and(|pods| !pods.values().any(|pod| pod.is_ready));
        is_none_ready && !self.has_other_endpoints
    }

    fn pod(&self, name: &str) -> Option<&PodFacts> {
        self.pods?.get(name)
    }

    /// Returns `None` if the pods are unknown. A missing pod is not ready.
    fn is_pod_ready(&self, name: &str) -> Option<bool> {
        Some(self.pods?.get(name).is_some_and(|pod| pod.is_ready))
    }

    fn lease(&self, member: &MemberName) -> Option<&MemberLease> {
        self.leases?.get(member)
    }
}
