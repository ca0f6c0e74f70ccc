//! The watches of snapshot Leases and of compaction Jobs.

use druid_core::api::names;
use druid_core::operator::compaction::{Backlog, JobState, Revision};
use druid_core::operator::render::Identity;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::runtime::watcher;

use crate::operator::object_key::ObjectKey;
use crate::operator::store::{CachedObject, Namespaces, Store, listen, part_of};
use crate::operator::watch::watch_config;
use crate::operator::workqueue;

/// The caches of both.
pub(super) struct Watches {
    leases: Store<WatchedLease>,
    jobs: Store<WatchedJob>,
}

impl Watches {
    /// Starts them. `queue`: is sent the Etcds that have changed.
    pub(super) fn listen(
        client: &Client,
        namespaces: &Namespaces,
        queue: &workqueue::Sender,
    ) -> Self {
        let leases = labelled("etcd-snapshot-lease");
        let jobs = labelled("etcd-snapshot-compaction-job");
        Self {
            leases: listen(namespaces.watch(client, &leases), queue),
            jobs: listen(namespaces.watch(client, &jobs), queue),
        }
    }

    /// What the leases of an Etcd said last.
    pub(super) fn backlog(&self, of: &Identity) -> Backlog {
        let revision = |name: String| {
            let lease = self.leases.get(&at(of, name));
            lease.map_or(Revision::None, |it| it.revision)
        };
        Backlog {
            etcd: of.name.clone(),
            full: revision(of.full_snapshot_lease()),
            delta: revision(of.delta_snapshot_lease()),
        }
    }

    /// Its Job, as the watch last reported it.
    pub(super) fn job(&self, of: &Identity) -> JobState {
        match self.jobs.get(&at(of, of.compaction_job())) {
            None => JobState::None,
            Some(job) if *job.owner == *of.uid => job.own,
            Some(job) => job.other,
        }
    }
}

fn at(of: &Identity, name: String) -> ObjectKey {
    ObjectKey {
        namespace: of.namespace.clone(),
        name,
    }
}

fn labelled(component: &str) -> watcher::Config {
    let ours = format!("{}={}", names::MANAGED_BY, names::MANAGER);
    let labels = format!("{ours},{}={component}", names::COMPONENT);
    watch_config().labels(&labels)
}

/// Of a snapshot lease: the revision of the newest snapshot.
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

    fn matters(&self, next: &Self) -> bool {
        self != next
    }
}

/// Of a Job: how far it is, as far as that is seen without its pods.
#[derive(Clone, Debug, PartialEq)]
struct WatchedJob {
    etcd: Box<str>,
    owner: Box<str>,
    /// What it is to its owner.
    own: JobState,
    /// What it is to any other.
    other: JobState,
}

impl CachedObject for WatchedJob {
    type Object = Job;

    fn of(job: Job) -> Option<(ObjectKey, Self)> {
        let owners = job.metadata.owner_references.as_deref();
        let owner = owners.unwrap_or_default().first();
        let owner = owner.map(|it| it.uid.clone()).unwrap_or_default();
        let watched = Self {
            etcd: part_of(&job.metadata)?,
            own: JobState::of(&job, &owner, &[]),
            other: JobState::of(&job, "", &[]),
            owner: owner.into(),
        };
        Some((ObjectKey::of(&job.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn matters(&self, next: &Self) -> bool {
        self != next
    }
}
