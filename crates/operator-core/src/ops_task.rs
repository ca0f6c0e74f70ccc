//! The lifecycle of an `EtcdOpsTask`, from admission to deletion.
//!
//! [`decide`] returns the next step from the task, its Etcd, the other tasks of that Etcd and the running attempt.
//! `Round::RULES` lists the rules in priority order. `crates/operator-core/tests/ops_task/search.rs` searches their state space.
//!
//! Differences from etcd-druid v0.37.1:
//!
//! - Tasks of one Etcd are queued in creation order instead of being rejected as duplicates, except a second restore.
//! - A task waits for an Etcd that is starting, instead of being rejected.
//! - Transient failures are retried within one deadline for the entire task.
//! - A task that is unreadable or has an unknown operation can still be deleted.
//! - A finished task has no finalizer.
//! - The result is reported in `status.result`.

mod answer;
mod automatic;
mod ca_rotation;
mod compaction;
mod confirmation;
mod failure;
mod inputs;
mod kind;
mod leading;
mod maintenance;
mod metrics;
mod owner;
mod policy;
mod progress;
mod queue;
mod recovery;
mod recovery_blocker;
pub mod replacement;
mod snapshot;
mod status;
mod task;
#[cfg(test)]
mod tests;
mod unsupported;
mod verification;

use jiff::{SignedDuration, Timestamp};

pub use answer::{
    Covered, Latest, Link, NotRestorable, Snapshot, SnapshotRequest, TaskOutput, chain, covered,
    newest, parse_snapshot_response, restorable, restore_check,
};
pub(crate) use automatic::automatic_task;
pub use compaction::{JobState, job_of_task};
pub use confirmation::{Confirmation, ConfirmationRecords};
use druid_api::{EtcdOpsTaskStatus, TaskResult};
use druid_util::backoff::Backoff;
use druid_util::duration::later;
pub use failure::{TaskFailure, is_transient_status};
pub use inputs::{
    CA_VOLUME, Cluster, EtcdLookup, Sidecar, any_ca_keys, ca_certificates, ca_secret,
};
pub use kind::{Kind, Operation};
pub use leading::{SidecarRole, answering, leading, pod_addresses};
pub use maintenance::{
    Backups, CompactionTarget, Maintenance, Next, begin_compaction, maintenance_summary,
    record_cleared_no_space, record_compaction, record_defragmentation,
};
pub use metrics::{Labels, PresentTasks, TaskMetrics, unresolved_failures};
pub use owner::Owner;
pub use progress::Progress;
pub use queue::{claims, next_in_line, replaced_member};
#[cfg(test)]
pub(crate) use recovery::model::two_etcds::recovery_seed;

use crate::arbiter::{Activity, Arbiter, Claim, Grant, Grants};
pub use recovery::{
    Backup, Deletion, EtcdMembers, Joined, MemberResources, Phase, PvcRemoval, QuorumProbe,
    Recovery, RecoveryCluster, RecoveryInputs, RecoveryStep, RemovableObject, Restore, Side,
    TEST_RESTORE_TIMEOUT, WindUp, recovery_summary, wind_up,
};
pub use recovery_blocker::RecoveryBlocker;
use status::Change;
pub use status::TaskEvent;
pub use task::{Stage, State, Task};
pub use unsupported::Unsupported;
pub use verification::{parse_verification, require_verified, verification_summary};

/// The interval at which a queued or running task is reconciled if no watch event arrives.
const REQUEUE_INTERVAL: SignedDuration = SignedDuration::from_secs(30);
/// The interval at which a task reads the stored grants, which are not watched.
const GRANT_POLL_INTERVAL: SignedDuration = SignedDuration::from_secs(2);

/// The delay between the attempts of a task.
pub const RETRY_BACKOFF: Backoff = Backoff::from_millis(2_000, 16_000);

/// The time before the deadline that a retry needs. A retry with less time would time out, and that error would replace
/// the cause of the earlier failures.
const MIN_RETRY_TIME: SignedDuration = SignedDuration::from_secs(2);

/// Other tasks retry until their deadline. Maintenance can be repeated later, and blocks evictions and updates meanwhile.
const MAX_MAINTENANCE_ATTEMPTS: u32 = 5;

/// The observed state that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct TaskInputs<'a> {
    pub task: &'a Task,
    /// The task's Etcd, or `None` until [`Act::FetchEtcd`] has fetched it.
    pub etcd: Option<&'a EtcdLookup>,
    /// The other tasks for the same Etcd.
    pub others: &'a [Claim],
    /// The state of the task in this process.
    pub work: &'a Work,
    /// The progress of the current attempt.
    pub progress: &'a Progress,
    /// Whether [`Act::WindUp`] is complete. Only a destructive task needs it.
    pub wound_up: bool,
}

/// The in-memory state of a task. It is lost when the operator restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// This process has no state for the task.
    None,
    /// The task holds its Etcd's execution slot, but no attempt has started.
    Held,
    /// An attempt is running.
    Running,
    /// An attempt has returned.
    Completed {
        /// [`Attempt::number`].
        attempt: u32,
        result: Result<TaskOutput, TaskFailure>,
    },
    /// An attempt has failed, and the status records the failure.
    Failed {
        /// [`Attempt::number`].
        attempt: u32,
        /// The exact time of the status write. The status itself has only second precision.
        at: Timestamp,
    },
}

/// The parameters of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Starts at 1.
    pub number: u32,
    pub owner: Owner,
    /// Must be stored before the attempt starts, if the activity is disruptive.
    pub grant: Grant,
    /// Must be consumed before the attempt changes anything.
    pub confirmation: Option<Confirmation>,
    pub operation: Operation,
    pub sidecar: Sidecar,
    /// Whether the Etcd has a backup store.
    pub store: bool,
    /// The partial result of earlier attempts.
    pub result: TaskResult,
    /// The deadline of the attempt.
    pub deadline: Timestamp,
    /// The timeout of the entire task, for the error message.
    pub limit: SignedDuration,
}

/// An action for the controller to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Fetch the Etcd and decide again.
    FetchEtcd,
    AddFinalizer,
    RemoveFinalizer,
    /// Delete the task, because its TTL has expired.
    Delete,
    /// Start an attempt in the background.
    Start(Box<Attempt>),
    /// Remember that the status now records the failed attempt ([`Work::Failed`]).
    MarkRecorded,
    /// Release the execution slot and cancel any running attempt.
    Release,
    /// Clean up the task's instructions in member Leases, consume its [`Confirmation`], and decide again. See [`wind_up`].
    WindUp,
}

/// A status write, followed by an action.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    /// The new status, if it has changed. If writing it fails, `act` must not be executed.
    pub status: Option<EtcdOpsTaskStatus>,
    /// The action to execute after the status write.
    pub act: Option<Act>,
    /// The time of the next reconcile, unless a watch event arrives earlier.
    pub requeue_at: Option<Timestamp>,
    /// The Event to emit after the status write.
    pub event: Option<TaskEvent>,
}

/// Returns the next step for a task. The decision is deterministic.
pub fn decide(inputs: &TaskInputs<'_>, backoff: &Backoff, now: Timestamp) -> Decision {
    let round = Round {
        inputs,
        backoff,
        now,
    };
    Round::RULES
        .iter()
        .find_map(|rule| rule(&round))
        .unwrap_or_default()
}

/// Returns the rejection of a task that awaits admission, if an earlier task has used its confirmation.
pub fn reject_repeated(
    task: &Task,
    records: &ConfirmationRecords,
    now: Timestamp,
) -> Option<Decision> {
    let repeated = Confirmation::of(task)?.consume(records).err()?;
    let (status, event) = status::write(
        task,
        &Change::rejected(&repeated),
        &Progress::default(),
        now,
    );
    Some(Decision {
        status,
        event,
        ..Decision::default()
    })
}

/// The inputs of one decision, shared by all rules.
struct Round<'a> {
    inputs: &'a TaskInputs<'a>,
    backoff: &'a Backoff,
    now: Timestamp,
}

impl Round<'_> {
    /// The rules in priority order. The first rule that returns a decision wins.
    const RULES: [fn(&Self) -> Option<Decision>; 11] = [
        Self::ignore_unreadable,
        Self::finalize_deleted,
        Self::expire_finished,
        Self::ensure_finalizer,
        Self::reject_unsupported,
        Self::reject_second_restore,
        Self::yield_to_urgent_work,
        Self::report_progress,
        Self::record_result,
        Self::wait_in_queue,
        Self::start_attempt,
    ];

    /// Ignores a task that cannot be deserialized, unless it is being deleted.
    fn ignore_unreadable(&self) -> Option<Decision> {
        let task = self.inputs.task;
        (task.stage == Stage::Unreadable && !task.deleting).then(Decision::default)
    }

    /// Cancels the attempt of a deleted task, cleans up its instructions, and then removes the finalizer.
    fn finalize_deleted(&self) -> Option<Decision> {
        let task = self.inputs.task;
        if !task.deleting {
            return None;
        }
        Some(match self.inputs.work {
            Work::Running => Decision {
                act: Some(Act::Release),
                ..self.write(&Change::cleanup())
            },
            Work::None if task.finalizer && !self.inputs.wound_up => act(Act::WindUp),
            Work::None if task.finalizer => act(Act::RemoveFinalizer),
            Work::None => Decision::default(),
            Work::Held | Work::Completed { .. } | Work::Failed { .. } => act(Act::Release),
        })
    }

    /// Releases the slot of a finished task, cleans up its instructions, and deletes the task after its TTL.
    fn expire_finished(&self) -> Option<Decision> {
        let Stage::Finished { since, .. } = self.inputs.task.stage else {
            return None;
        };
        let expires_at = later(since, self.inputs.task.ttl);
        Some(match self.inputs.work {
            Work::Held | Work::Running | Work::Completed { .. } | Work::Failed { .. } => {
                act(Act::Release)
            }
            Work::None if !self.inputs.wound_up => act(Act::WindUp),
            Work::None if self.now >= expires_at => act(Act::Delete),
            // After a switch back, etcd-druid could not finalize a kind that it does not know.
            Work::None if self.inputs.task.finalizer => act(Act::RemoveFinalizer),
            Work::None => requeue_at(expires_at),
        })
    }

    /// Adds the finalizer before any work starts, so that a deletion cannot skip the cleanup.
    fn ensure_finalizer(&self) -> Option<Decision> {
        (!self.inputs.task.finalizer).then(|| act(Act::AddFinalizer))
    }

    /// Ends a task whose config is invalid or unknown to this version.
    fn reject_unsupported(&self) -> Option<Decision> {
        let Err(unsupported) = &self.inputs.task.wanted else {
            return None;
        };
        Some(self.reject_or_fail(&TaskFailure::Unsupported(unsupported.clone())))
    }

    /// Rejects a restore that would wait for another one. A retried pipeline or a repeated command creates such a task.
    /// It would stop the cluster again, and drop the writes since the first restore.
    fn reject_second_restore(&self) -> Option<Decision> {
        let task = self.inputs.task;
        let own = task.request();
        if !task.waits() || own.activity != Activity::Restore {
            return None;
        }

        let is_ahead = |other: &Claim| other.is_running || other.position() < own.position();
        let first = self
            .inputs
            .others
            .iter()
            .find(|other| other.activity == Activity::Restore && is_ahead(other))?;
        let failure = TaskFailure::SecondRestore(first.task.clone()?);
        Some(self.end(&Change::rejected(&failure)))
    }

    /// Fails a started task and cancels its attempt if more urgent work is waiting for it. An attempt that has
    /// returned is recorded first.
    fn yield_to_urgent_work(&self) -> Option<Decision> {
        let TaskInputs { task, work, .. } = self.inputs;
        let kind = &task.wanted.as_ref().ok()?.kind;
        if !task.is_in_progress()
            || matches!(work, Work::Completed { .. })
            || !kind.policy().activity.is_interruptible()
        {
            return None;
        }
        let Some(etcd) = self.inputs.etcd else {
            return Some(act(Act::FetchEtcd));
        };
        let EtcdLookup::Found(cluster) = etcd else {
            return None;
        };
        let arbiter = cluster.arbiter(self.inputs.others, self.now);
        let urgent = arbiter.interrupter(&task.request())?;
        let failure = if matches!(kind, Kind::CaRotation(_)) {
            TaskFailure::CaRotationFailed(format!(
                "interrupted for {urgent}; create a new task, which continues the rotation"
            ))
        } else {
            TaskFailure::Interrupted(urgent.to_string())
        };
        Some(self.reject_or_fail(&failure))
    }

    /// Reports the current step of a running attempt. The attempt enforces its own deadline, so the periodic reconcile
    /// only detects changes of the Etcd, which is not watched.
    fn report_progress(&self) -> Option<Decision> {
        if *self.inputs.work != Work::Running {
            return None;
        }
        let progress = self.inputs.progress;
        let report = if progress.step.is_empty() {
            Decision::default()
        } else {
            self.write(&Change::step(progress))
        };
        Some(Decision {
            requeue_at: self
                .next_interruption_check()
                .or(Some(later(self.now, REQUEUE_INTERVAL))),
            ..report
        })
    }

    fn next_interruption_check(&self) -> Option<Timestamp> {
        let activity = self.inputs.task.request().activity;
        activity
            .is_interruptible()
            .then(|| later(self.now, GRANT_POLL_INTERVAL))
    }

    /// Records the result of an attempt. A transient failure is retried until the deadline.
    fn record_result(&self) -> Option<Decision> {
        let Stage::InProgress {
            started, failed, ..
        } = self.inputs.task.stage
        else {
            return None;
        };
        let Work::Completed { attempt, result } = self.inputs.work else {
            return None;
        };
        let operation = self.inputs.task.wanted.as_ref().ok()?;
        match result {
            Ok(output) => Some(self.end(&Change::succeeded(output))),
            // The status already records this failure. Only the response to that write was lost.
            Err(_) if *attempt <= failed => Some(act(Act::MarkRecorded)),
            Err(failure) => {
                let next = later(self.now, self.retry_delay(*attempt));
                if *attempt == 1 && failure.rejects() {
                    return Some(self.end(&Change::rejected(failure)));
                }
                let has_attempts_left = *attempt < MAX_MAINTENANCE_ATTEMPTS
                    || operation.kind.policy().activity != Activity::Maintenance;
                let has_time_left = later(next, MIN_RETRY_TIME) <= later(started, operation.limit);
                let should_retry = failure.is_transient() && has_attempts_left && has_time_left;
                Some(if should_retry {
                    let change = Change::retrying(failure, *attempt);
                    Decision {
                        act: Some(Act::MarkRecorded),
                        requeue_at: Some(next),
                        ..self.write(&change)
                    }
                } else {
                    self.end(&Change::failed(failure, *attempt))
                })
            }
        }
    }

    /// Keeps the task pending behind other tasks, without fetching the Etcd.
    fn wait_in_queue(&self) -> Option<Decision> {
        let arbiter = Arbiter::new(&Grants::default(), self.inputs.others.to_vec(), self.now);
        let request = self.inputs.task.request();
        let blocker = arbiter.arbitrate(&request).err()?;

        // The blocker shows as a restore only after its admission, and a second restore must notice that before it ends.
        let interval = if request.activity == Activity::Restore {
            GRANT_POLL_INTERVAL
        } else {
            REQUEUE_INTERVAL
        };
        Some(self.wait(&Change::queued(blocker), interval))
    }

    fn wait(&self, change: &Change, interval: SignedDuration) -> Decision {
        Decision {
            requeue_at: Some(later(self.now, interval)),
            // The task keeps its slot after a failed status write, and the blocker may be waiting for that slot.
            act: (*self.inputs.work == Work::Held).then_some(Act::Release),
            ..self.write(change)
        }
    }

    /// Starts the next attempt once the retry delay has passed, if the Etcd meets the operation's preconditions and the
    /// arbiter grants it.
    fn start_attempt(&self) -> Option<Decision> {
        let operation = self.inputs.task.wanted.as_ref().ok()?;
        let (started, failed) = match self.inputs.task.stage {
            Stage::Waiting => (None, 0),
            Stage::InProgress {
                started,
                failed,
                last_failure,
            } => {
                let (known, known_at) = self.known_failures();
                let (failed, last_failure) = (failed.max(known), known_at.or(last_failure));
                let next = last_failure.map_or(started, |it| later(it, self.retry_delay(failed)));
                if failed > 0 && self.now < next {
                    return Some(requeue_at(next));
                }
                (Some(started), failed)
            }
            Stage::Finished { .. } | Stage::Unreadable => return None,
        };
        let Some(etcd) = self.inputs.etcd else {
            return Some(act(Act::FetchEtcd));
        };
        let checked = etcd.check_preconditions(operation, started.is_some());

        // A manifest can have the Etcd and its task. The wait has the task's timeout.
        let waits_since = started.unwrap_or(self.inputs.task.created);
        let can_wait = matches!(checked, Ok(_) | Err(TaskFailure::NotReady { .. }))
            && self.now < later(waits_since, operation.limit);
        if can_wait && etcd.must_start_before(operation) {
            return Some(self.wait(&Change::awaits_start(started), GRANT_POLL_INTERVAL));
        }

        let cluster = match checked {
            Ok(cluster) => cluster,
            Err(failure) => return Some(self.reject_or_fail(&failure)),
        };
        let grant = match cluster
            .arbiter(self.inputs.others, self.now)
            .arbitrate(&self.inputs.task.request())
        {
            Ok(grant) => grant,
            Err(blocker) => return Some(self.wait(&Change::queued(blocker), GRANT_POLL_INTERVAL)),
        };
        if cluster.grants.is_held_by_controller()
            && started.is_some()
            && matches!(operation.kind, Kind::Verification { .. })
        {
            return Some(self.reject_or_fail(&TaskFailure::Rolling));
        }
        Some(self.next_attempt(grant, operation.clone(), cluster, started, failed))
    }

    /// Builds the next attempt. It requests its own snapshot, even if an interrupted attempt may have stored one: the date
    /// of a snapshot comes from another clock or from a compaction, so it does not show which writes the snapshot has.
    fn next_attempt(
        &self,
        grant: Grant,
        operation: Operation,
        cluster: &Cluster,
        started: Option<Timestamp>,
        failed: u32,
    ) -> Decision {
        let limit = operation.limit;
        let deadline = later(
            started.unwrap_or_else(|| truncate_to_seconds(self.now)),
            limit,
        );
        if self.now >= deadline {
            return self.end(&Change::failed(&TaskFailure::TimedOut(limit), failed));
        }
        let attempt = Attempt {
            number: failed + 1,
            grant,
            confirmation: Confirmation::of(self.inputs.task),
            owner: Owner {
                name: self.inputs.task.name.clone(),
                uid: self.inputs.task.uid.clone(),
            },
            operation,
            sidecar: cluster.sidecar.clone(),
            store: cluster.store,
            result: self.inputs.task.result(),
            deadline,
            limit,
        };
        Decision {
            act: Some(Act::Start(Box::new(attempt))),
            // A resumed attempt may not change the status, so no watch event follows.
            requeue_at: self.next_interruption_check(),
            ..self.write(&Change::started(failed))
        }
    }

    /// Returns the number of failed attempts and the time of the last failure, as known to this process. The status
    /// also has the number, unless an older CRD prunes the field.
    fn known_failures(&self) -> (u32, Option<Timestamp>) {
        match self.inputs.work {
            Work::Failed { attempt, at } => (*attempt, Some(*at)),
            Work::None | Work::Held | Work::Running | Work::Completed { .. } => (0, None),
        }
    }

    /// Returns the delay after `failed` attempts. Jitter spreads the retries of tasks that failed together.
    fn retry_delay(&self, failed: u32) -> SignedDuration {
        self.backoff.wait(failed, self.inputs.task.jitter())
    }

    /// Ends a task that cannot run: as `Failed` if it has started, and as `Rejected` otherwise.
    fn reject_or_fail(&self, failure: &TaskFailure) -> Decision {
        self.end(&match self.inputs.task.stage {
            Stage::InProgress { failed, .. } => Change::failed(failure, failed),
            Stage::Waiting | Stage::Finished { .. } | Stage::Unreadable => {
                Change::rejected(failure)
            }
        })
    }

    fn end(&self, change: &Change) -> Decision {
        Decision {
            act: Some(Act::Release),
            ..self.write(change)
        }
    }

    fn write(&self, change: &Change) -> Decision {
        let (status, event) =
            status::write(self.inputs.task, change, self.inputs.progress, self.now);
        Decision {
            status,
            event,
            ..Decision::default()
        }
    }
}

fn act(act: Act) -> Decision {
    Decision {
        act: Some(act),
        ..Decision::default()
    }
}

fn requeue_at(at: Timestamp) -> Decision {
    Decision {
        requeue_at: Some(at),
        ..Decision::default()
    }
}

/// Truncates a timestamp to the precision that the status stores.
fn truncate_to_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}
