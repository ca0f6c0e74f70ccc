//! The compaction of snapshots: when an Etcd has many events since its last full snapshot, a Job makes
//! one full snapshot of that and its deltas; when it has too many for a Job, the leading sidecar is
//! asked for a full snapshot instead. [`decide`] says what is to be done next.
//!
//! Reasons and messages of the condition, and names of numbers, are those of etcd-druid v0.37.1.
//!
//! # Where it differs from etcd-druid, and why
//!
//! - A Job that failed, or a full snapshot that was not taken, is tried again later and later, up to
//!   half an hour. (It makes the next Job after 10 s, for ever.)
//! - Nothing begins while an upgrade restarts members or a task of the Etcd is under way, nor before
//!   the leases have had time to tell of what was done last.
//! - A Job of somebody else under that name is left alone; that of a task makes room when it is over.
//! - A Job runs the sidecar that the cluster runs (U19).
//! - A full snapshot is asked of the sidecar beside the leader, at its address (B21).
//! - A Job that cannot be made is told of in the condition, with the reason `JobNotMade`.
//! - A threshold of an Etcd that is not positive is none.

mod inputs;
mod job;
mod metrics;
mod outcome;
mod skip_reason;
#[cfg(test)]
mod tests;

use jiff::{SignedDuration, Timestamp};

pub use inputs::{BackedUpEtcd, Backlog, JobState, Revision, Subject};
pub use job::job;
pub use metrics::CompactionMetrics;
pub use outcome::{Conclusion, Failure, Notice, Outcome, put};
pub use skip_reason::SkipReason;

use crate::backoff::Backoff;
use crate::operator::ops_task::{TaskFailure, TaskOutput};
use outcome::LastCompaction;

/// How patient it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How long to wait after a failure: as long as it has been failing, within these.
    pub backoff: Backoff,
    /// How long the leases may take to tell of what has succeeded.
    pub settle: SignedDuration,
    /// When to reconcile again at what others are doing to the Etcd.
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

/// What this process does for an Etcd outside of reconciles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Work {
    /// Nothing.
    #[default]
    None,
    /// A sidecar was asked for a full snapshot.
    Asked,
    /// This came of it.
    Answered(Result<TaskOutput, TaskFailure>),
}

/// Everything that the decision depends on, at one moment.
#[derive(Clone, Debug)]
pub struct CompactionInputs<'a> {
    /// The Etcd.
    pub etcd: &'a Subject,
    /// What its leases say.
    pub backlog: &'a Backlog,
    /// Its Job.
    pub job: &'a JobState,
    /// The task of it that is under way.
    pub task: Option<&'a str>,
    /// What this process does.
    pub work: &'a Work,
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq)]
pub enum Act {
    /// Tell what came of a full snapshot.
    Conclude(Conclusion),
    /// Tell what came of the Job with this uid, then delete it. A Job that is not deleted after all is
    /// told of once more: the clocks of others say nothing about what was told already.
    ConcludeJob {
        /// What.
        conclusion: Conclusion,
        /// The uid.
        uid: String,
    },
    /// Delete the Job with this uid: it is not wanted any more.
    DeleteJob {
        /// The uid.
        uid: String,
    },
    /// Make the Job.
    CreateJob {
        /// How many events it is about.
        events: u64,
    },
    /// Ask the leading sidecar for a full snapshot, outside of reconciles.
    TakeFullSnapshot,
}

/// What comes of a reconcile.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// This is to be done.
    Act(Act),
    /// Nothing, until a watch reports a change or until then.
    Wait {
        /// Why.
        why: SkipReason,
        /// When to reconcile again, whatever watches report.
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

/// Says what is to be done next. The order of the rules is the argument: what was done is told first,
/// one thing is done at a time, and it begins only when nobody else works on the Etcd.
pub fn decide(seen: &CompactionInputs<'_>, limits: &Limits, now: Timestamp) -> Decision {
    let backed = match seen.etcd {
        Subject::Leaves => return unwanted(seen.job, SkipReason::Leaves),
        Subject::NoBackups => return unwanted(seen.job, SkipReason::NoBackups),
        Subject::Unusable(why) => return Decision::wait(SkipReason::Unusable(why.clone())),
        Subject::Backed(backed) => backed,
    };
    answered(seen.work)
        .or_else(|| ended(seen.job))
        .or_else(|| occupied(seen))
        .unwrap_or_else(|| due(seen, backed, limits, now))
}

/// Nobody needs the Job of an Etcd that goes, or that has no backups any more.
fn unwanted(job: &JobState, why: SkipReason) -> Decision {
    match job {
        JobState::Runs { uid } | JobState::Ended { uid, .. } => {
            Decision::Act(Act::DeleteJob { uid: uid.clone() })
        }
        JobState::None
        | JobState::Foreign
        | JobState::OfTask
        | JobState::LeftByTask { .. }
        | JobState::Leaves => Decision::wait(why),
    }
}

fn answered(work: &Work) -> Option<Decision> {
    match work {
        Work::Answered(result) => Some(Decision::Act(Act::Conclude(Conclusion::FullSnapshot(
            result.clone(),
        )))),
        Work::None | Work::Asked => None,
    }
}

/// What a Job has come to is told before the Job goes.
fn ended(job: &JobState) -> Option<Decision> {
    match job {
        JobState::Ended { uid, outcome } => Some(Decision::Act(Act::ConcludeJob {
            conclusion: Conclusion::Job(outcome.clone()),
            uid: uid.clone(),
        })),
        JobState::None
        | JobState::Foreign
        | JobState::OfTask
        | JobState::LeftByTask { .. }
        | JobState::Leaves
        | JobState::Runs { .. } => None,
    }
}

/// One thing at a time.
fn occupied(seen: &CompactionInputs<'_>) -> Option<Decision> {
    let why = match seen.job {
        JobState::Foreign => SkipReason::JobTaken,
        JobState::OfTask => SkipReason::JobOfTask,
        JobState::Leaves => SkipReason::JobLeaves,
        JobState::Runs { .. } => SkipReason::JobRuns,
        JobState::None | JobState::LeftByTask { .. } | JobState::Ended { .. } => match seen.work {
            Work::Asked => SkipReason::SnapshotRuns,
            Work::None | Work::Answered(_) => return None,
        },
    };
    Some(Decision::wait(why))
}

fn due(
    seen: &CompactionInputs<'_>,
    backed: &BackedUpEtcd,
    limits: &Limits,
    now: Timestamp,
) -> Decision {
    let events = match seen.backlog.events() {
        Ok(events) => events,
        Err(why) => return Decision::wait(why),
    };
    let last = backed.last.as_ref();
    let act =
        if last.is_some_and(LastCompaction::wants_full_snapshot) || events >= backed.full_events {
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
    if backed.rolling {
        return Decision::wait_until(SkipReason::Rolling, busy());
    }
    if let Some(task) = seen.task {
        return Decision::wait_until(SkipReason::Task(task.to_owned()), busy());
    }
    match last.and_then(|it| it.rests(&act, limits, now)) {
        Some((why, until)) => Decision::wait_until(why, until),
        None => match (act, seen.job) {
            (Act::CreateJob { .. }, JobState::LeftByTask { uid }) => {
                Decision::Act(Act::DeleteJob { uid: uid.clone() })
            }
            (act, _) => Decision::Act(act),
        },
    }
}
