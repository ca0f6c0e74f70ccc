//! Finds members that cannot reach each other, or the API server.

use druid_api::EtcdStatus;
use druid_api::conditions::{self, Kind};
use druid_operator_core::assessed::Assessed;
use druid_operator_core::leases::link_probes;
use druid_operator_core::pods::is_new;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::links::{Link, describe};
use druid_upgrade::etcd::member::MemberName;
use jiff::Timestamp;
use kube_core::ResourceExt as _;

use super::DoctorInputs;
use super::finding::{EvidenceSource, Finding};
use super::members::live_state;

/// A new pod explains a broken link of its own member: its peers can have its previous address, and the sidecars' last
/// probes can predate it.
pub(super) fn broken_link(
    observed: &DoctorInputs,
    status: &EtcdStatus,
    assessed: &Assessed,
    now: Timestamp,
) -> Option<(Finding, EvidenceSource)> {
    let new_members = members_with_new_pods(observed, assessed, now);

    if let Some(live) = live_state(observed) {
        let links = with_sidecar_reports(live, observed).broken_links();
        if let Some(description) = describe(&links) {
            let is_explained = |link: &Link| new_members.iter().any(|member| link.has_end(member));
            let finding = link_finding(description, links.iter().all(is_explained));
            return Some((finding, EvidenceSource::Answers));
        }
        if live.answers().all(|(_, it)| it.active_peers.is_some()) {
            return None;
        }
    }

    // The operator's condition counts only if the members' own reports are incomplete, because it is older. Only its
    // message names the members, so any new pod can explain it.
    let condition = conditions::find(status, Kind::MembersConnected)?;
    let finding = link_finding(condition.message.clone(), !new_members.is_empty());
    let evidence = EvidenceSource::condition(Kind::MembersConnected, condition);
    Some((finding, evidence))
}

fn link_finding(description: String, is_explained: bool) -> Finding {
    if is_explained {
        Finding::LinkSettling(description)
    } else {
        Finding::LinkDown(description)
    }
}

fn members_with_new_pods<'a>(
    observed: &DoctorInputs,
    assessed: &'a Assessed,
    now: Timestamp,
) -> Vec<&'a MemberName> {
    let Lookup::Found(pods) = &observed.pods else {
        return Vec::new();
    };

    let is_new_pod = |name: &str| {
        pods.iter()
            .any(|pod| pod.name_any() == name && is_new(pod, now))
    };
    let members = assessed.assessment.members.iter();
    members
        .filter(|member| is_new_pod(&member.pod))
        .map(|member| &member.name)
        .collect()
}

fn with_sidecar_reports(live: &ClusterState, observed: &DoctorInputs) -> ClusterState {
    let mut cluster = live.clone();
    if let Lookup::Found(leases) = &observed.leases {
        cluster.correct_links(&link_probes(leases));
    }
    cluster
}

/// The sidecars usually share the cause, so the finding has the error of the first.
pub(super) fn unreachable_api_server(observed: &DoctorInputs) -> Option<(Finding, EvidenceSource)> {
    let errors = &observed.api_server_errors;
    let finding = Finding::ApiServerUnreachable {
        why: errors.values().next()?.clone(),
        members: errors.keys().map(ToString::to_string).collect(),
    };
    Some((finding, EvidenceSource::Answers))
}
