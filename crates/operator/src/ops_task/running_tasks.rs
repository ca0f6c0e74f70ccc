//! The in-memory state of tasks: the execution slot of each Etcd, and the background attempts with their results. It is
//! lost when the operator restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use druid_operator_core::ops_task::{Progress, Task, TaskFailure, TaskOutput, Work};
use jiff::Timestamp;
use tokio::task::AbortHandle;
use tracing::Instrument as _;

use crate::object_key::ObjectKey;
use crate::workqueue;

pub(super) fn key(task: &Task) -> ObjectKey {
    ObjectKey {
        namespace: task.namespace.clone(),
        name: task.name.clone(),
    }
}

/// The tasks that hold an execution slot.
#[derive(Debug)]
pub(super) struct RunningTasks {
    entries: Mutex<Entries>,
    wake: workqueue::Sender,
}

#[derive(Debug, Default)]
struct Entries {
    by_uid: BTreeMap<String, Entry>,
    /// Numbers the background runs, so that reports from a superseded run are ignored.
    last_run: u64,
    /// The UIDs of cleaned-up recoveries, and whether each task was being deleted at the time. Deleting a task
    /// therefore triggers one more cleanup.
    wound_up: BTreeSet<(String, bool)>,
}

#[derive(Debug)]
struct Entry {
    namespace: String,
    etcd: String,
    state: State,
    progress: Progress,
}

#[derive(Debug)]
enum State {
    Held,
    Running {
        run: u64,
        handle: AbortHandle,
    },
    Completed {
        attempt: u32,
        result: Result<TaskOutput, TaskFailure>,
    },
    Failed {
        attempt: u32,
        at: Timestamp,
    },
}

impl RunningTasks {
    /// Creates the registry. A task is sent to `wake` when it needs a reconcile.
    pub(super) fn new(wake: workqueue::Sender) -> Self {
        Self {
            entries: Mutex::default(),
            wake,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state of a task. An attempt that ended without a result counts as not started.
    pub(super) fn of(&self, uid: &str) -> Work {
        let entries = self.lock();
        match entries.by_uid.get(uid).map(|it| &it.state) {
            None => Work::None,
            Some(State::Held) => Work::Held,
            Some(State::Running { handle, .. }) if handle.is_finished() => Work::Held,
            Some(State::Running { .. }) => Work::Running,
            Some(State::Completed { attempt, result }) => Work::Completed {
                attempt: *attempt,
                result: result.clone(),
            },
            Some(State::Failed { attempt, at }) => Work::Failed {
                attempt: *attempt,
                at: *at,
            },
        }
    }

    /// Returns whether the task holds its Etcd's execution slot.
    pub(super) fn holds(&self, uid: &str) -> bool {
        self.lock().by_uid.contains_key(uid)
    }

    /// Acquires the Etcd's execution slot. Returns `false` if another task holds it.
    pub(super) fn hold(&self, task: &Task) -> bool {
        let mut entries = self.lock();
        let etcd = task.etcd.clone().unwrap_or_default();
        let busy = entries
            .by_uid
            .iter()
            .any(|(uid, it)| *uid != task.uid && it.namespace == task.namespace && it.etcd == etcd);
        if !busy {
            entries
                .by_uid
                .entry(task.uid.clone())
                .or_insert_with(|| Entry {
                    namespace: task.namespace.clone(),
                    etcd,
                    state: State::Held,
                    progress: Progress::default(),
                });
        }
        !busy
    }

    /// Starts an attempt in the background, if the task holds the execution slot.
    pub(super) fn start<F>(
        self: &Arc<Self>,
        task: &Task,
        attempt: u32,
        work: impl FnOnce(ProgressReporter) -> F,
    ) where
        F: Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static,
    {
        let mut entries = self.lock();
        entries.last_run += 1;
        let run = entries.last_run;
        let Some(entry) = entries.by_uid.get_mut(&task.uid) else {
            return;
        };
        let (running_tasks, uid) = (Arc::clone(self), task.uid.clone());
        let object = key(task);
        let work = work(ProgressReporter {
            running_tasks: Arc::clone(self),
            uid: uid.clone(),
            run,
            object: object.clone(),
        });
        entry.progress = Progress::default();
        // The lock keeps the attempt from reporting before its entry is `Running`.
        let background = async move {
            let result = work.await;
            running_tasks.complete(&uid, run, State::Completed { attempt, result });
            running_tasks.wake([object]);
        };
        let running = tokio::spawn(background.in_current_span());
        let handle = running.abort_handle();
        let before = std::mem::replace(&mut entry.state, State::Running { run, handle });
        before.abort();
    }

    fn complete(&self, uid: &str, of: u64, answered: State) {
        if let Some(entry) = self.lock().by_uid.get_mut(uid)
            && matches!(entry.state, State::Running { run, .. } if run == of)
        {
            entry.state = answered;
        }
    }

    /// Returns the progress of the task's current attempt.
    pub(super) fn progress(&self, uid: &str) -> Progress {
        let entries = self.lock();
        let entry = entries.by_uid.get(uid);
        entry.map_or_default(|it| it.progress.clone())
    }

    /// Marks the failed attempt as recorded in the status.
    pub(super) fn mark_recorded(&self, uid: &str, at: Timestamp) {
        if let Some(entry) = self.lock().by_uid.get_mut(uid)
            && let State::Completed { attempt, .. } = entry.state
        {
            entry.state = State::Failed { attempt, at };
        }
    }

    /// Marks the task's recovery instructions as cleaned up.
    pub(super) fn wound_up(&self, task: &Task) {
        let entry = (task.uid.clone(), task.deleting);
        self.lock().wound_up.insert(entry);
    }

    pub(super) fn is_wound_up(&self, task: &Task) -> bool {
        let entry = (task.uid.clone(), task.deleting);
        self.lock().wound_up.contains(&entry)
    }

    /// Removes all state of a deleted task.
    pub(super) fn gone(&self, uid: &str) {
        self.lock().wound_up.retain(|(it, _)| it != uid);
        self.forget(uid);
    }

    /// Releases the task's execution slot and cancels its attempt.
    pub(super) fn forget(&self, uid: &str) {
        if let Some(entry) = self.lock().by_uid.remove(uid) {
            entry.state.abort();
        }
    }

    /// Removes the state of all tasks except `uids`.
    pub(super) fn retain(&self, uids: &BTreeSet<String>) {
        let mut entries = self.lock();
        entries.wound_up.retain(|(uid, _)| uids.contains(uid));
        entries.by_uid.retain(|uid, entry| {
            let stays = uids.contains(uid);
            if !stays {
                entry.state.abort();
            }
            stays
        });
    }

    /// Queues reconciles of tasks.
    pub(super) fn wake(&self, objects: impl IntoIterator<Item = ObjectKey>) {
        for object in objects {
            self.wake.changed(object);
        }
    }
}

impl State {
    fn abort(&self) {
        match self {
            Self::Running { handle, .. } => handle.abort(),
            Self::Held | Self::Completed { .. } | Self::Failed { .. } => {}
        }
    }
}

/// Reports the progress of one attempt.
pub(super) struct ProgressReporter {
    running_tasks: Arc<RunningTasks>,
    uid: String,
    run: u64,
    object: ObjectKey,
}

impl ProgressReporter {
    /// Stores the progress and queues a reconcile, which writes it to the status.
    pub(super) fn progress(&self, progress: Progress) {
        if let Some(entry) = self.running_tasks.lock().by_uid.get_mut(&self.uid)
            && matches!(entry.state, State::Running { run, .. } if run == self.run)
        {
            entry.progress = progress;
        }
        self.running_tasks.wake([self.object.clone()]);
    }
}

/// Cancels all attempts when the controller stops, because their results could no longer be reported.
pub(super) struct AbortGuard(pub(super) Arc<RunningTasks>);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        self.0.retain(&BTreeSet::new());
    }
}
