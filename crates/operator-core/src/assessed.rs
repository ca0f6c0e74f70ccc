//! Assesses an Etcd from its stored objects, for an observer that is not its operator.

use std::collections::BTreeMap;

use druid_api::Etcd;
use druid_api::conditions::{self, Kind};
use druid_backup_core::catalog::Catalog;
use druid_backup_core::snapshotter::Schedule;
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::MemberName;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use crate::assessment::{Assessment, Backup, Evidence, RunningTask, Timing, assess};
use crate::leases::{Freshness, LeaseClocks, MemberLease, Thresholds};
use crate::ops_task::{self, Task};
use crate::pods::{PodFacts, PodProblem};
use crate::render::Spec;
use crate::status::is_scale_out_reason;

/// The sidecar's default for `spec.etcd.heartbeatDuration`.
const DEFAULT_HEARTBEAT: SignedDuration = SignedDuration::from_secs(10);
/// A sidecar that misses this many heartbeats has stopped renewing, although its Lease has not expired yet.
const MAX_MISSED_HEARTBEATS: i32 = 3;

/// What was read about an Etcd. The lists can contain the objects of other Etcds, and are `None` if they are unreadable.
#[derive(Clone, Copy, Debug)]
pub struct Objects<'a> {
    /// The stored Etcd, with the spec that the user has requested.
    pub latest: &'a Etcd,
    /// The spec that is in effect.
    pub spec: &'a Spec,
    pub pods: Option<&'a [Pod]>,
    pub leases: Option<&'a [Lease]>,
    pub tasks: &'a [Task],
    pub live: Option<&'a ClusterState>,
    pub catalog: Option<&'a Catalog>,
}

/// An assessment, and the parsed objects that it is based on.
#[derive(Clone, Debug)]
pub struct Assessed {
    pub assessment: Assessment,
    /// `None` if the pods are unreadable, or the members are externally managed.
    pods: Option<BTreeMap<String, PodFacts>>,
    /// `None` if the Leases are unreadable.
    leases: Option<BTreeMap<MemberName, MemberLease>>,
    /// The renewal interval of the member Leases.
    heartbeat: SignedDuration,
}

impl Assessed {
    /// `parse_schedule` parses the cron expression of the full snapshots.
    pub fn new<S: Schedule>(
        objects: &Objects<'_>,
        parse_schedule: impl FnOnce(&str) -> Option<S>,
        now: Timestamp,
    ) -> Self {
        let Objects { latest, spec, .. } = *objects;
        let mut status = latest.status.clone().unwrap_or_default();
        conditions::remove_default(&mut status);
        let status = &status;

        // One observation cannot measure the offset of a member's clock.
        let clocks = LeaseClocks::default();
        let parse_leases = |all| MemberLease::parse_all(spec, spec.replicas, all, &clocks);
        let leases = objects.leases.map(parse_leases);
        let snapshot_leases = objects.leases.unwrap_or_default();
        let backup = Backup::from_leases(spec, snapshot_leases, &clocks, parse_schedule);

        let pods = objects.pods.filter(|_| spec.has_pods());
        let pods = pods.map(|all| member_pods(all, spec, now));
        let scaling = conditions::find(status, Kind::ScaleOperationComplete);

        let evidence = Evidence {
            members: (0..spec.replicas)
                .map(|ordinal| (MemberName(spec.member(ordinal)), spec.pod(ordinal)))
                .collect(),
            requested_members: u16::try_from(latest.spec.replicas.0).unwrap_or(spec.replicas),
            is_spec_pending: !latest.has_written_status() || !latest.is_spec_observed(),
            is_scaling_out: scaling.is_some_and(|condition| is_scale_out_reason(&condition.reason)),
            requires_authentication: spec.auth.as_ref().is_some_and(|auth| auth.is_enabled),
            has_other_endpoints: !spec.addresses.is_empty() || !spec.source.kept.is_empty(),
            is_surveyed: true,
            live: objects.live,
            pods: pods.as_ref(),
            leases: leases.as_ref(),
            thresholds: Thresholds::default(),
            backup: backup.as_ref(),
            catalog: objects.catalog,
            running_tasks: &running_tasks(&spec.identity.name, objects.tasks),
            status,
        };
        Self {
            assessment: assess(&evidence, &mut Timing::at(now)),
            pods,
            leases,
            heartbeat: heartbeat(spec),
        }
    }

    pub fn pod(&self, name: &str) -> Option<&PodFacts> {
        self.pods.as_ref()?.get(name)
    }

    pub fn problem(&self, pod: &str) -> Option<&PodProblem> {
        self.pod(pod)?.problem.as_ref()
    }

    pub fn lease(&self, member: &MemberName) -> Option<&MemberLease> {
        self.leases.as_ref()?.get(member)
    }

    /// Returns `None` if the member's Lease is unreadable, or has never been renewed.
    pub fn has_recent_heartbeat(&self, member: &MemberName, now: Timestamp) -> Option<bool> {
        let thresholds = Thresholds {
            unknown: self.heartbeat.saturating_mul(MAX_MISSED_HEARTBEATS),
            ..Thresholds::default()
        };

        let lease = self.lease(member)?;
        let freshness = lease.freshness(thresholds, &mut Timing::at(now))?;
        Some(freshness == Freshness::Current)
    }
}

/// A shorter interval than the default does not count, because a slow API server can delay several such renewals.
fn heartbeat(spec: &Spec) -> SignedDuration {
    let pods = spec.pods.as_ref().ok();
    let configured = pods.and_then(|pods| pods.sidecar.heartbeat);
    let configured = configured.and_then(|interval| SignedDuration::try_from(interval.0).ok());
    configured.unwrap_or_default().max(DEFAULT_HEARTBEAT)
}

/// The pods of Jobs and queries have the Etcd's labels too.
fn member_pods(all: &[Pod], spec: &Spec, now: Timestamp) -> BTreeMap<String, PodFacts> {
    let facts = |ordinal| {
        let name = spec.pod(ordinal);
        let mut pods = all.iter();
        let pod = pods.find(|pod| pod.metadata.name.as_ref() == Some(&name))?;
        Some((name, PodFacts::from_pod(pod, now)))
    };
    (0..spec.replicas).filter_map(facts).collect()
}

fn running_tasks(etcd: &str, tasks: &[Task]) -> Vec<RunningTask> {
    let replaced_member = ops_task::replaced_member(etcd, tasks).map(str::to_owned);
    let claims = ops_task::claims(etcd, tasks);

    let running = claims.iter().filter_map(RunningTask::from_claim);
    running
        .map(|task| RunningTask {
            replaced_member: replaced_member.clone(),
            ..task
        })
        .collect()
}
