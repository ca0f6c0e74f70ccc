//! Watches snapshot Leases and compaction Jobs.

use druid_api::names;
use druid_operator_core::compaction::{Backlog, JobState, Revision};
use druid_operator_core::jobs::ObservedJob;
use druid_operator_core::render::COMPACTION_COMPONENT;
use druid_operator_core::render::Identity;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::runtime::watcher;

use crate::object_key::ObjectKey;
use crate::store::{CachedObject, Namespaces, Store, listen, part_of};
use crate::watch::watch_config;
use crate::workqueue;

/// The watch caches.
pub(super) struct Watches {
    leases: Store<WatchedLease>,
    jobs: Store<WatchedJob>,
}

impl Watches {
    /// Starts the watches, which send each affected Etcd to `queue`.
    pub(super) fn listen(
        client: &Client,
        namespaces: &Namespaces,
        queue: &workqueue::Sender,
    ) -> Self {
        let leases = component_watch("etcd-snapshot-lease");
        let jobs = component_watch(COMPACTION_COMPONENT);
        Self {
            leases: listen(namespaces.watch(client, &leases), queue),
            jobs: listen(namespaces.watch(client, &jobs), queue),
        }
    }

    /// Returns the cached revisions of an Etcd's snapshot Leases.
    pub(super) fn backlog(&self, of: &Identity) -> Backlog {
        let revision = |name: String| {
            let lease = self.leases.get(&object_key(of, name));
            lease.map_or(Revision::None, |it| it.revision)
        };
        Backlog {
            etcd: of.name.clone(),
            full: revision(of.full_snapshot_lease()),
            delta: revision(of.delta_snapshot_lease()),
        }
    }

    /// Returns the cached state of an Etcd's Job.
    pub(super) fn job(&self, of: &Identity) -> JobState {
        match self.jobs.get(&object_key(of, of.compaction_job())) {
            None => JobState::None,
            Some(job) if *job.owner == *of.uid => job.own,
            Some(job) => job.other,
        }
    }
}

fn object_key(of: &Identity, name: String) -> ObjectKey {
    ObjectKey {
        namespace: of.namespace.clone(),
        name,
    }
}

fn component_watch(component: &str) -> watcher::Config {
    let ours = format!("{}={}", names::MANAGED_BY, names::MANAGER);
    let labels = format!("{ours},{}={component}", names::COMPONENT);
    watch_config().labels(&labels)
}

/// The cached part of a snapshot Lease.
#[derive(Clone, Debug, PartialEq)]
struct WatchedLease {
    etcd: Box<str>,
    revision: Revision,
}

impl CachedObject for WatchedLease {
    type Object = Lease;

    fn of(lease: Lease) -> Option<(ObjectKey, Self)> {
        let watched = Self {
            etcd: part_of(&lease.metadata)?,
            revision: Revision::of(&lease),
        };
        Some((ObjectKey::of(&lease.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn needs_reconcile(&self, next: &Self) -> bool {
        self != next
    }
}

/// The cached state of a Job, without the failure details in its pods.
#[derive(Clone, Debug, PartialEq)]
struct WatchedJob {
    etcd: Box<str>,
    owner: Box<str>,
    /// The state from the perspective of the Job's owner.
    own: JobState,
    /// The state from the perspective of an Etcd that does not own the Job.
    other: JobState,
}

impl CachedObject for WatchedJob {
    type Object = Job;

    fn of(job: Job) -> Option<(ObjectKey, Self)> {
        let owners = job.metadata.owner_references.as_deref();
        let owner = owners.unwrap_or_default().first();
        let owner = owner.map_or_default(|it| it.uid.clone());
        let observed = ObservedJob::from(job);
        let watched = Self {
            etcd: part_of(&observed.job.metadata)?,
            own: JobState::of(&observed, &owner),
            other: JobState::of(&observed, ""),
            owner: owner.into(),
        };
        Some((ObjectKey::of(&observed.job.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn needs_reconcile(&self, next: &Self) -> bool {
        self != next
    }
}
