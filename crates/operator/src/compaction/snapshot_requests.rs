//! Background requests for full snapshots. They are lost on a restart, after which the snapshot Leases show whether a
//! snapshot was taken.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use druid_operator_core::compaction::{BackedUpEtcd, Work};
use druid_operator_core::ops_task::{SnapshotRequest, TaskFailure, TaskOutput};
use kube::Client;
use tokio::task::AbortHandle;
use tracing::Instrument as _;

use crate::object_key::ObjectKey;
use crate::sidecar_client::{self, Sidecars, TIMEOUT_MARGIN};
use crate::workqueue;

/// Tracks at most one request per Etcd.
#[derive(Debug)]
pub(super) struct SnapshotRequests {
    entries: Mutex<HashMap<ObjectKey, Entry>>,
    queue: workqueue::Sender,
}

#[derive(Debug)]
struct Entry {
    /// The UID of the Etcd, so that a recreated Etcd does not inherit the request.
    uid: String,
    state: State,
}

#[derive(Debug)]
enum State {
    Running(AbortHandle),
    Completed(Result<TaskOutput, TaskFailure>),
}

impl SnapshotRequests {
    /// Creates the registry. An Etcd is sent to `queue` when its request completes.
    pub(super) fn new(queue: workqueue::Sender) -> Self {
        Self {
            entries: Mutex::default(),
            queue,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ObjectKey, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state of an Etcd's request. A request that ended without a result counts as absent.
    pub(super) fn of(&self, key: &ObjectKey, uid: &str) -> Work {
        let entries = self.lock();
        match entries.get(key).filter(|it| it.uid == uid) {
            None => Work::None,
            Some(entry) => match &entry.state {
                State::Running(handle) if handle.is_finished() => Work::None,
                State::Running(_) => Work::Running,
                State::Completed(result) => Work::Completed(result.clone()),
            },
        }
    }

    /// Starts a request in the background, and cancels any previous request for the Etcd.
    pub(super) fn begin(
        self: &Arc<Self>,
        key: &ObjectKey,
        uid: &str,
        work: impl Future<Output = Result<TaskOutput, TaskFailure>> + Send + 'static,
    ) {
        let (snapshot_requests, at, of) = (Arc::clone(self), key.clone(), uid.to_owned());
        let mut entries = self.lock();
        // The lock keeps the request from storing its result before the entry exists.
        let request = async move {
            let answer = work.await;
            snapshot_requests.answer(&at, &of, answer);
        };
        let running = tokio::spawn(request.in_current_span());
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
            entry.state = State::Completed(answer);
        }
        drop(entries);
        self.queue.changed(key.clone());
    }

    /// Cancels the request, or discards its result.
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

/// Cancels all requests when the controller stops, because their results could no longer be reported.
pub(super) struct AbortGuard(pub(super) Arc<SnapshotRequests>);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        let entries = std::mem::take(&mut *self.0.lock());
        entries.values().for_each(Entry::abort);
    }
}

/// Requests a full snapshot from the leader's sidecar, within the Etcd's snapshot timeout.
pub(super) async fn full_snapshot(
    client: Client,
    sidecars: Sidecars,
    backed: BackedUpEtcd,
) -> Result<TaskOutput, TaskFailure> {
    let limit = Duration::try_from(backed.snapshot_limit).unwrap_or_default();
    let request = async {
        let leading = sidecar_client::find(&client, &sidecars, &backed.sidecar).await?;
        let take = SnapshotRequest::Full { is_final: false };
        leading.take(take, limit + TIMEOUT_MARGIN).await
    };
    let answer = tokio::time::timeout(limit, request).await;
    answer.unwrap_or(Err(TaskFailure::TimedOut(backed.snapshot_limit)))
}
