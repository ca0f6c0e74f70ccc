//! An in-process client for frequent API requests. One kubectl call costs more CPU time than dozens of requests.

use std::sync::{LazyLock, mpsc};

use http::Request;
use http::header::CONTENT_TYPE;
use http::request::Builder;
use kube::api::{ApiResource, DynamicObject};
use kube::core::TypeMeta;
use kube::{Client, Resource as _};
use serde_json::{Value, json};
use testbed::cluster::Layout;
use tokio::runtime::Runtime;

/// A client with administrator permissions.
pub struct Admin {
    client: Client,
    /// For requests where status 429 is a result and must not be retried.
    without_retry: Client,
}

/// Runs a future on another thread, because the caller may already be inside a runtime.
fn complete<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    let (sender, receiver) = mpsc::channel();
    RUNTIME.spawn(async move { sender.send(future.await).is_ok() });
    receiver.recv().unwrap()
}

impl Admin {
    pub fn new(layout: Layout) -> Self {
        complete(async move {
            let mut config = layout.client_config().await.unwrap();
            let client = Client::try_from(config.clone()).unwrap();
            config.default_retry = false;
            let without_retry = Client::try_from(config).unwrap();
            Self {
                client,
                without_retry,
            }
        })
    }

    /// Returns an object. Panics if it does not exist.
    pub fn get(&self, namespace: &str, kind: &str, name: &str) -> Value {
        self.read(&format!("{}/{name}", path(namespace, kind)))
    }

    /// Lists the objects of a kind in a namespace.
    pub fn list(&self, namespace: &str, kind: &str) -> Vec<Value> {
        let mut list = self.read(&path(namespace, kind));
        let items = list["items"].take();
        serde_json::from_value(items).unwrap()
    }

    /// Applies an object server-side, forcing conflicts. A namespaced object must specify its namespace.
    pub fn apply(&self, object: &Value) {
        let types: TypeMeta = serde_json::from_value(object.clone()).unwrap();
        let kind = ApiResource::from_gvk(&types.try_into().unwrap());
        let namespace = object["metadata"]["namespace"].as_str();
        let all = DynamicObject::url_path(&kind, namespace);
        let name = object["metadata"]["name"].as_str().unwrap();
        let path = format!("{all}/{name}?fieldManager=tests&force=true&fieldValidation=Strict");
        self.patch(&path, "application/apply-patch+yaml", object);
    }

    /// Changes an object by a merge patch.
    pub fn merge(&self, namespace: &str, kind: &str, name: &str, patch: &Value) {
        let path = format!("{}/{name}", path(namespace, kind));
        self.patch(&path, "application/merge-patch+json", patch);
    }

    /// Deletes all objects of a kind in a namespace, ignoring errors.
    pub fn delete_all(&self, namespace: &str, kind: &str) {
        let _ = self.ask(Request::delete(path(namespace, kind)), Vec::new());
    }

    /// Evicts a pod as a drain does. Returns false if its disruption budget forbids that.
    pub fn evict(&self, namespace: &str, pod: &str, dry_run: bool) -> bool {
        let query = if dry_run { "?dryRun=All" } else { "" };
        let path = format!("{}/{pod}/eviction{query}", path(namespace, "pods"));
        let eviction =
            json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod } });
        let request = Request::post(&path).header(CONTENT_TYPE, "application/json");
        let request = request.body(eviction.to_string().into_bytes()).unwrap();
        let client = self.without_retry.clone();
        match complete(async move { client.request_text(request).await }) {
            Ok(_) => true,
            Err(kube::Error::Api(status)) if status.code == 429 => false,
            Err(error) => panic!("{path}: {error}"),
        }
    }

    fn patch(&self, path: &str, content_type: &str, patch: &Value) {
        let request = Request::patch(path).header(CONTENT_TYPE, content_type);
        self.ask(request, patch.to_string().into_bytes())
            .unwrap_or_else(|error| panic!("{path}: {error}"));
    }

    fn read(&self, path: &str) -> Value {
        self.ask(Request::get(path), Vec::new())
            .unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    fn ask(&self, request: Builder, body: Vec<u8>) -> kube::Result<Value> {
        let request = request.body(body).map_err(kube::Error::HttpError)?;
        let client = self.client.clone();
        complete(async move { client.request(request).await })
    }
}

/// Returns the API path of a kind, given in kubectl's notation.
fn path(namespace: &str, kind: &str) -> String {
    let (group, plural) = match kind {
        "nodes" => return "/api/v1/nodes".to_owned(),
        "configmap" => ("api/v1", "configmaps"),
        "persistentvolumeclaims" | "pvc" => ("api/v1", "persistentvolumeclaims"),
        "pod" | "pods" => ("api/v1", "pods"),
        "resourcequotas" => ("api/v1", "resourcequotas"),
        "secrets" => ("api/v1", "secrets"),
        "service" | "services" => ("api/v1", "services"),
        "deployment" => ("apis/apps/v1", "deployments"),
        "statefulset" | "statefulsets" => ("apis/apps/v1", "statefulsets"),
        "jobs.batch" => ("apis/batch/v1", "jobs"),
        "leases" => ("apis/coordination.k8s.io/v1", "leases"),
        "events.events.k8s.io" => ("apis/events.k8s.io/v1", "events"),
        "poddisruptionbudgets" => ("apis/policy/v1", "poddisruptionbudgets"),
        other => match other.split_once('.') {
            Some((plural, "druid.gardener.cloud")) => {
                ("apis/druid.gardener.cloud/v1alpha1", plural)
            }
            _ => panic!("say here where {other} are"),
        },
    };
    format!("/{group}/namespaces/{namespace}/{plural}")
}
