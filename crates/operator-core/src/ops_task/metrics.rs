//! Task metrics, named as in etcd-druid's proposal 05.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use druid_util::exposition::{Exposition, Histogram, escaped};
use jiff::Timestamp;

use super::task::{Stage, State, Task};

const TOTAL: &str = "etcddruid_operator_tasks_total";
/// Bounds the cardinality, because a task can name any Etcd. Further series omit the Etcd and its namespace.
const MAX_SERIES: usize = 10_000;
const DURATION: &str = "etcddruid_operator_task_duration_seconds";
const PRESENT: &str = "etcddruid_operator_tasks";
const WAITING: &str = "etcddruid_operator_task_waiting_since_timestamp_seconds";
const UNRESOLVED: &str = "etcddruid_operator_task_unresolved_failures";
/// The `state` label of a task that was deleted before it finished.
const CANCELLED: &str = "Cancelled";

/// The labels of a task metric.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels {
    /// The field of `spec.config` that is set.
    pub kind: &'static str,
    /// The state of the task, or `Cancelled`.
    pub state: &'static str,
    pub etcd: String,
    pub namespace: String,
}

/// The count and duration of finished tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskMetrics {
    ended: BTreeMap<Labels, u64>,
    took: BTreeMap<Labels, Histogram>,
}

impl TaskMetrics {
    /// Counts a finished task, and records its duration if it had started.
    pub fn ended(&mut self, task: &Task, state: State, now: Timestamp) {
        self.count(task, state.word(), now);
    }

    /// Counts a task that was deleted before it finished.
    pub fn cancelled(&mut self, task: &Task, now: Timestamp) {
        self.count(task, CANCELLED, now);
    }

    fn count(&mut self, task: &Task, state: &'static str, now: Timestamp) {
        let mut labels = Labels::of(task, state);
        if self.ended.len() >= MAX_SERIES && !self.ended.contains_key(&labels) {
            (labels.etcd, labels.namespace) = Default::default();
        }
        if let Some(started) = task.started() {
            let took = Duration::try_from(now.duration_since(started)).unwrap_or_default();
            self.took.entry(labels.clone()).or_default().observe(took);
        }
        *self.ended.entry(labels).or_default() += 1;
    }
}

/// Renders the Prometheus text format.
impl fmt::Display for TaskMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut metrics = Exposition::new(f);
        for (labels, count) in &self.ended {
            let help = "Total number of finished tasks.";
            metrics.counter(TOTAL, help, labels, count)?;
        }
        for (labels, histogram) in &self.took {
            let help = "Duration of a task from start to finish, in seconds.";
            metrics.histogram(DURATION, help, labels, histogram)?;
        }
        Ok(())
    }
}

/// The number of existing tasks, with the timestamp of the oldest unfinished task: its creation time if it is pending,
/// and its start time if it is in progress.
#[derive(Debug)]
pub struct PresentTasks {
    by_state: BTreeMap<Labels, (u64, Option<Timestamp>)>,
    /// The number of failed tasks after which no task of the same type has succeeded.
    unresolved: BTreeMap<Labels, u64>,
}

/// Returns the failed tasks, except those whose work a later task has done.
pub fn unresolved_failures(tasks: &[Task]) -> impl Iterator<Item = &Task> {
    let ended = |task: &Task| match task.stage {
        Stage::Finished { state, .. } => Some(state),
        Stage::Waiting | Stage::InProgress { .. } | Stage::Unreadable => None,
    };
    let work = |task: &Task| Labels::of(task, "");

    let mut last_success = BTreeMap::new();
    for task in tasks
        .iter()
        .filter(|task| ended(task) == Some(State::Succeeded))
    {
        let latest = last_success.entry(work(task)).or_insert(task.created);
        *latest = task.created.max(*latest);
    }

    tasks.iter().filter(move |task| {
        let has_failed = matches!(ended(task), Some(State::Failed | State::Rejected));
        has_failed
            && last_success
                .get(&work(task))
                .is_none_or(|at| *at <= task.created)
    })
}

impl FromIterator<Task> for PresentTasks {
    fn from_iter<I: IntoIterator<Item = Task>>(tasks: I) -> Self {
        let tasks: Vec<Task> = tasks.into_iter().collect();

        let mut unresolved: BTreeMap<Labels, u64> = BTreeMap::new();
        let failed = unresolved_failures(&tasks).filter(|task| {
            matches!(
                task.stage,
                Stage::Finished {
                    state: State::Failed,
                    ..
                }
            )
        });
        for task in failed.take(MAX_SERIES) {
            *unresolved
                .entry(Labels::of(task, State::Failed.word()))
                .or_default() += 1;
        }

        let mut present: BTreeMap<Labels, (u64, Option<Timestamp>)> = BTreeMap::new();
        for task in tasks {
            let (state, since) = match task.stage {
                Stage::Waiting => (State::Pending, Some(task.created)),
                Stage::InProgress { started, .. } => (State::InProgress, Some(started)),
                Stage::Finished { state, .. } => (state, None),
                Stage::Unreadable => continue,
            };
            let mut labels = Labels::of(&task, state.word());
            if present.len() >= MAX_SERIES && !present.contains_key(&labels) {
                (labels.etcd, labels.namespace) = Default::default();
            }
            let (count, oldest) = present.entry(labels).or_default();
            *count += 1;
            *oldest = [*oldest, since].into_iter().flatten().min();
        }
        Self {
            by_state: present,
            unresolved,
        }
    }
}

/// Renders the Prometheus text format.
impl fmt::Display for PresentTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut metrics = Exposition::new(f);
        for (labels, (count, _)) in &self.by_state {
            let help = "Number of existing tasks, by state.";
            metrics.gauge(PRESENT, help, labels, count)?;
        }
        for (labels, (_, since)) in &self.by_state {
            let Some(since) = since else { continue };
            let help = "Unix time at which the oldest unfinished task was created (Pending) or started (InProgress).";
            metrics.gauge(WAITING, help, labels, since.as_second())?;
        }
        for (labels, count) in &self.unresolved {
            let help = "Number of failed tasks after which no task of the same type has succeeded.";
            metrics.gauge(UNRESOLVED, help, labels, count)?;
        }
        Ok(())
    }
}

impl Labels {
    fn of(task: &Task, state: &'static str) -> Self {
        Self {
            kind: task.kind(),
            state,
            etcd: task.etcd.clone().unwrap_or_default(),
            namespace: task.namespace.clone(),
        }
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "type=\"{}\",state=\"{}\",etcd=\"{}\",etcd_namespace=\"{}\"",
            self.kind,
            self.state,
            escaped(&self.etcd),
            escaped(&self.namespace)
        )
    }
}
