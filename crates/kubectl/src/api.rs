//! The plugin's requests to the API server. Each request has a timeout.

use std::collections::BTreeMap;

use druid_api::{Etcd, EtcdOpsTask, names};
use druid_operator_core::render::owner_labels;
use druid_operator_core::status::Lookup;
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod, Secret};
use kube::api::{
    Api, ApiResource, DynamicObject, ListParams, ObjectList, Patch, PatchParams, PostParams,
};
use kube::core::{DeserializeGuard, GroupVersionKind};
use kube::{Error, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::connect::{Cluster, DEADLINE};
use super::error::KubectlError;
use super::output::eprint_line;
use crate::logic::{EtcdObject, Resource as Kind, Targets, part_of};

const PAGE_SIZE: u32 = 500;
/// The field manager in `metadata.managedFields`.
const MANAGER: &str = "kubectl-druid";

pub(super) const MAX_CONCURRENT_REQUESTS: usize = 8;

/// An Etcd that may have failed to parse.
pub(super) type Object = DeserializeGuard<Etcd>;

#[derive(Debug, Default)]
pub(super) struct FoundEtcds {
    pub(super) found: Vec<EtcdObject>,
    pub(super) failed: Vec<KubectlError>,
}

#[derive(Debug, Default)]
pub(super) struct FoundTasks {
    pub(super) parsed: Vec<EtcdOpsTask>,
    /// The parse errors, by `NAMESPACE/NAME`.
    pub(super) unreadable: BTreeMap<String, String>,
}

impl Cluster {
    pub(super) fn etcds(&self, namespace: Option<&str>) -> Api<Object> {
        self.of(namespace)
    }

    /// Returns the API for one namespace, or for all namespaces.
    pub(super) fn of<K>(&self, namespace: Option<&str>) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        match namespace {
            Some(namespace) => Api::namespaced(self.client.clone(), namespace),
            None => Api::all(self.client.clone()),
        }
    }

    /// Gets an Etcd, and fails if it does not exist.
    pub(super) async fn etcd(&self, name: &str) -> Result<EtcdObject, KubectlError> {
        let api = self.etcds(Some(&self.namespace));
        let found = self.request("get the Etcd", api.get(name)).await;
        found
            .map(EtcdObject::of)
            .map_err(|error| self.missing(name, error))
    }

    /// Gets an Etcd, and fails if it does not exist or does not parse.
    pub(super) async fn readable(&self, name: &str) -> Result<Box<Etcd>, KubectlError> {
        parsed(self.etcd(name).await?)
    }

    /// Gets the targets. An error for one named Etcd does not fail the others.
    pub(super) async fn found(&self, targets: &Targets) -> Result<FoundEtcds, KubectlError> {
        let scope = match targets {
            Targets::Named(keys) => {
                let each = keys
                    .iter()
                    .map(async |key| self.at(&key.0).etcd(&key.1).await);
                let mut seen = FoundEtcds::default();
                let all: Vec<_> = stream::iter(each)
                    .buffered(MAX_CONCURRENT_REQUESTS)
                    .collect()
                    .await;
                for one in all {
                    match one {
                        Ok(found) => seen.found.push(found),
                        Err(error) => seen.failed.push(error),
                    }
                }
                return Ok(seen);
            }
            Targets::Found(scope) => scope,
        };
        let api = self.etcds(scope.namespace.as_deref());
        let params = ListParams {
            label_selector: scope.selector.clone(),
            ..ListParams::default()
        };
        let all = self.listed("list Etcds", &api, params).await?;
        Ok(FoundEtcds {
            found: all.into_iter().map(EtcdObject::of).collect(),
            failed: Vec::new(),
        })
    }

    /// Lists the StatefulSets of all Etcds in one namespace, or in all namespaces.
    pub(super) async fn stateful_sets(
        &self,
        namespace: Option<&str>,
    ) -> Result<Vec<StatefulSet>, KubectlError> {
        let api = self.of(namespace);
        let labels = format!("{}={}", names::MANAGED_BY, names::MANAGER);
        let labelled = ListParams::default().labels(&labels);
        self.listed("list StatefulSets", &api, labelled).await
    }

    pub(super) async fn all_pods(&self) -> Result<Vec<Pod>, KubectlError> {
        let labels = format!("{}={}", names::MANAGED_BY, names::MANAGER);
        self.listed(
            "list pods",
            &self.of(None),
            ListParams::default().labels(&labels),
        )
        .await
    }

    pub(super) async fn stateful_set(&self, etcd: &str) -> Lookup<StatefulSet> {
        let api: Api<StatefulSet> = Api::namespaced(self.client.clone(), &self.namespace);
        let what = "get the StatefulSet";
        match self.request(what, api.get_opt(etcd)).await {
            Ok(Some(set)) => Lookup::Found(set),
            Ok(None) => Lookup::Missing,
            Err(error) => Lookup::Unknown(error.to_string()),
        }
    }

    pub(super) async fn pods(&self, etcd: &str) -> Lookup<Vec<Pod>> {
        lookup(self.list_pods(etcd).await)
    }

    pub(super) async fn list_pods(&self, etcd: &str) -> Result<Vec<Pod>, KubectlError> {
        self.owned("list pods", etcd).await
    }

    pub(super) async fn leases(&self, etcd: &str) -> Lookup<Vec<Lease>> {
        lookup(self.owned("list Leases", etcd).await)
    }

    async fn owned<K>(&self, what: &'static str, etcd: &str) -> Result<Vec<K>, KubectlError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + DeserializeOwned + std::fmt::Debug,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), &self.namespace);
        let labels: Vec<_> = owner_labels(etcd)
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let labelled = ListParams::default().labels(&labels.join(","));
        self.listed(what, &api, labelled).await
    }

    /// Lists all PVCs in the namespace. A StatefulSet finds its PVCs by name, so they may lack the Etcd's labels.
    pub(super) async fn pvcs(&self) -> Result<Vec<PersistentVolumeClaim>, KubectlError> {
        let api = self.of(Some(&self.namespace));
        self.listed("list PVCs", &api, ListParams::default()).await
    }

    pub(super) async fn warnings(&self) -> Lookup<Vec<Event>> {
        let api: Api<Event> = Api::namespaced(self.client.clone(), &self.namespace);
        let warnings = ListParams::default().fields("type=Warning");
        lookup(self.listed("list events", &api, warnings).await)
    }

    pub(super) async fn secret(&self, name: &str) -> Lookup<Secret> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        match self.request("get the Secret", api.get_opt(name)).await {
            Ok(Some(secret)) => Lookup::Found(secret),
            Ok(None) => Lookup::Missing,
            Err(error) => Lookup::Unknown(error.to_string()),
        }
    }

    /// Applies a merge patch and returns the stored Etcd.
    pub(super) async fn patch(
        &self,
        name: &str,
        patch: &Value,
    ) -> Result<EtcdObject, KubectlError> {
        let api = self.etcds(Some(&self.namespace));
        let params = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let patch = Patch::Merge(patch);
        let patched = api.patch(name, &params, &patch);
        let patched = self.request("patch the Etcd", patched).await;
        patched
            .map(EtcdObject::of)
            .map_err(|error| self.missing(name, error))
    }

    /// Checks with a dry run that the API server accepts a new Etcd, and that the CRD prunes none of its fields.
    pub(super) async fn require_storable(&self, etcd: &Etcd) -> Result<(), KubectlError> {
        let dry_run = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        let stored = self.post_etcd(etcd, &dry_run).await?;

        match removed_path(&json!(etcd.spec), &json!(stored.spec)) {
            Some(path) => Err(KubectlError::Pruned(
                format!("spec{path}").replace('/', "."),
            )),
            None => Ok(()),
        }
    }

    pub(super) async fn create_etcd(&self, etcd: &Etcd) -> Result<(), KubectlError> {
        self.post_etcd(etcd, &PostParams::default()).await.map(drop)
    }

    async fn post_etcd(&self, etcd: &Etcd, params: &PostParams) -> Result<Etcd, KubectlError> {
        let api = self.of::<Etcd>(Some(&self.namespace));
        let create = Box::pin(api.create(params, etcd));
        match self.request("create the Etcd", create).await {
            Err(error) if error.is_missing() => {
                Err(KubectlError::NoNamespace(self.namespace.clone()))
            }
            created => created,
        }
    }

    fn tasks(&self) -> Api<EtcdOpsTask> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Lists the tasks, and prints a warning for each task that does not parse.
    pub(super) async fn all_tasks(
        &self,
        namespace: Option<&str>,
    ) -> Result<Vec<EtcdOpsTask>, KubectlError> {
        let tasks = self.found_tasks(namespace).await?;
        for (name, why) in &tasks.unreadable {
            eprint_line(format_args!(
                "warning: EtcdOpsTask {name} cannot be read: {why}"
            ));
        }
        Ok(tasks.parsed)
    }

    pub(super) async fn found_tasks(
        &self,
        namespace: Option<&str>,
    ) -> Result<FoundTasks, KubectlError> {
        let api: Api<DeserializeGuard<EtcdOpsTask>> = self.of(namespace);
        let found = self
            .listed("list EtcdOpsTasks", &api, ListParams::default())
            .await?;

        let mut tasks = FoundTasks::default();
        for object in found {
            match object.0 {
                Ok(task) => tasks.parsed.push(task.restored()),
                Err(invalid) => {
                    let namespace = invalid.metadata.namespace.unwrap_or_default();
                    let name = invalid.metadata.name.unwrap_or_default();
                    tasks
                        .unreadable
                        .insert(format!("{namespace}/{name}"), invalid.error);
                }
            }
        }
        Ok(tasks)
    }

    /// Creates a task. If the CRD does not accept its config, the task carries the config in an annotation.
    pub(super) async fn create(&self, task: &EtcdOpsTask) -> Result<EtcdOpsTask, KubectlError> {
        let (api, params) = (self.tasks(), PostParams::default());
        let create = async {
            match api.create(&params, task).await {
                Err(error) if is_config_pruned(&error) => {
                    let annotated = task.clone().with_config_in_annotation();
                    api.create(&params, &annotated).await
                }
                created => created,
            }
        };
        let created = self.request("create an EtcdOpsTask", create).await;
        created.map(EtcdOpsTask::restored).map_err(|error| {
            if error.is_missing() {
                KubectlError::NoNamespace(self.namespace.clone())
            } else {
                error
            }
        })
    }

    pub(super) async fn task(&self, name: &str) -> Result<Option<EtcdOpsTask>, KubectlError> {
        let api = self.tasks();
        let found = self.request("get the EtcdOpsTask", api.get_opt(name)).await;
        Ok(found?.map(EtcdOpsTask::restored))
    }

    /// Lists the names and creation times of an Etcd's resources of one kind. Requests only metadata.
    pub(super) async fn owned_metadata(
        &self,
        of: Kind,
        etcd: &str,
    ) -> Result<Vec<(String, Option<Timestamp>)>, KubectlError> {
        let (api, params) = self.owned_objects(of, etcd);
        let all = self
            .pages(params, async |params| {
                self.request("list the resources", api.list_metadata(params))
                    .await
            })
            .await?;
        let named = all.into_iter().map(|it| {
            let created = it.metadata.creation_timestamp.map(|it| it.0);
            (it.metadata.name.unwrap_or_default(), created)
        });
        Ok(named.collect())
    }

    /// Lists an Etcd's resources of one kind as complete objects.
    pub(super) async fn owned_raw(
        &self,
        of: Kind,
        etcd: &str,
    ) -> Result<Vec<DynamicObject>, KubectlError> {
        let (api, params) = self.owned_objects(of, etcd);
        self.listed("list the resources", &api, params).await
    }

    fn owned_objects(&self, of: Kind, etcd: &str) -> (Api<DynamicObject>, ListParams) {
        let kind = GroupVersionKind::gvk(of.group(), "v1", of.kind());
        let kind = ApiResource::from_gvk_with_plural(&kind, of.plural());
        let api = Api::namespaced_with(self.client.clone(), &self.namespace, &kind);
        (api, ListParams::default().labels(&part_of(etcd)))
    }

    /// Lists all pages.
    pub(super) async fn listed<K>(
        &self,
        what: &'static str,
        api: &Api<K>,
        which: ListParams,
    ) -> Result<Vec<K>, KubectlError>
    where
        K: Resource + Clone + DeserializeOwned + std::fmt::Debug,
    {
        self.pages(which, async |params| {
            self.request(what, api.list(params)).await
        })
        .await
    }

    async fn pages<K: Clone>(
        &self,
        which: ListParams,
        page: impl AsyncFn(&ListParams) -> Result<ObjectList<K>, KubectlError>,
    ) -> Result<Vec<K>, KubectlError> {
        let mut params = which.limit(PAGE_SIZE);
        let mut all = Vec::new();
        loop {
            let page = page(&params).await?;
            all.extend(page.items);
            params.continue_token = page.metadata.continue_.filter(|it| !it.is_empty());
            if params.continue_token.is_none() {
                return Ok(all);
            }
        }
    }

    pub(super) async fn request<T>(
        &self,
        what: &'static str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, KubectlError> {
        match tokio::time::timeout(DEADLINE, request).await {
            Ok(answer) => answer.map_err(|error| self.failed(what, error)),
            Err(_) => Err(KubectlError::Deadline {
                what,
                server: self.server.clone(),
                limit: DEADLINE,
            }),
        }
    }

    /// Classifies a failed request.
    pub(super) fn failed(&self, what: &'static str, error: Error) -> KubectlError {
        let server = self.server.clone();
        let Error::Api(status) = error else {
            return KubectlError::Unreachable {
                what,
                server,
                source: Box::new(error),
            };
        };
        let (code, message) = (status.code, status.message);
        match code {
            // The API server does not serve this resource type.
            404 if status.reason != "NotFound" => KubectlError::NoDefinition { what, server },
            401 => KubectlError::Unauthorized { what, server },
            403 => KubectlError::Forbidden { what, message },
            _ => KubectlError::Answer {
                what,
                code,
                message,
            },
        }
    }

    fn missing(&self, name: &str, error: KubectlError) -> KubectlError {
        if !error.is_missing() {
            return error;
        }
        KubectlError::NoEtcd {
            name: name.to_owned(),
            namespace: self.namespace.clone(),
        }
    }
}

/// Whether the API server rejected `spec.config` itself, and not one of its fields. The API server first prunes an
/// operation that the CRD lacks, and then finds the config empty.
fn is_config_pruned(error: &Error) -> bool {
    let Error::Api(status) = error else {
        return false;
    };
    let mut causes = status.details.iter().flat_map(|it| &it.causes);
    status.code == 422 && causes.any(|it| it.field == "spec.config")
}

/// The JSON pointer of a field that `before` has and `after` lacks.
pub(super) fn removed_path(before: &Value, after: &Value) -> Option<String> {
    let mut changes = json_patch::diff(before, after).0.into_iter();
    let removal = changes.find(|it| matches!(it, json_patch::PatchOperation::Remove(_)));
    removal.map(|it| it.path().to_string())
}

pub(super) fn parsed(object: EtcdObject) -> Result<Box<Etcd>, KubectlError> {
    let EtcdObject { name, etcd, .. } = object;
    etcd.map_err(|error| KubectlError::Unreadable {
        name,
        why: error.to_string(),
    })
}

pub(super) fn lookup<T>(found: Result<T, KubectlError>) -> Lookup<T> {
    match found {
        Ok(found) => Lookup::Found(found),
        Err(error) => Lookup::Unknown(error.to_string()),
    }
}
