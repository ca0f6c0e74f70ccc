//! The reasons for which `kubectl druid create` creates nothing. Each message starts with a stable code.

use druid_operator_core::images::ImageVectorError;
use druid_operator_core::render::SpecErrors;
use druid_store::flags::Provider;
use druid_upgrade::etcd::version::Minor;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("InvalidSpec: {0}")]
    InvalidSpec(SpecErrors),
    #[error(
        "InvalidSpec: spec.backup.store.container: invalid bucket name {0:?}; in --store, use 3 to 63 letters, digits, \
         `.`, `_` or `-`, with a letter or a digit at both ends"
    )]
    InvalidBucket(String),
    #[error(
        "InvalidSpec: spec.backup.restoreWindow: invalid duration {0:?}; set --restore-window to a value such as 24h or 0s"
    )]
    InvalidRestoreWindow(String),
    #[error(
        "StoreSecretMissing: Secret {name} does not exist in namespace {namespace}; create it with {} (see \
         docs/guides/stores.md), or name another Secret with --store-secret{}",
        secret_keys(*provider),
        workload_identity_hint(*provider)
    )]
    StoreSecretMissing {
        namespace: String,
        name: String,
        provider: Provider,
    },
    #[error(
        "EncryptionKeyMissing: namespace {namespace} has no Secret {name} with the key key.txt; create it: age-keygen \
         -o key.txt && kubectl create secret generic {name} -n {namespace} --from-file=key.txt"
    )]
    EncryptionKeyMissing { namespace: String, name: String },
    #[error(
        "VersionUnknown: cannot select the newest etcd version, because the operator's images are unknown ({0}); \
         specify the version with --etcd-version, or the operator's namespace with --operator-namespace"
    )]
    VersionUnknown(ImagesUnknown),
    #[error(
        "NoImage: the operator has no supported image of etcd {version}; set --etcd-version to one of {}, or add the \
         image to the operator's image vector (see docs/guides/images.md)",
        version_list(available)
    )]
    NoImage {
        version: Minor,
        available: Vec<Minor>,
    },
    #[error(
        "UnsupportedSidecar: the operator runs members with {image}, which has no restore window, restore tests or \
         encryption; install the operator with druid's images (see docs/guides/images.md)"
    )]
    UnsupportedSidecar { image: String },
    #[error(
        "AlreadyExists: Etcd {namespace}/{name} exists with other values of {}, and was not changed; choose another \
         name, or change it with: kubectl edit etcd {name} -n {namespace}",
        fields.join(", ")
    )]
    AlreadyExists {
        namespace: String,
        name: String,
        fields: Vec<String>,
    },
    #[error(
        "BeingDeleted: Etcd {namespace}/{name} is being deleted; wait until it is gone, or choose another name"
    )]
    BeingDeleted { namespace: String, name: String },
    #[error(
        "StoreInUse: Etcd {0} already backs up to this bucket and prefix; choose another prefix in --store, or see \
         docs/guides/clone.md to start from its data"
    )]
    StoreInUse(String),
}

/// Why the operator's images cannot be determined.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ImagesUnknown {
    #[error("{0}")]
    Request(String),
    #[error("Deployment {0} does not exist")]
    NoDeployment(String),
    #[error("the operator's image vector is not in a ConfigMap")]
    NotInConfigMap,
    #[error("the operator's image vector is not valid YAML: {0}")]
    InvalidYaml(String),
    #[error(transparent)]
    InvalidVector(#[from] ImageVectorError),
}

fn secret_keys(provider: Provider) -> &'static str {
    match provider {
        Provider::S3 => "the keys region, accessKeyID and secretAccessKey",
        Provider::Abs => "the keys storageAccount and storageKey",
        Provider::Gcs => "the key serviceaccount.json",
        Provider::Swift => "the keys authURL, domainName, tenantName, username and password",
        Provider::Oss => "the keys storageEndpoint, accessKeyID and accessKeySecret",
        Provider::Ocs => "the keys endpoint, region, accessKeyID and secretAccessKey",
        Provider::Ecs => "the keys endpoint, accessKeyID and secretAccessKey",
        Provider::Local => "the key hostPath",
    }
}

fn workload_identity_hint(provider: Provider) -> &'static str {
    match provider {
        Provider::S3 | Provider::Abs | Provider::Gcs => ", or pass --workload-identity",
        Provider::Swift | Provider::Oss | Provider::Ocs | Provider::Ecs | Provider::Local => "",
    }
}

pub(crate) fn version_list(versions: &[Minor]) -> String {
    let versions: Vec<_> = versions.iter().map(Minor::to_string).collect();
    versions.join(", ")
}
