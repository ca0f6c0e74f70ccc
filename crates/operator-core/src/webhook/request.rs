//! Parses the fields of an `AdmissionReview` (`admission.k8s.io/v1`) that the admission rules need.

use std::collections::BTreeMap;
use std::fmt;

use druid_api::names;
use serde::Deserialize;
use serde_json::Value;
use strum::IntoStaticStr;
use thiserror::Error;

use super::restart::is_restart;
use crate::render::COPY_JOB;

/// A request to change an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request UID, which the response must repeat.
    pub uid: String,
    pub operation: Operation,
    /// `None` for a resource type that is not protected.
    pub component: Option<Component>,
    pub namespace: String,
    pub name: String,
    pub user: String,
    /// The old and the new object, as far as the operation has them.
    pub objects: Vec<Object>,
    /// Whether the request only restarts the pods of a StatefulSet, as `kubectl rollout restart` does.
    pub is_restart: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

/// A protected resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub enum Component {
    ServiceAccount,
    Service,
    ConfigMap,
    Role,
    RoleBinding,
    StatefulSet,
    /// The `scale` subresource of a StatefulSet.
    #[strum(serialize = "StatefulSet")]
    Scale,
    PodDisruptionBudget,
    Lease,
    PersistentVolumeClaim,
    /// The snapshot compaction Job.
    Job,
}

impl Component {
    /// The API group, resource and subresource of every protected component.
    pub const ALL: [(&'static str, &'static str, &'static str, Self); 11] = [
        ("", "serviceaccounts", "", Self::ServiceAccount),
        ("", "services", "", Self::Service),
        ("", "configmaps", "", Self::ConfigMap),
        ("rbac.authorization.k8s.io", "roles", "", Self::Role),
        (
            "rbac.authorization.k8s.io",
            "rolebindings",
            "",
            Self::RoleBinding,
        ),
        ("apps", "statefulsets", "", Self::StatefulSet),
        ("apps", "statefulsets", "scale", Self::Scale),
        (
            "policy",
            "poddisruptionbudgets",
            "",
            Self::PodDisruptionBudget,
        ),
        ("coordination.k8s.io", "leases", "", Self::Lease),
        (
            "",
            "persistentvolumeclaims",
            "",
            Self::PersistentVolumeClaim,
        ),
        ("batch", "jobs", "", Self::Job),
    ];

    /// Returns whether [`names::DISABLE_RUNTIME_COMPONENTS`] disables this component.
    pub const fn is_runtime(self) -> bool {
        match self {
            Self::ServiceAccount
            | Self::Service
            | Self::Role
            | Self::RoleBinding
            | Self::PodDisruptionBudget
            | Self::Lease
            | Self::Job => true,
            Self::ConfigMap | Self::StatefulSet | Self::Scale | Self::PersistentVolumeClaim => {
                false
            }
        }
    }

    fn word(self) -> &'static str {
        self.into()
    }
}

/// Identifies an object in messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub component: Component,
    pub namespace: String,
    pub name: String,
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.component.word();
        write!(f, "{kind} {}/{}", self.namespace, self.name)
    }
}

/// The relevant metadata of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object {
    /// Whether the label `managed-by` names the operator.
    pub managed: bool,
    /// The Etcd that the label `part-of` names.
    pub part_of: Option<String>,
    /// Whether the object is labeled as a copy Job. Its `part-of` then names a task, not an Etcd.
    pub copies: bool,
    pub deleting: bool,
}

impl Object {
    pub fn of(labels: &BTreeMap<String, String>, deleting: bool) -> Self {
        Self {
            managed: labels.get(names::MANAGED_BY).map(String::as_str) == Some(names::MANAGER),
            part_of: labels.get(names::PART_OF).cloned(),
            copies: labels.get(names::COMPONENT).map(String::as_str) == Some(COPY_JOB),
            deleting,
        }
    }
}

/// The reason why a body is not a valid admission request.
#[derive(Debug, Error)]
pub enum ReviewError {
    #[error("invalid AdmissionReview (expected admission.k8s.io/v1): {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error(
        "the AdmissionReview ({version}) has no request or an unsupported version; send a request of {VERSION}"
    )]
    NoRequest {
        /// The `apiVersion` of the review.
        version: String,
    },
}

pub(super) const VERSION: &str = "admission.k8s.io/v1";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review {
    api_version: String,
    request: Option<Raw>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Raw {
    uid: String,
    operation: Operation,
    resource: Resource,
    #[serde(default)]
    sub_resource: String,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    user_info: User,
    object: Option<RawObject>,
    old_object: Option<RawObject>,
}

#[derive(Deserialize)]
struct Resource {
    group: String,
    resource: String,
}

#[derive(Default, Deserialize)]
struct User {
    #[serde(default)]
    username: String,
}

#[derive(Deserialize)]
struct RawObject {
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(default)]
    name: String,
    #[serde(default)]
    labels: Option<BTreeMap<String, String>>,
    #[serde(default)]
    deletion_timestamp: Option<Value>,
}

/// Parses the review again, because no other rule needs the complete objects.
fn only_restarts(body: &[u8]) -> Result<bool, serde_json::Error> {
    let mut review: Value = serde_json::from_slice(body)?;
    let mut take = |pointer| review.pointer_mut(pointer).map_or_default(Value::take);
    Ok(is_restart(
        take("/request/oldObject"),
        take("/request/object"),
    ))
}

impl Request {
    /// Parses an `AdmissionReview`.
    ///
    /// # Errors
    /// Fails if the body is malformed, has another version, or contains no request.
    pub fn read(body: &[u8]) -> Result<Self, ReviewError> {
        let review: Review = serde_json::from_slice(body)?;
        let version = review.api_version;
        let Some(raw) = review.request.filter(|_| version == VERSION) else {
            return Err(ReviewError::NoRequest { version });
        };
        let of = &raw.resource;
        let mut all = Component::ALL.into_iter();
        let component = all.find(|(group, resource, sub, _)| {
            (*group, *resource, *sub) == (&of.group, &of.resource, &raw.sub_resource)
        });
        let objects: Vec<_> = [raw.old_object, raw.object].into_iter().flatten().collect();
        // Deleting a collection sends one review per object, without a name in the request.
        let named = objects.iter().map(|it| &it.metadata.name);
        let mut names = std::iter::once(&raw.name).chain(named);
        let name = names.find(|it| !it.is_empty()).cloned();
        let objects = objects.iter().map(|it| {
            let none = BTreeMap::new();
            let labels = it.metadata.labels.as_ref().unwrap_or(&none);
            Object::of(labels, it.metadata.deletion_timestamp.is_some())
        });
        let component = component.map(|(.., component)| component);
        let updates_stateful_set =
            raw.operation == Operation::Update && component == Some(Component::StatefulSet);

        Ok(Self {
            objects: objects.collect(),
            is_restart: updates_stateful_set && only_restarts(body)?,
            uid: raw.uid,
            operation: raw.operation,
            component,
            namespace: raw.namespace,
            name: name.unwrap_or_default(),
            user: raw.user_info.username,
        })
    }

    /// Identifies the object of the request.
    pub fn item(&self, component: Component) -> Item {
        Item {
            component,
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}
