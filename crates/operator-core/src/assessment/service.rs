//! Decides whether clients are served, which is the condition `Ready`.
//!
//! **[`Service::Served`] requires a quorum, and a pod in the client Service.**
//!
//! # Why the invariant holds
//!
//! - If any member responds, the responses decide: only a member with a quorum completes a linearizable read.
//! - Otherwise a majority must have both a current Lease and a ready pod. kubelet's reports outlive a failed node, so
//!   they alone never show a quorum.
//! - etcd keeps its quorum while a failing sidecar keeps its pod out of the Service, so the pods are checked as well.
//!
//! # Races
//!
//! *An election, or a start.* Both look like a lost quorum for a while. The stored condition tells them apart from an
//! outage, and has the time at which they began; see [`History`]. Both become an outage after a grace period.
//!
//! *A pod becomes unready after the pods were read.* That change starts another reconcile.

mod stored;

use druid_api::conditions::{Finding, Kind, Truth, find};
use druid_sidecar_core::auth::{AuthProgress, AuthReport};
use druid_upgrade::etcd::cluster::{Answered, ClusterState};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::quorum::quorum;
use druid_util::duration::later;
use jiff::SignedDuration;

use self::stored::{History, NO_LEADER, PODS_NOT_READY, PODS_STARTING, QUORUM_LOST};
pub(crate) use self::stored::{NOT_CHECKED, QUORUM_NOT_FORMED, Reported};
use super::{Evidence, Member, MemberState, Timing};

/// How long an election may take before it counts as quorum loss. etcd's election timeout is one second.
const ELECTION_GRACE: SignedDuration = SignedDuration::from_secs(5);

/// How long a new or resumed cluster may take until it serves.
const START_GRACE: SignedDuration = SignedDuration::from_mins(2);

/// Whether clients are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Served,

    /// No member has responded or renewed its Lease yet.
    NoMembers,
    /// Too few members are known to serve, and too few are known not to.
    TooFewKnown,
    /// Too few pods are ready to show a quorum, but the etcd of an unready pod has reported one.
    SomePodsNotReady,
    /// A new or resumed cluster has no quorum yet.
    FormingQuorum,
    /// A new or resumed cluster has a quorum, but no ready pod yet.
    PodsStarting,
    /// The members stay out of the client Service until authentication is enabled.
    AwaitsAuthentication,
    /// The cluster has just lost its leader.
    Electing,

    /// A new or resumed cluster has not formed a quorum in time.
    NeverFormed,
    /// etcd has a quorum, but no pod is in the client Service.
    NoEndpoint,
    QuorumLost,
}

impl Service {
    /// Returns `None` if the quorum is unknown.
    pub fn has_quorum(self) -> Option<bool> {
        match self {
            Self::Served | Self::PodsStarting | Self::AwaitsAuthentication | Self::NoEndpoint => {
                Some(true)
            }
            Self::NeverFormed | Self::QuorumLost => Some(false),
            Self::NoMembers
            | Self::TooFewKnown
            | Self::SomePodsNotReady
            | Self::FormingQuorum
            | Self::Electing => None,
        }
    }

    /// Returns whether a new or resumed cluster has not served yet, and is not overdue.
    pub fn is_starting(self) -> bool {
        matches!(
            self,
            Self::NoMembers | Self::FormingQuorum | Self::PodsStarting
        )
    }

    /// Returns the condition `Ready`.
    pub fn condition(self) -> Finding {
        const NO_QUORUM_YET: &str = "The ETCD members have not formed a quorum yet";
        const OUT_OF_SERVICE: &str = "etcd has a quorum, but its pods are not ready, which keeps them out of the client \
                                      Service; check the logs of the sidecars";

        let (truth, reason, message) = match self {
            Self::Served => (
                Truth::True,
                "Quorate",
                "The majority of ETCD members is ready",
            ),
            Self::NoMembers => (
                Truth::Unknown,
                "NoMembersInStatus",
                "Cannot determine readiness since status has no members",
            ),
            Self::TooFewKnown => (
                Truth::Unknown,
                "TooFewMembersInStatus",
                "Too few members are known to determine whether the majority is ready",
            ),
            Self::SomePodsNotReady => (Truth::Unknown, PODS_NOT_READY, OUT_OF_SERVICE),
            Self::FormingQuorum => (Truth::Unknown, QUORUM_NOT_FORMED, NO_QUORUM_YET),
            Self::PodsStarting => (
                Truth::Unknown,
                PODS_STARTING,
                "The ETCD members have formed a quorum, but no pod is ready yet",
            ),
            Self::AwaitsAuthentication => (
                Truth::Unknown,
                "AuthenticationPending",
                "The members stay out of the client Service until authentication is enabled",
            ),
            Self::Electing => (
                Truth::Unknown,
                NO_LEADER,
                "No ETCD member is currently serving requests",
            ),
            Self::NeverFormed => (Truth::False, QUORUM_NOT_FORMED, NO_QUORUM_YET),
            Self::NoEndpoint => (Truth::False, PODS_NOT_READY, OUT_OF_SERVICE),
            Self::QuorumLost => (
                Truth::False,
                QUORUM_LOST,
                "The majority of ETCD members is not ready",
            ),
        };
        Finding::new(Kind::Ready, truth, reason, message)
    }
}

/// Judges the evidence, and then applies the two rules that turn a doubt into an outage.
pub(super) fn assess(evidence: &Evidence<'_>, members: &[Member], timing: &mut Timing) -> Service {
    let stored = find(evidence.status, Kind::Ready);
    let history = History::from_condition(stored);
    let reported = Reported::from_condition(stored);

    let service = match evidence.responses() {
        Some(live) if has_completed_quorum_read(live) => with_quorum(evidence, history),
        Some(live) => without_quorum_read(live, members, history, timing),
        None => without_responses(evidence, members, history),
    };

    if must_rely_on_operator(evidence, service) && reported == Reported::Outage {
        return reported_outage(history);
    }

    // A doubt that lasts becomes an outage if no client can connect meanwhile, so that the alert fires.
    if let Some(outage) = outage_if_lasting(service)
        && evidence.has_no_endpoint()
        && reported.is_overdue(START_GRACE, timing)
    {
        return outage;
    }
    service
}

/// An observer without access to the pods relies on the operator, which has seen them, unless it has seen a quorum itself.
fn must_rely_on_operator(evidence: &Evidence<'_>, service: Service) -> bool {
    evidence.pods.is_none() && service.has_quorum() != Some(true)
}

fn reported_outage(history: History) -> Service {
    match history {
        History::HadQuorum => Service::NoEndpoint,
        History::Starting => Service::NeverFormed,
        History::Unknown | History::Electing { .. } | History::QuorumLost => Service::QuorumLost,
    }
}

/// Returns `None` if time alone does not change the result.
fn outage_if_lasting(service: Service) -> Option<Service> {
    match service {
        Service::PodsStarting => Some(Service::NoEndpoint),

        Service::NoMembers
        | Service::TooFewKnown
        | Service::SomePodsNotReady
        | Service::FormingQuorum
        | Service::Electing => Some(Service::NeverFormed),

        Service::Served
        | Service::AwaitsAuthentication
        | Service::NeverFormed
        | Service::NoEndpoint
        | Service::QuorumLost => None,
    }
}

/// The member list is read after a linearizable read, and etcd's own readiness includes one.
fn has_completed_quorum_read(live: &ClusterState) -> bool {
    matches!(live.membership, Answered::Known(_))
        || live.answers().any(|(_, status)| status.serves())
}

fn with_quorum(evidence: &Evidence<'_>, history: History) -> Service {
    if !evidence.has_no_endpoint() {
        Service::Served
    } else if awaits_authentication(evidence) {
        Service::AwaitsAuthentication
    } else if history.has_served() {
        Service::NoEndpoint
    } else {
        Service::PodsStarting
    }
}

fn awaits_authentication(evidence: &Evidence<'_>) -> bool {
    let shows_enabled = |report: &AuthReport| {
        let is_done = matches!(
            report.progress,
            AuthProgress::Applied | AuthProgress::Denied
        );
        is_done && report.desired == Some(true)
    };

    let leases = evidence
        .leases
        .into_iter()
        .flat_map(|leases| leases.values());
    let mut reports = leases.filter_map(|lease| lease.auth.as_ref());
    evidence.requires_authentication && !reports.any(shows_enabled)
}

/// Members respond, but none serves.
fn without_quorum_read(
    live: &ClusterState,
    members: &[Member],
    history: History,
    timing: &mut Timing,
) -> Service {
    let since = match history {
        History::Unknown | History::Starting => return Service::FormingQuorum,
        History::QuorumLost => return Service::QuorumLost,
        History::HadQuorum => None,
        History::Electing { since } => since,
    };

    // A member may vote unless it is silent and known to be down. While a member still names a leader, that leader may
    // have just failed, and the election gets its time.
    let may_vote = |member: &&Member| member.responds || member.serves != Some(false);
    let can_elect = members.iter().filter(may_vote).count() >= quorum(members.len());
    let knows_leader = live
        .answers()
        .any(|(_, status)| status.leader != MemberId::NONE);
    if !can_elect && !knows_leader {
        return Service::QuorumLost;
    }

    if timing.passed(later(since.unwrap_or(timing.now), ELECTION_GRACE)) {
        return Service::QuorumLost;
    }
    Service::Electing
}

fn without_responses(evidence: &Evidence<'_>, members: &[Member], history: History) -> Service {
    let registered = || members.iter().filter(|member| member.is_registered());
    let count = |state| {
        registered()
            .filter(|member| member.reason.state() == state)
            .count()
    };
    if registered().next().is_none() {
        return Service::NoMembers;
    }

    // New members join as learners, and renew their Leases once they run.
    let voters = if evidence.is_scaling_out {
        registered().count()
    } else {
        members.len()
    };

    if count(MemberState::Ready) >= quorum(voters) {
        Service::Served
    } else if voters - count(MemberState::NotReady) >= quorum(voters) {
        Service::TooFewKnown
    } else if history == History::Starting {
        Service::FormingQuorum
    } else if !has_ready_etcd_in_unready_pod(evidence) {
        Service::QuorumLost
    } else if evidence.has_no_endpoint() {
        Service::NoEndpoint
    } else {
        Service::SomePodsNotReady
    }
}

/// A sidecar that has crashed renews no Lease and relays no call, but its etcd keeps voting.
fn has_ready_etcd_in_unready_pod(evidence: &Evidence<'_>) -> bool {
    let mut pods = evidence.pods.into_iter().flat_map(|pods| pods.values());
    pods.any(|pod| pod.is_etcd_ready && !pod.is_ready)
}
