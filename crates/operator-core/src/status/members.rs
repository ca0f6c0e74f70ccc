//! Computes `status.members` from the members' Leases and responses.

use druid_api::{EtcdMember, Time};
use druid_sidecar_core::auth::AuthProgress;
use druid_upgrade::etcd::cluster::{Answer, ClusterState, Status};
use druid_upgrade::etcd::health::Unhealthy;
use druid_upgrade::etcd::member::MemberName;
use druid_util::duration::later;

use super::identity::{Identity, Role};
use super::inputs::{MemberLease, StatusInputs};
use super::timing::Timing;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) name: MemberName,
    pub(super) id: String,
    pub(super) role: Option<Role>,
    pub(super) why: MemberReason,
}

/// The reason for a member's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberReason {
    /// The Lease is current, and the member serves if it was queried.
    LeaseSucceeded,
    /// The member serves, but does not hold its Lease yet.
    Serving,
    /// The readiness probe shows that the member serves, but etcd denies access to the sidecar, which renews the Lease.
    AccessDenied,
    /// The Lease is older than the `unknown` threshold.
    LeaseExpired,
    /// The Lease has expired, and the containers are not ready.
    ContainersNotReady,
    /// The Lease has been expired for longer than the `not_ready` threshold.
    UnknownGracePeriodExceeded,
    NotAnswering,
    /// The member responds, but does not serve clients.
    NotServing,
    Learner,
}

/// `status` of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    NotReady,
    Unknown,
}

impl State {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Ready => "Ready",
            Self::NotReady => "NotReady",
            Self::Unknown => "Unknown",
        }
    }
}

impl MemberReason {
    pub(super) fn state(self) -> State {
        match self {
            Self::LeaseSucceeded | Self::AccessDenied | Self::Serving => State::Ready,
            Self::LeaseExpired => State::Unknown,
            Self::ContainersNotReady
            | Self::UnknownGracePeriodExceeded
            | Self::NotAnswering
            | Self::NotServing
            | Self::Learner => State::NotReady,
        }
    }

    fn word(self) -> &'static str {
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
        }
    }
}

/// Returns the responses if any member responded. Total silence is no evidence about the members, because the
/// operator's network may be at fault.
pub(super) fn live_state(inputs: &StatusInputs) -> Option<&ClusterState> {
    inputs.live.as_ref().filter(|live| {
        let mut expected = inputs.expected();
        expected.any(|(name, _)| live.members.get(&name).and_then(Answer::status).is_some())
    })
}

/// Returns the members that respond or hold a Lease, sorted by name.
pub(super) fn members(inputs: &StatusInputs, timing: &mut Timing) -> Vec<Member> {
    let live = live_state(inputs);
    let mut members: Vec<_> = inputs
        .expected()
        .filter_map(|(name, pod)| {
            let lease = inputs.leases.get(&name);
            let registered = lease.and_then(|lease| registered(lease, &pod, inputs, timing));
            match live.and_then(|live| Some((live, live.members.get(&name)?.status()?))) {
                Some((live, status)) => {
                    let before = role_before(inputs, &name);
                    Some(answering(name, live, status, before, registered))
                }
                None => Some(silent(name, &pod, inputs, registered?)),
            }
        })
        .collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Evaluates a member's Lease. Returns `None` if the member has not registered in it.
fn registered<'a>(
    lease: &'a MemberLease,
    pod: &str,
    inputs: &StatusInputs,
    timing: &mut Timing,
) -> Option<(Identity<'a>, MemberReason)> {
    let identity = Identity::of(lease).ok()?;
    let unknown = later(lease.renewed?, inputs.thresholds.unknown);
    let not_ready = later(unknown, inputs.thresholds.not_ready);
    let is_denied = lease
        .auth
        .as_ref()
        .is_some_and(|it| it.progress == AuthProgress::Denied);
    let why = if is_denied && inputs.containers_ready(pod) {
        MemberReason::AccessDenied
    } else if timing.passed(not_ready) {
        MemberReason::UnknownGracePeriodExceeded
    } else if !timing.passed(unknown) {
        MemberReason::LeaseSucceeded
    } else if inputs.containers_ready(pod) {
        MemberReason::LeaseExpired
    } else {
        MemberReason::ContainersNotReady
    };
    Some((identity, why))
}

/// Returns the member's role in the previous status.
fn role_before(inputs: &StatusInputs, name: &MemberName) -> Option<Role> {
    let mut before = inputs.previous.members.iter().flatten();
    let before = before.find(|it| it.name == name.0)?;
    Role::read(before.role.as_deref()?)
}

fn answering(
    name: MemberName,
    live: &ClusterState,
    status: &Status,
    before: Option<Role>,
    registered: Option<(Identity<'_>, MemberReason)>,
) -> Member {
    let role = match live.leader() {
        Some(leader) if *leader == name => Some(Role::Leader),
        Some(_) => Some(Role::Member),
        // Keep the roles during an election, to avoid needless status changes.
        None => before.or(registered.and_then(|(identity, _)| identity.role)),
    };
    let why = match live.unhealthy(status) {
        None | Some(Unhealthy::Behind(_)) => {
            registered.map_or(MemberReason::Serving, |(_, why)| why)
        }
        Some(Unhealthy::Learner) => MemberReason::Learner,
        Some(Unhealthy::NotListed | Unhealthy::NoLeader | Unhealthy::NotReady(_)) => {
            MemberReason::NotServing
        }
    };
    Member {
        id: status.id.to_string(),
        role,
        name,
        why,
    }
}

/// Evaluates a registered member that did not respond or was not queried.
fn silent(
    name: MemberName,
    pod: &str,
    inputs: &StatusInputs,
    (identity, lease): (Identity<'_>, MemberReason),
) -> Member {
    let live = inputs.live.as_ref();
    let was_queried = live.is_some_and(|live| live.members.contains_key(&name));
    let down = was_queried && (live_state(inputs).is_some() || !inputs.containers_ready(pod));
    Member {
        id: identity.id.to_owned(),
        role: identity.role,
        name,
        why: if down && lease != MemberReason::AccessDenied {
            MemberReason::NotAnswering
        } else {
            lease
        },
    }
}

pub(super) fn written(
    members: &[Member],
    before: &[EtcdMember],
    timing: Timing,
) -> Vec<EtcdMember> {
    members
        .iter()
        .map(|member| {
            let status = member.why.state().word();
            let same = before
                .iter()
                .find(|before| before.name == member.name.0 && before.status == status);
            EtcdMember {
                name: member.name.0.clone(),
                id: Some(member.id.clone()),
                role: member.role.map(|role| role.word().to_owned()),
                status: status.to_owned(),
                reason: member.why.word().to_owned(),
                last_transition_time: same.map_or_else(
                    || Time::seconds(timing.now),
                    |same| same.last_transition_time.clone(),
                ),
            }
        })
        .collect()
}
