//! The flags of `kubectl druid create`.

use druid_api::MAX_MEMBERS;
use druid_common::clock;
use druid_common::schedule::CronSchedule;
use druid_operator_core::verification::NEVER;
use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_util::duration::GoDuration;
use druid_util::quantity::{self, Quantity, QuantityError, SizeError};
use k8s_openapi::api::core::v1::EnvVar;
use thiserror::Error;

use super::{Format, Operator};
use crate::logic::Name;
use crate::logic::create::{
    CreateOptions, Requests, Spread, StoreCredentials, StoreUrl, version_list,
};

/// A smaller size has almost certainly lost its unit.
const MIN_SIZE: i64 = 1 << 20;
/// Keeps the volume size that follows from a quota within 64 bits.
const MAX_SIZE: i64 = 1 << 50;

/// Create a production Etcd with backups.
///
/// By default, the Etcd has three members spread over nodes and zones, the newest etcd version that the operator has an
/// image for, managed TLS, volumes that fit the quota, resource requests, a restore window of 24 hours and daily restore
/// tests. The command never changes an existing Etcd.
///
/// If a deleted Etcd of the same name has left its PVCs, the members start with that data, and keep its minor version.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the Etcd was created or already exists with this spec and, with --wait, is ready and
backed up; 1 otherwise.

Examples:
  kubectl druid create main --store s3://my-bucket/main --store-secret backup-s3 --wait
  kubectl druid create main --store gcs://my-bucket/main --encryption-secret main-backup-key
  kubectl druid create main --store s3://my-bucket/main --dry-run -o yaml > etcd.yaml
  kubectl druid create test --store local://backups/test --replicas 1 --quota 1Gi")]
pub(crate) struct CreateArgs {
    /// The Etcd to create, as NAME or NAMESPACE/NAME.
    pub(crate) name: Name,
    /// Print the manifest, and create nothing. The Secrets and the namespace do not have to exist.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Wait until all members are ready and the first backup is stored.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,
    /// How long to wait. The Etcd is kept after this timeout.
    #[arg(
        long,
        default_value = "10m",
        requires = "wait",
        value_name = "DURATION"
    )]
    pub(crate) timeout: GoDuration,
    #[command(flatten)]
    pub(crate) operator: Operator,
    /// Output format. json and yaml print the manifest.
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Format,
    #[command(flatten)]
    backups: BackupArgs,
    #[command(flatten)]
    pub(crate) members: MemberArgs,
}

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Backups")]
struct BackupArgs {
    /// The backup store, as `PROVIDER://BUCKET/PREFIX`. The bucket must exist.
    ///
    /// The providers are s3, abs, gcs, swift, oss, ecs and ocs. For tests on a single node, `local://DIRECTORY/PREFIX`
    /// selects a directory in /etc/gardener/local-backupbuckets on the node.
    #[arg(long, value_name = "URL")]
    store: StoreUrl,
    /// The Secret with the credentials of the store. Default: NAME-store, or none for a Local store.
    #[arg(long, value_name = "SECRET", value_parser = secret_name)]
    store_secret: Option<String>,
    /// Authenticate to S3, ABS or GCS with the identity of the pods instead of a Secret.
    #[arg(long, conflicts_with = "store_secret")]
    workload_identity: bool,
    /// An environment variable of the sidecar, such as the region for --workload-identity. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    backup_env: Vec<EnvVar>,
    /// Encrypt the snapshots with the age identity in the key `key.txt` of this Secret.
    #[arg(long, value_name = "SECRET", value_parser = secret_name)]
    encryption_secret: Option<String>,
    /// An age public key that can also decrypt the snapshots, such as an offline recovery key. Can be repeated.
    #[arg(long, value_name = "KEY", requires = "encryption_secret")]
    encryption_recipient: Vec<String>,
    /// How far back a point-in-time restore must be possible.
    #[arg(long, default_value = "24h", value_name = "DURATION")]
    restore_window: String,
    /// The schedule of restore tests: a cron expression in UTC, an interval such as `@every 12h`, or `never`.
    #[arg(long, default_value = "0 3 * * *", value_name = "SCHEDULE", value_parser = schedule)]
    verification_schedule: String,
    /// The CPU request of the sidecar.
    #[arg(long, default_value = "50m", value_name = "QUANTITY", value_parser = cpu)]
    backup_cpu: Quantity,
    /// The memory request of the sidecar.
    #[arg(long, default_value = "256Mi", value_name = "SIZE", value_parser = size)]
    backup_memory: Quantity,
}

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Members")]
pub(crate) struct MemberArgs {
    /// The number of members. Three tolerate one failure, and five tolerate two.
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_MEMBERS)))]
    replicas: u16,
    /// The minor version of etcd, such as 3.6. Default: that of existing PVCs, or the newest that the operator has an image for.
    #[arg(long, value_name = "VERSION", value_parser = minor_version)]
    pub(crate) etcd_version: Option<Minor>,
    /// How to distribute the members.
    #[arg(long, value_enum, default_value_t = Spread::Nodes)]
    spread: Spread,
    /// Disable TLS. Anyone who can reach the pods can then read and change the data.
    #[arg(long)]
    no_tls: bool,
    /// The maximum size of the database.
    #[arg(long, default_value = "8Gi", value_name = "SIZE", value_parser = size)]
    quota: Quantity,
    /// The size of each volume. Default: enough to restore a database that fills the quota.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    storage_capacity: Option<Quantity>,
    /// The storage class of the volumes, which should provide SSDs. Default: the cluster's default class.
    #[arg(long, value_name = "CLASS")]
    storage_class: Option<String>,
    /// The CPU request of etcd.
    // Three members with their sidecars must fit on a single node with two cores.
    #[arg(long, default_value = "200m", value_name = "QUANTITY", value_parser = cpu)]
    cpu: Quantity,
    /// The memory request of etcd.
    #[arg(long, default_value = "1Gi", value_name = "SIZE", value_parser = size)]
    memory: Quantity,
}

impl CreateArgs {
    pub(crate) fn options(&self, namespace: &str) -> CreateOptions {
        let Self {
            members, backups, ..
        } = self;
        let credentials = match &backups.store_secret {
            Some(name) => StoreCredentials::Secret(name.clone()),
            None if backups.workload_identity => StoreCredentials::WorkloadIdentity,
            None => StoreCredentials::DefaultSecret,
        };

        CreateOptions {
            namespace: namespace.to_owned(),
            name: self.name.name.clone(),
            replicas: members.replicas,
            spread: members.spread,
            has_managed_tls: !members.no_tls,
            quota: members.quota,
            storage_capacity: members.storage_capacity,
            storage_class: members.storage_class.clone(),
            etcd_requests: Requests {
                cpu: members.cpu,
                memory: members.memory,
            },
            backup_requests: Requests {
                cpu: backups.backup_cpu,
                memory: backups.backup_memory,
            },
            store: backups.store.clone(),
            credentials,
            backup_env: backups.backup_env.clone(),
            restore_window: backups.restore_window.clone(),
            verification_schedule: backups.verification_schedule.clone(),
            encryption_secret: backups.encryption_secret.clone(),
            encryption_recipients: backups.encryption_recipient.clone(),
        }
    }
}

#[derive(Debug, Error)]
enum FlagError {
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error("the size must be between 1Mi and 1Pi; use a value with a unit, such as 8Gi")]
    SizeOutOfRange,
    #[error(transparent)]
    Quantity(#[from] QuantityError),
    #[error("the request must be positive; use a value such as 500m or 2")]
    NotPositive,
    #[error("use a supported minor version: {}", version_list(MINORS))]
    Version,
    #[error("expected the name of a Secret in the namespace of the Etcd")]
    SecretName,
    #[error("expected NAME=VALUE")]
    Variable,
    #[error("{0}; use five cron fields, an interval such as `@every 12h`, or `never`")]
    Schedule(String),
}

fn size(text: &str) -> Result<Quantity, FlagError> {
    match i64::try_from(quantity::bytes(text)?) {
        Ok(bytes @ MIN_SIZE..=MAX_SIZE) => Ok(Quantity::binary(bytes)),
        Ok(_) | Err(_) => Err(FlagError::SizeOutOfRange),
    }
}

fn cpu(text: &str) -> Result<Quantity, FlagError> {
    let request: Quantity = text.parse()?;
    if request.nanos() <= 0 {
        return Err(FlagError::NotPositive);
    }
    Ok(request)
}

/// Rejects a patch version, because the operator selects the patch and would silently run another one.
fn minor_version(text: &str) -> Result<Minor, FlagError> {
    let found = MINORS.iter().find(|minor| minor.to_string() == text);
    found.copied().ok_or(FlagError::Version)
}

fn secret_name(text: &str) -> Result<String, FlagError> {
    match text.parse::<Name>() {
        Ok(Name {
            namespace: None,
            name,
        }) => Ok(name),
        Ok(_) | Err(_) => Err(FlagError::SecretName),
    }
}

fn variable(text: &str) -> Result<EnvVar, FlagError> {
    match text.split_once('=') {
        Some(("", _)) | None => Err(FlagError::Variable),
        Some((name, value)) => Ok(EnvVar {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            value_from: None,
        }),
    }
}

/// The CRD accepts any schedule, so only the operator would report a typo.
fn schedule(text: &str) -> Result<String, FlagError> {
    if text != NEVER {
        CronSchedule::parse(text, clock::now()).map_err(|error| FlagError::Schedule(error.why))?;
    }
    Ok(text.to_owned())
}
