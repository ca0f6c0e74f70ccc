//! The tasks that this process works on in the background, and their results. Lost with the
//! process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use druid_core::operator::ops_task::{Progress, Task, TaskFailure, TaskOutput, Work};
use jiff::Timestamp;
use tokio::task::AbortHandle;

use crate::operator::object_key::ObjectKey;
use crate::operator::workqueue;

pub(super) fn key(task: &Task) -> ObjectKey {
    ObjectKey {
        namespace: task.namespace.clone(),
        name: task.name.clone(),
    }
}

/// They, by the uid of the task.
#[derive(Debug)]
pub(super) struct RunningTasks {
    entries: Mutex<Entries>,
    wake: workqueue::Sender,
}

#[derive(Debug, Default)]
struct Entries {
    by_uid: BTreeMap<String, Entry>,
    /// What is under way has a number: what an older one says does not count.
    numbers: u64,
    /// Those of which nothing is left with members, and whether they were being deleted then: whoever
    /// deletes one has it reconciled once more.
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
        number: u64,
        handle: AbortHandle,
    },
    Answered {
        attempt: u32,
        result: Result<TaskOutput, TaskFailure>,
    },
    Failed {
        attempt: u32,
        at: Timestamp,
    },
}

impl RunningTasks {
    /// `wake`: gets the task to reconcile.
    pub(super) fn new(wake: workqueue::Sender) -> Self {
        Self {
            entries: Mutex::default(),
            wake,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is done for a task. Work that died without a word is no longer done.
    pub(super) fn of(&self, uid: &str) -> Work {
        let entries = self.lock();
        match entries.by_uid.get(uid).map(|it| &it.state) {
            None => Work::None,
            Some(State::Held) => Work::Held,
            Some(State::Running { handle, .. }) if handle.is_finished() => Work::Held,
            Some(State::Running { .. }) => Work::Running,
            Some(State::Answered { attempt, result }) => Work::Answered {
                attempt: *attempt,
                result: result.clone(),
            },
            Some(State::Failed { attempt, at }) => Work::Failed {
                attempt: *attempt,
                at: *at,
            },
        }
    }

    /// Whether it is the turn of this task.
    pub(super) fn holds(&self, uid: &str) -> bool {
        self.lock().by_uid.contains_key(uid)
    }

    /// Gives the turn of its Etcd to a task, if no other has it.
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

    /// Begins an attempt for a task that has its turn.
    pub(super) fn start<F>(
        self: &Arc<Self>,
        task: &Task,
        attempt: u32,
        work: impl FnOnce(ProgressReporter) -> F,
    ) where
        F: Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static,
    {
        let mut entries = self.lock();
        entries.numbers += 1;
        let number = entries.numbers;
        let Some(entry) = entries.by_uid.get_mut(&task.uid) else {
            return;
        };
        let (running_tasks, uid) = (Arc::clone(self), task.uid.clone());
        let object = key(task);
        let work = work(ProgressReporter {
            running_tasks: Arc::clone(self),
            uid: uid.clone(),
            number,
            object: object.clone(),
        });
        entry.progress = Progress::default();
        // It cannot say anything before this lock is given back.
        let running = tokio::spawn(async move {
            let result = work.await;
            running_tasks.answer(&uid, number, State::Answered { attempt, result });
            running_tasks.wake([object]);
        });
        let handle = running.abort_handle();
        let before = std::mem::replace(&mut entry.state, State::Running { number, handle });
        before.abort();
    }

    fn answer(&self, uid: &str, of: u64, answered: State) {
        if let Some(entry) = self.lock().by_uid.get_mut(uid)
            && matches!(entry.state, State::Running { number, .. } if number == of)
        {
            entry.state = answered;
        }
    }

    /// How far this process is with a task.
    pub(super) fn progress(&self, uid: &str) -> Progress {
        let entries = self.lock();
        let entry = entries.by_uid.get(uid);
        entry.map(|it| it.progress.clone()).unwrap_or_default()
    }

    /// The status tells of the attempt that has failed.
    pub(super) fn note(&self, uid: &str, at: Timestamp) {
        if let Some(entry) = self.lock().by_uid.get_mut(uid)
            && let State::Answered { attempt, .. } = entry.state
        {
            entry.state = State::Failed { attempt, at };
        }
    }

    /// Nothing that it has told members is left.
    pub(super) fn wound_up(&self, task: &Task) {
        let entry = (task.uid.clone(), task.deleting);
        self.lock().wound_up.insert(entry);
    }

    /// Whether that is known.
    pub(super) fn is_wound_up(&self, task: &Task) -> bool {
        let entry = (task.uid.clone(), task.deleting);
        self.lock().wound_up.contains(&entry)
    }

    /// The task is gone.
    pub(super) fn gone(&self, uid: &str) {
        self.lock().wound_up.retain(|(it, _)| it != uid);
        self.forget(uid);
    }

    /// The turn of a task is over.
    pub(super) fn forget(&self, uid: &str) {
        if let Some(entry) = self.lock().by_uid.remove(uid) {
            entry.state.abort();
        }
    }

    /// Every task but these is gone.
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
            Self::Held | Self::Answered { .. } | Self::Failed { .. } => {}
        }
    }
}

/// Reports how far an attempt is.
pub(super) struct ProgressReporter {
    running_tasks: Arc<RunningTasks>,
    uid: String,
    number: u64,
    object: ObjectKey,
}

impl ProgressReporter {
    /// It is so far now.
    pub(super) fn progress(&self, progress: Progress) {
        if let Some(entry) = self.running_tasks.lock().by_uid.get_mut(&self.uid)
            && matches!(entry.state, State::Running { number, .. } if number == self.number)
        {
            entry.progress = progress;
        }
        self.running_tasks.wake([self.object.clone()]);
    }
}

/// The controller has ended: what is under way would tell nobody.
pub(super) struct AbortGuard(pub(super) Arc<RunningTasks>);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        self.0.retain(&BTreeSet::new());
    }
}
