//! Finds members that cannot reach each other, or the API server.

use druid_api::EtcdStatus;
use druid_api::conditions::{self, Kind};
use druid_operator_core::assessed::Assessed;
use druid_operator_core::leases::link_probes;
use druid_operator_core::pods::is_new;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::ClusterState;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube_core::ResourceExt as _;

use super::DoctorInputs;
use super::finding::{EvidenceSource, Finding};
use super::members::live_state;

/// A new pod explains a broken link: its peers can have its previous address, and the sidecars' last probes can predate it.
pub(super) fn broken_link(
    observed: &DoctorInputs,
    status: &EtcdStatus,
    assessed: &Assessed,
    now: Timestamp,
) -> Option<(Finding, EvidenceSource)> {
    let (links, evidence) = describe_broken_links(observed, status)?;

    let finding = if has_new_member_pod(observed, assessed, now) {
        Finding::LinkSettling(links)
    } else {
        Finding::LinkDown(links)
    };
    Some((finding, evidence))
}

/// The observed pods include those of Jobs and queries, which explain no link.
fn has_new_member_pod(observed: &DoctorInputs, assessed: &Assessed, now: Timestamp) -> bool {
    let Lookup::Found(pods) = &observed.pods else {
        return false;
    };

    let is_member = |pod: &Pod| assessed.pod(&pod.name_any()).is_some();
    pods.iter().any(|pod| is_member(pod) && is_new(pod, now))
}

/// The operator's condition counts only if the members' own reports are incomplete, because it is older.
fn describe_broken_links(
    observed: &DoctorInputs,
    status: &EtcdStatus,
) -> Option<(String, EvidenceSource)> {
    if let Some(live) = live_state(observed) {
        if let Some(links) = with_sidecar_reports(live, observed).describe_broken_links() {
            return Some((links, EvidenceSource::Answers));
        }
        if live.answers().all(|(_, it)| it.active_peers.is_some()) {
            return None;
        }
    }

    let condition = conditions::find(status, Kind::MembersConnected)?;
    let evidence = EvidenceSource::condition(Kind::MembersConnected, condition);
    Some((condition.message.clone(), evidence))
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
