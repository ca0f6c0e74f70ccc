//! Automatic snapshot compaction. When enough events have accumulated since an Etcd's last full snapshot, a Job merges
//! that snapshot and its delta snapshots into a new full snapshot. Above a second threshold, the leader's sidecar takes
//! a full snapshot instead. [`decide`] returns the next step.
//!
//! The condition's reasons and messages, and the metric names, match etcd-druid v0.37.1.
//!
//! # Differences from etcd-druid
//!
//! - A failed Job or full snapshot is retried with a backoff of up to 30 minutes. etcd-druid retries every 10 s.
//! - Nothing starts during a rolling update or a task, or before the Leases can reflect the last compaction.
//! - A foreign Job with the same name is not touched. A task's finished Job is deleted to free the name.
//! - The Job uses the sidecar image that the cluster runs.
//! - A full snapshot is requested directly from the leader's pod.
//! - A Job that cannot be created is reported in the condition, with the reason `JobNotMade`.
//! - A Job's pod that is denied or unschedulable is reported in the condition while the Job keeps waiting.
//! - A threshold in an Etcd that is not positive is ignored.

mod inputs;
mod job;
mod metrics;
mod outcome;
mod skip_reason;
#[cfg(test)]
mod tests;

use druid_backup_core::timeline::REVISION_BUMP;
use druid_util::backoff::Backoff;
use jiff::{SignedDuration, Timestamp};

use crate::arbiter::Claim;
use crate::ops_task::{TaskFailure, TaskOutput};
pub use inputs::{BackedUpEtcd, Backlog, JobState, Revision, Subject};
pub use job::job;
pub use metrics::CompactionMetrics;
use outcome::LastCompaction;
pub use outcome::{Conclusion, Failure, Notice, Outcome, put};
pub use skip_reason::SkipReason;

/// The delays between compaction attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The bounds of the retry delay, which equals the time for which compaction has been failing.
    pub backoff: Backoff,
    /// The time that the snapshot Leases may take to reflect a successful compaction.
    pub settle: SignedDuration,
    /// The requeue interval during a rolling update or a task.
    pub busy: SignedDuration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            backoff: Backoff {
                first: SignedDuration::from_secs(10),
                limit: SignedDuration::from_mins(30),
            },
            settle: SignedDuration::from_mins(5),
            busy: SignedDuration::from_secs(30),
        }
    }
}

/// The state of this process's background request for a full snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Work {
    #[default]
    None,
    Running,
    Completed(Result<TaskOutput, TaskFailure>),
}

/// The observed state that the decision depends on.
#[derive(Clone, Debug)]
pub struct CompactionInputs<'a> {
    pub etcd: &'a Subject,
    /// The revisions in the snapshot Leases.
    pub backlog: &'a Backlog,
    pub job: &'a JobState,
    /// The activity that the arbiter makes a compaction wait for.
    pub blocker: Option<&'a Claim>,
    pub work: &'a Work,
}

/// An action for the controller to execute.
#[derive(Clone, Debug, PartialEq)]
pub enum Act {
    /// Report the result of a full snapshot, or a blocked Job.
    Conclude(Conclusion),
    /// Report the result of the Job, and then delete it. If the deletion fails, the result is reported again, because
    /// timestamps from other clocks cannot prove that it was already reported.
    ConcludeJob { conclusion: Conclusion, uid: String },
    /// Delete a Job that is no longer needed.
    DeleteJob { uid: String },
    CreateJob {
        /// The number of events since the last full snapshot.
        events: u64,
    },
    /// Request a full snapshot from the leader's sidecar, in the background.
    TakeFullSnapshot,
}

/// The result of [`decide`].
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    Act(Act),
    /// Do nothing until a watch event arrives or `until` is reached.
    Wait {
        why: SkipReason,
        until: Option<Timestamp>,
    },
}

impl Decision {
    fn wait(why: SkipReason) -> Self {
        Self::Wait { why, until: None }
    }

    fn wait_until(why: SkipReason, until: Timestamp) -> Self {
        Self::Wait {
            why,
            until: Some(until),
        }
    }
}

/// Returns the next step. Finished work is reported first, only one compaction runs at a time, and a new one starts
/// only while no other operation is using the Etcd.
pub fn decide(inputs: &CompactionInputs<'_>, limits: &Limits, now: Timestamp) -> Decision {
    let backed = match inputs.etcd {
        Subject::Deleting => return delete_unneeded_job(inputs.job, SkipReason::Deleting),
        Subject::NoBackups => return delete_unneeded_job(inputs.job, SkipReason::NoBackups),
        Subject::Unusable(why) => return Decision::wait(SkipReason::Unusable(why.clone())),
        Subject::Backed(backed) => backed,
    };
    report_full_snapshot(inputs.work)
        .or_else(|| report_finished_job(inputs.job))
        .or_else(|| report_blocked_job(inputs.job, backed))
        .or_else(|| wait_while_busy(inputs))
        .unwrap_or_else(|| start_if_due(inputs, backed, limits, now))
}

/// Deletes the Job of an Etcd that is being deleted or no longer has backups.
fn delete_unneeded_job(job: &JobState, why: SkipReason) -> Decision {
    match job {
        JobState::Running { uid, .. } | JobState::Ended { uid, .. } => {
            Decision::Act(Act::DeleteJob { uid: uid.clone() })
        }
        JobState::None
        | JobState::Foreign
        | JobState::OfTask
        | JobState::LeftByTask { .. }
        | JobState::Deleting => Decision::wait(why),
    }
}

fn report_full_snapshot(work: &Work) -> Option<Decision> {
    match work {
        Work::Completed(result) => Some(Decision::Act(Act::Conclude(Conclusion::FullSnapshot(
            result.clone(),
        )))),
        Work::None | Work::Running => None,
    }
}

/// Reports a finished Job before it is deleted.
fn report_finished_job(job: &JobState) -> Option<Decision> {
    match job {
        JobState::Ended { uid, outcome } => Some(Decision::Act(Act::ConcludeJob {
            conclusion: Conclusion::Job(outcome.clone()),
            uid: uid.clone(),
        })),
        JobState::None
        | JobState::Foreign
        | JobState::OfTask
        | JobState::LeftByTask { .. }
        | JobState::Deleting
        | JobState::Running { .. } => None,
    }
}

/// Reports each kind of blocker once. The Job is kept, because a node may still be added, and its deadline leads to a
/// full snapshot.
fn report_blocked_job(job: &JobState, backed: &BackedUpEtcd) -> Option<Decision> {
    let JobState::Running {
        blocker: Some(blocker),
        ..
    } = job
    else {
        return None;
    };
    if backed
        .last
        .as_ref()
        .is_some_and(|last| last.reports(blocker))
    {
        return None;
    }
    Some(Decision::Act(Act::Conclude(Conclusion::JobBlocked(
        blocker.clone(),
    ))))
}

/// Waits while a Job or a full snapshot is in progress, or while the Job's name is taken.
fn wait_while_busy(inputs: &CompactionInputs<'_>) -> Option<Decision> {
    let why = match inputs.job {
        JobState::Foreign => SkipReason::JobTaken,
        JobState::OfTask => SkipReason::JobOfTask,
        JobState::Deleting => SkipReason::JobDeleting,
        JobState::Running { .. } => SkipReason::JobRunning,
        JobState::None | JobState::LeftByTask { .. } | JobState::Ended { .. } => {
            match inputs.work {
                Work::Running => SkipReason::SnapshotRunning,
                Work::None | Work::Completed(_) => return None,
            }
        }
    };
    Some(Decision::wait(why))
}

fn start_if_due(
    inputs: &CompactionInputs<'_>,
    backed: &BackedUpEtcd,
    limits: &Limits,
    now: Timestamp,
) -> Decision {
    let events = match inputs.backlog.events() {
        Ok(events) => events,
        Err(why) => return Decision::wait(why),
    };
    let last = backed.last.as_ref();
    // Leases on both sides of a revision bump show no backlog that a Job could merge. A full snapshot realigns them.
    let full_events = backed.full_events.min(REVISION_BUMP.unsigned_abs());
    let act = if last.is_some_and(LastCompaction::wants_full_snapshot) || events >= full_events {
        if backed.hibernated {
            return Decision::wait(SkipReason::Hibernated);
        }
        Act::TakeFullSnapshot
    } else if events >= backed.events {
        Act::CreateJob { events }
    } else {
        return Decision::wait(SkipReason::FewEvents {
            events,
            threshold: backed.events,
        });
    };
    let busy = || now.saturating_add(limits.busy).unwrap_or(Timestamp::MAX);
    if let Some(blocker) = inputs.blocker {
        return Decision::wait_until(SkipReason::Blocked(blocker.to_string()), busy());
    }
    match last.and_then(|it| it.cooldown(&act, limits, now)) {
        Some((why, until)) => Decision::wait_until(why, until),
        None => match (act, inputs.job) {
            (Act::CreateJob { .. }, JobState::LeftByTask { uid }) => {
                Decision::Act(Act::DeleteJob { uid: uid.clone() })
            }
            (act, _) => Decision::Act(act),
        },
    }
}
