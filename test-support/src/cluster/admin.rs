//! What tests ask of the API server most often, without kubectl: each kubectl takes more processor time than dozens
//! of requests.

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

/// An administrator.
pub struct Admin {
    client: Client,
    /// For requests to which 429 is an answer.
    without_retry: Client,
}

/// Waits for it on another thread: the caller may be in a runtime of its own.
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

    /// One object; it has to be there.
    pub fn get(&self, namespace: &str, kind: &str, name: &str) -> Value {
        self.read(&format!("{}/{name}", path(namespace, kind)))
    }

    /// All of a kind in a namespace.
    pub fn list(&self, namespace: &str, kind: &str) -> Vec<Value> {
        let mut list = self.read(&path(namespace, kind));
        let items = list["items"].take();
        serde_json::from_value(items).unwrap()
    }

    /// Makes or changes an object, whoever has set its fields before. One of a namespace has to name it.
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

    /// Asks for all of a kind in a namespace to go, whatever comes of it.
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

/// Where objects of a kind are; it may be written as for kubectl.
fn path(namespace: &str, kind: &str) -> String {
    let (group, plural) = match kind {
        "nodes" => return "/api/v1/nodes".to_owned(),
        "configmap" => ("api/v1", "configmaps"),
        "persistentvolumeclaims" | "pvc" => ("api/v1", "persistentvolumeclaims"),
        "pod" | "pods" => ("api/v1", "pods"),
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
