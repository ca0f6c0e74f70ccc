//! Derives the phase, the reason and the message of `status.upgrade` from a step.

use druid_api::UpgradeStatus;
use druid_upgrade::etcd::cluster::Observation;
use druid_upgrade::etcd::version::Direction;
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::{Phase, Record, Step, Wait, WaitReason};
use jiff::{SignedDuration, Timestamp};

use super::{StatusPhase, steady};

/// An expected wait is reported with its reason once it has lasted this long.
const SLOW_WAIT_THRESHOLD: SignedDuration = SignedDuration::from_secs(15);

pub(super) struct Line {
    pub(super) phase: StatusPhase,
    pub(super) reason: Option<String>,
    pub(super) message: String,
}

impl Line {
    pub(super) fn of(record: &Record, step: &Step, seen: &Observation, now: Timestamp) -> Self {
        let phase = StatusPhase::from(record.phase);
        let line = |phase, reason: &str, message| Self {
            phase,
            reason: Some(reason.to_owned()),
            message,
        };
        match step {
            Step::Done | Step::Observe(_) | Step::Act(_) => Self {
                phase,
                reason: None,
                message: progress(record, seen),
            },
            Step::Wait(wait) if is_progress(&wait.why) => {
                let slow = now >= wait.since + SLOW_WAIT_THRESHOLD && !takes_long(&wait.why);
                let reason = (slow || wait.overdue).then(|| wait.why.code().to_owned());
                let message = match &reason {
                    Some(_) => steady::wait(wait),
                    None => progress(record, seen),
                };
                Self {
                    phase,
                    reason,
                    message,
                }
            }
            Step::Wait(wait) => {
                let phase = if wait.why.is_requested_pause() {
                    StatusPhase::Paused
                } else {
                    StatusPhase::Waiting
                };
                line(phase, wait.why.code(), steady::wait(wait))
            }
            Step::Refuse(refusals) => {
                let code = refusals.first().map_or("Refused", |it| it.code());
                let text: Vec<_> = refusals
                    .iter()
                    .map(|it| format!("{}: {}", steady::refusal(it), it.remedy()))
                    .collect();
                line(StatusPhase::Refused, code, text.join("; "))
            }
            Step::Halt(halt) => {
                let message = format!("{} (kubectl druid upgrade acknowledge)", halt.with_remedy());
                line(phase, halt.code(), message)
            }
        }
    }

    /// Reads the line from the previous status.
    pub(super) fn from_status(before: &UpgradeStatus) -> Option<Self> {
        Some(Self {
            phase: StatusPhase::read(before.phase.as_deref()?)?,
            reason: before.reason.clone(),
            message: before.message.clone()?,
        })
    }
}

/// Whether the wait is the expected consequence of an action.
pub(super) fn is_progress(why: &WaitReason) -> bool {
    match why {
        WaitReason::SnapshotTaking(_)
        | WaitReason::SnapshotVerifying(_)
        | WaitReason::Comparing(_)
        | WaitReason::Preparing(_)
        | WaitReason::LinkSettling(_)
        | WaitReason::GoingDown { .. }
        | WaitReason::NotStarted { .. }
        | WaitReason::ComingUp { .. }
        | WaitReason::DataNotReady { .. }
        | WaitReason::ClusterVersion { .. } => true,
        WaitReason::Paused
        | WaitReason::PausedAfter { .. }
        | WaitReason::HeldLast { .. }
        | WaitReason::PreflightUnknown(_)
        | WaitReason::SnapshotQueued { .. }
        | WaitReason::SnapshotRejected { .. }
        | WaitReason::SnapshotBackoff { .. }
        | WaitReason::Unhealthy { .. }
        | WaitReason::NotComparable(_)
        | WaitReason::MembershipUnknown(_)
        | WaitReason::MembershipDiffers { .. }
        | WaitReason::AlarmsUnknown(_)
        | WaitReason::AlarmActive(_)
        | WaitReason::NoLeader
        | WaitReason::LinkDown(_)
        | WaitReason::NoSuccessor => false,
    }
}

/// Whether the wait normally takes minutes.
fn takes_long(why: &WaitReason) -> bool {
    matches!(
        why,
        WaitReason::SnapshotTaking(_) | WaitReason::SnapshotVerifying(_)
    )
}

/// Returns when the message of a wait changes next, because the wait becomes slow or overdue.
pub(super) fn next_change_at(wait: &Wait, now: Timestamp) -> Option<Timestamp> {
    let slow = is_progress(&wait.why) && !takes_long(&wait.why);
    let slow = slow.then(|| wait.since + SLOW_WAIT_THRESHOLD);
    // A wait is overdue after its deadline, not at it.
    let overdue = wait.deadline.map(|at| at + SignedDuration::from_nanos(1));
    [slow, overdue]
        .into_iter()
        .flatten()
        .filter(|at| *at > now)
        .min()
}

/// Describes the progress. The text does not change between an action and its completion.
fn progress(record: &Record, seen: &Observation) -> String {
    let target = match record.direction() {
        Direction::Same => "the current spec".to_owned(),
        Direction::Upgrade | Direction::Downgrade => record.to.version.to_string(),
    };
    let total = seen.processes.len();
    match (record.phase, &record.current) {
        (Phase::PuttingBack, Some(current)) => {
            let (member, from) = (&current.member, current.from.version);
            let problem = current.failed.as_ref().map(steady::problem);
            let problem = problem.unwrap_or_default();
            format!("{member} is being reverted to {from}: it {problem}")
        }
        (
            Phase::Preflight | Phase::Snapshot | Phase::Rolling | Phase::AwaitingClusterVersion,
            Some(current),
        ) => {
            let member = &current.member;
            let (from, to) = (current.from.version, current.to.version);
            if from == to {
                format!("{member} is being restarted")
            } else {
                format!("{member} is being updated from {from} to {to}")
            }
        }
        (Phase::Preflight, None) => "running the preflight checks".to_owned(),
        (Phase::Snapshot, None) => match record.snapshot.failures {
            0 => "a full snapshot is being taken and verified".to_owned(),
            failed => format!("a full snapshot is being taken and verified; {failed} failed"),
        },
        (Phase::Rolling, None) => {
            let outdated = seen.outdated(&record.to).count();
            format!(
                "{} of {total} members run {target}",
                total.saturating_sub(outdated)
            )
        }
        (Phase::AwaitingClusterVersion, None) => {
            format!("all members run {target}; waiting for the cluster version")
        }
        (Phase::Done, _) => format!("all members run {target}"),
        (Phase::PuttingBack | Phase::RolledBack | Phase::Blocked, _) => {
            format!("the update to {target} is halted")
        }
    }
}
