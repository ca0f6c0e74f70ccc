//! The Etcd controller's watches. They cache only enough of each object to detect that its Etcd needs a reconcile.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use druid_api::conditions::{Kind, find};
use druid_api::{Condition, Etcd, EtcdOpsTask, names};
use druid_operator_core::etcds::state;
use druid_operator_core::leases::renew_time;
use druid_operator_core::render::NetworkPolicies;
use druid_operator_core::rollout::Entry;
use druid_operator_core::spec_approval::is_reconcile_requested;
use druid_operator_core::verification::Run;
use druid_sidecar_core::holder_version::HolderVersion;
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::relay;
use futures_util::TryStreamExt as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, ApiResource, DynamicObject, ObjectMeta};
use kube::core::DeserializeGuard;
use kube::{Resource as _, ResourceExt as _};
use serde_json::Value;

use super::Context;
use crate::object_key::ObjectKey;
use crate::store::{CachedObject, Store, listen, part_of};
use crate::watch::{Trimmed, map_event, watch, watch_config};
use crate::workqueue::{self, Cause, Urgency};

/// The page size for untyped objects, which take several times the memory of typed ones.
const UNTYPED_PAGE: u32 = 50;

/// Watches Etcds, and returns their cache.
pub(super) fn watch_etcds(context: &Arc<Context>) -> Store<WatchedEtcd> {
    let watches = context
        .settings
        .namespaces
        .watch(&context.apis.client, &watch_config());
    let watches = watches.into_iter().map(|events| {
        let context = Arc::clone(context);
        let entry = move |etcd: &DeserializeGuard<Etcd>| {
            Some(
                context
                    .settings
                    .rollout
                    .as_ref()?
                    .entry(etcd.0.as_ref().ok()?),
            )
        };
        events.map_ok(move |event| map_event(event, |it| (entry(&it), it)))
    });
    listen(watches, &context.queue)
}

/// Watches the child objects of all Etcds. Returns the Lease cache.
pub(super) fn watch_children(context: &Arc<Context>) -> Store<WatchedLease> {
    let (client, namespaces, queue) = (
        &context.apis.client,
        &context.settings.namespaces,
        &context.queue,
    );
    // Only the reconcile writes the state ConfigMap, so a change of it needs no further reconcile.
    let labelled = watch_config().labels(&format!(
        "{}={},{}!={}",
        names::MANAGED_BY,
        names::MANAGER,
        names::COMPONENT,
        state::COMPONENT
    ));
    let drifted = &drift(Arc::clone(context));
    let mut kinds = vec![
        ApiResource::erase::<StatefulSet>(&()),
        ApiResource::erase::<Pod>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<ConfigMap>(&()),
        ApiResource::erase::<ServiceAccount>(&()),
        ApiResource::erase::<Role>(&()),
        ApiResource::erase::<RoleBinding>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
        // Kubernetes labels a PVC with the selector of its StatefulSet.
        ApiResource::erase::<PersistentVolumeClaim>(&()),
    ];
    if matches!(
        context.settings.network_policies,
        NetworkPolicies::Enabled(_)
    ) {
        kinds.push(ApiResource::erase::<NetworkPolicy>(&()));
    }
    for kind in kinds {
        let watched = namespaces.watched().into_iter();
        let apis = watched.map(|it| match it {
            Some(namespace) => {
                Api::<Trimmed<DynamicObject>>::namespaced_with(client.clone(), namespace, &kind)
            }
            None => Api::all_with(client.clone(), &kind),
        });
        let events = apis.map(|it| watch(it, labelled.clone().page_size(UNTYPED_PAGE)));
        // Every reconcile reads these two kinds directly.
        let is_read = ["StatefulSet", "Pod"].contains(&kind.kind.as_str());
        drop(if is_read {
            listen::<WatchedChild, _>(events, queue)
        } else {
            let events = events.map(|it| it.map_ok(|event| map_event(event, without_status)));
            listen(events, drifted)
        });
    }
    context
        .tasks
        .get_or_init(|| listen(namespaces.watch(client, &watch_config()), queue));
    let unknown = context.settings.config.thresholds.unknown;
    let leases = namespaces.watch::<Lease>(client, &labelled).into_iter();
    let leases =
        leases.map(|events| events.map_ok(move |event| map_event(event, |it| (unknown, it))));
    listen(leases, drifted)
}

/// Drops the status. A disruption budget's status changes with every pod, which the pod watch already reports.
fn without_status(mut object: DynamicObject) -> DynamicObject {
    if let Some(fields) = object.data.as_object_mut() {
        fields.remove("status");
    }
    object
}

/// Returns a sender that marks an Etcd's objects as possibly drifted, and then queues the Etcd.
fn drift(context: Arc<Context>) -> workqueue::Sender {
    let (drifted, mut all) = workqueue::channel();
    tokio::spawn(async move {
        while let Some(change) = all.recv().await
            && !context.queue.is_closed()
        {
            if change.cause != Cause::Reported {
                context.in_sync.forget(&change.key);
            }
            context.queue.send(change);
        }
    });
    drifted
}

/// A fingerprint of an Etcd's user-controlled fields, and the urgency of its reconciles.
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

    fn needs_reconcile(&self, next: &Self) -> bool {
        self.written != next.written
    }
}

/// Ranks an Etcd with a restarting member first, because that member may be down. Pending user requests come next.
fn urgency(etcd: &Etcd) -> Urgency {
    let status = etcd.status.as_ref();
    let upgrade = status.and_then(|it| it.upgrade.as_ref());
    let is_observed = etcd.is_spec_observed();
    let is_requested = is_reconcile_requested(etcd) || etcd.metadata.deletion_timestamp.is_some();
    let is_not = |kind| {
        status
            .and_then(|it| find(it, kind))
            .is_some_and(Condition::is_false)
    };
    if upgrade.is_some_and(|it| it.record.as_ref().is_some_and(|it| it.current.is_some())) {
        Urgency::Disrupted
    } else if !is_observed || is_requested || is_not(Kind::UpgradeComplete) {
        Urgency::Awaited
    } else {
        Urgency::Routine
    }
}

/// The fingerprint of an object that an Etcd owns.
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

    fn needs_reconcile(&self, next: &Self) -> bool {
        self != next
    }
}

/// Hashes an object without its volatile fields. The value is stable only within one process.
fn content(object: &DynamicObject) -> u64 {
    let mut hasher = DefaultHasher::new();
    (ownership(&object.metadata), &object.metadata.annotations).hash(&mut hasher);
    hash(&object.data, &mut hasher);
    hasher.finish()
}

/// Hashes an object's UID, labels, owners and deletion state.
fn ownership(metadata: &ObjectMeta) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&metadata.uid, &metadata.labels).hash(&mut hasher);
    metadata.deletion_timestamp.is_some().hash(&mut hasher);
    for owner in metadata.owner_references.iter().flatten() {
        owner.uid.hash(&mut hasher);
    }
    hasher.finish()
}

fn hash(value: &Value, hasher: &mut DefaultHasher) {
    match value {
        Value::Object(object) => {
            object.len().hash(hasher);
            for (name, value) in object {
                name.hash(hasher);
                // A repeated probe is not a change.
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

/// The summary of a Lease. A renewal triggers a reconcile only after a long pause.
#[derive(Clone, Debug)]
pub(super) struct WatchedLease {
    etcd: Box<str>,
    /// Covers all fields that the operator renders.
    ownership: u64,
    held: u64,
    pub(super) renewed: Option<Timestamp>,
    /// The Lease age at which the member's status becomes unknown.
    unknown: SignedDuration,
}

impl CachedObject for WatchedLease {
    type Object = (SignedDuration, Lease);

    fn of((unknown, lease): Self::Object) -> Option<(ObjectKey, Self)> {
        let etcd = part_of(&lease.metadata)?;
        let mut hasher = DefaultHasher::new();
        // A reconcile must not trigger the next one by the calls that it relays through the Lease. The holder's version is
        // written again with each renewal.
        for (name, value) in lease.annotations() {
            if !name.starts_with(relay::PREFIX) && name != HolderVersion::NAME {
                (name, value).hash(&mut hasher);
            }
        }
        let spec = lease.spec.as_ref();
        spec.and_then(|it| it.holder_identity.as_ref())
            .hash(&mut hasher);
        let watched = Self {
            etcd,
            ownership: ownership(&lease.metadata),
            held: hasher.finish(),
            renewed: renew_time(&lease),
            unknown,
        };
        Some((ObjectKey::of(&lease.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn needs_reconcile(&self, next: &Self) -> bool {
        let paused = match (self.renewed, next.renewed) {
            // Slightly below the threshold, to allow for the latency of the renewal.
            (Some(before), Some(after)) => after.duration_since(before) > self.unknown / 12 * 11,
            (before, after) => before.is_some() != after.is_some(),
        };
        paused || (self.ownership, self.held) != (next.ownership, next.held)
    }

    fn differs_only_in_reports(&self, next: &Self) -> bool {
        self.ownership == next.ownership
    }
}

/// The state of a task. A change can start or end a wait of its Etcd.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct WatchedTask {
    etcd: Box<str>,
    state: Option<Box<str>>,
    restore_test: Option<Box<Run>>,
}

impl WatchedTask {
    pub(super) fn restore_test_of(&self, key: &ObjectKey, etcd: &ObjectKey) -> Option<Run> {
        let run = self.restore_test.as_deref()?;
        (key.namespace == etcd.namespace && *self.etcd == etcd.name).then(|| run.clone())
    }
}

impl CachedObject for WatchedTask {
    type Object = DeserializeGuard<EtcdOpsTask>;

    fn of(object: Self::Object) -> Option<(ObjectKey, Self)> {
        let task = object.0.ok()?;
        let restore_test = Run::of(&task).map(Box::new);
        let etcd = task.spec.etcd_name.as_deref()?;
        let state = task.status.as_ref().and_then(|it| it.state.as_deref());
        let watched = Self {
            etcd: etcd.into(),
            state: state.map(Into::into),
            restore_test,
        };
        Some((ObjectKey::of(&task.metadata), watched))
    }

    fn etcd(&self, key: &ObjectKey) -> ObjectKey {
        key.sibling(&self.etcd)
    }

    fn needs_reconcile(&self, next: &Self) -> bool {
        self != next
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn lease_holder_change_is_not_drift_but_owner_change_is() {
        let lease = |holder: &str, owner: &str| {
            let owners = json!([{ "apiVersion": "v1", "kind": "Etcd", "name": "e", "uid": owner }]);
            let metadata = json!({ "labels": { names::PART_OF: "e" }, "ownerReferences": owners });
            let lease = json!({ "metadata": metadata, "spec": { "holderIdentity": holder } });
            (SignedDuration::ZERO, serde_json::from_value(lease).unwrap())
        };
        let events = [
            Event::InitApply(lease("a", "1")),
            Event::InitDone,
            Event::Apply(lease("b", "1")),
            Event::Apply(lease("b", "2")),
            Event::Delete(lease("b", "2")),
        ];
        let (sender, mut changes) = workqueue::channel();
        listen::<WatchedLease, _>([futures_util::stream::iter(events.map(Ok))], &sender);
        drop(sender);
        let mut causes = Vec::new();
        while let Some(change) = changes.recv().await {
            causes.push(change.cause);
        }
        let changed = Cause::Changed;
        assert_eq!(causes, [Cause::Listed, Cause::Reported, changed, changed]);
    }

    #[test]
    fn pdb_status_change_is_not_drift_but_spec_change_is() {
        let budget = |least: u8, healthy: u8| {
            let it = json!({ "metadata": {}, "spec": { "minAvailable": least }, "status": { "currentHealthy": healthy } });
            content(&without_status(serde_json::from_value(it).unwrap()))
        };
        assert_eq!(budget(2, 3), budget(2, 2));
        assert_ne!(budget(2, 3), budget(1, 3));
    }

    #[test]
    fn renewal_triggers_a_reconcile_only_if_the_member_may_be_unknown() {
        let matters = |unknown, after: i64| {
            let [before, after] = [0, after].map(|second| {
                let renewed = format!("{:.6}", Timestamp::from_second(second).unwrap());
                let annotations = json!({ relay::PREFIX: renewed, (HolderVersion::NAME): renewed });
                let metadata =
                    json!({ "labels": { names::PART_OF: "e" }, "annotations": annotations });
                let lease = json!({ "metadata": metadata, "spec": { "renewTime": renewed } });
                let lease = serde_json::from_value(lease).unwrap();
                WatchedLease::of((SignedDuration::from_secs(unknown), lease))
                    .unwrap()
                    .1
            });
            before.needs_reconcile(&after)
        };
        assert!(!matters(60, 30) && matters(60, 58));
        assert!(!matters(600, 120) && matters(20, 30));
    }
}
