//! A rolling update on one etcd version, guarded only by pod readiness and member Leases.
//!
//! It applies when the operator cannot reach the members and a sidecar cannot relay calls, as right after a takeover
//! from etcd-druid under Gardener's `NetworkPolicies`. The upgrade engine would then wait forever, and only this update
//! can bring a sidecar that relays. It offers what etcd-druid offers, one member at a time while all others are ready,
//! and it restarts the leader last. It keeps no record: the pods and the Leases show how far it is.

use druid_sidecar_core::relay;
use druid_upgrade::etcd::member_template::MemberTemplate;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use super::{Process, ready};
use crate::leases::renew_time;

/// One member, as the API server shows it.
#[derive(Clone, Debug)]
pub struct MemberObjects<'a> {
    pub name: String,
    pub pod: Option<&'a Pod>,
    /// The state of the pod's containers, and the template that the pod was created from.
    pub process: Process,
    pub lease: Option<&'a Lease>,
}

/// The next step of the update.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadinessStep<'a> {
    /// Every member has the template.
    Done,
    /// No pod may be deleted, for this reason.
    Wait(String),
    /// Delete this pod.
    Restart(&'a Pod),
}

/// Decides the next step, or returns `None` if this update does not apply: every sidecar can relay, or a pod has
/// another etcd version than `template`. A Lease counts as current for `lease_age` after its renewal.
pub fn readiness_step<'a>(
    members: &[MemberObjects<'a>],
    template: &MemberTemplate,
    lease_age: SignedDuration,
    now: Timestamp,
) -> Option<ReadinessStep<'a>> {
    let changes_version = |it: &MemberObjects<'_>| {
        let version = it.process.version();
        version.is_some_and(|it| it != template.version)
    };
    if members.iter().any(changes_version) || !members.iter().any(MemberObjects::cannot_relay) {
        return None;
    }
    let is_outdated = |it: &&MemberObjects<'_>| {
        let created_from = it.process.member_template();
        created_from.is_some_and(|it| it != template)
    };
    let outdated = || members.iter().rev().filter(is_outdated);
    if outdated().next().is_none() {
        return Some(ReadinessStep::Done);
    }
    let unhealthy = members
        .iter()
        .filter_map(|it| Some((it, it.problem(lease_age, now)?)));
    let unhealthy: Vec<_> = unhealthy.collect();
    let next = match unhealthy.as_slice() {
        [] if members.iter().any(MemberObjects::leads) => outdated().min_by_key(|it| it.leads()),
        [] => return Some(ReadinessStep::Wait("no Lease names a leader".to_owned())),
        // The quorum does not depend on the only unhealthy member, nor on a member whose containers do not run.
        [(only, _)] => Some(*only).filter(is_outdated),
        [..] => outdated().find(|it| it.is_down()),
    };
    let pod = next.and_then(|it| it.pod);
    Some(match pod {
        Some(pod) if pod.metadata.deletion_timestamp.is_none() => ReadinessStep::Restart(pod),
        Some(_) | None => {
            let problems = unhealthy.iter();
            let problems = problems.map(|(it, problem)| format!("{}: {problem}", it.name));
            ReadinessStep::Wait(problems.collect::<Vec<_>>().join("; "))
        }
    })
}

impl MemberObjects<'_> {
    fn renewed(&self) -> Option<Timestamp> {
        renew_time(self.lease?)
    }

    /// Returns whether the sidecar that renewed the Lease last is one without the relay.
    fn cannot_relay(&self) -> bool {
        let annotations = self.lease.and_then(|it| it.metadata.annotations.as_ref());
        self.renewed().is_some()
            && !annotations.is_some_and(|it| relay::is_supported(it, self.renewed()))
    }

    fn leads(&self) -> bool {
        let spec = self.lease.and_then(|it| it.spec.as_ref());
        let holder = spec.and_then(|it| it.holder_identity.as_ref());
        holder.is_some_and(|it| it.ends_with(":Leader"))
    }

    fn is_down(&self) -> bool {
        self.process.is_down()
    }

    /// Returns why the member does not count towards the quorum. A Lease outlives its pod, so only a renewal after the
    /// pod's creation counts.
    fn problem(&self, lease_age: SignedDuration, now: Timestamp) -> Option<&'static str> {
        let Some(pod) = self.pod.filter(|it| ready(it)) else {
            return Some("its pod is not ready");
        };
        let created = pod.metadata.creation_timestamp.as_ref().map(|it| it.0);
        let renewed = self.renewed().filter(|it| Some(*it) > created);
        let is_current = renewed.is_some_and(|it| now.duration_since(it) <= lease_age);
        (!is_current).then_some("its sidecar has not renewed the member Lease")
    }
}

#[cfg(test)]
mod tests;
