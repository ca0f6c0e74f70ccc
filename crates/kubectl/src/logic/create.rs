//! `kubectl druid create`: builds the manifest of a production Etcd.
//!
//! The CRD's defaults are etcd-druid's, and cannot change without changing existing Etcds. The manifest therefore
//! states every choice, and means the same to any later operator. The exception is the version of [`ExistingData`].

mod existing_data;
mod images;
mod refusal;
mod schema;
mod spread;
mod store_url;

use std::collections::BTreeMap;

use druid_api::{
    Backup, Encryption, Etcd, EtcdConfig, EtcdSpec, Int32, ManagedSecret, ManagedTls,
    SecretReference, Store, Upgrade,
};
use druid_backup_core::encryption::KEY_FILE;
use druid_operator_core::render::{Notice, Spec, SpecErrors};
use druid_sidecar_core::maintenance::VolumeReport;
use druid_sidecar_core::recovery::test_restore::Capacity;
use druid_upgrade::etcd::version::Minor;
use druid_util::lines::Lines;
use druid_util::quantity::Quantity;
use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, Secret};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as WireQuantity;
use serde_json::json;
use thiserror::Error;

pub use existing_data::ExistingData;
pub use images::{ImageSource, image_source, read_releases, select_version};
pub(crate) use refusal::version_list;
pub use refusal::{ImagesUnknown, Refusal};
pub use spread::{Spread, Topology, keep_min_domains};
pub use store_url::{StoreUrl, StoreUrlError};

/// The usual size of a member's WAL.
const WAL_BYTES: u64 = 400_000_000;

/// The user's choices for a new Etcd, except for the version, which may depend on the operator.
#[derive(Clone, Debug)]
pub struct CreateOptions {
    pub namespace: String,
    pub name: String,
    pub replicas: u16,
    pub spread: Spread,
    pub has_managed_tls: bool,
    pub quota: Quantity,
    /// `None` selects a size that fits the quota.
    pub storage_capacity: Option<Quantity>,
    pub storage_class: Option<String>,
    pub etcd_requests: Requests,
    pub backup_requests: Requests,
    pub store: StoreUrl,
    pub credentials: StoreCredentials,
    pub backup_env: Vec<EnvVar>,
    pub restore_window: String,
    pub verification_schedule: String,
    /// The Secret with the age identity. `None` disables encryption.
    pub encryption_secret: Option<String>,
    pub encryption_recipients: Vec<String>,
}

/// The resource requests of a container.
#[derive(Clone, Copy, Debug)]
pub struct Requests {
    pub cpu: Quantity,
    pub memory: Quantity,
}

/// How the sidecars authenticate to the backup store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreCredentials {
    /// The Secret `NAME-store`, or none for a Local store.
    DefaultSecret,
    Secret(String),
    WorkloadIdentity,
}

/// A choice that is valid, but unsafe for production.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CreateWarning {
    #[error(
        "a Local store is a directory on each node, and is lost with the node; use it only for tests on a single node"
    )]
    LocalStore,
    #[error(
        "a volume of {capacity} is too small to restore a database that fills the quota; set --storage-capacity to \
         {needed}, or lower --quota"
    )]
    SmallVolume {
        capacity: Quantity,
        needed: Quantity,
    },
    #[error(
        "cannot list the Nodes, so the spread constraint has no minDomains, and a drain can leave two members on one \
         node; if you have at least three nodes, add that field (see docs/reference/scheduling.md#placement)"
    )]
    NodesUnknown,
    #[error(
        "--spread zones requires nodes in {needed} zones, but the schedulable nodes are in {zones}, so members stay \
         Pending; add nodes in other zones, or use --spread nodes"
    )]
    TooFewZones { zones: usize, needed: u16 },
    #[error("{0}")]
    Spec(Notice),
}

/// A validated Etcd that does not exist yet.
#[derive(Clone, Debug)]
pub struct Manifest {
    pub etcd: Etcd,
    pub warnings: Vec<CreateWarning>,
}

/// Builds the Etcd, and validates it as the operator will. `version` is `None` to keep the version of existing data, and
/// `topology` is `None` if the nodes are unknown.
pub fn manifest(
    options: &CreateOptions,
    version: Option<Minor>,
    topology: Option<Topology>,
) -> Result<Manifest, Refusal> {
    let needed = volume_size(options.quota, options.replicas);
    let capacity = options.storage_capacity.unwrap_or(needed);
    let labels = BTreeMap::from([("app".to_owned(), format!("etcd-{}", options.name))]);

    let spec = EtcdSpec {
        replicas: Int32(options.replicas.into()),
        scheduling_constraints: Some(spread::scheduling_constraints(
            options.spread,
            topology,
            &labels,
        )),
        labels,
        upgrade: version.map(|version| Upgrade {
            version: Some(version.to_string()),
            ..Upgrade::default()
        }),
        tls: Some(ManagedTls {
            managed: Some(options.has_managed_tls),
            ..ManagedTls::default()
        }),
        storage_capacity: Some(wire_quantity(capacity)),
        storage_class: options.storage_class.clone(),
        etcd: EtcdConfig {
            quota: Some(wire_quantity(options.quota)),
            resources: Some(resources(options.etcd_requests)),
            ..EtcdConfig::default()
        },
        backup: backup(options),
        ..EtcdSpec::default()
    };
    let mut etcd = Etcd::new(&options.name, spec);
    etcd.metadata.namespace = Some(options.namespace.clone());

    let notices = validate(&etcd).map_err(Refusal::InvalidSpec)?.notices;
    schema::check(options)?;

    let mut warnings: Vec<_> = notices.into_iter().map(CreateWarning::Spec).collect();
    if capacity.value() < needed.value() {
        warnings.push(CreateWarning::SmallVolume { capacity, needed });
    }
    if options.store.is_local() {
        warnings.push(CreateWarning::LocalStore);
    }
    warnings.extend(spread::warning(options, topology));
    Ok(Manifest { etcd, warnings })
}

fn validate(etcd: &Etcd) -> Result<Spec, SpecErrors> {
    // The operator parses only stored objects, which have a UID.
    let mut stored = etcd.clone();
    stored.metadata.uid = Some("unassigned".to_owned());

    let spec = Spec::parse(&stored)?;
    match &spec.pods {
        Ok(_) => Ok(spec),
        Err(errors) => Err(errors.clone()),
    }
}

/// Returns the size that the condition `RestoreSpaceAvailable` would demand for a database that fills the quota.
fn volume_size(quota: Quantity, replicas: u16) -> Quantity {
    let without_volume = Capacity {
        database: quota.value().unsigned_abs(),
        wal: WAL_BYTES,
        replays_in_place: replicas == 1,
        ..Capacity::default()
    };
    let gib = VolumeReport::of(&without_volume).map_or(0, |report| report.needed_gib);
    Quantity::binary(i64::try_from(gib << 30).unwrap_or(i64::MAX))
}

fn backup(options: &CreateOptions) -> Backup {
    let store = Store {
        provider: Some(options.store.provider.to_string()),
        container: Some(options.store.container.clone()),
        prefix: options.store.prefix.clone(),
        secret_ref: options.store_secret().map(secret_reference),
        ..Store::default()
    };
    let encryption = options.encryption_secret.clone().map(|secret| Encryption {
        secret_ref: Some(secret_reference(secret)),
        recipients: non_empty(&options.encryption_recipients),
        ..Encryption::default()
    });

    Backup {
        store: Some(store),
        encryption: encryption.map(Box::new),
        resources: Some(resources(options.backup_requests)),
        restore_window: Some(options.restore_window.clone()),
        verification_schedule: Some(options.verification_schedule.clone()),
        env: non_empty(&options.backup_env),
        ..Backup::default()
    }
}

/// Sets no limits, because a throttled member misses heartbeats, and etcd's memory grows with its database.
fn resources(requests: Requests) -> ResourceRequirements {
    ResourceRequirements {
        requests: Some(BTreeMap::from([
            ("cpu".to_owned(), wire_quantity(requests.cpu)),
            ("memory".to_owned(), wire_quantity(requests.memory)),
        ])),
        ..ResourceRequirements::default()
    }
}

fn wire_quantity(quantity: Quantity) -> WireQuantity {
    WireQuantity(quantity.to_string())
}

fn secret_reference(name: String) -> SecretReference {
    SecretReference {
        name: Some(name),
        namespace: None,
    }
}

fn non_empty<T: Clone>(items: &[T]) -> Option<Vec<T>> {
    (!items.is_empty()).then(|| items.to_vec())
}

impl CreateOptions {
    /// Returns the name of the Secret that the backup store needs.
    pub fn store_secret(&self) -> Option<String> {
        match &self.credentials {
            StoreCredentials::Secret(name) => Some(name.clone()),
            StoreCredentials::DefaultSecret if !self.store.is_local() => {
                Some(format!("{}-store", self.name))
            }
            StoreCredentials::DefaultSecret | StoreCredentials::WorkloadIdentity => None,
        }
    }

    /// Checks the Secrets that the pods mount. `secrets` has `None` for a Secret that does not exist, and no entry for
    /// a Secret that the user may not read.
    pub fn check_secrets(&self, secrets: &BTreeMap<String, Option<Secret>>) -> Result<(), Refusal> {
        if let Some(name) = self.store_secret()
            && secrets.get(&name) == Some(&None)
        {
            return Err(Refusal::StoreSecretMissing {
                namespace: self.namespace.clone(),
                name,
                provider: self.store.provider,
            });
        }

        if let Some(name) = &self.encryption_secret
            && let Some(secret) = secrets.get(name)
            && !secret.as_ref().is_some_and(has_encryption_key)
        {
            return Err(Refusal::EncryptionKeyMissing {
                namespace: self.namespace.clone(),
                name: name.clone(),
            });
        }
        Ok(())
    }

    /// Describes a new Etcd, and how to use it.
    pub fn summary(&self, version: Option<Minor>) -> Lines {
        let Self {
            namespace, name, ..
        } = self;
        let mut lines = Lines::default();
        match version {
            Some(version) => lines.add(format_args!(
                "Created Etcd {namespace}/{name} with etcd {version}."
            )),
            None => lines.add(format_args!(
                "Created Etcd {namespace}/{name} with the etcd version of its data."
            )),
        }

        let address = format!("{name}-client.{namespace}.svc:2379");
        if self.has_managed_tls {
            let secret = ManagedSecret::Client.name(name);
            lines.add(format_args!(
                "Clients connect to https://{address} with the certificate in Secret {secret}."
            ));
        } else {
            lines.add(format_args!("Clients connect to http://{address}."));
        }

        if let Some(secret) = &self.encryption_secret {
            lines.add(format_args!(
                "Keep a copy of the key in Secret {secret} outside the cluster. A restore needs it."
            ));
        }
        lines.add(format_args!(
            "To check its health: kubectl druid doctor {name} -n {namespace}"
        ));
        lines
    }
}

fn has_encryption_key(secret: &Secret) -> bool {
    let data = secret.data.as_ref();
    data.is_some_and(|data| data.contains_key(KEY_FILE))
}

/// Returns the minor version in the spec of an existing Etcd.
pub fn specified_version(etcd: &Etcd) -> Option<Minor> {
    etcd.spec.upgrade.as_ref()?.version.as_ref()?.parse().ok()
}

/// Fails if one of the `others` in the namespace has the same store. The new Etcd would restore its backup, and both would
/// then write to one prefix.
pub fn require_unused_store(wanted: &Etcd, others: &[Etcd]) -> Result<(), Refusal> {
    let Some(store) = &wanted.spec.backup.store else {
        return Ok(());
    };

    for other in others {
        let backup = &other.spec.backup;
        let mut stores = backup.store.iter().chain(backup.secondary_store.as_deref());
        if stores.any(|used| is_same_location(used, store)) {
            let name = other.metadata.name.clone().unwrap_or_default();
            return Err(Refusal::StoreInUse(name));
        }
    }
    Ok(())
}

/// Another Secret may name another server, whose buckets have their own names.
fn is_same_location(one: &Store, other: &Store) -> bool {
    one.container == other.container
        && one.prefix.trim_matches('/') == other.prefix.trim_matches('/')
        && one.secret_ref == other.secret_ref
        && one.endpoint_override == other.endpoint_override
}

/// Succeeds if an existing Etcd is the one that the command would create.
pub fn require_same(existing: &Etcd, wanted: &Etcd) -> Result<(), Refusal> {
    let namespace = wanted.metadata.namespace.clone().unwrap_or_default();
    let name = wanted.metadata.name.clone().unwrap_or_default();
    if existing.metadata.deletion_timestamp.is_some() {
        return Err(Refusal::BeingDeleted { namespace, name });
    }

    let changes = json_patch::diff(&json!(existing.spec), &json!(wanted.spec));
    let mut fields: Vec<_> = changes
        .0
        .iter()
        .map(|change| format!("spec{}", change.path()).replace('/', "."))
        .collect();
    if fields.is_empty() {
        return Ok(());
    }

    fields.sort();
    Err(Refusal::AlreadyExists {
        namespace,
        name,
        fields,
    })
}
