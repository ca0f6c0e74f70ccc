//! The watches of the controller: of each object they keep only what says whether its Etcd has to
//! be reconciled.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use druid_core::api::conditions::{Kind, find};
use druid_core::api::{Etcd, EtcdOpsTask, names};
use druid_core::operator::etcds::is_reconcile_requested;
use druid_core::operator::rollout::Entry;
use futures_util::TryStreamExt as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, ApiResource, DynamicObject};
use kube::core::DeserializeGuard;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Resource as _, ResourceExt as _};
use serde_json::Value;
use tokio::sync::mpsc;

use super::Context;
use super::rollout::Rollout;
use crate::operator::store::{CachedObject, ObjectKey, Store, listen, part_of};
use crate::operator::workqueue::Urgency;

/// A member's lease that was renewed after such a pause says something new.
const PAUSE: SignedDuration = SignedDuration::from_secs(55);

/// Watches Etcds and everything that belongs to them. Returns the caches of Etcds and Leases.
pub(super) fn start_watches(
    context: &Arc<Context>,
    queue: &mpsc::UnboundedSender<ObjectKey>,
) -> (Store<WatchedEtcd>, Store<WatchedLease>) {
    let (client, namespaces) = (&context.apis.client, &context.namespaces);
    let all = watcher::Config::default();
    let labelled =
        watcher::Config::default().labels(&format!("{}={}", names::MANAGED_BY, names::MANAGER));
    let drifted = &drift(Arc::clone(context));
    let kinds = [
        ApiResource::erase::<StatefulSet>(&()),
        ApiResource::erase::<Pod>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<ConfigMap>(&()),
        ApiResource::erase::<ServiceAccount>(&()),
        ApiResource::erase::<Role>(&()),
        ApiResource::erase::<RoleBinding>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
    ];
    for kind in kinds {
        let watched = namespaces.watched().into_iter();
        let apis = watched.map(|it| match it {
            Some(namespace) => {
                Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &kind)
            }
            None => Api::all_with(client.clone(), &kind),
        });
        let events = apis.map(|it| watcher(it, labelled.clone()).default_backoff());
        // Every reconcile reads these two itself.
        let is_read = ["StatefulSet", "Pod"].contains(&kind.kind.as_str());
        drop(listen::<WatchedChild, _>(
            events,
            if is_read { queue } else { drifted },
        ));
    }
    drop(listen::<WatchedTask, _>(
        namespaces.watch(client, &all),
        queue,
    ));
    let etcds = namespaces.watch(client, &all).into_iter().map(|events| {
        let context = Arc::clone(context);
        events.map_ok(move |it| with_entry(it, context.rollout.as_ref()))
    });
    (
        listen(etcds, queue),
        listen(namespaces.watch(client, &labelled), drifted),
    )
}

/// Adds to the Etcd of an event where it stands in the rollout.
fn with_entry(
    event: Event<DeserializeGuard<Etcd>>,
    rollout: Option<&Rollout>,
) -> Event<(Option<Entry>, DeserializeGuard<Etcd>)> {
    let with = |etcd: DeserializeGuard<Etcd>| {
        (
            rollout.and_then(|it| Some(it.entry(etcd.0.as_ref().ok()?))),
            etcd,
        )
    };
    match event {
        Event::Init => Event::Init,
        Event::InitApply(etcd) => Event::InitApply(with(etcd)),
        Event::InitDone => Event::InitDone,
        Event::Apply(etcd) => Event::Apply(with(etcd)),
        Event::Delete(etcd) => Event::Delete(with(etcd)),
    }
}

/// Whom to tell of an Etcd whose objects may no longer be as they are rendered.
fn drift(context: Arc<Context>) -> mpsc::UnboundedSender<ObjectKey> {
    let (drifted, mut all) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(key) = all.recv().await {
            context.in_sync.forget(&key);
            if context.queue.send(key).is_err() {
                return;
            }
        }
    });
    drifted
}

/// Of an Etcd: what a person writes, and how urgent its first reconcile is.
#[derive(Clone, Debug)]
pub(super) struct WatchedEtcd {
    written: (Box<str>, i64, u64),
    pub(super) urgency: Urgency,
    pub(super) entry: Option<Entry>,
}

impl CachedObject for WatchedEtcd {
    type Object = (Option<Entry>, DeserializeGuard<Etcd>);

    fn of((entry, object): Self::Object) -> Option<(ObjectKey, Self)> {
        let metadata = object.meta();
        let mut hasher = DefaultHasher::new();
        metadata.annotations.hash(&mut hasher);
        metadata.deletion_timestamp.is_some().hash(&mut hasher);
        metadata.finalizers.hash(&mut hasher);
        let uid = metadata.uid.clone().unwrap_or_default().into();
        let watched = Self {
            written: (
                uid,
                metadata.generation.unwrap_or_default(),
                hasher.finish(),
            ),
            urgency: object.0.as_ref().map_or(Urgency::Routine, urgency),
            entry,
        };
        Some((ObjectKey::of(object.meta()), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.clone()
    }

    fn matters(&self, next: &Self) -> bool {
        self.written != next.written
    }
}

/// A member that is being replaced comes first: it is down, maybe. Then what somebody waits for.
fn urgency(etcd: &Etcd) -> Urgency {
    let status = etcd.status.as_ref();
    let upgrade = status.and_then(|it| it.upgrade.as_ref());
    let followed = status.is_some_and(|it| it.observed_generation == etcd.metadata.generation);
    let asked = is_reconcile_requested(etcd) || etcd.metadata.deletion_timestamp.is_some();
    let is_not = |kind| {
        status
            .and_then(|it| find(it, kind))
            .is_some_and(|it| it.status == "False")
    };
    if upgrade.is_some_and(|it| it.record.as_ref().is_some_and(|it| it.current.is_some())) {
        Urgency::Disrupted
    } else if !followed || asked || is_not(Kind::UpgradeComplete) {
        Urgency::Awaited
    } else {
        Urgency::Routine
    }
}

/// Of what belongs to an Etcd: whether it is as it was.
#[derive(Clone, Debug, PartialEq)]
struct WatchedChild {
    etcd: Box<str>,
    content: u64,
}

impl CachedObject for WatchedChild {
    type Object = DynamicObject;

    fn of(object: Self::Object) -> Option<(ObjectKey, Self)> {
        let etcd = part_of(&object.metadata)?;
        let watched = Self {
            etcd,
            content: content(&object),
        };
        Some((ObjectKey::of(&object.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn matters(&self, next: &Self) -> bool {
        self != next
    }
}

/// The fingerprint of an object, but for what changes by itself. In one run of the program.
fn content(object: &DynamicObject) -> u64 {
    let mut hasher = DefaultHasher::new();
    let metadata = &object.metadata;
    (&metadata.uid, &metadata.labels, &metadata.annotations).hash(&mut hasher);
    metadata.deletion_timestamp.is_some().hash(&mut hasher);
    for owner in metadata.owner_references.iter().flatten() {
        owner.uid.hash(&mut hasher);
    }
    hash(&object.data, &mut hasher);
    hasher.finish()
}

fn hash(value: &Value, hasher: &mut DefaultHasher) {
    match value {
        Value::Object(object) => {
            object.len().hash(hasher);
            for (name, value) in object {
                name.hash(hasher);
                // A probe that is asked again and again says the same.
                if name != "lastProbeTime" {
                    hash(value, hasher);
                }
            }
        }
        Value::Array(list) => {
            list.len().hash(hasher);
            for it in list {
                hash(it, hasher);
            }
        }
        Value::Null => 0_u8.hash(hasher),
        Value::Bool(it) => it.hash(hasher),
        Value::Number(it) => it.hash(hasher),
        Value::String(it) => it.hash(hasher),
    }
}

/// Of a lease: who holds it. When it was renewed matters only after a pause.
#[derive(Clone, Debug)]
pub(super) struct WatchedLease {
    etcd: Box<str>,
    held: u64,
    pub(super) renewed: Option<Timestamp>,
}

impl CachedObject for WatchedLease {
    type Object = Lease;

    fn of(lease: Lease) -> Option<(ObjectKey, Self)> {
        let etcd = part_of(&lease.metadata)?;
        let mut hasher = DefaultHasher::new();
        let metadata = &lease.metadata;
        (&metadata.uid, &metadata.labels, &metadata.annotations).hash(&mut hasher);
        let spec = lease.spec.as_ref();
        spec.and_then(|it| it.holder_identity.as_ref())
            .hash(&mut hasher);
        let watched = Self {
            etcd,
            held: hasher.finish(),
            renewed: spec.and_then(|it| it.renew_time.as_ref()).map(|it| it.0),
        };
        Some((ObjectKey::of(&lease.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn matters(&self, next: &Self) -> bool {
        let paused = match (self.renewed, next.renewed) {
            (Some(before), Some(after)) => after.duration_since(before) > PAUSE,
            (before, after) => before.is_some() != after.is_some(),
        };
        paused || (&self.etcd, self.held) != (&next.etcd, next.held)
    }
}

/// Of a task that belongs to an Etcd: how far it is.
#[derive(Clone, Debug, PartialEq)]
struct WatchedTask {
    etcd: Box<str>,
    state: Option<Box<str>>,
}

impl CachedObject for WatchedTask {
    type Object = DeserializeGuard<EtcdOpsTask>;

    fn of(object: Self::Object) -> Option<(ObjectKey, Self)> {
        let task = object.0.ok()?;
        let owners = task.owner_references();
        let etcd = owners.iter().find(|it| it.kind == "Etcd")?.name.as_str();
        let state = task.status.as_ref().and_then(|it| it.state.as_deref());
        let watched = Self {
            etcd: etcd.into(),
            state: state.map(Into::into),
        };
        Some((ObjectKey::of(&task.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn matters(&self, next: &Self) -> bool {
        self != next
    }
}
