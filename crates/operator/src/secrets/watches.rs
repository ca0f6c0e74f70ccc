//! Watches Etcds and Secrets. Only the Secret references of each Etcd are cached.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError, RwLock};

use druid_api::{Etcd, names};
use druid_operator_core::secrets::used_secrets;
use futures_util::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::Secret;
use kube::api::PartialObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::watcher::{self, Event};
use kube::{Client, Resource as _, ResourceExt as _};

use crate::finalizers;
use crate::object_key::ObjectKey;
use crate::store::api;
use crate::watch::{watch, watch_config};
use crate::workqueue;

type Object = DeserializeGuard<Etcd>;

/// The names of the Secrets that each Etcd refers to, by namespace and Etcd name.
type References = Arc<RwLock<HashMap<String, HashMap<String, BTreeSet<String>>>>>;

/// Starts the watches, which send each affected namespace to `queue` as a key with an empty name, and the
/// Etcds of each changed Secret to `etcd_queue`.
pub(super) fn start_watches(
    client: &Client,
    namespace: Option<&str>,
    queue: &workqueue::Sender,
    etcd_queue: workqueue::Sender,
) {
    let references = References::default();
    let etcds = watch(api(client, namespace), watch_config());
    let etcds = watch_etcds(etcds, Arc::clone(&references), queue.clone());
    tokio::spawn(etcds);
    let secrets = watch(api(client, namespace), watch_config());
    tokio::spawn(watch_secrets(
        secrets,
        references,
        queue.clone(),
        etcd_queue,
    ));
}

async fn watch_etcds(
    events: impl Stream<Item = watcher::Result<Event<Object>>>,
    references: References,
    queue: workqueue::Sender,
) {
    let mut events = std::pin::pin!(events);
    let mut listed = BTreeSet::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(object)) => {
                listed.insert(ObjectKey::of(object.meta()));
                update_references(&references, &object, &queue);
            }
            Ok(Event::InitDone) => {
                let mut known = references.write().unwrap_or_else(PoisonError::into_inner);
                for (namespace, etcds) in known.iter_mut() {
                    let before = etcds.len();
                    etcds.retain(|name, _| {
                        let (namespace, name) = (namespace.clone(), name.clone());
                        listed.contains(&ObjectKey { namespace, name })
                    });
                    if etcds.len() < before {
                        enqueue(&queue, namespace);
                    }
                }
            }
            Ok(Event::Apply(object)) => update_references(&references, &object, &queue),
            Ok(Event::Delete(object)) => {
                let key = ObjectKey::of(object.meta());
                let mut known = references.write().unwrap_or_else(PoisonError::into_inner);
                if let Some(etcds) = known.get_mut(&key.namespace) {
                    etcds.remove(&key.name);
                }
                drop(known);
                enqueue(&queue, &key.namespace);
            }
            Err(error) => tracing::warn!(%error, "watch of Etcds failed; retrying"),
        }
    }
}

/// Updates the cached references of an Etcd. An unreadable Etcd keeps its previous references.
fn update_references(references: &References, object: &Object, queue: &workqueue::Sender) {
    let Ok(etcd) = &object.0 else { return };
    let key = ObjectKey::of(&etcd.metadata);
    let all = used_secrets(etcd);
    let mut known = references.write().unwrap_or_else(PoisonError::into_inner);
    let etcds = known.entry(key.namespace.clone()).or_default();
    let before = etcds.insert(key.name, all.clone());
    drop(known);
    if before.as_ref() != Some(&all) {
        enqueue(queue, &key.namespace);
    }
}

async fn watch_secrets(
    events: impl Stream<Item = watcher::Result<Event<PartialObjectMeta<Secret>>>>,
    references: References,
    queue: workqueue::Sender,
    etcd_queue: workqueue::Sender,
) {
    // The resource versions of the used Secrets, so that a relist queues no Etcd.
    let mut versions = HashMap::new();
    let mut events = std::pin::pin!(events);
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::InitApply(secret) | Event::Apply(secret)) => {
                let held = finalizers::has(&secret.metadata, names::FINALIZER);
                let key = ObjectKey::of(&secret.metadata);
                // A Secret with the correct finalizer needs a reconcile only if the finalizer blocks its deletion.
                let deleting = secret.metadata.deletion_timestamp.is_some();
                let users = users(&references, &key);
                if held == users.is_empty() || (held && deleting) {
                    enqueue(&queue, &key.namespace);
                }
                let version = secret.resource_version();
                if (held || !users.is_empty())
                    && versions.insert(key, version.clone()) != Some(version)
                {
                    for etcd in users {
                        etcd_queue.changed(etcd);
                    }
                }
            }
            Ok(Event::Delete(secret)) => {
                let key = ObjectKey::of(&secret.metadata);
                versions.remove(&key);
                for etcd in users(&references, &key) {
                    etcd_queue.changed(etcd);
                }
            }
            Ok(Event::Init | Event::InitDone) => {}
            Err(error) => tracing::warn!(%error, "watch of Secrets failed; retrying"),
        }
    }
}

/// Returns the Etcds that use a Secret.
fn users(references: &References, secret: &ObjectKey) -> Vec<ObjectKey> {
    let known = references.read().unwrap_or_else(PoisonError::into_inner);
    let etcds = known.get(&secret.namespace).into_iter();
    let users = etcds
        .flatten()
        .filter(|(_, used)| used.contains(&secret.name));
    users.map(|(etcd, _)| secret.sibling(etcd)).collect()
}

fn enqueue(queue: &workqueue::Sender, namespace: &str) {
    queue.changed(ObjectKey {
        namespace: namespace.to_owned(),
        name: String::new(),
    });
}
