//! Member checks, based on the Etcd status and the pods.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{Etcd, EtcdStatus};
use druid_operator_core::pods::is_true;
use druid_operator_core::status::Lookup;
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

use super::PreflightInputs;
use super::blocker::UpgradeBlocker;
use crate::logic::colour::Tone;
use crate::logic::image;
use crate::logic::role::Role;
use crate::logic::table::Cell;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Member {
    name: String,
    pod: Option<PodState>,
    version: Option<String>,
    #[serde(skip)]
    role: Option<Role>,
    /// The JSON output has the unchanged value from `status.members`.
    #[serde(rename = "role")]
    role_in_status: Option<String>,
    status: Option<String>,
    upgrade: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum PodState {
    Ready,
    NotReady,
    Leaving,
}

impl Member {
    pub(super) fn cells(&self) -> [Cell; 6] {
        let pod = match self.pod {
            Some(PodState::Ready) => Cell::toned("ready", Tone::Good),
            Some(PodState::NotReady) => Cell::toned("not ready", Tone::Bad),
            Some(PodState::Leaving) => Cell::toned("being deleted", Tone::Bad),
            None => Cell::known(None),
        };
        [
            Cell::plain(&self.name),
            pod,
            Cell::known(self.version.as_deref()),
            Cell::known(self.role.map(Role::word)),
            Cell::known(self.status.as_deref()),
            Cell::known(self.upgrade.as_deref()),
        ]
    }
}

/// Returns the members, sorted by name. A member's name is its pod's name, after `spec.memberNamePrefix`.
pub(super) fn members(etcd: &Etcd, status: &EtcdStatus, pods: &Lookup<Vec<Pod>>) -> Vec<Member> {
    let mut all: BTreeMap<String, Member> = BTreeMap::new();
    let mut of = |name: &str, fill: &dyn Fn(&mut Member)| {
        let member = all.entry(name.to_owned()).or_default();
        name.clone_into(&mut member.name);
        fill(member);
    };
    for pod in member_pods(etcd, pods) {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        of(&member_name(etcd, name), &|member| {
            member.pod = Some(state(pod));
            member.version = pod.spec.as_ref().and_then(image::version);
        });
    }
    for known in status.members.iter().flatten() {
        of(&known.name, &|member| {
            member.role = Role::from_status(known);
            member.role_in_status.clone_from(&known.role);
            member.status = Some(known.status.clone());
        });
    }
    let upgrade = status.upgrade.iter();
    for known in upgrade.flat_map(|it| it.members.iter().flatten()) {
        of(&known.name, &|member| {
            member.upgrade.clone_from(&known.phase);
            if known.version.is_some() {
                member.version.clone_from(&known.version);
            }
        });
    }
    all.into_values().collect()
}

/// Checks the StatefulSet, pods and versions of a cluster that is not hibernated.
pub(super) fn blockers(
    etcd: &Etcd,
    inputs: &PreflightInputs,
    members: &[Member],
) -> Vec<UpgradeBlocker> {
    let mut found = Vec::new();
    let name = &inputs.etcd.name;
    match &inputs.stateful_set {
        Lookup::Found(_) => {}
        Lookup::Missing => found.push(UpgradeBlocker::NoStatefulSet(name.clone())),
        Lookup::Unknown(why) => found.push(unknown("the StatefulSet", why)),
    }
    if let Lookup::Unknown(why) = &inputs.pods {
        found.push(unknown("the pods", why));
    } else {
        let pods: Vec<_> = member_pods(etcd, &inputs.pods).collect();
        let wanted = etcd.spec.replicas.0;
        if i64::try_from(pods.len()).is_ok_and(|it| it < wanted) {
            let found_pods = pods.len();
            found.push(UpgradeBlocker::PodsMissing {
                found: found_pods,
                wanted,
            });
        }
        for pod in pods {
            let name = pod.metadata.name.clone().unwrap_or_default();
            match state(pod) {
                PodState::Ready => {}
                PodState::NotReady => found.push(UpgradeBlocker::PodNotReady {
                    pod: name,
                    namespace: inputs.etcd.namespace.clone(),
                }),
                PodState::Leaving => found.push(UpgradeBlocker::PodLeaving(name)),
            }
        }
    }
    // An image tag is not necessarily a version.
    let versions = members.iter().filter_map(|it| it.version.as_ref());
    let versions: BTreeSet<Version> = versions.filter_map(|it| it.parse().ok()).collect();
    if versions.len() > 1 && is_settled(etcd) {
        found.push(UpgradeBlocker::VersionsDiffer {
            versions: versions.iter().map(Version::to_string).collect(),
        });
    }
    found
}

fn unknown(what: &'static str, why: &str) -> UpgradeBlocker {
    UpgradeBlocker::Unknown {
        what,
        why: why.to_owned(),
    }
}

/// Returns whether no upgrade is in progress that would explain mixed versions.
fn is_settled(etcd: &Etcd) -> bool {
    let upgrade = etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
    let phase = upgrade.and_then(|it| it.phase.as_deref());
    phase.is_none() || phase == Some(StatusPhase::Succeeded.word())
}

/// Returns the StatefulSet's pods. Job pods also have the Etcd's labels.
fn member_pods<'a>(etcd: &'a Etcd, pods: &'a Lookup<Vec<Pod>>) -> impl Iterator<Item = &'a Pod> {
    let all = match pods {
        Lookup::Found(pods) => pods.as_slice(),
        Lookup::Missing | Lookup::Unknown(_) => &[],
    };
    let name = etcd.metadata.name.as_deref().unwrap_or_default();
    let is_ours = move |pod: &&Pod| {
        let pod = pod.metadata.name.as_deref().unwrap_or_default();
        let ordinal = pod.strip_prefix(name).and_then(|it| it.strip_prefix('-'));
        ordinal.is_some_and(|it| it.parse::<u16>().is_ok())
    };
    all.iter().filter(is_ours)
}

fn member_name(etcd: &Etcd, pod: &str) -> String {
    let prefix = etcd.spec.member_name_prefix.as_deref();
    match prefix.filter(|it| !it.is_empty()) {
        Some(prefix) => format!("{prefix}-{pod}"),
        None => pod.to_owned(),
    }
}

fn state(pod: &Pod) -> PodState {
    if pod.metadata.deletion_timestamp.is_some() {
        return PodState::Leaving;
    }
    if is_true(pod, "Ready") {
        PodState::Ready
    } else {
        PodState::NotReady
    }
}
