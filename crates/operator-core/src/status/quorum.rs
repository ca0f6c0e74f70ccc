//! Determines whether the cluster has quorum: from the members' responses if there are any, and otherwise from their
//! Leases.

use druid_api::conditions::{Finding, Kind, Truth, find};
use druid_upgrade::etcd::cluster::{Answered, ClusterState};
use druid_upgrade::etcd::member::MemberId;
use druid_util::duration::later;
use jiff::SignedDuration;

use super::inputs::{Pod, StatusInputs};
use super::members::{Member, State, live_state};
use super::scaling::is_scaling_out;
use super::start_reports;
use super::timing::Timing;

/// How long an election may take before it counts as quorum loss. etcd's election timeout is one second.
const ELECTION_GRACE: SignedDuration = SignedDuration::from_secs(5);

/// How long a new or resumed cluster may take to form its quorum.
const START_GRACE: SignedDuration = SignedDuration::from_mins(2);

const NO_LEADER: &str = "NoLeader";
const NOT_FORMED: &str = "QuorumNotFormed";
const LOST: &str = "QuorumLost";
const PODS_NOT_READY: &str = "PodsNotReady";
pub(crate) const NOT_CHECKED: &str = "NotChecked";

/// Returns the condition for a status without members.
pub(super) fn no_members(kind: Kind) -> Finding {
    let message = "Cannot determine readiness since status has no members";
    Finding::new(kind, Truth::Unknown, "NoMembersInStatus", message)
}

/// Returns whether a condition has been `Unknown` for `grace`, or has already become `False`.
pub(super) fn is_overdue(
    inputs: &StatusInputs,
    kind: Kind,
    grace: SignedDuration,
    timing: &mut Timing,
) -> bool {
    let had = |truth: Truth| find(&inputs.previous, kind).filter(|it| it.status == truth.word());
    let since = had(Truth::Unknown).and_then(|it| it.last_transition_time.at());
    had(Truth::False).is_some_and(|it| it.reason != NOT_CHECKED)
        || timing.passed(later(since.unwrap_or(timing.now), grace))
}

/// Computes the condition `Ready`.
pub(super) fn ready(inputs: &StatusInputs, members: &[Member], timing: &mut Timing) -> Finding {
    let mut found = match live_state(inputs) {
        _ if members.is_empty() => no_members(Kind::Ready),
        Some(live) => by_answers(inputs, live, timing),
        None => by_leases(inputs, members),
    };
    if found.status == Truth::Unknown.word()
        && has_no_endpoint(inputs)
        && is_overdue(inputs, Kind::Ready, START_GRACE, timing)
    {
        found = not_formed(Truth::False);
    }
    if found.status == Truth::False.word() {
        found.message.push_str(&start_reports(inputs));
    }
    found
}

/// Returns whether clients depend on the Etcd's own pods, and none of those is ready.
pub(super) fn has_no_endpoint(inputs: &StatusInputs) -> bool {
    inputs.addresses.is_empty()
        && inputs.source.is_empty()
        && !inputs.pods.values().any(|it| it.containers_ready)
}

fn quorate() -> Finding {
    let message = "The majority of ETCD members is ready";
    Finding::new(Kind::Ready, Truth::True, "Quorate", message)
}

fn lost() -> Finding {
    let message = "The majority of ETCD members is not ready";
    Finding::new(Kind::Ready, Truth::False, LOST, message)
}

fn unknown(reason: &str, message: &str) -> Finding {
    Finding::new(Kind::Ready, Truth::Unknown, reason, message)
}

fn not_formed(truth: Truth) -> Finding {
    let message = "The ETCD members have not formed a quorum yet";
    Finding::new(Kind::Ready, truth, NOT_FORMED, message)
}

/// Returns whether `Ready` had this reason in the previous status.
fn had_reason(inputs: &StatusInputs, reason: &str) -> bool {
    find(&inputs.previous, Kind::Ready).is_some_and(|it| it.reason == reason)
}

fn by_leases(inputs: &StatusInputs, members: &[Member]) -> Finding {
    // New members join as learners, and renew their Leases once they run.
    let all = if is_scaling_out(inputs) {
        members.len()
    } else {
        usize::from(inputs.replicas)
    };
    let quorum = all / 2 + 1;
    let down = members
        .iter()
        .filter(|it| it.why.state() == State::NotReady)
        .count();
    if members.len() - down >= quorum {
        quorate()
    } else if all - down >= quorum {
        let message = "Too few members are known to determine whether the majority is ready";
        unknown("TooFewMembersInStatus", message)
    } else if had_reason(inputs, NOT_CHECKED) || had_reason(inputs, NOT_FORMED) {
        // The Leases predate the hibernation.
        not_formed(Truth::Unknown)
    } else if inputs.pods.values().any(serves_beside_failed_container) {
        pods_not_ready(inputs)
    } else {
        lost()
    }
}

/// A sidecar that has crashed renews no Lease and relays no call, but its etcd keeps voting.
fn serves_beside_failed_container(pod: &Pod) -> bool {
    pod.is_etcd_ready && !pod.containers_ready
}

/// Kubelet's reports outlive a failed node, so they never make the condition true.
fn pods_not_ready(inputs: &StatusInputs) -> Finding {
    let truth = if has_no_endpoint(inputs) {
        Truth::False
    } else {
        Truth::Unknown
    };
    let message = "etcd last reported a quorum to kubelet, but other containers keep its pods out of the client Service; \
                   check the logs of the sidecars";
    Finding::new(Kind::Ready, truth, PODS_NOT_READY, message)
}

/// A serving member has completed a quorum read. If no member serves, an election may be in progress.
fn by_answers(inputs: &StatusInputs, live: &ClusterState, timing: &mut Timing) -> Finding {
    let read = matches!(live.membership, Answered::Known(_));
    if read || live.answers().any(|(_, status)| status.serves()) {
        return quorate();
    }
    let before = find(&inputs.previous, Kind::Ready);
    let had_quorum = before.is_some_and(|it| it.status == Truth::True.word());
    if !(had_quorum && !had_reason(inputs, NOT_CHECKED)
        || had_reason(inputs, LOST)
        || had_reason(inputs, NO_LEADER)
        || had_reason(inputs, PODS_NOT_READY))
    {
        return not_formed(Truth::Unknown);
    }
    let quorum = usize::from(inputs.replicas) / 2 + 1;
    let few = live.answers().count() < quorum;
    let mut leaders = live.answers().map(|(_, status)| status.leader);
    if few && leaders.all(|it| it == MemberId::NONE) || had_reason(inputs, LOST) {
        return lost();
    }
    let since = before.filter(|_| had_reason(inputs, NO_LEADER));
    let since = since.and_then(|it| it.last_transition_time.at());
    if timing.passed(later(since.unwrap_or(timing.now), ELECTION_GRACE)) {
        return lost();
    }
    unknown(NO_LEADER, "No ETCD member is currently serving requests")
}
