//! Types shared by several custom resources.

use k8s_openapi::api::core::v1::SecretReference as CoreSecretReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::schema::{CONTAINER, rule};
use super::time::Time;

/// Returns the value of an object's annotation.
pub fn annotation<'a>(object: &'a ObjectMeta, name: &str) -> Option<&'a String> {
    object.annotations.as_ref()?.get(name)
}

/// Reference to a Secret in the namespace of the referring object.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct SecretReference {
    /// Name of the Secret.
    pub name: Option<String>,
    /// Ignored. The Secret must be in the namespace of the referring object.
    pub namespace: Option<String>,
}

impl From<&SecretReference> for CoreSecretReference {
    fn from(reference: &SecretReference) -> Self {
        Self {
            name: reference.name.clone(),
            namespace: reference.namespace.clone(),
        }
    }
}

/// Location and credentials of a backup store.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Store {
    /// Name of the bucket or container.
    #[schemars(length(max = 63), extend("pattern" = CONTAINER))]
    pub container: Option<String>,
    /// URL of the object store. Default: the provider's endpoint.
    #[schemars(extend("x-kubernetes-validations" =
        [rule("endpoint override must be a valid URL.", "isURL(self)")]))]
    pub endpoint_override: Option<String>,
    /// Path prefix of the snapshots in the bucket.
    pub prefix: String,
    /// Storage provider: S3, ABS, GCS, Swift, OSS, ECS, OCS, Local, or an alias of one of these.
    pub provider: Option<String>,
    /// Secret with the credentials of the store.
    pub secret_ref: Option<SecretReference>,
    /// ID, ARN or alias of the AWS KMS key with which S3 encrypts new objects (SSE-KMS). Only for the provider S3.
    /// Default: the bucket's default encryption.
    #[serde(rename = "sseKMSKeyID")]
    pub sse_kms_key_id: Option<String>,
}

/// One aspect of the current state of a resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Type of the condition.
    #[serde(rename = "type")]
    pub kind: String,
    /// Status of the condition: `True`, `False` or `Unknown`.
    pub status: String,
    /// Last time the status of the condition changed.
    pub last_transition_time: Time,
    /// Last time the condition was updated.
    pub last_update_time: Time,
    /// Machine-readable reason for the status.
    pub reason: String,
    /// Human-readable details about the status.
    pub message: String,
}

/// An error of the last operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastError {
    /// Stable, machine-readable error code.
    pub code: String,
    /// Human-readable description of the error.
    pub description: String,
    /// Time at which the error was observed.
    pub observed_at: Time,
}

/// The operator's current or most recent operation on an Etcd.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastOperation {
    /// Type of the operation: `Create`, `Reconcile` or `Delete`.
    #[serde(rename = "type")]
    pub kind: String,
    /// State of the operation: `Processing`, `Succeeded`, `Error` or `Requeue`.
    pub state: String,
    /// Human-readable description of the operation.
    pub description: String,
    /// Identifier of the operation: the UID and generation of the Etcd. It ends with a space and `UpdateBlocked` while
    /// other work blocks a rolling update.
    #[serde(rename = "runID")]
    pub run_id: String,
    /// Last time the operation was updated.
    pub last_update_time: Time,
}
