//! The reasons why an object is missing from a result, or is incomplete. No message quotes a value.

use druid_etcd_format::mvcc::WireError;
use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ObjectProblem {
    /// The value is encrypted at rest, and `--encryption-provider-config` is missing or lacks the key.
    #[error("the value is encrypted with the key {key}, {}", if *is_known { "but the given secret does not decrypt it" } else { "which was not given" })]
    Encrypted { key: String, is_known: bool },
    /// The value is encrypted with KMS, or encoded as CBOR.
    #[error("the value uses {0}, which druid cannot read")]
    UnsupportedEncoding(&'static str),
    /// The value is protobuf of a later Kubernetes version, or of an aggregated API server.
    #[error("druid has no schema for {kind:.63} of {api_version:.253}")]
    UnknownKind { api_version: String, kind: String },
    /// The object is printed without a field that druid does not know.
    #[error("field {number} of {message} is unknown, and was omitted")]
    UnknownField { message: &'static str, number: u64 },
    /// The value is corrupt, nested too deeply, or larger than 4 MiB.
    #[error("the value is not a valid Kubernetes object: {0}")]
    MalformedValue(String),
    /// The object has so many fields, or such deeply nested ones, that it exceeds the memory limit of an object.
    #[error("the object needs too much memory to be printed")]
    ObjectTooLarge,
    /// Without `--show-secrets`, an export omits Secrets and objects that were encrypted at rest, and a patch omits undecodable Secrets.
    #[error("the object was omitted, because it is a Secret or was encrypted at rest")]
    SecretOmitted,
}

impl ObjectProblem {
    pub(crate) fn malformed(why: impl std::fmt::Display) -> Self {
        Self::MalformedValue(why.to_string())
    }
}

impl From<WireError> for ObjectProblem {
    fn from(error: WireError) -> Self {
        Self::malformed(error)
    }
}

impl Diagnostic for ObjectProblem {
    fn code(&self) -> &'static str {
        match self {
            Self::Encrypted { .. } => "Encrypted",
            Self::UnsupportedEncoding(_) => "UnsupportedEncoding",
            Self::UnknownKind { .. } => "UnknownKind",
            Self::UnknownField { .. } => "UnknownField",
            Self::MalformedValue(_) => "MalformedValue",
            Self::ObjectTooLarge => "ObjectTooLarge",
            Self::SecretOmitted => "SecretOmitted",
        }
    }

    fn remedy(&self) -> String {
        let remedy = match self {
            Self::Encrypted { .. } => {
                "pass the --encryption-provider-config that the API server used at that time"
            }
            Self::UnsupportedEncoding(_) => {
                "restore the backup to a separate etcd, and start an API server on it"
            }
            Self::UnknownKind { api_version, .. } if !is_kubernetes_api(api_version) => {
                "restore the backup to a separate etcd, and start the API server that serves this kind on it"
            }
            Self::UnknownKind { .. } | Self::UnknownField { .. } => {
                "use a newer druid, or read the stored bytes with `druid get`"
            }
            Self::MalformedValue(_) => {
                "select another revision, or read the stored bytes with `druid get`"
            }
            Self::ObjectTooLarge => {
                "add --allow-large-objects, on a machine with 1 GiB of free memory"
            }
            Self::SecretOmitted => "add --show-secrets",
        };
        remedy.to_owned()
    }
}

/// Only the schemas of Kubernetes itself are added to later versions of druid.
fn is_kubernetes_api(api_version: &str) -> bool {
    !api_version.contains('.') || api_version.contains(".k8s.io/")
}
