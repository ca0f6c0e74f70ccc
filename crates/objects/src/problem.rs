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
    #[error("druid has no schema for {0}")]
    UnknownKind(String),
    /// The object is printed without a field that druid does not know.
    #[error("field {number} of {message} is unknown, and was omitted")]
    UnknownField { message: &'static str, number: u64 },
    /// The value is corrupt, nested too deeply, or larger than 4 MiB.
    #[error("the value is not a valid Kubernetes object: {0}")]
    MalformedValue(String),
    /// Without `--show-secrets`, an export omits Secrets, and a patch omits undecodable values below `/secrets/`.
    #[error("the Secret was omitted")]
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
            Self::UnknownKind(_) => "UnknownKind",
            Self::UnknownField { .. } => "UnknownField",
            Self::MalformedValue(_) => "MalformedValue",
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
            Self::UnknownKind(_) | Self::UnknownField { .. } => {
                "use a newer druid, or read the stored bytes with `druid get`"
            }
            Self::MalformedValue(_) => {
                "select another revision, or read the stored bytes with `druid get`"
            }
            Self::SecretOmitted => "add --show-secrets",
        };
        remedy.to_owned()
    }
}
