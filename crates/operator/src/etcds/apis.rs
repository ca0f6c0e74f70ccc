//! The Etcd controller's requests to the API server. Every request has a timeout.

use std::sync::{Arc, Mutex, PoisonError};

use druid_api::{Etcd, EtcdOpsTask, EtcdStatus};
use druid_common::clock::now;
use druid_operator_core::arbiter::Grants;
use druid_operator_core::etcds::state;
use druid_operator_core::jobs::ObservedJob;
use druid_operator_core::ops_task::Task;
use druid_operator_core::render::{Spec, owner_labels, with_member_resources};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Event as CoreEvent, PersistentVolumeClaim, Pod, Secret,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
    Preconditions,
};
use kube::core::DeserializeGuard;
use kube::runtime::events::{Event, EventType};
use kube::{Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::events::EventRecorder;
use crate::jobs;
use crate::merge_patch::changes;
use crate::object_key::ObjectKey;
use crate::request::{ApiError, ignore_not_found, with_timeout};
use crate::watch::without_managed_fields;

/// The field manager for server-side apply.
pub(super) const MANAGER: &str = "druid";

/// How long an optional permission counts as denied before the request is retried.
const DENIAL_TTL: SignedDuration = SignedDuration::from_mins(10);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Apis {
    pub(crate) client: Client,
    reports: EventRecorder,
    /// When RBAC last denied a list of `EndpointSlices`.
    slices_denied_at: Arc<Mutex<Option<Timestamp>>>,
}

impl Apis {
    /// `controller` and `instance` identify the reporter of Events.
    pub(crate) fn new(client: Client, controller: &str, instance: Option<String>) -> Self {
        Self {
            reports: EventRecorder::new(client.clone(), controller, instance),
            client,
            slices_denied_at: Arc::default(),
        }
    }

    fn of<K>(&self, namespace: &str) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Reads an object from the API server. Returns `None` if it does not exist.
    async fn get<K>(
        &self,
        what: &'static str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<K>, ApiError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let found = with_timeout(what, self.of::<K>(namespace).get_opt(name)).await?;
        Ok(found.map(without_managed_fields))
    }

    pub(crate) async fn etcd(
        &self,
        key: &ObjectKey,
    ) -> Result<Option<DeserializeGuard<Etcd>>, ApiError> {
        self.get("get the Etcd", &key.namespace, &key.name).await
    }

    /// Reads an Etcd and fills in the fields that its CRD may have pruned, for callers that do not write the operator's
    /// state.
    pub(crate) async fn restored_etcd(
        &self,
        key: &ObjectKey,
    ) -> Result<Option<DeserializeGuard<Etcd>>, ApiError> {
        let mut found = self.etcd(key).await?;
        if let Some(DeserializeGuard(Ok(etcd))) = &mut found {
            state::restore(etcd, self.state_config_map(key).await?.as_ref());
        }
        Ok(found)
    }

    pub(crate) async fn grants(&self, etcd: &Etcd) -> Result<Grants, ApiError> {
        let stored = self
            .state_config_map(&ObjectKey::of(&etcd.metadata))
            .await?;
        Ok(state::State::load(etcd, stored.as_ref()).map_or_default(|it| it.current.grants))
    }

    pub(super) async fn state_config_map(
        &self,
        etcd: &ObjectKey,
    ) -> Result<Option<ConfigMap>, ApiError> {
        self.config_map(&etcd.namespace, &state::config_map_name(&etcd.name))
            .await
    }

    pub(super) async fn config_map(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<ConfigMap>, ApiError> {
        self.get("get a ConfigMap", namespace, name).await
    }

    /// Creates a ConfigMap, or merges it into the existing one.
    pub(super) async fn put_config_map(
        &self,
        namespace: &str,
        config_map: &ConfigMap,
    ) -> Result<(), ApiError> {
        let api = self.of::<ConfigMap>(namespace);
        let params = PostParams::default();
        match with_timeout("create a ConfigMap", api.create(&params, config_map)).await {
            Err(error) if error.is_conflict() => {
                let kind = ApiResource::erase::<ConfigMap>(&());
                self.change(namespace, &kind, &config_map.name_any(), &json!(config_map))
                    .await
            }
            created => created.map(drop),
        }
    }

    /// Updates a ConfigMap at its resource version, or creates it if it has no resource version.
    pub(super) async fn write_config_map(&self, new: &ConfigMap) -> Result<ConfigMap, ApiError> {
        let api = self.of::<ConfigMap>(&new.namespace().unwrap_or_default());
        let written = if new.metadata.resource_version.is_some() {
            let (name, params) = (new.name_any(), PatchParams::default());
            let patch = Patch::Merge(new);
            with_timeout("patch the ConfigMap", api.patch(&name, &params, &patch)).await
        } else {
            let params = PostParams::default();
            with_timeout("create the ConfigMap", api.create(&params, new)).await
        };
        written.map(without_managed_fields)
    }

    pub(super) async fn stateful_set(
        &self,
        key: &ObjectKey,
    ) -> Result<Option<StatefulSet>, ApiError> {
        self.get("get the StatefulSet", &key.namespace, &key.name)
            .await
    }

    pub(super) async fn disruption_budget(
        &self,
        key: &ObjectKey,
    ) -> Result<Option<PodDisruptionBudget>, ApiError> {
        self.get("get the PodDisruptionBudget", &key.namespace, &key.name)
            .await
    }

    pub(super) async fn secret(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Secret>, ApiError> {
        self.get("get a Secret", namespace, name).await
    }

    pub(super) async fn pvc(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<PersistentVolumeClaim>, ApiError> {
        self.get("get a PersistentVolumeClaim", namespace, name)
            .await
    }

    pub(super) async fn events_of_pvc(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Vec<CoreEvent>, ApiError> {
        let fields =
            format!("involvedObject.kind=PersistentVolumeClaim,involvedObject.name={name}");
        let params = ListParams::default().fields(&fields);
        let api = self.of::<CoreEvent>(namespace);
        Ok(with_timeout("list the Events", api.list(&params))
            .await?
            .items)
    }

    pub(super) async fn task(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<EtcdOpsTask>, ApiError> {
        let task = self.get("get the EtcdOpsTask", namespace, name).await?;
        Ok(task.map(EtcdOpsTask::restored))
    }

    /// Lists the tasks of a namespace, skipping those that cannot be parsed.
    pub(crate) async fn tasks(&self, namespace: &str) -> Result<Vec<Task>, ApiError> {
        let api = self.of::<DeserializeGuard<EtcdOpsTask>>(namespace);
        let found = with_timeout("list the EtcdOpsTasks", api.list(&ListParams::default())).await?;
        let read = found.items.iter().filter_map(|it| it.0.as_ref().ok());
        Ok(read.map(Task::of).collect())
    }

    pub(crate) async fn pods(&self, etcd: &ObjectKey) -> Result<Vec<Pod>, ApiError> {
        self.owned("list the pods", etcd).await
    }

    pub(super) async fn leases(&self, etcd: &ObjectKey) -> Result<Vec<Lease>, ApiError> {
        self.owned("list the Leases", etcd).await
    }

    /// Lists the objects of a kind that have the Etcd's owner labels.
    async fn owned<K>(&self, what: &'static str, etcd: &ObjectKey) -> Result<Vec<K>, ApiError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let labels = owner_labels(&etcd.name);
        let labels: Vec<_> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let params = ListParams::default().labels(&labels.join(","));
        let api = self.of::<K>(&etcd.namespace);
        let found = with_timeout(what, api.list(&params)).await?;
        Ok(found.into_iter().map(without_managed_fields).collect())
    }

    /// Returns the ready addresses of a Service, from its `EndpointSlices` or, if RBAC denies those, from its
    /// Endpoints. `None` if neither is available.
    pub(super) async fn ready_addresses(
        &self,
        namespace: &str,
        service: &str,
    ) -> Result<Option<Vec<String>>, ApiError> {
        let denied_at = || {
            let denied_at = self.slices_denied_at.lock();
            denied_at.unwrap_or_else(PoisonError::into_inner)
        };
        let is_denied = denied_at().is_some_and(|at| now().duration_since(at) < DENIAL_TTL);
        if !is_denied {
            match self.slice_addresses(namespace, service).await {
                Err(error) if error.status() == Some(403) => *denied_at() = Some(now()),
                listed => return listed.map(Some),
            }
        }
        let endpoints = match self.get("get the Endpoints", namespace, service).await {
            Err(error) if error.status() == Some(403) => None,
            found => found?,
        };
        Ok(endpoints.map(|endpoints: Endpoints| {
            let subsets = endpoints.subsets.into_iter().flatten();
            let ready = subsets.flat_map(|it| it.addresses.unwrap_or_default());
            ready.map(|it| it.ip).collect()
        }))
    }

    async fn slice_addresses(
        &self,
        namespace: &str,
        service: &str,
    ) -> Result<Vec<String>, ApiError> {
        let params = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
        let api = self.of::<EndpointSlice>(namespace);
        let slices = with_timeout("list the EndpointSlices", api.list(&params)).await?;
        let endpoints = slices.items.into_iter().flat_map(|it| it.endpoints);
        let ready = endpoints.filter(|it| {
            let conditions = it.conditions.as_ref();
            conditions.and_then(|it| it.ready).unwrap_or(true)
        });
        Ok(ready.flat_map(|it| it.addresses).collect())
    }

    fn any(&self, namespace: &str, kind: &ApiResource) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), namespace, kind)
    }

    pub(super) async fn child(
        &self,
        namespace: &str,
        kind: &ApiResource,
        name: &str,
    ) -> Result<Option<DynamicObject>, ApiError> {
        with_timeout("get an object", self.any(namespace, kind).get_opt(name)).await
    }

    /// Applies an object with a precondition: it must still have `existing_uid`, or not exist if that is `None`.
    pub(super) async fn apply(
        &self,
        namespace: &str,
        kind: &ApiResource,
        name: &str,
        mut rendered: Value,
        existing_uid: Option<&str>,
    ) -> Result<(), ApiError> {
        let (field, only) = match existing_uid {
            Some(uid) => ("uid", uid),
            // The API server ignores the resource version on creation, and no existing object has this value.
            None => ("resourceVersion", "1"),
        };
        rendered["metadata"][field] = only.into();
        let params = PatchParams::apply(MANAGER).force();
        let api = self.any(namespace, kind);
        let patch = Patch::Apply(&rendered);
        let applied = api.patch(name, &params, &patch);
        with_timeout("apply an object", applied).await.map(drop)
    }

    /// Sends a merge patch. A resource version in the patch acts as a precondition.
    pub(super) async fn change(
        &self,
        namespace: &str,
        kind: &ApiResource,
        name: &str,
        patch: &Value,
    ) -> Result<(), ApiError> {
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let api = self.any(namespace, kind);
        let patch = Patch::Merge(patch);
        let changed = api.patch(name, &params, &patch);
        with_timeout("patch an object", changed).await.map(drop)
    }

    /// Like [`Self::change`], and returns the object as the API server has admitted it.
    pub(super) async fn merge<K>(
        &self,
        object: &K,
        patch: &Value,
        dry_run: bool,
    ) -> Result<K, ApiError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let params = PatchParams {
            dry_run,
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let api = self.of::<K>(&object.namespace().unwrap_or_default());
        with_timeout(
            "patch an object",
            api.patch(&object.name_any(), &params, &Patch::Merge(patch)),
        )
        .await
    }

    /// Deletes an object. The UID precondition protects a newer object of the same name.
    pub(super) async fn delete_child(
        &self,
        namespace: &str,
        kind: &ApiResource,
        object: &DynamicObject,
    ) -> Result<(), ApiError> {
        let only = Preconditions {
            uid: object.metadata.uid.clone(),
            resource_version: None,
        };
        let params = DeleteParams::background().preconditions(only);
        let api = self.any(namespace, kind);
        let name = object.name_any();
        let deleted = with_timeout("delete an object", api.delete(&name, &params)).await;
        ignore_not_found(deleted.map(drop))
    }

    /// Deletes a typed object, like [`Self::delete_child`].
    pub(super) async fn delete<K: Resource<DynamicType = ()>>(
        &self,
        object: &K,
    ) -> Result<(), ApiError> {
        let kind = ApiResource::erase::<K>(&());
        let mut any = DynamicObject::new(&object.name_any(), &kind);
        any.metadata.uid = object.uid();
        self.delete_child(&object.namespace().unwrap_or_default(), &kind, &any)
            .await
    }

    /// Deletes a pod. Returns `false` if it is gone, and fails with a conflict if it has changed since it was read.
    /// The pod of a member that may vote is deleted through its grant instead.
    pub(super) async fn delete_pod_unchecked(&self, pod: &Pod) -> Result<bool, ApiError> {
        let as_seen = Preconditions {
            uid: pod.metadata.uid.clone(),
            resource_version: pod.metadata.resource_version.clone(),
        };
        let params = DeleteParams::default().preconditions(as_seen);
        let api = self.of::<Pod>(&pod.namespace().unwrap_or_default());
        match with_timeout("delete the pod", api.delete(&pod.name_any(), &params)).await {
            Ok(_) => Ok(true),
            Err(error) if error.status() == Some(404) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Sends a strategic merge patch, and returns the pod as admission has mutated it.
    pub(super) async fn patch_pod(
        &self,
        pod: &Pod,
        patch: &Value,
        params: PatchParams,
    ) -> Result<Pod, ApiError> {
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..params
        };
        let api = self.of::<Pod>(&pod.namespace().unwrap_or_default());
        with_timeout(
            "patch the pod",
            api.patch(&pod.name_any(), &params, &Patch::Strategic(patch)),
        )
        .await
    }

    pub(super) async fn revision(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<ControllerRevision, ApiError> {
        with_timeout(
            "get the ControllerRevision",
            self.of::<ControllerRevision>(namespace).get(name),
        )
        .await
    }

    /// Starts or polls a check. If its pod is denied, a Job with the members' resources stands in.
    pub(super) async fn run_check(
        &self,
        job: &Job,
        spec: &Spec,
    ) -> Result<Box<ObservedJob>, ApiError> {
        let observed = Box::pin(self.run_job(job)).await?;
        if let (Some(blocker), Ok(pods)) = (&observed.blocker, &spec.pods)
            && blocker.may_admit_larger_pod()
        {
            return Box::pin(self.run_job(&with_member_resources(job, pods))).await;
        }
        Ok(observed)
    }

    /// Deletes the Jobs of [`Self::run_check`].
    pub(super) async fn delete_check(&self, job: &Job, spec: &Spec) -> Result<(), ApiError> {
        if let Ok(pods) = &spec.pods {
            self.delete(&with_member_resources(job, pods)).await?;
        }
        self.delete(job).await
    }

    /// Creates a Job unless it exists.
    async fn run_job(&self, job: &Job) -> Result<Box<ObservedJob>, ApiError> {
        let namespace = job.namespace().unwrap_or_default();
        if let Some(observed) = jobs::observe(&self.client, &namespace, &job.name_any()).await? {
            return Ok(observed);
        }

        let api = self.of::<Job>(&namespace);
        let created =
            with_timeout("create the Job", api.create(&PostParams::default(), job)).await?;
        Ok(Box::new(created.into()))
    }

    /// Creates a task unless it exists.
    pub(super) async fn create_task(&self, task: &EtcdOpsTask) -> Result<(), ApiError> {
        let namespace = task.metadata.namespace.as_deref().unwrap_or_default();
        let api = self.of::<EtcdOpsTask>(namespace);
        let params = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        match with_timeout("create the EtcdOpsTask", api.create(&params, task)).await {
            Err(error) if error.is_conflict() => Ok(()),
            created => created.map(drop),
        }
    }

    /// Patches the changed status fields, and leaves all others alone. Fails with a conflict if the Etcd has changed.
    pub(crate) async fn write_status(
        &self,
        etcd: &Etcd,
        status: &EtcdStatus,
    ) -> Result<Etcd, ApiError> {
        let before = serde_json::to_value(&etcd.status).unwrap_or_default();
        let after = serde_json::to_value(status).unwrap_or_default();
        let patch = json!({
            "metadata": { "resourceVersion": etcd.metadata.resource_version },
            "status": changes(&before, &after),
        });
        let api = self.of::<Etcd>(&etcd.namespace().unwrap_or_default());
        let (name, params) = (etcd.name_any(), PatchParams::default());
        let patch = Patch::Merge(&patch);
        let written =
            with_timeout("write the status", api.patch_status(&name, &params, &patch)).await;
        written.map(without_managed_fields)
    }

    /// Patches finalizers and annotations; `null` removes a key. Fails with a conflict if the Etcd has changed.
    pub(super) async fn write_metadata(
        &self,
        etcd: &Etcd,
        mut metadata: Value,
    ) -> Result<Etcd, ApiError> {
        metadata["resourceVersion"] = json!(etcd.metadata.resource_version);
        self.patch_etcd(etcd, &json!({ "metadata": metadata }))
            .await
    }

    /// Applies a merge patch, and returns the patched Etcd.
    pub(super) async fn patch_etcd(&self, etcd: &Etcd, patch: &Value) -> Result<Etcd, ApiError> {
        let api = self.of::<Etcd>(&etcd.namespace().unwrap_or_default());
        let (name, params) = (etcd.name_any(), PatchParams::default());
        with_timeout(
            "patch the Etcd",
            api.patch(&name, &params, &Patch::Merge(patch)),
        )
        .await
        .map(without_managed_fields)
    }

    /// Publishes an Event with the action `Upgrade`. A failure is only logged.
    pub(super) async fn publish_event(
        &self,
        etcd: &Etcd,
        event: &druid_operator_core::upgrade_summary::Event,
    ) {
        let kind = warning(event.warning);
        self.report(etcd, "Upgrade", kind, &event.reason, &event.message)
            .await;
    }

    /// Publishes a Warning Event, and returns whether it was stored.
    pub(super) async fn warn(&self, etcd: &Etcd, action: &str, reason: &str, note: &str) -> bool {
        self.report(etcd, action, EventType::Warning, reason, note)
            .await
    }

    /// Publishes a Normal Event.
    pub(super) async fn notify(&self, etcd: &Etcd, action: &str, reason: &str, note: &str) {
        self.report(etcd, action, EventType::Normal, reason, note)
            .await;
    }

    /// Publishes an Event about the Etcd, and returns whether it was stored.
    pub(crate) async fn report(
        &self,
        etcd: &Etcd,
        action: &str,
        kind: EventType,
        reason: &str,
        note: &str,
    ) -> bool {
        let published = Event {
            type_: kind,
            reason: reason.to_owned(),
            note: Some(note.to_owned()),
            action: action.to_owned(),
            secondary: None,
        };
        self.reports.publish(published, &etcd.object_ref(&())).await
    }
}

/// Returns the Event type: `Warning` or `Normal`.
pub(crate) fn warning(is_warning: bool) -> EventType {
    if is_warning {
        EventType::Warning
    } else {
        EventType::Normal
    }
}
