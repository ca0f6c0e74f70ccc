//! Validation errors and warnings for specs.

use std::fmt;

use druid_api::names::SKIP_VOLUME_CHECK;
use druid_api::own_fields::INSTALL_CRDS;
use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::problem::Diagnostic;
use druid_upgrade::refusal::IMAGE_REMEDY;
use thiserror::Error;

const STATE_VERSION: &str = "set spec.upgrade.version (with etcd-druid's CRD, the annotation \
    druid.gardener.cloud/upgrade) to the minor version that the members ran";

/// An error in an object that the API server accepted.
///
/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum SpecError {
    /// The object was never stored: it has no uid or no namespace.
    #[error("{field} is missing")]
    NotStored { field: &'static str },
    /// The name of the Etcd is not valid in a Service name.
    #[error("metadata.name `{name}` is not valid in a Service name")]
    Name { name: String },
    /// The name is too long for the label values that contain it.
    #[error("metadata.name `{name}` has {} characters; the maximum is {most}", name.len())]
    NameTooLong { name: String, most: usize },
    /// A member's name is too long for a label value.
    #[error("the name of member `{member}` has {} characters; the maximum is {most}", member.len())]
    MemberNameTooLong { member: String, most: usize },
    /// A number is outside its allowed range.
    #[error("{field} is {found}, but must be between {least} and {most}")]
    Number {
        field: &'static str,
        found: i64,
        least: i64,
        most: i64,
    },
    /// Two ports of a pod have the same number.
    #[error("{one} and {other} are both port {port}")]
    SamePort {
        one: &'static str,
        other: &'static str,
        port: u16,
    },
    /// A quantity is invalid, or is not positive where it must be.
    #[error("{field}: \"{found}\" is not a {expected} quantity")]
    Quantity {
        field: &'static str,
        found: String,
        /// `positive`, or `valid` if the field allows zero.
        expected: &'static str,
    },
    /// A duration is invalid.
    #[error("{field}: invalid duration \"{found}\"")]
    Duration { field: &'static str, found: String },
    /// A field has a value that this version of druid does not support.
    #[error("{field} is `{found}`, but must be one of {}", allowed.join(", "))]
    Word {
        field: &'static str,
        found: String,
        allowed: &'static [&'static str],
    },
    /// `spec.etcd.config` has a key that the operator sets.
    #[error("spec.etcd.config: the operator sets {key:?}")]
    ConfigKeyReserved { key: String, field: &'static str },
    /// `spec.etcd.config` has a key of etcd that is not a supported tuning key.
    #[error("spec.etcd.config: {key:?} is not a supported tuning key")]
    ConfigKeyNotTunable { key: String },
    /// `spec.etcd.config` has a key that no etcd version has.
    #[error("spec.etcd.config: no etcd version has the key {key:?}")]
    ConfigKeyUnknown {
        key: String,
        similar: Option<&'static str>,
    },
    /// `spec.etcd.config` has a key both with and without the prefix `experimental-`.
    #[error("spec.etcd.config: {key} is set twice")]
    ConfigKeyRepeated { key: &'static str },
    /// A value in `spec.etcd.config` has the wrong type or is out of range.
    #[error("spec.etcd.config: {found} is not a valid {key}")]
    ConfigValue {
        key: &'static str,
        found: String,
        expected: String,
    },
    /// The election timeout is shorter than five heartbeat intervals, so etcd would not start.
    #[error(
        "spec.etcd.config: election-timeout ({election} ms) is below 5 times heartbeat-interval ({heartbeat} ms)"
    )]
    ElectionTimeout { heartbeat: i64, election: i64 },
    /// The storage provider is unknown.
    #[error("{field}: unknown storage provider \"{found}\"")]
    Provider { field: &'static str, found: String },
    /// A Secret reference has no name.
    #[error("{field} is not set")]
    NoSecret { field: &'static str },
    /// The storage provider requires credentials, but the backup store references no Secret.
    #[error("{field} is not set, but provider {provider} requires credentials")]
    NoCredentials {
        field: &'static str,
        provider: &'static str,
    },
    /// Two backup stores use different Secrets, but a container can have only one for their provider.
    #[error(
        "{one} and {other} reference different Secrets, but a container can have only one set of {provider} \
         credentials"
    )]
    TwoCredentials {
        one: &'static str,
        other: &'static str,
        provider: &'static str,
    },
    /// The backup store specifies no bucket or container.
    #[error("{field} is missing")]
    NoContainer { field: &'static str },
    /// A volume name, mount path or environment variable is reserved by the operator.
    #[error("{field} uses `{name}`, which is reserved by the operator")]
    Taken {
        field: &'static str,
        /// The name of a volume or environment variable, or a mount path.
        name: String,
    },
    /// A URL does not consist of exactly a scheme, a host and a port.
    #[error("{field}: invalid URL \"{found}\"; expected only a scheme, a host and a port")]
    Url { field: &'static str, found: String },
    /// Externally managed members do not support maintenance, recovery or joining another cluster.
    #[error(
        "externally managed members do not support maintenance, recovery or joining another cluster"
    )]
    ExternalMembers,
    /// The list of externally managed member addresses is empty or has an invalid entry.
    #[error("{field} has no address, or one that is neither an IPv4 address nor a host name")]
    Addresses { field: &'static str },
    /// The path of the endpoints file is not that of a file in a directory of the host.
    #[error(
        "spec.etcd.externallyManagedMembers.endpointsDiscovery.endpointsFilePath is not the absolute path of a file"
    )]
    EndpointsFilePath,
    /// A restore is not possible, because members outside this Etcd may have quorum.
    #[error("the cluster has members outside this Etcd, which may have a quorum")]
    ExistingCluster,
    /// `spec.etcd.bootstrapWithExistingCluster` was removed before all members had joined.
    #[error("spec.etcd.bootstrapWithExistingCluster was removed before all members had joined")]
    JoinUnfinished,
    /// Two settings cannot be combined.
    #[error("{one} cannot be combined with {other}")]
    MutuallyExclusive {
        one: &'static str,
        other: &'static str,
    },
    /// The time to restore is invalid or in the future.
    #[error("spec.bootstrap.restore.time: {found:?} is not an RFC 3339 time in the past")]
    RestoreTime { found: String },
    /// The timeline to restore is not a valid timeline ID.
    #[error("spec.bootstrap.restore.timeline: invalid timeline {found:?}")]
    Timeline { found: String },
    /// A new Etcd would write its backups to the store that it is restored from.
    #[error("spec.backup.store has the same bucket and prefix as spec.bootstrap.restore.store")]
    SameStore,
    /// The secondary store is the primary store.
    #[error("spec.backup.secondaryStore has the same bucket and prefix as spec.backup.store")]
    SameSecondaryStore,
    /// An SSE-KMS key is set for a provider other than S3.
    #[error("{field} is set, but only the provider S3 supports SSE-KMS")]
    KmsKey { field: &'static str },
    /// An encryption recipient is invalid. The message omits the value, which may be a private key.
    #[error(
        "spec.backup.encryption.recipients[{index}] is not an age public key, or exceeds the limit of 16"
    )]
    Recipient { index: usize },
    /// The annotation that stands in for `spec.backup.encryption` cannot be parsed.
    #[error(
        "annotation {} is invalid: {cause}",
        druid_api::names::BACKUP_ENCRYPTION
    )]
    InvalidEncryptionAnnotation {
        cause: druid_api::EncryptionAnnotationError,
    },
    /// `spec.bootstrap` was removed before the backup was restored.
    #[error("spec.bootstrap was removed before the backup was restored")]
    BootstrapUnfinished,
    /// `spec.auth` was removed while authentication may be enabled. The last applied spec stays in effect.
    #[error("spec.auth was removed, so druid would lose its access to etcd")]
    AuthRemoved,
    /// An additional name of the server certificate is invalid.
    #[error("spec.tls.dnsNames: {found:?} is neither a DNS name nor an IP address")]
    DnsName { found: String },
    /// The quota was lowered below the size of a member's database file.
    #[error(
        "spec.etcd.quota is {quota}, but the database has {size}, so etcd would reject all writes"
    )]
    QuotaBelowDatabase { quota: String, size: String },
    /// A clone was created again with another source or target, and would start with the data of the earlier clone.
    #[error(
        "spec.bootstrap differs from the one that created the existing PVCs or backups of this Etcd (recorded in ConfigMap \
         {config_map})"
    )]
    CloneTargetChanged { config_map: String },
    /// `spec.tls.managed` was removed, or a CRD pruned it. TLS stays enabled.
    #[error("spec.tls.managed was removed from an Etcd that uses it")]
    ManagedTlsRemoved,
    /// Switching between managed certificates and other Secrets would split a running cluster.
    #[error(
        "changing spec.tls.managed replaces the peer CA, so a restarted member could not rejoin"
    )]
    PeerCaReplaced,
    /// The keys of the managed CAs are unavailable. The issued certificates work until they expire.
    #[error("managed certificates cannot be renewed: {cause}")]
    ManagedCaLost { cause: String },
    /// The managed CAs have expired, and members still use them. The operator replaces them once no pod is ready.
    #[error("the managed CAs have expired, so new connections fail")]
    ManagedCaExpired,
    /// A referenced Secret does not exist.
    #[error("Secret `{name}`, referenced by {field}, does not exist")]
    SecretMissing { field: &'static str, name: String },
    /// A Local store or a volume uses a host path that the operator's `localStores.hostPaths` does not allow.
    #[error(
        "{field} leads to the host path {path}, but host paths are {}",
        allowed_locations(allowed)
    )]
    HostPath {
        field: &'static str,
        path: String,
        allowed: Vec<String>,
    },
    /// A Local store or a volume uses a host path that another namespace has reserved.
    #[error("the host path {path} is reserved for another namespace")]
    HostPathReserved {
        path: String,
        namespace: String,
        lease: String,
        operator_namespace: String,
    },
    /// A hibernated or recreated cluster would start with too few members for a quorum.
    #[error("spec.replicas is {replicas}, but the cluster has {members} members")]
    FewerThanMembers { replicas: u16, members: u16 },
    /// A recreated Etcd names its members differently than the data on its PVCs.
    #[error("the data on the PVCs has the member {found}, which this spec names {wanted}")]
    MemberRenamed { found: String, wanted: String },
    /// The members of a recreated Etcd could not reach each other at the peer URLs in their data.
    #[error("the data on the PVCs has peer URLs such as {found}, which this spec does not serve")]
    PeerUrlsChanged { found: String },
    /// No existing PVC of a new Etcd could be read.
    #[error("cannot read the etcd version from the existing PVC {pvc}: {why}")]
    VolumeCheckFailed { pvc: String, why: String },
    /// The volume check was skipped or is not supported by the etcd image, and the spec states no version.
    #[error("the etcd version of the data on the existing PVCs is unknown")]
    DataVersionUnknown,
    /// The image vector has no image for the version of a recreated Etcd's data.
    #[error(
        "the existing data is from etcd {minor}, but the operator's image vector has no image for it"
    )]
    NoImageForData { minor: Minor },
    /// A custom image without a version in its tag has another minor version than a recreated Etcd's data.
    #[error("the existing data is from etcd {data}, but spec.etcd.image contains etcd {image}")]
    ImageDiffersFromData { data: Minor, image: Minor },
    /// The CRD has pruned a field from the manifest of a new Etcd, so no member is started.
    #[error("the manifest sets {field}, which the CRD has pruned")]
    FieldPruned { field: &'static str },
    /// `spec.storageCapacity` is smaller than an existing PVC, which cannot shrink.
    #[error("spec.storageCapacity is {wanted}, but PVC {pvc} requests {has} and cannot shrink")]
    VolumeSmaller {
        pvc: String,
        has: String,
        wanted: String,
    },
    /// The image vector has no image for the requested etcd minor version.
    #[error("etcd {series} is requested, but the operator's image vector has no image for it")]
    NoImage { series: Minor },
    /// The image check has rejected a new image for the running version.
    #[error("the pod template keeps its image for etcd {version}, because {why}")]
    ImageUnusable { version: Version, why: String },
    /// The annotation that stands in for `spec.upgrade` cannot be parsed.
    #[error("annotation {UPGRADE_ANNOTATION} is invalid, so upgrades are paused: {cause}")]
    InvalidUpgradeAnnotation { cause: String },
    /// `spec.maintenance`, or the annotation that stands in for it, is invalid.
    #[error("automatic maintenance is disabled, because its settings are invalid: {cause}")]
    InvalidMaintenance { cause: String },
    /// `spec.backup.verificationSchedule`, or the annotation that stands in for it, is invalid.
    #[error("invalid schedule {text:?} ({why}), so no restore tests are scheduled")]
    InvalidVerificationSchedule { text: String, why: String },
    /// The API server rejected the expansion of a PVC.
    #[error("cannot expand PVC {pvc} to {wanted}: {why}")]
    VolumeStays {
        pvc: String,
        wanted: String,
        /// The API server's error.
        why: String,
    },
}

impl SpecError {
    pub fn field(&self) -> &'static str {
        match self {
            Self::Name { .. } | Self::NameTooLong { .. } => "metadata.name",
            Self::MemberNameTooLong { .. } | Self::MemberRenamed { .. } => "spec.memberNamePrefix",
            Self::NotStored { field }
            | Self::Number { field, .. }
            | Self::SamePort { one: field, .. }
            | Self::TwoCredentials { one: field, .. }
            | Self::MutuallyExclusive { one: field, .. }
            | Self::Quantity { field, .. }
            | Self::Duration { field, .. }
            | Self::Word { field, .. }
            | Self::Provider { field, .. }
            | Self::NoSecret { field }
            | Self::Addresses { field }
            | Self::NoCredentials { field, .. }
            | Self::NoContainer { field }
            | Self::KmsKey { field }
            | Self::FieldPruned { field }
            | Self::Taken { field, .. }
            | Self::Url { field, .. }
            | Self::SecretMissing { field, .. }
            | Self::HostPath { field, .. } => field,
            Self::ExternalMembers | Self::EndpointsFilePath => "spec.etcd.externallyManagedMembers",
            Self::ExistingCluster | Self::JoinUnfinished => {
                "spec.etcd.bootstrapWithExistingCluster"
            }
            Self::RestoreTime { .. } => "spec.bootstrap.restore.time",
            Self::Timeline { .. } => "spec.bootstrap.restore.timeline",
            Self::ConfigKeyReserved { .. }
            | Self::ConfigKeyNotTunable { .. }
            | Self::ConfigKeyUnknown { .. }
            | Self::ConfigKeyRepeated { .. }
            | Self::ConfigValue { .. }
            | Self::ElectionTimeout { .. } => "spec.etcd.config",
            Self::DnsName { .. } => "spec.tls.dnsNames",
            Self::AuthRemoved => "spec.auth",
            Self::QuotaBelowDatabase { .. } => "spec.etcd.quota",
            Self::ManagedTlsRemoved
            | Self::PeerCaReplaced
            | Self::ManagedCaLost { .. }
            | Self::ManagedCaExpired => "spec.tls.managed",
            Self::SameStore => "spec.backup.store.prefix",
            Self::SameSecondaryStore => "spec.backup.secondaryStore.prefix",
            Self::Recipient { .. } => "spec.backup.encryption.recipients",
            Self::BootstrapUnfinished | Self::CloneTargetChanged { .. } => "spec.bootstrap",
            Self::FewerThanMembers { .. } => "spec.replicas",
            Self::VolumeCheckFailed { .. }
            | Self::DataVersionUnknown
            | Self::PeerUrlsChanged { .. }
            | Self::HostPathReserved { .. }
            | Self::NoImageForData { .. } => "spec",
            Self::VolumeSmaller { .. } | Self::VolumeStays { .. } => "spec.storageCapacity",
            Self::ImageDiffersFromData { .. } | Self::ImageUnusable { .. } => "spec.etcd.image",
            Self::NoImage { .. } => "spec.upgrade.version",
            Self::InvalidUpgradeAnnotation { .. } | Self::InvalidEncryptionAnnotation { .. } => {
                "metadata.annotations"
            }
            Self::InvalidMaintenance { .. } => "spec.maintenance",
            Self::InvalidVerificationSchedule { .. } => "spec.backup.verificationSchedule",
        }
    }
}

impl Diagnostic for SpecError {
    fn code(&self) -> &'static str {
        match self {
            Self::NotStored { .. } => "NotStored",
            Self::Name { .. } => "Name",
            Self::NameTooLong { .. } => "NameTooLong",
            Self::MemberNameTooLong { .. } => "MemberNameTooLong",
            Self::Number { .. } => "Number",
            Self::SamePort { .. } => "SamePort",
            Self::Quantity { .. } => "Quantity",
            Self::Duration { .. } => "Duration",
            Self::Word { .. } => "Word",
            Self::ConfigKeyReserved { .. } => "ConfigKeyReserved",
            Self::ConfigKeyNotTunable { .. } => "ConfigKeyNotTunable",
            Self::ConfigKeyUnknown { .. } => "ConfigKeyUnknown",
            Self::ConfigKeyRepeated { .. } => "ConfigKeyRepeated",
            Self::ConfigValue { .. } => "ConfigValue",
            Self::ElectionTimeout { .. } => "ElectionTimeout",
            Self::Provider { .. } => "UnknownProvider",
            Self::NoSecret { .. } => "NoSecret",
            Self::NoCredentials { .. } => "NoCredentials",
            Self::TwoCredentials { .. } => "TwoCredentials",
            Self::NoContainer { .. } => "NoContainer",
            Self::Taken { .. } => "Taken",
            Self::Url { .. } => "Url",
            Self::ExternalMembers => "ExternalMembers",
            Self::ExistingCluster => "ExistingCluster",
            Self::Addresses { .. } => "Addresses",
            Self::EndpointsFilePath => "EndpointsFilePath",
            Self::JoinUnfinished => "JoinUnfinished",
            Self::MutuallyExclusive { .. } => "MutuallyExclusive",
            Self::RestoreTime { .. } => "RestoreTime",
            Self::Timeline { .. } => "Timeline",
            Self::DnsName { .. } => "DnsName",
            Self::ManagedTlsRemoved => "ManagedTlsRemoved",
            Self::AuthRemoved => "AuthRemoved",
            Self::QuotaBelowDatabase { .. } => "QuotaBelowDatabase",
            Self::CloneTargetChanged { .. } => "CloneTargetChanged",
            Self::PeerCaReplaced => "PeerCaReplaced",
            Self::ManagedCaLost { .. } => "ManagedCaLost",
            Self::ManagedCaExpired => "ManagedCaExpired",
            Self::SameStore => "SameStore",
            Self::SameSecondaryStore => "SameSecondaryStore",
            Self::KmsKey { .. } => "KmsKey",
            Self::Recipient { .. } => "Recipient",
            Self::InvalidEncryptionAnnotation { .. } => "InvalidEncryptionAnnotation",
            Self::BootstrapUnfinished => "BootstrapUnfinished",
            Self::SecretMissing { .. } => "SecretMissing",
            Self::HostPath { .. } => "HostPath",
            Self::HostPathReserved { .. } => "HostPathReserved",
            Self::FewerThanMembers { .. } => "FewerThanMembers",
            Self::MemberRenamed { .. } => "MemberRenamed",
            Self::PeerUrlsChanged { .. } => "PeerUrlsChanged",
            Self::VolumeCheckFailed { .. } => "VolumeCheckFailed",
            Self::DataVersionUnknown => "DataVersionUnknown",
            Self::NoImageForData { .. } => "NoImageForData",
            Self::ImageDiffersFromData { .. } => "ImageDiffersFromData",
            Self::FieldPruned { .. } => "FieldPruned",
            Self::VolumeSmaller { .. } => "VolumeSmaller",
            Self::VolumeStays { .. } => "VolumeStays",
            Self::ImageUnusable { .. } => "ImageUnusable",
            Self::NoImage { .. } => "NoImage",
            Self::InvalidUpgradeAnnotation { .. } => "InvalidUpgradeAnnotation",
            Self::InvalidMaintenance { .. } => "InvalidMaintenance",
            Self::InvalidVerificationSchedule { .. } => "InvalidVerificationSchedule",
        }
    }

    #[expect(clippy::too_many_lines, reason = "one arm per error")]
    fn remedy(&self) -> String {
        match self {
            Self::NotStored { .. } => "use the object as the API server returns it".to_owned(),
            Self::Name { .. } => {
                "recreate the Etcd with a name that starts with a letter and has only lowercase letters, digits and \
                 dashes"
                    .to_owned()
            }
            Self::NameTooLong { most, .. } => format!("recreate the Etcd with a name of at most {most} characters"),
            Self::MemberNameTooLong { .. } => "recreate the Etcd with a shorter name or memberNamePrefix".to_owned(),
            Self::Number { field, least, most, .. } => format!("set {field} to a number from {least} to {most}"),
            Self::SamePort { one, other, .. } => format!("set {one} or {other} to another port"),
            Self::Quantity { field, .. } => format!("set {field} to a quantity such as 8Gi"),
            Self::Duration { field, .. } => format!("set {field} to a duration such as 10s or 1h30m"),
            Self::Word { field, allowed, .. } => format!("set {field} to one of {}", allowed.join(", ")),
            Self::ConfigKeyReserved { field, .. } => format!("remove the key, and use {field}"),
            Self::ConfigKeyUnknown { similar: Some(name), .. } => format!("rename it to {name}"),
            Self::ConfigKeyUnknown { .. } | Self::ConfigKeyNotTunable { .. } => {
                "remove the key; docs/guides/etcd.md lists the supported keys".to_owned()
            }
            Self::ConfigKeyRepeated { .. } => "remove the key with the prefix experimental-".to_owned(),
            Self::ConfigValue { expected, .. } => format!("use {expected}"),
            Self::ElectionTimeout { heartbeat, .. } => format!("set election-timeout to at least {}", 5 * heartbeat),
            Self::Provider { field, .. } => format!("set {field} to one of {PROVIDERS}"),
            Self::NoSecret { field } => format!("set {field} to the name of a Secret in the same namespace"),
            Self::NoCredentials { field, .. } => format!(
                "set {field} to the name of a Secret with credentials in the same namespace"
            ),
            Self::TwoCredentials { one, other, .. } => format!(
                "set {one} and {other} to one Secret whose credentials are valid for both stores"
            ),
            Self::NoContainer { field } => format!("set {field} to the name of the bucket"),
            Self::Taken { field, .. } => format!("use another name or path in {field}"),
            Self::Url { field, .. } => format!("use URLs such as https://10.0.0.1:2380 in {field}, without a path"),
            Self::ExternalMembers => "use the system that manages these members".to_owned(),
            Self::Addresses { .. } => "specify one lowercase address for each member".to_owned(),
            Self::EndpointsFilePath => "use a path such as /var/lib/etcd/endpoints/ENDPOINTS".to_owned(),
            Self::ExistingCluster => "finish or roll back the move first, after kubectl druid recover if quorum is lost".to_owned(),
            Self::JoinUnfinished => "wait until all members have joined; if none has a pod yet, delete the Etcd".to_owned(),
            Self::MutuallyExclusive { .. } => "remove one of the two".to_owned(),
            Self::RestoreTime { .. } => "use a past time with a time zone, such as 2026-01-02T15:04:05Z".to_owned(),
            Self::Timeline { .. } => "use an ID that `druid inspect` lists, such as 1 or 2-9f3c01ab".to_owned(),
            Self::DnsName { .. } => "use a name such as etcd.example.org, without a scheme or port".to_owned(),
            Self::AuthRemoved => "set it again; to remove it, first set spec.auth.enabled to false, and wait for the condition AuthenticationReady".to_owned(),
            Self::QuotaBelowDatabase { .. } => "set a higher quota, or delete keys and run `kubectl druid compact NAME --defrag`".to_owned(),
            Self::CloneTargetChanged { .. } => "to keep that data, remove spec.bootstrap; to clone again, delete the PVCs and set an unused spec.backup.store.prefix".to_owned(),
            Self::ManagedTlsRemoved => "set it to true, or to false to disable it; both need druid's CRDs".to_owned(),
            Self::PeerCaReplaced => "revert the change, and first disable peer TLS or hibernate the Etcd".to_owned(),
            Self::ManagedCaLost { .. } => "restore the Secret, or remove it and run kubectl druid rotate-ca".to_owned(),
            Self::ManagedCaExpired => "set spec.replicas to 0, wait until the pods are gone, and set it back; the operator then creates new CAs, and applications must reload their Secret".to_owned(),
            Self::SameStore => "set spec.backup.store.prefix to an unused prefix".to_owned(),
            Self::SameSecondaryStore => "use another bucket for the secondary store".to_owned(),
            Self::KmsKey { field } => format!("remove {field}, and configure the bucket's default encryption"),
            Self::Recipient { .. } => "use the output of `age-keygen -y KEY_FILE`, which starts with age1".to_owned(),
            Self::InvalidEncryptionAnnotation { .. } => r#"use JSON such as {"secretRef":{"name":"etcd-backup-key"}}"#.to_owned(),
            Self::BootstrapUnfinished => "set the field again; for an empty cluster, recreate the Etcd".to_owned(),
            Self::SecretMissing { field, name } => format!("create Secret `{name}`, or set {field} to an existing Secret"),
            Self::HostPath { .. } => {
                "use a direct child of an allowed directory, or add the parent directory to \
                 localStores.hostPaths in the operator's configuration"
                    .to_owned()
            }
            Self::HostPathReserved { namespace, lease, operator_namespace, .. } => format!(
                "use another container or directory, or have an administrator add {namespace} to the comma-separated \
                 annotation {} of the Lease {operator_namespace}/{lease}",
                druid_api::names::ALLOWED_NAMESPACES
            ),
            Self::FewerThanMembers { members, .. } => format!(
                "set spec.replicas to {members} first, then scale in: fewer replicas have no quorum, and removing \
                 members requires all of them to run"
            ),
            Self::VolumeSmaller { has, .. } => format!("set spec.storageCapacity to {has}"),
            Self::ImageUnusable { .. } => IMAGE_REMEDY.to_owned(),
            Self::NoImage { series: minor } => format!(
                "request a minor version that status.upgrade.availableVersions lists, or add an image named \
                 etcd-wrapper-{minor}.PATCH to the image vector"
            ),
            Self::NoImageForData { minor } => {
                format!("add an image named etcd-wrapper-{minor}.PATCH to the image vector")
            }
            Self::MemberRenamed { .. } => "recreate the Etcd with its previous spec.memberNamePrefix".to_owned(),
            Self::PeerUrlsChanged { .. } => "use the previous peer TLS setting (for http: spec.tls.managed: false), peer port and namespace until the members run".to_owned(),
            Self::VolumeCheckFailed { .. } => format!(
                "fix the cause and wait up to 10 minutes for a retry, or {STATE_VERSION}, and annotate the Etcd with \
                 {SKIP_VOLUME_CHECK}=true"
            ),
            Self::FieldPruned { .. } => format!("remove the field or run `{INSTALL_CRDS}`, and apply the manifest again"),
            Self::DataVersionUnknown => STATE_VERSION.to_owned(),
            Self::ImageDiffersFromData { data, .. } => format!("use an image of etcd {data}, or a tag that contains the version"),
            Self::InvalidMaintenance { .. } => "correct the field, or remove it to get the default".to_owned(),
            Self::InvalidVerificationSchedule { .. } => "use five cron fields, an interval such as @every 12h, or never".to_owned(),
            Self::InvalidUpgradeAnnotation { .. } => {
                r#"set it to the fields of spec.upgrade as JSON, such as {"paused":true}"#.to_owned()
            }
            Self::VolumeStays { .. } => {
                "set spec.storageCapacity to the current size, or enable allowVolumeExpansion in the StorageClass"
                    .to_owned()
            }
        }
    }
}

fn allowed_locations(allowed: &[String]) -> String {
    if allowed.is_empty() {
        "not allowed".to_owned()
    } else {
        format!("allowed only directly under {}", allowed.join(", "))
    }
}

const PROVIDERS: &str = "S3, ABS, GCS, Swift, OSS, ECS, OCS, Local";

/// A valid setting that is probably a mistake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Notice {
    #[error(
        "spec.replicas is {members}, which tolerates no more failures than {}: use an odd number",
        members - 1
    )]
    EvenMembers { members: u16 },
    #[error(
        "spec.etcd.quota {quota} is not below spec.storageCapacity {capacity}: the volume fills up before etcd \
         raises NOSPACE; lower the quota"
    )]
    QuotaAboveCapacity { quota: String, capacity: String },
    /// Some cron parsers read weekday 7 as Sunday, and others reject it.
    #[error("{field} has weekday 7, which etcd-backup-restore rejects: use * or 1 to 6")]
    Weekday7 { field: &'static str },
    #[error("{field} has no effect: spec.backup.store is not set")]
    NoStore { field: &'static str },
    #[error(
        "spec.backup.encryption was removed or pruned, but snapshots are still encrypted: set it again, or set \
         spec.backup.encryption.enabled to false"
    )]
    EncryptionKept,
    #[error("{field} lists member `{member}`, which does not exist")]
    NoSuchMember { field: &'static str, member: String },
}

/// One or more errors. Each is displayed with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct SpecErrors(pub Vec<SpecError>);

impl SpecErrors {
    pub(super) fn one(problem: SpecError) -> Self {
        Self(vec![problem])
    }
}

impl fmt::Display for SpecErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "; " };
            write!(f, "{separator}{problem} ({})", problem.remedy())?;
        }
        Ok(())
    }
}
