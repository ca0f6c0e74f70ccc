//! The task controller's requests to the API server. Each request has a timeout.

use druid_api::{Etcd, EtcdOpsTaskStatus, names};
use druid_common::clock::now;
use druid_operator_core::etcds::state;
use druid_operator_core::ops_task::{Cluster, EtcdLookup, PvcRemoval, State, TaskEvent};
use druid_operator_core::permissions::DELETE_PVCS;
use druid_operator_core::render::HostPaths;
use druid_util::duration::GoDuration;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::DeserializeGuard;
use kube::runtime::events::{Event, EventType};
use kube::{Client, Resource as _};
use serde_json::{Value, json};

use super::watches::parse;
use super::{Counts, Object, Settings};
use crate::events::EventRecorder;
use crate::finalizers;
use crate::merge_patch::replacement;
use crate::permissions;
use crate::request::{ApiError, ignore_not_found, with_timeout};
use crate::store::{Namespaces, api};

/// The reporting controller in Events, identical to etcd-druid's.
const CONTROLLER: &str = "etcdopstask-controller";

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Apis {
    pub(super) client: Client,
    /// How long a compaction Job waits for its metrics to be scraped.
    pub(super) metrics_wait: GoDuration,
    /// The host paths that Local stores may use.
    pub(super) host_paths: HostPaths,
    pub(super) watched: Namespaces,
    metrics: Counts,
    reports: EventRecorder,
}

impl Apis {
    pub(super) fn new(client: Client, settings: &Settings) -> Self {
        Self {
            metrics_wait: settings.metrics_wait,
            host_paths: settings.host_paths.clone(),
            watched: settings.watched.clone(),
            metrics: settings.metrics.clone(),
            reports: EventRecorder::new(client.clone(), CONTROLLER, settings.instance.clone()),
            client,
        }
    }

    fn tasks(&self, namespace: Option<&str>) -> Api<Object> {
        api(&self.client, namespace)
    }

    fn of(&self, object: &Object) -> (Api<Object>, String) {
        let metadata = object.meta();
        let name = metadata.name.clone().unwrap_or_default();
        (self.tasks(metadata.namespace.as_deref()), name)
    }

    /// Fetches the Etcd and its state from the API server, bypassing all caches.
    pub(super) async fn etcd(&self, namespace: &str, name: &str) -> Result<EtcdLookup, ApiError> {
        let api: Api<DeserializeGuard<Etcd>> = Api::namespaced(self.client.clone(), namespace);
        match with_timeout("get the Etcd", api.get(name)).await {
            Ok(DeserializeGuard(Ok(mut etcd))) => {
                let config_maps = Api::<ConfigMap>::namespaced(self.client.clone(), namespace);
                let name = state::config_map_name(name);
                let stored =
                    with_timeout("get the state ConfigMap", config_maps.get_opt(&name)).await?;
                let grants = state::restore(&mut etcd, stored.as_ref());
                Ok(EtcdLookup::Found(Cluster::of(&etcd).with_grants(grants)))
            }
            Ok(DeserializeGuard(Err(invalid))) => Ok(EtcdLookup::Unreadable(invalid.error)),
            Err(error) => match error.status() {
                Some(404) => Ok(EtcdLookup::Missing {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                }),
                Some(401 | 403) => Ok(EtcdLookup::Forbidden(error.to_string())),
                Some(_) | None => Err(error),
            },
        }
    }

    /// Determines who deletes PVCs in this namespace. If the access review fails, the operator attempts the deletion
    /// and reports any error.
    pub(super) async fn pvc_removal(&self, namespace: &str) -> PvcRemoval {
        match permissions::review(&self.client, Some(namespace), DELETE_PVCS).await {
            Ok(Some(_denied)) => PvcRemoval::Manual,
            Ok(None) | Err(_) => PvcRemoval::Automatic,
        }
    }

    /// Writes the status as a merge patch with the observed resource version. Unlike an unconditional apply, this
    /// rejects a decision that is based on a stale object, such as that of a former leader. Unknown fields are kept.
    pub(super) async fn write_status(
        &self,
        object: &Object,
        status: &EtcdOpsTaskStatus,
    ) -> Result<(), ApiError> {
        let (api, name) = self.of(object);
        let status = match &object.0 {
            Ok(task) => replacement(
                &json!(task.status),
                json!(task.status_to_store(status.clone())),
            ),
            Err(_) => json!(status),
        };
        let patch = json!({
            "metadata": { "resourceVersion": object.meta().resource_version },
            "status": status,
        });
        let params = PatchParams::default();
        let patch = Patch::Merge(&patch);
        let written = api.patch_status(&name, &params, &patch);
        with_timeout("write the status", written).await.map(drop)
    }

    pub(super) async fn add_finalizer(&self, object: &Object) -> Result<(), ApiError> {
        let patch = finalizers::addition(object.meta(), names::OPS_TASK_FINALIZER);
        self.patch_finalizers(object, &patch).await
    }

    pub(super) async fn remove_finalizer(&self, object: &Object) -> Result<(), ApiError> {
        let patch = finalizers::removal(object.meta(), names::OPS_TASK_FINALIZER);
        ignore_not_found(self.patch_finalizers(object, &patch).await)
    }

    async fn patch_finalizers(&self, object: &Object, patch: &Value) -> Result<(), ApiError> {
        let (api, name) = self.of(object);
        let params = PatchParams::default();
        let patch = Patch::Merge(patch);
        with_timeout("write the finalizers", api.patch(&name, &params, &patch))
            .await
            .map(drop)
    }

    /// Deletes the task, unless its UID or resource version has changed.
    pub(super) async fn delete(&self, object: &Object) -> Result<(), ApiError> {
        let (api, name) = self.of(object);
        let as_seen = Preconditions {
            uid: object.meta().uid.clone(),
            resource_version: object.meta().resource_version.clone(),
        };
        let params = DeleteParams::default().preconditions(as_seen);
        let deleted = with_timeout("delete the task", api.delete(&name, &params)).await;
        ignore_not_found(deleted.map(drop))
    }

    /// Publishes an Event on a best-effort basis.
    pub(super) async fn publish_event(&self, object: &Object, reported: &TaskEvent) {
        let (type_, reason) = match reported.state {
            Some(state @ (State::Failed | State::Rejected)) => (EventType::Warning, state.word()),
            Some(state @ (State::Pending | State::InProgress | State::Succeeded)) => {
                (EventType::Normal, state.word())
            }
            None => {
                self.metrics.with(|it| it.cancelled(&parse(object), now()));
                (EventType::Normal, "Cancelled")
            }
        };
        let event = Event {
            type_,
            reason: reason.to_owned(),
            note: Some(reported.note.clone()),
            action: reported.phase.to_owned(),
            secondary: None,
        };
        self.reports.publish(event, &object.object_ref(&())).await;
    }
}
