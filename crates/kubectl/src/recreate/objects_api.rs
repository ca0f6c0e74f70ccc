//! Reads and writes objects of any kind. kube's `Api` cannot request strict field validation for a creation, without
//! which the API server drops a misspelled or outdated field.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Method, Request};
use kube::Client;
use kube_core::Status;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::Value;

use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::recreate::manifest::{GroupKind, ObjectId, items};
use crate::logic::recreate::problem::{Obstacle, RecreateProblem};
use crate::logic::recreate::writes::MANAGER;

const ACTION: &str = "recreate the objects";
/// Exceeds the API server's own default timeout, so that a webhook that hangs fails only its objects.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(65);
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

#[derive(Debug)]
pub(super) enum Failure {
    /// A later attempt may succeed.
    Blocked(Obstacle),
    Rejected(Box<Status>),
    Problem(RecreateProblem),
    Connection(KubectlError),
}

impl From<RecreateProblem> for Failure {
    fn from(problem: RecreateProblem) -> Self {
        Self::Problem(problem)
    }
}

/// One version in which the API server serves a kind.
#[derive(Clone, Debug)]
pub(super) struct ServedResource {
    pub(super) api_version: String,
    pub(super) plural: String,
    is_namespaced: bool,
}

pub(super) struct ObjectsApi<'a> {
    cluster: &'a Cluster,
    client: Client,
    /// Has no entry for a missing kind, because its CRD may still be created.
    discovered: RefCell<BTreeMap<GroupKind, Vec<ServedResource>>>,
}

impl<'a> ObjectsApi<'a> {
    pub(super) async fn new(cluster: &'a Cluster) -> Result<Self, KubectlError> {
        Ok(Self {
            cluster,
            client: cluster.direct().await?,
            discovered: RefCell::default(),
        })
    }

    /// Returns the served versions of a kind.
    pub(super) async fn resources(&self, kind: &GroupKind) -> Result<Vec<ServedResource>, Failure> {
        if let Some(resources) = self.discovered.borrow().get(kind) {
            return Ok(resources.clone());
        }

        let resources = self.discover(kind).await?;
        if !resources.is_empty() {
            self.discovered
                .borrow_mut()
                .insert(kind.clone(), resources.clone());
        }
        Ok(resources)
    }

    /// Like [`Self::resources`], but without the cache.
    pub(super) async fn discover(&self, kind: &GroupKind) -> Result<Vec<ServedResource>, Failure> {
        let mut resources = Vec::new();
        for api_version in self.api_versions(&kind.group).await? {
            let list = self
                .get_path(&version_path(&api_version))
                .await?
                .unwrap_or_default();
            for resource in items(&list["resources"]) {
                let plural = resource["name"].as_str().unwrap_or_default();
                let is_subresource = plural.contains('/');
                if resource["kind"] == kind.kind && !is_subresource {
                    resources.push(ServedResource {
                        api_version: api_version.clone(),
                        plural: plural.to_owned(),
                        is_namespaced: resource["namespaced"] == true,
                    });
                }
            }
        }
        Ok(resources)
    }

    async fn api_versions(&self, group: &str) -> Result<Vec<String>, Failure> {
        if group.is_empty() {
            return Ok(vec!["v1".to_owned()]);
        }

        let group = self
            .get_path(&format!("/apis/{}", escaped(group)))
            .await?
            .unwrap_or_default();
        let names = items(&group["versions"])
            .iter()
            .filter_map(|version| version["groupVersion"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    /// Gets an object in the preferred version if that is served, and otherwise in any version.
    pub(super) async fn find(
        &self,
        id: &ObjectId,
        preferred: Option<&str>,
    ) -> Result<Option<Value>, Failure> {
        let resources = self.resources(&id.group_kind).await?;
        let preferred = resources
            .iter()
            .find(|resource| Some(resource.api_version.as_str()) == preferred);
        match preferred.or(resources.first()) {
            Some(resource) => self.get(resource, id).await,
            None => Ok(None),
        }
    }

    pub(super) async fn get(
        &self,
        resource: &ServedResource,
        id: &ObjectId,
    ) -> Result<Option<Value>, Failure> {
        self.get_path(&self.object_path(resource, id)).await
    }

    pub(super) async fn create(
        &self,
        resource: &ServedResource,
        id: &ObjectId,
        object: &Value,
    ) -> Result<Value, Failure> {
        self.write(Method::POST, &self.collection_path(resource, id), object)
            .await
    }

    pub(super) async fn replace(
        &self,
        resource: &ServedResource,
        id: &ObjectId,
        object: &Value,
    ) -> Result<Value, Failure> {
        self.write(Method::PUT, &self.object_path(resource, id), object)
            .await
    }

    pub(super) async fn patch(
        &self,
        resource: &ServedResource,
        id: &ObjectId,
        patch: &Value,
    ) -> Result<Value, Failure> {
        self.write(Method::PATCH, &self.object_path(resource, id), patch)
            .await
    }

    fn collection_path(&self, resource: &ServedResource, id: &ObjectId) -> String {
        let version = version_path(&resource.api_version);
        if !resource.is_namespaced {
            return format!("{version}/{}", resource.plural);
        }

        let namespace = id.namespace.as_ref().unwrap_or(&self.cluster.namespace);
        format!(
            "{version}/namespaces/{}/{}",
            escaped(namespace),
            resource.plural
        )
    }

    fn object_path(&self, resource: &ServedResource, id: &ObjectId) -> String {
        format!(
            "{}/{}",
            self.collection_path(resource, id),
            escaped(&id.name)
        )
    }

    async fn get_path(&self, path: &str) -> Result<Option<Value>, Failure> {
        match self.send(Request::get(path).body(Vec::new())).await {
            Err(Failure::Rejected(status)) if status.code == 404 => Ok(None),
            response => response.map(Some),
        }
    }

    async fn write(&self, method: Method, path: &str, body: &Value) -> Result<Value, Failure> {
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder()
            .method(method)
            .uri(format!(
                "{path}?fieldManager={MANAGER}&fieldValidation=Strict"
            ))
            .header(CONTENT_TYPE, content_type)
            .body(body.to_string().into_bytes());
        self.send(request).await
    }

    async fn send(&self, request: http::Result<Request<Vec<u8>>>) -> Result<Value, Failure> {
        let response = async {
            self.client
                .request(request.map_err(kube::Error::HttpError)?)
                .await
        };

        match tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(response)).await {
            Ok(Ok(object)) => Ok(object),
            Ok(Err(kube::Error::Api(status))) if status.code != 401 => {
                Err(Obstacle::from_status(&status)
                    .map_or(Failure::Rejected(status), Failure::Blocked))
            }
            Ok(Err(error)) => Err(Failure::Connection(self.cluster.failed(ACTION, error))),
            Err(_) => Err(Failure::Connection(KubectlError::Deadline {
                what: ACTION,
                server: self.cluster.server.clone(),
                limit: REQUEST_TIMEOUT,
            })),
        }
    }
}

fn version_path(api_version: &str) -> String {
    let root = if api_version.contains('/') {
        "apis"
    } else {
        "api"
    };
    format!("/{root}/{api_version}")
}

fn escaped(segment: &str) -> PercentEncode<'_> {
    utf8_percent_encode(segment, ESCAPED_IN_PATH)
}
