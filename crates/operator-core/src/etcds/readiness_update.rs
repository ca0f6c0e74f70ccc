//! A rolling update on one etcd version, guarded only by pod readiness and member Leases.
//!
//! It applies when the operator cannot reach the members and a sidecar cannot relay calls, as right after a takeover
//! from etcd-druid under Gardener's `NetworkPolicies`. The upgrade engine would then wait forever, and only this update
//! can bring a sidecar that relays. It offers what etcd-druid offers, one member at a time while all others are ready,
//! and it restarts the leader last. It keeps no record: the pods and the Leases show how far it is.

use druid_sidecar_core::relay;
use druid_upgrade::etcd::member_template::MemberTemplate;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use super::{Process, ready};
use crate::leases::{Freshness, LeaseClocks, MemberLease, Role, Thresholds, renew_time};
use crate::timing::Timing;

/// One member, as the API server shows it.
#[derive(Clone, Debug)]
pub struct MemberObjects<'a> {
    pub name: String,
    pub pod: Option<&'a Pod>,
    /// The state of the pod's containers, and the template that the pod was created from.
    pub process: Process,
    pub lease: Option<&'a Lease>,
}

/// How the age of a Lease is judged.
#[derive(Clone, Copy, Debug)]
pub struct LeaseAges<'a> {
    pub clocks: &'a LeaseClocks,
    pub thresholds: Thresholds,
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
/// another etcd version than `template`.
pub fn readiness_step<'a>(
    members: &[MemberObjects<'a>],
    template: &MemberTemplate,
    ages: LeaseAges<'_>,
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
        .filter_map(|it| Some((it, it.problem(ages, now)?)));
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
        let lease = self
            .lease
            .map(|lease| MemberLease::parse(lease, &LeaseClocks::default()));
        lease.is_some_and(|lease| {
            lease
                .identity()
                .is_ok_and(|holder| holder.role == Some(Role::Leader))
        })
    }

    fn is_down(&self) -> bool {
        self.process.is_down()
    }

    /// Returns why the member does not count towards the quorum. A Lease outlives its pod, so only a renewal after the
    /// pod's creation counts.
    fn problem(&self, ages: LeaseAges<'_>, now: Timestamp) -> Option<&'static str> {
        let Some(pod) = self.pod.filter(|it| ready(it)) else {
            return Some("its pod is not ready");
        };
        let created = pod.metadata.creation_timestamp.as_ref().map(|it| it.0);
        let is_current = self.lease.is_some_and(|lease| {
            let lease = MemberLease::parse(lease, ages.clocks);
            let freshness = lease.freshness(ages.thresholds, &mut Timing::at(now));
            lease.renewed > created && freshness == Some(Freshness::Current)
        });
        (!is_current).then_some("its sidecar has not renewed the member Lease")
    }
}

#[cfg(test)]
mod tests;
