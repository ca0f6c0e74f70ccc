//! Watches copy tasks and their Jobs.

use druid_api::names;
use druid_operator_core::copy_task::JobState;
use druid_operator_core::render::accepts_loss;
use k8s_openapi::api::batch::v1::Job;
use kube::{Client, Resource as _};

use super::Object;
use crate::object_key::ObjectKey;
use crate::store::{CachedObject, Namespaces, listen, part_of};
use crate::watch::watch_config;
use crate::workqueue;

/// Starts the watches, which send each affected task to `queue`.
pub(super) fn start_watches(client: &Client, namespaces: &Namespaces, queue: &workqueue::Sender) {
    let tasks = namespaces.watch(client, &watch_config());
    drop(listen::<WatchedTask, _>(tasks, queue));
    let labels = format!(
        "{}={},{}=etcd-copy-backups-job",
        names::MANAGED_BY,
        names::MANAGER,
        names::COMPONENT
    );
    let jobs = namespaces.watch(client, &watch_config().labels(&labels));
    drop(listen::<WatchedJob, _>(jobs, queue));
}

/// The fields of a task that trigger a reconcile. Status changes do not.
#[derive(Clone, Debug, PartialEq)]
struct WatchedTask {
    uid: Box<str>,
    generation: i64,
    deleting: bool,
    finalizers: Vec<String>,
    accepts_loss: bool,
}

impl CachedObject for WatchedTask {
    type Object = Object;

    fn of(object: Object) -> Option<(ObjectKey, Self)> {
        let metadata = object.meta();
        let watched = Self {
            uid: metadata.uid.clone().unwrap_or_default().into(),
            generation: metadata.generation.unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            finalizers: metadata.finalizers.clone().unwrap_or_default(),
            accepts_loss: accepts_loss(metadata),
        };
        Some((ObjectKey::of(metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.clone()
    }

    fn needs_reconcile(&self, next: &Self) -> bool {
        self != next
    }
}

/// The fields of a Job that trigger a reconcile.
#[derive(Clone, Debug, PartialEq)]
struct WatchedJob {
    task: Box<str>,
    owner: Box<str>,
    state: JobState,
}

impl CachedObject for WatchedJob {
    type Object = Job;

    fn of(job: Job) -> Option<(ObjectKey, Self)> {
        let owners = job.metadata.owner_references.as_deref();
        let owner = owners.unwrap_or_default().first();
        let owner = owner.map_or_default(|it| it.uid.clone());
        let key = ObjectKey::of(&job.metadata);
        let watched = Self {
            task: part_of(&job.metadata)?,
            state: JobState::of(&job.into(), &owner, false),
            owner: owner.into(),
        };
        Some((key, watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.task)
    }

    fn needs_reconcile(&self, next: &Self) -> bool {
        self != next
    }
}
