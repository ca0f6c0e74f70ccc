//! Which tasks are reconciled: those that have changed, those of which work says something, and those
//! whose turn may have come.

use std::collections::BTreeSet;

use druid_core::operator::ops_task::{Queue, Task, next_in_line};
use futures_util::StreamExt as _;
use kube::api::Api;
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::Event;
use kube::{Resource as _, ResourceExt as _};

use super::Object;
use super::running_tasks::{RunningTasks, key};
use crate::operator::object_key::ObjectKey;
use crate::operator::watch::{self, Trimmed, watch_config};

/// Parses what a watch gives.
pub(super) fn parse(object: &Object) -> Task {
    match &object.0 {
        Ok(task) => Task::of(task),
        Err(invalid) => Task::unreadable(&invalid.metadata, &invalid.error),
    }
}

/// Keeps the copy up to date, and wakes the tasks that a change concerns, for ever.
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
            Ok(event) => running_tasks.wake(touched(&event, store, running_tasks)),
            Err(error) => tracing::warn!(%error, "the watch of EtcdOpsTasks is begun again"),
        }
    }
}

fn touched(
    event: &Event<Object>,
    store: &Store<Object>,
    running_tasks: &RunningTasks,
) -> Vec<ObjectKey> {
    match event {
        Event::Apply(object) => {
            let task = parse(object);
            let mut keys = vec![ObjectKey::of(object.meta())];
            if task.queued(false).queue == Queue::Out {
                keys.extend(heirs(&task, store));
            }
            keys
        }
        Event::Delete(object) => {
            running_tasks.gone(object.meta().uid.as_deref().unwrap_or_default());
            let task = parse(object);
            [vec![key(&task)], heirs(&task, store)].concat()
        }
        Event::Init | Event::InitApply(_) => Vec::new(),
        // The copy is whole now, and what was missed is not in it.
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

/// Whose turn may have come, or who waits behind another now, because of this one.
pub(super) fn heirs(task: &Task, store: &Store<Object>) -> Vec<ObjectKey> {
    let others = others(task, store);
    let queued: Vec<_> = others.iter().map(|it| it.queued(false)).collect();
    let heirs = next_in_line(task, &queued).into_iter();
    heirs.map(|it| key(task).sibling(&it.name)).collect()
}

/// The other tasks of the same Etcd.
pub(super) fn others(task: &Task, store: &Store<Object>) -> Vec<Task> {
    let of_same = |object: &Object| {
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
    let found = store.state_filter(of_same);
    found.iter().map(|it| parse(it)).collect()
}
