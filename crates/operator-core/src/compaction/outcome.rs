//! The result of a snapshot compaction, and the condition and Event that report it.

use std::time::Duration;

use druid_api::conditions::{Kind, Truth, find};
use druid_api::{Condition, EtcdStatus, Time};
use druid_upgrade::problem::Diagnostic as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use strum::IntoStaticStr;

use super::skip_reason::SkipReason;
use super::{Act, Limits};
use crate::jobs::JobOutcome;
use crate::ops_task::{TaskFailure, TaskOutput};
use crate::pod_blocker::PodBlocker;
use crate::pods::condition_if;
use crate::render::Identity;

/// The reason of the condition when the sidecar did not take a full snapshot.
const FULL_SNAPSHOT_FAILED: &str = "ErrorTriggeringFullSnapshot";

/// The cause of a Job's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum Failure {
    DeadlineExceeded,
    PreemptionByScheduler,
    /// The node has a taint that the pod does not tolerate.
    DeletionByTaintManager,
    /// The pod was evicted, for example by a node drain.
    #[strum(serialize = "EvictionByEvictionAPI")]
    EvictionByEvictionApi,
    /// kubelet terminated the pod, for example under node pressure.
    TerminationByKubelet,
    /// The container exited with a nonzero code.
    ProcessFailure,
    Unknown,
}

impl Failure {
    /// Returns the reason of the condition.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// Returns the value of the metric label `failureReason`, which is coarser than the condition's reason.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::DeadlineExceeded => "deadlineExceeded",
            Self::PreemptionByScheduler => "preempted",
            Self::DeletionByTaintManager
            | Self::EvictionByEvictionApi
            | Self::TerminationByKubelet => "evicted",
            Self::ProcessFailure => "processFailure",
            Self::Unknown => "unknown",
        }
    }

    /// Determines why a pod failed, using the reasons of the pod condition `DisruptionTarget` in Kubernetes v1.34.
    fn of(pod: &Pod) -> Self {
        let status = pod.status.as_ref();
        if let Some(disrupted) = condition_if(pod, "DisruptionTarget", Truth::True) {
            return match disrupted.reason.as_deref() {
                Some("PreemptionByScheduler") => Self::PreemptionByScheduler,
                Some("DeletionByTaintManager") => Self::DeletionByTaintManager,
                Some("EvictionByEvictionAPI") => Self::EvictionByEvictionApi,
                Some("TerminationByKubelet") => Self::TerminationByKubelet,
                Some(_) | None => Self::Unknown,
            };
        }
        let containers = status.and_then(|it| it.container_statuses.as_deref());
        let failed = containers.unwrap_or_default().iter().any(|it| {
            let state = it.state.as_ref().and_then(|it| it.terminated.as_ref());
            state.is_some_and(|it| it.exit_code != 0)
        });
        if failed {
            Self::ProcessFailure
        } else {
            Self::Unknown
        }
    }
}

/// The result of a finished Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The reason of the Job's terminal condition.
    pub state: String,
    /// `None` if the Job succeeded.
    pub failure: Option<Failure>,
    pub took: Option<Duration>,
}

impl Outcome {
    pub(super) fn of<'a>(
        job: &Job,
        ended: &JobOutcome,
        mut pods: impl Iterator<Item = &'a Pod>,
    ) -> Self {
        let failure = if ended.complete {
            None
        } else if ended.reason == "DeadlineExceeded" {
            Some(Failure::DeadlineExceeded)
        } else {
            Some(pods.next().map_or(Failure::Unknown, Failure::of))
        };
        let began = job.status.as_ref().and_then(|it| it.start_time.as_ref());
        let took = began.zip(ended.at);
        let took = took.map(|(began, at)| at.duration_since(began.0));
        Self {
            state: ended.reason.clone(),
            failure,
            took: took.and_then(|it| Duration::try_from(it).ok()),
        }
    }
}

/// A result to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conclusion {
    Job(Outcome),
    /// The Job could not be created.
    JobNotCreated(TaskFailure),
    JobBlocked(PodBlocker),
    FullSnapshot(Result<TaskOutput, TaskFailure>),
}

/// The content of an Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub warning: bool,
    pub reason: &'static str,
    pub note: String,
}

impl Notice {
    /// Returns the Event for a new Job.
    pub fn job_created(of: &Identity, events: u64) -> Self {
        let (namespace, job) = (&of.namespace, of.compaction_job());
        Self {
            warning: false,
            reason: "SnapshotCompactionStarted",
            note: format!(
                "Compaction job {namespace}/{job} was created: {events} events since the last full snapshot"
            ),
        }
    }
}

impl Conclusion {
    fn succeeded(&self) -> bool {
        match self {
            Self::Job(outcome) => outcome.failure.is_none(),
            Self::JobNotCreated(_) | Self::JobBlocked(_) => false,
            Self::FullSnapshot(result) => result.is_ok(),
        }
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Job(outcome) => outcome.failure.map_or("None", Failure::word),
            Self::JobNotCreated(_) => "JobNotMade",
            Self::JobBlocked(blocker) => blocker.code(),
            Self::FullSnapshot(Ok(_)) => "FullSnapshotTakenSuccessfully",
            Self::FullSnapshot(Err(_)) => FULL_SNAPSHOT_FAILED,
        }
    }

    /// Returns the condition's message, with etcd-druid's wording and punctuation.
    fn message(&self, of: &Identity) -> String {
        let (namespace, name) = (&of.namespace, &of.name);
        let job = of.compaction_job();
        match self {
            Self::Job(Outcome { state, failure, .. }) => {
                let retried = failure.map_or("", |_| ", Compaction will be retried");
                format!("Compaction job {namespace}/{job} completed with state {state}{retried}")
            }
            Self::JobBlocked(blocker) => format!(
                "Compaction job {namespace}/{job}: {}",
                blocker.with_remedy()
            ),
            Self::JobNotCreated(why) => format!(
                "Compaction job {namespace}/{job} could not be created: {why}, Compaction will be retried"
            ),
            Self::FullSnapshot(Ok(_)) => {
                format!("Full snapshot taken successfully for etcd {namespace}/{name}")
            }
            Self::FullSnapshot(Err(why)) => format!(
                "Error while triggering full snapshot for etcd {namespace}/{name}: {why} \
                 ,Compaction will be retried"
            ),
        }
    }

    /// Returns the Event for this result.
    pub fn notice(&self, of: &Identity) -> Notice {
        Notice {
            warning: !self.succeeded(),
            reason: match self {
                Self::Job(outcome) if outcome.failure.is_none() => "SnapshotCompactionSucceeded",
                Self::Job(_) | Self::JobNotCreated(_) | Self::JobBlocked(_) => {
                    "SnapshotCompactionFailed"
                }
                Self::FullSnapshot(Ok(_)) => "FullSnapshotTaken",
                Self::FullSnapshot(Err(_)) => "FullSnapshotFailed",
            },
            note: self.message(of),
        }
    }
}

/// Sets the condition `LastSnapshotCompactionSucceeded`. Every attempt updates `lastUpdateTime`, even if its result is
/// unchanged.
pub fn put(status: &mut EtcdStatus, conclusion: &Conclusion, of: &Identity, at: Timestamp) {
    let kind = Kind::LastSnapshotCompactionSucceeded;
    let truth = if conclusion.succeeded() {
        Truth::True
    } else {
        Truth::False
    };
    let before = find(status, kind).filter(|it| it.status == truth.word());
    let condition = Condition {
        kind: kind.word().to_owned(),
        status: truth.word().to_owned(),
        last_transition_time: before
            .map_or_else(|| Time::seconds(at), |it| it.last_transition_time.clone()),
        last_update_time: Time::seconds(at),
        reason: conclusion.reason().to_owned(),
        message: conclusion.message(of),
    };
    let mut all = status.conditions.take().unwrap_or_default();
    all.retain(|it| it.kind != condition.kind);
    all.push(condition);
    all.sort_by(|a, b| a.kind.cmp(&b.kind));
    status.conditions = Some(all);
}

/// The result of the last compaction, read from the condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LastCompaction {
    succeeded: bool,
    reason: String,
    /// The start of the current streak of successes or failures.
    since: Timestamp,
    /// The time at which the last attempt was reported.
    updated: Timestamp,
}

impl LastCompaction {
    pub(super) fn of(status: &EtcdStatus) -> Option<Self> {
        let condition = find(status, Kind::LastSnapshotCompactionSucceeded)?;
        let updated = condition.last_update_time.at()?;
        Some(Self {
            succeeded: condition.truth() == Truth::True,
            reason: condition.reason.clone(),
            since: condition.last_transition_time.at().unwrap_or(updated),
            updated,
        })
    }

    pub(super) fn reports(&self, blocker: &PodBlocker) -> bool {
        self.reason == blocker.code()
    }

    /// Returns whether to fall back to a full snapshot: the Job exceeded its deadline, or the last fallback failed.
    pub(super) fn wants_full_snapshot(&self) -> bool {
        !self.succeeded
            && (self.reason == Failure::DeadlineExceeded.word()
                || self.reason == FULL_SNAPSHOT_FAILED)
    }

    /// Returns why and until when the next attempt must wait. A full snapshot after a failed Job starts immediately,
    /// because it does not repeat what failed.
    pub(super) fn cooldown(
        &self,
        act: &Act,
        limits: &Limits,
        now: Timestamp,
    ) -> Option<(SkipReason, Timestamp)> {
        let is_fallback = *act == Act::TakeFullSnapshot && self.reason != FULL_SNAPSHOT_FAILED;
        let (why, wait) = match (self.succeeded, is_fallback) {
            (true, _) => (SkipReason::AwaitingLeases, limits.settle),
            (false, true) => return None,
            (false, false) => {
                let failing = self.updated.duration_since(self.since);
                let wait = failing.max(limits.backoff.first).min(limits.backoff.limit);
                (SkipReason::Failed, wait)
            }
        };
        let until = self.updated.saturating_add(wait).ok()?;
        let left = until.duration_since(now);
        // A timestamp in the future comes from a wrong clock and must not block compaction.
        let must_wait =
            left.is_positive() && left <= wait.saturating_add(SignedDuration::from_mins(1));
        must_wait.then_some((why, until))
    }
}
