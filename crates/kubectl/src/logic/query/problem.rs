//! The reasons for which a query has no complete result.

use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

/// Ends every error about a missing Etcd.
pub const DELETED_ETCD_HINT: &str = "A deleted Etcd leaves its backups, and by default its PVCs; create it again with the \
                                     same name and store to use them";

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QueryProblem {
    /// The Etcd does not exist in the namespace, or you may not read it there. In a query, `-n` selects objects.
    #[error("cannot get Etcd {name} in namespace {namespace}: {cause}")]
    EtcdNotFound {
        namespace: String,
        name: String,
        cause: String,
        /// The value of `-n`, if the Etcd was specified without a namespace.
        object_namespace: Option<String>,
    },
    /// Both the context's namespace and the namespace of `-n`, which selects objects, have an Etcd with the name.
    #[error("the namespaces {namespace} and {object_namespace} both have an Etcd {name}")]
    AmbiguousEtcd {
        namespace: String,
        name: String,
        object_namespace: String,
    },
    /// The operator has not created the StatefulSet, from which the query pod gets its settings.
    #[error("Etcd {etcd} has no StatefulSet")]
    NoStatefulSet { etcd: String },
    /// The members have no backup store.
    #[error("the members of Etcd {etcd} have no backup store")]
    NoBackupStore { etcd: String },
    /// You lack an RBAC permission that a query requires.
    #[error("a query runs in a temporary pod, but you may not {} in namespace {namespace}", missing.join(", "))]
    Forbidden {
        namespace: String,
        missing: Vec<String>,
    },
    /// A quota or an admission policy has rejected the query pod.
    #[error("the API server rejected the query pod: {0}")]
    PodRejected(String),
    /// The query pod cannot be scheduled or started.
    #[error("the query pod did not start: {0}")]
    PodNotStarted(String),
    /// The image of the query pod cannot be pulled.
    #[error("cannot pull the image {image}: {cause}")]
    ImageUnavailable { image: String, cause: String },
    /// The image is not druid's, or its druid lacks the command or a flag.
    #[error("the image {image} does not support this query: {cause}")]
    ImageUnsupported { image: String, cause: String },
    /// The Secret or the key in `--encryption-provider-secret` does not exist.
    #[error(
        "the Secret of --encryption-provider-secret does not exist in the Etcd's namespace, or lacks the key"
    )]
    ProviderSecretMissing,
    /// The query was killed, usually at its memory limit. Its output is incomplete.
    #[error("the query was killed ({cause}), so its output is incomplete")]
    OutOfMemory { cause: &'static str },
    /// The connection broke, or the query pod was evicted or deleted. The output is incomplete.
    #[error("the query did not finish, so its output is incomplete: {0}")]
    Interrupted(String),
}

impl Diagnostic for QueryProblem {
    fn code(&self) -> &'static str {
        match self {
            Self::EtcdNotFound { .. } => "EtcdNotFound",
            Self::AmbiguousEtcd { .. } => "AmbiguousEtcd",
            Self::NoStatefulSet { .. } => "NoStatefulSet",
            Self::NoBackupStore { .. } => "NoBackupStore",
            Self::Forbidden { .. } => "QueryForbidden",
            Self::PodRejected(_) => "QueryPodRejected",
            Self::PodNotStarted(_) => "QueryPodNotStarted",
            Self::ImageUnavailable { .. } => "QueryImageUnavailable",
            Self::ImageUnsupported { .. } => "QueryImageUnsupported",
            Self::ProviderSecretMissing => "ProviderSecretMissing",
            Self::OutOfMemory { .. } => "QueryOutOfMemory",
            Self::Interrupted(_) => "QueryInterrupted",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::EtcdNotFound { name, object_namespace: Some(namespace), .. } => format!(
                "in this command, -n selects the objects in the backup; if the Etcd is in namespace {namespace}, \
                 specify it as {namespace}/{name}"
            ),
            Self::EtcdNotFound { name, .. } => {
                format!("specify the Etcd as NAMESPACE/{name}; `kubectl druid list -A` lists all Etcds. {DELETED_ETCD_HINT}")
            }
            Self::AmbiguousEtcd { namespace, name, object_namespace } => format!(
                "specify the Etcd as {object_namespace}/{name} or {namespace}/{name}; in this command, -n selects the \
                 objects in the backup"
            ),
            Self::NoStatefulSet { etcd } => format!("run `kubectl druid doctor {etcd}`"),
            Self::NoBackupStore { .. } => {
                "set spec.backup.store, or run druid on a snapshot file (see docs/guides/query-backups.md)".to_owned()
            }
            Self::Forbidden { .. } => {
                "request these RBAC permissions (see docs/reference/rbac.md), or choose another user with --context".to_owned()
            }
            Self::PodRejected(_) => "change --memory, or the namespace's quota or policy".to_owned(),
            Self::PodNotStarted(_) => "fix the cause and retry, or choose a node with --node".to_owned(),
            Self::ImageUnavailable { .. } => {
                "check the registry and the Etcd's image pull secrets, or choose another image with --image".to_owned()
            }
            Self::ImageUnsupported { .. } => {
                "pass --image with a druid image that is as new as this plugin; the members keep their image".to_owned()
            }
            Self::ProviderSecretMissing => {
                "find the key with `kubectl describe secret`, and specify NAME/KEY".to_owned()
            }
            Self::OutOfMemory { .. } => "raise --memory, or select fewer keys".to_owned(),
            Self::Interrupted(_) => "discard the output, and retry the command".to_owned(),
        }
    }
}
