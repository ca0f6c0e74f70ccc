//! Full snapshots that sidecars were asked for, in the background. They are lost with the process:
//! the next one sees by the Leases whether a snapshot was taken.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use druid_core::operator::compaction::{BackedUpEtcd, Work};
use druid_core::operator::ops_task::{SnapshotRequest, TaskFailure, TaskOutput};
use kube::Client;
use tokio::task::AbortHandle;

use crate::operator::leading::{self, MARGIN, Sidecars};
use crate::operator::object_key::ObjectKey;
use crate::operator::workqueue;

/// One request an Etcd at most.
#[derive(Debug)]
pub(super) struct SnapshotRequests {
    entries: Mutex<HashMap<ObjectKey, Entry>>,
    queue: workqueue::Sender,
}

#[derive(Debug)]
struct Entry {
    /// Of the Etcd: another of the same name has not asked.
    uid: String,
    state: State,
}

#[derive(Debug)]
enum State {
    Running(AbortHandle),
    Answered(Result<TaskOutput, TaskFailure>),
}

impl SnapshotRequests {
    /// `queue`: gets the Etcd to reconcile when there is an answer.
    pub(super) fn new(queue: workqueue::Sender) -> Self {
        Self {
            entries: Mutex::default(),
            queue,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ObjectKey, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is done for an Etcd. Asking that died without a word is none.
    pub(super) fn of(&self, key: &ObjectKey, uid: &str) -> Work {
        let entries = self.lock();
        match entries.get(key).filter(|it| it.uid == uid) {
            None => Work::None,
            Some(entry) => match &entry.state {
                State::Running(handle) if handle.is_finished() => Work::None,
                State::Running(_) => Work::Asked,
                State::Answered(result) => Work::Answered(result.clone()),
            },
        }
    }

    /// Asks.
    pub(super) fn begin(
        self: &Arc<Self>,
        key: &ObjectKey,
        uid: &str,
        work: impl Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static,
    ) {
        let (snapshot_requests, at, of) = (Arc::clone(self), key.clone(), uid.to_owned());
        let mut entries = self.lock();
        // It cannot say anything before this lock is given back.
        let running = tokio::spawn(async move {
            let answer = work.await;
            snapshot_requests.answer(&at, &of, answer);
        });
        let entry = Entry {
            uid: uid.to_owned(),
            state: State::Running(running.abort_handle()),
        };
        let before = entries.insert(key.clone(), entry);
        drop(entries);
        before.iter().for_each(Entry::abort);
    }

    fn answer(&self, key: &ObjectKey, uid: &str, answer: Result<TaskOutput, TaskFailure>) {
        let mut entries = self.lock();
        if let Some(entry) = entries.get_mut(key).filter(|it| it.uid == uid) {
            entry.state = State::Answered(answer);
        }
        drop(entries);
        self.queue.changed(key.clone());
    }

    /// The answer is told, or nobody wants it.
    pub(super) fn forget(&self, key: &ObjectKey) {
        let before = self.lock().remove(key);
        before.iter().for_each(Entry::abort);
    }
}

impl Entry {
    fn abort(&self) {
        if let State::Running(handle) = &self.state {
            handle.abort();
        }
    }
}

/// The controller has ended: what is under way would tell nobody.
pub(super) struct AbortGuard(pub(super) Arc<SnapshotRequests>);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        let entries = std::mem::take(&mut *self.0.lock());
        entries.values().for_each(Entry::abort);
    }
}

/// Asks the sidecar beside the leader, within the time that a full snapshot may take.
pub(super) async fn full_snapshot(
    client: Client,
    sidecars: Sidecars,
    backed: BackedUpEtcd,
) -> Result<TaskOutput, TaskFailure> {
    let limit = Duration::try_from(backed.snapshot_limit).unwrap_or_default();
    let asked = async {
        let leading = leading::find(&client, &sidecars, &backed.sidecar).await?;
        let take = SnapshotRequest::Full { is_final: false };
        leading.take(take, limit + MARGIN).await
    };
    let answer = tokio::time::timeout(limit, asked).await;
    answer.unwrap_or(Err(TaskFailure::TooLate(backed.snapshot_limit)))
}
