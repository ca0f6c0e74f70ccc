//! A rolling update on one etcd version, guarded only by pod readiness and member Leases.
//!
//! It applies when the operator cannot reach the members and a sidecar cannot relay calls, as right after a takeover
//! from etcd-druid under Gardener's `NetworkPolicies`. The upgrade engine would then wait forever, and only this update
//! can bring a sidecar that relays.
//!
//! **A pod is restarted only if all other members are healthy, or if its own member is down. No version changes.**
//!
//! # Why the invariant holds
//!
//! - [`select`] has one rule for each number of unhealthy members: none, one and several.
//! - A member is healthy only with a ready pod and a current Lease. A missing or terminating pod is not ready, so each
//!   restart blocks that of the next running member.
//! - A pod counts as [down](Process::is_down) if a container fails or has not started. The caller has applied
//!   [`protect_voters`](super::protect_voters), so a failing sidecar beside a voting etcd does not count.
//! - The update does not apply if any pod has another version than the template.
//!
//! The leader restarts last, which saves elections.
//!
//! # Races
//!
//! *A Lease outlives its pod.* Only a renewal after the pod's creation counts.
//!
//! *The operator restarts.* The update keeps no record: the pods and the Leases show how far it is.
//!
//! *A member fails just after the observation.* kubelet reports that only after some seconds, so this update is as safe as
//! etcd-druid's, and less safe than the engine's.

use druid_sidecar_core::relay;
use druid_upgrade::etcd::member_template::MemberTemplate;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use thiserror::Error;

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

/// Why a member does not count toward the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
enum Problem {
    #[error("its pod is not ready")]
    PodNotReady,
    #[error("its sidecar has not renewed the member Lease")]
    LeaseNotRenewed,
}

struct Unhealthy<'m, 'a> {
    member: &'m MemberObjects<'a>,
    problem: Problem,
}

/// Decides the next step, or returns `None` if this update does not apply.
pub fn readiness_step<'a>(
    members: &[MemberObjects<'a>],
    template: &MemberTemplate,
    ages: LeaseAges<'_>,
    now: Timestamp,
) -> Option<ReadinessStep<'a>> {
    if !applies(members, template) {
        return None;
    }
    if !members.iter().any(|member| member.is_outdated(template)) {
        return Some(ReadinessStep::Done);
    }

    let mut unhealthy = Vec::new();
    for member in members {
        if let Some(problem) = member.problem(ages, now) {
            unhealthy.push(Unhealthy { member, problem });
        }
    }

    let selected = select(members, &unhealthy, template);
    Some(match selected.and_then(MemberObjects::deletable_pod) {
        Some(pod) => ReadinessStep::Restart(pod),
        None => ReadinessStep::Wait(describe_wait(&unhealthy)),
    })
}

/// Only the engine may change a version, and the engine can run as soon as every sidecar relays.
fn applies(members: &[MemberObjects<'_>], template: &MemberTemplate) -> bool {
    let mut versions = members.iter().filter_map(|member| member.process.version());
    versions.all(|version| version == template.version)
        && members.iter().any(MemberObjects::cannot_relay)
}

/// Returns the outdated member that may restart. Among equals, that is the last of `members`.
fn select<'m, 'a>(
    members: &'m [MemberObjects<'a>],
    unhealthy: &[Unhealthy<'m, 'a>],
    template: &MemberTemplate,
) -> Option<&'m MemberObjects<'a>> {
    let mut outdated = members
        .iter()
        .rev()
        .filter(|member| member.is_outdated(template));

    match unhealthy {
        // Without a known leader, any restart could be the leader's.
        [] if !members.iter().any(MemberObjects::leads) => None,
        // `false` sorts first, so a follower precedes the leader.
        [] => outdated.min_by_key(|member| member.leads()),

        // The quorum does not depend on the only unhealthy member.
        [only] if only.member.is_outdated(template) => Some(only.member),
        [_] => None,

        // Unhealthy members may still vote, unless they are down.
        [_, _, ..] => outdated.find(|member| member.process.is_down()),
    }
}

fn describe_wait(unhealthy: &[Unhealthy<'_, '_>]) -> String {
    if unhealthy.is_empty() {
        return "no Lease names a leader".to_owned();
    }

    let problems: Vec<_> = unhealthy
        .iter()
        .map(|Unhealthy { member, problem }| format!("{}: {problem}", member.name))
        .collect();
    problems.join("; ")
}

impl<'a> MemberObjects<'a> {
    /// A member without a pod is not outdated, because its next pod gets the template.
    fn is_outdated(&self, template: &MemberTemplate) -> bool {
        let created_from = self.process.member_template();
        created_from.is_some_and(|created_from| created_from != template)
    }

    fn deletable_pod(&self) -> Option<&'a Pod> {
        self.pod
            .filter(|pod| pod.metadata.deletion_timestamp.is_none())
    }

    /// Returns whether the sidecar that renewed the Lease last is one without the relay. A Lease that was never renewed
    /// shows nothing.
    fn cannot_relay(&self) -> bool {
        let Some(lease) = self.lease else {
            return false;
        };

        let renewed = renew_time(lease);
        let annotations = lease.metadata.annotations.as_ref();
        let relays = annotations.is_some_and(|all| relay::is_supported(all, renewed));
        renewed.is_some() && !relays
    }

    fn leads(&self) -> bool {
        let Some(lease) = self.lease else {
            return false;
        };

        let lease = MemberLease::parse(lease, &LeaseClocks::default());
        let holder = lease.identity();
        holder.is_ok_and(|holder| holder.role == Some(Role::Leader))
    }

    fn problem(&self, ages: LeaseAges<'_>, now: Timestamp) -> Option<Problem> {
        let Some(pod) = self.pod.filter(|pod| ready(pod)) else {
            return Some(Problem::PodNotReady);
        };
        let Some(lease) = self.lease else {
            return Some(Problem::LeaseNotRenewed);
        };

        let lease = MemberLease::parse(lease, ages.clocks);
        let created = pod.metadata.creation_timestamp.as_ref();
        let is_renewed_by_pod = lease
            .renewed
            .is_some_and(|renewed| created.is_none_or(|created| created.0 < renewed));

        let freshness = lease.freshness(ages.thresholds, &mut Timing::at(now));
        let is_current = is_renewed_by_pod && freshness == Some(Freshness::Current);
        (!is_current).then_some(Problem::LeaseNotRenewed)
    }
}

#[cfg(test)]
mod tests;
