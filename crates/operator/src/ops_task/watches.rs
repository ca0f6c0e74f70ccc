//! Watches tasks. A change queues a reconcile of the task, and of the tasks that were waiting for it.

use std::collections::BTreeSet;

use druid_operator_core::ops_task::{Task, next_in_line};
use futures_util::StreamExt as _;
use kube::api::Api;
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::Event;
use kube::{Resource as _, ResourceExt as _};

use super::Object;
use super::running_tasks::{RunningTasks, key};
use crate::object_key::ObjectKey;
use crate::watch::{self, Trimmed, watch_config};

/// Parses a watched object, which may be malformed.
pub(super) fn parse(object: &Object) -> Task {
    match &object.0 {
        Ok(task) => Task::of(task),
        Err(invalid) => Task::unreadable(&invalid.metadata, &invalid.error),
    }
}

/// Keeps the cache up to date, and queues the tasks that each event affects.
pub(super) async fn watch(
    api: Api<Trimmed<Object>>,
    writer: reflector::store::Writer<Object>,
    store: &Store<Object>,
    running_tasks: &RunningTasks,
) {
    let watched = watch::watch(api, watch_config());
    let mut events = std::pin::pin!(reflector::reflector(writer, watched));
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => running_tasks.wake(affected_tasks(&event, store, running_tasks)),
            Err(error) => tracing::warn!(%error, "watch of EtcdOpsTasks failed; retrying"),
        }
    }
}

pub(super) fn affected_tasks(
    event: &Event<Object>,
    store: &Store<Object>,
    running_tasks: &RunningTasks,
) -> Vec<ObjectKey> {
    match event {
        Event::Apply(object) => {
            let task = parse(object);
            let mut keys = vec![ObjectKey::of(object.meta())];
            match task.claim(false) {
                None => keys.extend(successors(&task, store)),
                // The running task may have to yield to this one.
                Some(claim) if !claim.is_running => {
                    let others = others(&task, store);
                    keys.extend(others.iter().filter(|it| it.is_in_progress()).map(key));
                }
                Some(_) => {}
            }
            keys
        }
        Event::Delete(object) => {
            running_tasks.gone(object.meta().uid.as_deref().unwrap_or_default());
            let task = parse(object);
            [vec![key(&task)], successors(&task, store)].concat()
        }
        Event::Init | Event::InitApply(_) => Vec::new(),
        // The relist is complete. Tasks that it lacks were deleted while the watch was down.
        Event::InitDone => {
            let all = store.state();
            running_tasks.retain(
                &all.iter()
                    .filter_map(|it| it.uid())
                    .collect::<BTreeSet<_>>(),
            );
            all.iter().map(|it| ObjectKey::of(it.meta())).collect()
        }
    }
}

/// Returns the tasks that may start, or get a new predecessor, when `task` leaves the queue.
pub(super) fn successors(task: &Task, store: &Store<Object>) -> Vec<ObjectKey> {
    let others = others(task, store);
    let queued: Vec<_> = others.iter().filter_map(|it| it.claim(false)).collect();
    let successors = next_in_line(task, &queued).into_iter();
    successors.map(|it| key(task).sibling(it)).collect()
}

/// Returns the other tasks of the same Etcd.
pub(super) fn others(task: &Task, store: &Store<Object>) -> Vec<Task> {
    let has_same_etcd = |object: &Object| {
        let etcd = object
            .0
            .as_ref()
            .ok()
            .map(|it| it.spec.etcd_name.as_deref());
        task.etcd.is_some()
            && etcd == Some(task.etcd.as_deref())
            && object.meta().namespace.as_deref() == Some(&task.namespace)
            && object.meta().uid.as_deref() != Some(&task.uid)
    };
    let found = store.state_filter(has_same_etcd);
    found.iter().map(|it| parse(it)).collect()
}
