//! `kubectl druid status`: one screen from the report of `doctor` and the summary of `backups`.

mod operations;
mod page;
mod problems;

use std::collections::BTreeSet;

use druid_api::Time;
use druid_operator_core::render::client_urls;
use druid_operator_core::status::{Lookup, reported_versions};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Status};
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;
use kube_core::ResourceExt as _;
use serde::Serialize;

pub use self::operations::Operation;
use super::backups::BackupSummary;
use super::doctor::{Diagnosis, DoctorInputs, Gap, Member, OverallHealth, diagnose};
use super::etcd_object::EtcdObject;

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusReport {
    pub namespace: String,
    pub name: String,
    pub at: Time,
    pub verdict: OverallHealth,
    /// The activity during which clients are not served as planned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_outage: Option<String>,
    /// Whether the Etcd runs no member. This includes a retired Etcd.
    pub hibernated: bool,
    /// Whether the cluster has moved to another Etcd.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// The URL of the client Service, or the URLs of externally managed members.
    pub endpoints: Answered<Vec<String>>,
    /// The known versions of the members, or else their last reported versions.
    pub versions: BTreeSet<Version>,
    pub quorum: Answered<bool>,
    pub revision: Answered<i64>,
    pub members: Vec<MemberStatus>,
    /// The work that runs or waits.
    pub operations: Vec<Operation>,
    /// Whether all sources of `operations` could be read.
    pub operations_complete: bool,
    pub backups: BackupSummary,
    /// The critical findings and the warnings of `doctor`, without those that repeat the error of an upgrade.
    pub problems: Vec<Diagnosis>,
    /// The checks of `doctor` that could not run.
    pub unknown: Vec<Gap>,
    /// The optional checks that did not run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<Gap>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    #[serde(flatten)]
    pub member: Member,
    /// `null` if the pod is missing or not scheduled.
    pub node: Answered<Option<String>>,
    /// The size of the database file in bytes.
    pub size: Answered<u64>,
    /// The number of committed raft entries that the member has not applied.
    pub lag: Answered<u64>,
}

impl StatusReport {
    pub fn new(observed: &DoctorInputs, now: Timestamp) -> Self {
        let etcd = &observed.etcd;
        let report = diagnose(observed, now);
        let backups = BackupSummary::new(etcd, &observed.leases, &observed.catalog);
        let hibernated = etcd
            .applied()
            .is_ok_and(|applied| applied.spec.replicas == 0);

        let problems = problems::distinct(&report);

        Self {
            verdict: report.verdict,
            planned_outage: report.planned_outage.clone(),
            hibernated,
            retired: report.retired,
            endpoints: endpoints(etcd),
            versions: versions(etcd, &report.members),
            operations: operations::unfinished(observed, &report, &problems),
            operations_complete: operations::are_sources_readable(observed),
            backups,
            namespace: report.namespace,
            name: report.name,
            at: report.at,
            quorum: report.cluster.quorum,
            revision: report.cluster.revision,
            members: report
                .members
                .into_iter()
                .map(|member| MemberStatus::new(observed, member))
                .collect(),
            problems,
            unknown: report.unknown,
            skipped: report.skipped,
        }
    }
}

impl MemberStatus {
    fn new(observed: &DoctorInputs, member: Member) -> Self {
        Self {
            node: node(observed, &member),
            size: from_response(observed, &member, |_, status| {
                Answered::Known(status.db_size)
            }),
            lag: from_response(observed, &member, lag),
            member,
        }
    }
}

fn endpoints(etcd: &EtcdObject) -> Answered<Vec<String>> {
    let spec = match etcd.applied() {
        Ok(applied) => applied.spec,
        Err(why) => return Answered::Unknown(why.to_string()),
    };
    if !spec.addresses.is_empty() {
        return Answered::Known(
            client_urls(&spec)
                .into_iter()
                .flat_map(|(_, urls)| urls)
                .collect(),
        );
    }
    if !spec.runtime_components {
        return Answered::Unknown("the operator creates no Service for this Etcd".to_owned());
    }

    let scheme = if spec.config.client_ca.is_some() {
        "https"
    } else {
        "http"
    };
    let service = spec.identity.client_service();
    Answered::Known(vec![format!(
        "{scheme}://{service}.{}.svc:{}",
        etcd.namespace, spec.ports.client
    )])
}

fn versions(etcd: &EtcdObject, members: &[Member]) -> BTreeSet<Version> {
    let mut versions = BTreeSet::new();
    for member in members {
        match member.version {
            Answered::Known(version) => {
                versions.insert(version);
            }
            Answered::Unknown(_) => versions.extend(last_reported_versions(etcd)),
        }
    }

    if members.is_empty() {
        versions.extend(last_reported_versions(etcd));
    }
    versions
}

fn last_reported_versions(etcd: &EtcdObject) -> impl Iterator<Item = Version> {
    etcd.status().into_iter().flat_map(reported_versions)
}

fn node(observed: &DoctorInputs, member: &Member) -> Answered<Option<String>> {
    match &observed.pods {
        Lookup::Found(pods) => {
            let pod = pods.iter().find(|pod| pod.name_any() == member.pod);
            Answered::Known(pod.and_then(|pod| pod.spec.as_ref()?.node_name.clone()))
        }
        Lookup::Missing => Answered::Known(None),
        Lookup::Unknown(why) => Answered::Unknown(why.clone()),
    }
}

/// Reads a value that only the member itself can report.
fn from_response(
    observed: &DoctorInputs,
    member: &Member,
    read: impl FnOnce(&ClusterState, &Status) -> Answered<u64>,
) -> Answered<u64> {
    if let Some(live) = &observed.live
        && let Some(answer) = live.members.get(&member.name)
    {
        return match answer {
            Answer::Status(status) => read(live, status),
            Answer::Silent(why) => Answered::Unknown(why.clone()),
        };
    }

    let why = observed.unasked.get(&member.name);
    Answered::Unknown(
        why.map_or("the member was not queried", String::as_str)
            .to_owned(),
    )
}

/// Without a serving member, the highest commit index among the responses may be far behind that of the cluster.
fn lag(live: &ClusterState, status: &Status) -> Answered<u64> {
    if live.answers().any(|(_, member)| member.serves()) {
        Answered::Known(live.committed().saturating_sub(status.raft_applied_index))
    } else {
        Answered::Unknown("no serving member responded".to_owned())
    }
}
