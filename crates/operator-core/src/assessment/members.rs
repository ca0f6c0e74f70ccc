//! Assesses each member from its response, its pod and its Lease, in that order.

use druid_api::EtcdMember;
use druid_sidecar_core::auth::AuthProgress;
use druid_upgrade::etcd::cluster::{Answer, ClusterState, Status};
use druid_upgrade::etcd::health::Unhealthy;
use druid_upgrade::etcd::member::MemberName;

use super::{Evidence, Explanation, Timing};
use crate::leases::{Freshness, Role};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: MemberName,
    pub pod: String,
    /// `None` if the member neither responds nor has ever renewed its Lease.
    pub id: Option<String>,
    pub role: Option<Role>,
    pub reason: MemberReason,
    /// Whether the member has responded to the observer.
    pub responds: bool,
    /// Whether etcd serves requests. `None` if that is unknown.
    pub serves: Option<bool>,
    /// Whether the member does not serve, or its pod is not in the client Service.
    pub is_absent: bool,
    /// The activity that causes the absence.
    pub explanation: Option<Explanation>,
}

/// The reason for a member's state. The names of the variants are those in `status.members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberReason {
    /// The Lease is current, and the member serves if it was queried.
    LeaseSucceeded,
    /// The member serves, but does not hold its Lease yet.
    Serving,
    /// The readiness probe shows that the member serves, but etcd denies access to the sidecar, which renews the Lease.
    AccessDenied,
    /// The Lease is older than the `unknown` threshold.
    LeaseExpired,
    /// The Lease has expired, and the pod is not ready.
    ContainersNotReady,
    /// The Lease has been expired for longer than the `not_ready` threshold.
    UnknownGracePeriodExceeded,
    NotAnswering,
    /// The member responds, but does not serve clients.
    NotServing,
    Learner,
    /// The member has never renewed its Lease, and there is no other evidence. The status omits such a member.
    NotRegistered,
}

/// `status` of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    Ready,
    NotReady,
    Unknown,
}

impl MemberState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "Ready",
            Self::NotReady => "NotReady",
            Self::Unknown => "Unknown",
        }
    }
}

impl MemberReason {
    const ALL: [Self; 10] = [
        Self::LeaseSucceeded,
        Self::Serving,
        Self::AccessDenied,
        Self::LeaseExpired,
        Self::ContainersNotReady,
        Self::UnknownGracePeriodExceeded,
        Self::NotAnswering,
        Self::NotServing,
        Self::Learner,
        Self::NotRegistered,
    ];

    pub fn state(self) -> MemberState {
        match self {
            Self::LeaseSucceeded | Self::AccessDenied | Self::Serving => MemberState::Ready,
            Self::LeaseExpired | Self::NotRegistered => MemberState::Unknown,
            Self::ContainersNotReady
            | Self::UnknownGracePeriodExceeded
            | Self::NotAnswering
            | Self::NotServing
            | Self::Learner => MemberState::NotReady,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::LeaseSucceeded => "LeaseSucceeded",
            Self::Serving => "Serving",
            Self::AccessDenied => "AccessDenied",
            Self::LeaseExpired => "LeaseExpired",
            Self::ContainersNotReady => "ContainersNotReady",
            Self::UnknownGracePeriodExceeded => "UnknownGracePeriodExceeded",
            Self::NotAnswering => "NotAnswering",
            Self::NotServing => "NotServing",
            Self::Learner => "Learner",
            Self::NotRegistered => "NotRegistered",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.as_str() == text)
    }

    /// Returns whether the member has stopped renewing its Lease.
    pub fn is_lease_expired(self) -> bool {
        matches!(
            self,
            Self::LeaseExpired | Self::ContainersNotReady | Self::UnknownGracePeriodExceeded
        )
    }

    /// Returns whether a query has shown that the member does not serve.
    fn is_failed_query(self) -> bool {
        matches!(self, Self::NotAnswering | Self::NotServing | Self::Learner)
    }
}

impl Member {
    /// Returns whether the member has responded or renewed its Lease. Only those members are in the status.
    pub fn is_registered(&self) -> bool {
        self.id.is_some()
    }

    pub fn is_ready(&self) -> bool {
        self.reason.state() == MemberState::Ready
    }
}

/// What a member's Lease says about it.
#[derive(Clone, Debug)]
struct Registration {
    id: String,
    role: Option<Role>,
    reason: MemberReason,
}

pub(super) fn assess(evidence: &Evidence<'_>, timing: &mut Timing) -> Vec<Member> {
    let mut members = Vec::new();
    for (name, pod) in &evidence.members {
        let registration = registration(evidence, name, pod, timing);
        let response = evidence
            .live
            .and_then(|live| Some((live, live.members.get(name).and_then(Answer::status)?)));

        let mut member = match response {
            Some((live, status)) => responding(evidence, (name, pod), live, status, registration),
            None => silent(evidence, (name, pod), registration),
        };
        let is_out_of_service = evidence.is_surveyed && evidence.is_pod_ready(pod) == Some(false);
        member.is_absent = member.serves == Some(false) || is_out_of_service;
        members.push(member);
    }
    members
}

fn stored_member<'a>(evidence: &Evidence<'a>, name: &MemberName) -> Option<&'a EtcdMember> {
    let mut stored = evidence.status.members.iter().flatten();
    stored.find(|member| member.name == name.0)
}

/// Returns `None` if the member has never renewed its Lease.
fn registration(
    evidence: &Evidence<'_>,
    name: &MemberName,
    pod: &str,
    timing: &mut Timing,
) -> Option<Registration> {
    // An observer that may not read the Leases relies on the operator, which has.
    let Some(leases) = evidence.leases else {
        let stored = stored_member(evidence, name)?;
        return Some(Registration {
            id: stored.id.clone()?,
            role: stored.role.as_deref().and_then(Role::parse),
            reason: MemberReason::parse(&stored.reason)?,
        });
    };

    let lease = leases.get(name)?;
    let identity = lease.identity().ok()?;
    let is_pod_ready = evidence.is_pod_ready(pod);
    let is_denied = lease
        .auth
        .as_ref()
        .is_some_and(|report| report.progress == AuthProgress::Denied);

    let reason = if is_denied && is_pod_ready == Some(true) && lease.renewed.is_some() {
        MemberReason::AccessDenied
    } else {
        match lease.freshness(evidence.thresholds, timing)? {
            Freshness::Current => MemberReason::LeaseSucceeded,
            Freshness::Expired if is_pod_ready == Some(false) => MemberReason::ContainersNotReady,
            Freshness::Expired => MemberReason::LeaseExpired,
            Freshness::Abandoned => MemberReason::UnknownGracePeriodExceeded,
        }
    };
    Some(Registration {
        id: identity.id.to_owned(),
        role: identity.role,
        reason,
    })
}

fn responding(
    evidence: &Evidence<'_>,
    (name, pod): (&MemberName, &str),
    live: &ClusterState,
    status: &Status,
    registration: Option<Registration>,
) -> Member {
    let role = match live.leader() {
        Some(leader) if leader == name => Some(Role::Leader),
        Some(_) => Some(Role::Member),
        // Keep the roles during an election, to avoid needless status changes.
        None => stored_member(evidence, name)
            .and_then(|stored| Role::parse(stored.role.as_deref()?))
            .or(registration.as_ref().and_then(|lease| lease.role)),
    };

    let failure = match live.unhealthy(status) {
        None | Some(Unhealthy::Behind(_)) => None,
        Some(Unhealthy::Learner) => Some(MemberReason::Learner),
        Some(Unhealthy::NotListed | Unhealthy::NoLeader | Unhealthy::NotReady(_)) => {
            Some(MemberReason::NotServing)
        }
    };
    // An expired Lease stays visible in the reason, because it shows a failed sidecar.
    let of_lease = registration
        .map(|lease| lease.reason)
        .filter(|reason| !reason.is_failed_query());

    Member {
        name: name.clone(),
        pod: pod.to_owned(),
        id: Some(status.id.to_string()),
        role,
        reason: failure.or(of_lease).unwrap_or(MemberReason::Serving),
        responds: true,
        serves: Some(failure.is_none()),
        is_absent: false,
        explanation: None,
    }
}

/// Assesses a member that did not respond, or was not queried.
fn silent(
    evidence: &Evidence<'_>,
    (name, pod): (&MemberName, &str),
    registration: Option<Registration>,
) -> Member {
    let of_lease = registration.as_ref().map(|lease| lease.reason);
    let reason = match of_lease {
        // etcd denies the observer's query too.
        Some(MemberReason::AccessDenied) => MemberReason::AccessDenied,
        Some(_) | None => evidence_of_failure(evidence, name, pod)
            .or(of_lease)
            .unwrap_or(MemberReason::NotRegistered),
    };

    let is_only_lease_expired =
        reason.is_lease_expired() && evidence.is_pod_ready(pod) != Some(false);
    let serves = match reason.state() {
        MemberState::Ready => Some(true),
        MemberState::NotReady if !is_only_lease_expired => Some(false),
        MemberState::NotReady | MemberState::Unknown => None,
    };

    // The Lease of a former leader keeps its role until the member is back.
    let of_lease = registration.as_ref().and_then(|lease| lease.role);
    let role = match evidence.live.and_then(ClusterState::leader) {
        Some(leader) if leader != name => of_lease.map(|_| Role::Member),
        Some(_) | None => of_lease,
    };

    Member {
        name: name.clone(),
        pod: pod.to_owned(),
        role,
        id: registration.map(|lease| lease.id),
        reason,
        responds: false,
        serves,
        is_absent: false,
        explanation: None,
    }
}

/// Returns what shows that a silent member does not serve, whatever its Lease says.
fn evidence_of_failure(
    evidence: &Evidence<'_>,
    name: &MemberName,
    pod: &str,
) -> Option<MemberReason> {
    if !evidence.is_surveyed {
        return None;
    }
    if evidence.is_pod_ready(pod) == Some(false) {
        return Some(MemberReason::NotAnswering);
    }

    let was_queried = evidence
        .live
        .is_some_and(|live| live.members.contains_key(name));
    if was_queried {
        let do_others_respond = evidence.responses().is_some();
        return do_others_respond.then_some(MemberReason::NotAnswering);
    }

    // The operator may have a route to the member that this observer lacks.
    let of_operator = MemberReason::parse(&stored_member(evidence, name)?.reason)?;
    of_operator.is_failed_query().then_some(of_operator)
}
