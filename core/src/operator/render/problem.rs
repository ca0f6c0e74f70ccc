//! Every reason why an object cannot be rendered, and every doubt about one that can.

use std::fmt;

use thiserror::Error;

use crate::api::upgrade_settings::UPGRADE_ANNOTATION;
use crate::etcd::version::{Minor, Version};
use crate::problem::Diagnostic;
use crate::upgrade::refusal::IMAGE_REMEDY;

/// Something in an object that the API server admits and that cannot work.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum SpecError {
    /// The object was never stored: it has no uid or no namespace.
    #[error("{field} is missing")]
    NotStored { field: &'static str },
    /// The name cannot be that of a Service.
    #[error("metadata.name `{name}` cannot be part of the name of a Service")]
    Name { name: String },
    /// A label with the name would be too long.
    #[error("metadata.name `{name}` has {} characters, and {most} are possible", name.len())]
    NameTooLong {
        name: String,
        /// The longest that there can be.
        most: usize,
    },
    /// A label with a member's name would be too long.
    #[error("the name of member `{member}` has {} characters, and {most} are possible", member.len())]
    MemberNameTooLong {
        member: String,
        /// The longest that there can be.
        most: usize,
    },
    /// A number that is too small or too large.
    #[error("{field} is {found}, and has to be from {least} to {most}")]
    Number {
        field: &'static str,
        found: i64,
        least: i64,
        most: i64,
    },
    /// Two ports of one pod are the same.
    #[error("{one} and {other} are both port {port}")]
    SamePort {
        one: &'static str,
        other: &'static str,
        port: u16,
    },
    /// No quantity, or not more than nothing.
    #[error("{field} is `{found}`, which is no quantity above 0")]
    Quantity { field: &'static str, found: String },
    /// No length of time.
    #[error("{field} is `{found}`, which is no length of time")]
    Duration { field: &'static str, found: String },
    /// A word that this release does not know.
    #[error("{field} is `{found}`, and has to be one of {}", allowed.join(", "))]
    Word {
        field: &'static str,
        found: String,
        allowed: &'static [&'static str],
    },
    /// A storage provider that nobody knows.
    #[error("{field} is `{found}`, which is no storage provider")]
    Provider { field: &'static str, found: String },
    /// A reference to a Secret that names none.
    #[error("{field} names no Secret")]
    NoSecret { field: &'static str },
    /// A store without credentials.
    #[error("{field} names no Secret, and provider {provider} needs credentials")]
    NoCredentials {
        field: &'static str,
        provider: &'static str,
    },
    /// Two stores with credentials of which a container can have one.
    #[error(
        "{one} and {other} name different Secrets, and one container has {provider} credentials of one"
    )]
    TwoCredentials {
        one: &'static str,
        other: &'static str,
        provider: &'static str,
    },
    /// A store without a bucket.
    #[error("{field} is missing")]
    NoContainer { field: &'static str },
    /// A volume, a mount or a variable in the place of one that pods have anyway.
    #[error("{field} has `{name}`, which the pods have anyway")]
    Taken {
        field: &'static str,
        /// Its name, or its path.
        name: String,
    },
    /// A URL that etcd does not start with.
    #[error("{field} has `{found}`, which is no URL of a host and a port")]
    Url { field: &'static str, found: String },
    /// Something that takes pods of our own.
    #[error(
        "members that somebody else runs are neither maintained, recovered nor joined to another cluster"
    )]
    ExternalMembers,
    /// Addresses that members cannot be named by.
    #[error(
        "spec.externallyManagedMemberAddresses is empty, or has what is neither an IPv4 address nor a host name"
    )]
    Addresses,
    /// A recovery of half a cluster.
    #[error("its cluster has members elsewhere, which may have a quorum")]
    ExistingCluster,
    /// The cluster to join is no longer named.
    #[error("spec.etcd.bootstrapWithExistingCluster was removed before all members had joined")]
    JoinUnfinished,
    /// A Secret that is referred to is not there.
    #[error("Secret `{name}`, which {field} names, is not there")]
    SecretMissing { field: &'static str, name: String },
    /// A Local store in a directory of the node where the operator's configuration allows none.
    #[error(
        "{field} and the bucket lead to the directory {path} of a node, and Local stores may be {}",
        places(allowed)
    )]
    HostPath {
        field: &'static str,
        path: String,
        /// Below which there may be some.
        allowed: Vec<String>,
    },
    /// Fewer members are to wake up than the cluster has, and most of them have to run.
    #[error("spec.replicas is {replicas}, and the cluster has {members} members")]
    FewerThanMembers { replicas: u16, members: u16 },
    /// Volumes cannot become smaller.
    #[error("spec.storageCapacity is {wanted}, and PersistentVolumeClaim {claim} asks for {has}")]
    VolumeSmaller {
        claim: String,
        has: String,
        wanted: String,
    },
    /// A series of etcd that the operator has no image of.
    #[error("etcd {series} is asked for, and the operator's image vector has no release of it")]
    NoImage { series: Minor },
    /// The image check has rejected a new image for the running version.
    #[error("the pod template keeps its image for etcd {version}, because {why}")]
    ImageUnusable { version: Version, why: String },
    /// The annotation that stands in for `spec.upgrade` cannot be parsed.
    #[error("annotation {UPGRADE_ANNOTATION} is invalid, so upgrades are paused: {cause}")]
    InvalidUpgradeAnnotation { cause: String },
    /// A volume that does not grow.
    #[error("PersistentVolumeClaim {claim} does not grow to {wanted}: {why}")]
    VolumeStays {
        claim: String,
        wanted: String,
        /// What the API server says.
        why: String,
    },
}

impl SpecError {
    /// The field that it is about.
    pub fn field(&self) -> &'static str {
        match self {
            Self::Name { .. } | Self::NameTooLong { .. } => "metadata.name",
            Self::MemberNameTooLong { .. } => "spec.memberNamePrefix",
            Self::NotStored { field }
            | Self::Number { field, .. }
            | Self::SamePort { one: field, .. }
            | Self::TwoCredentials { one: field, .. }
            | Self::Quantity { field, .. }
            | Self::Duration { field, .. }
            | Self::Word { field, .. }
            | Self::Provider { field, .. }
            | Self::NoSecret { field }
            | Self::NoCredentials { field, .. }
            | Self::NoContainer { field }
            | Self::Taken { field, .. }
            | Self::Url { field, .. }
            | Self::SecretMissing { field, .. }
            | Self::HostPath { field, .. } => field,
            Self::ExternalMembers | Self::Addresses => "spec.externallyManagedMemberAddresses",
            Self::ExistingCluster | Self::JoinUnfinished => {
                "spec.etcd.bootstrapWithExistingCluster"
            }
            Self::FewerThanMembers { .. } => "spec.replicas",
            Self::VolumeSmaller { .. } | Self::VolumeStays { .. } => "spec.storageCapacity",
            Self::ImageUnusable { .. } => "spec.etcd.image",
            Self::NoImage { .. } => "spec.upgrade.version",
            Self::InvalidUpgradeAnnotation { .. } => "metadata.annotations",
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
            Self::Provider { .. } => "UnknownProvider",
            Self::NoSecret { .. } => "NoSecret",
            Self::NoCredentials { .. } => "NoCredentials",
            Self::TwoCredentials { .. } => "TwoCredentials",
            Self::NoContainer { .. } => "NoContainer",
            Self::Taken { .. } => "Taken",
            Self::Url { .. } => "Url",
            Self::ExternalMembers => "ExternalMembers",
            Self::ExistingCluster => "ExistingCluster",
            Self::Addresses => "Addresses",
            Self::JoinUnfinished => "JoinUnfinished",
            Self::SecretMissing { .. } => "SecretMissing",
            Self::HostPath { .. } => "HostPath",
            Self::FewerThanMembers { .. } => "FewerThanMembers",
            Self::VolumeSmaller { .. } => "VolumeSmaller",
            Self::VolumeStays { .. } => "VolumeStays",
            Self::ImageUnusable { .. } => "ImageUnusable",
            Self::NoImage { .. } => "NoImage",
            Self::InvalidUpgradeAnnotation { .. } => "InvalidUpgradeAnnotation",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::NotStored { .. } => "take the object from the API server".to_owned(),
            Self::Name { .. } => {
                "create it anew under a name of lower-case letters, digits and dashes that begins \
                 with a letter"
                    .to_owned()
            }
            Self::NameTooLong { most, .. } => {
                format!("create it anew under a name of at most {most} characters")
            }
            Self::MemberNameTooLong { .. } => {
                "create it anew with a shorter name or memberNamePrefix".to_owned()
            }
            Self::Number {
                field, least, most, ..
            } => {
                format!("set {field} to a number from {least} to {most}")
            }
            Self::SamePort { one, other, .. } => format!("set {one} or {other} to another port"),
            Self::Quantity { field, .. } => format!("set {field} to a quantity such as 8Gi"),
            Self::Duration { field, .. } => format!("set {field} to a time such as 10s or 1h30m"),
            Self::Word { field, allowed, .. } => {
                format!("set {field} to one of {}", allowed.join(", "))
            }
            Self::Provider { field, .. } => format!("set {field} to one of {PROVIDERS}"),
            Self::NoSecret { field } => {
                format!("set {field} to the name of a Secret in the same namespace")
            }
            Self::NoCredentials { field, .. } => format!(
                "set {field} to the name of a Secret with credentials in the same namespace"
            ),
            Self::TwoCredentials { one, other, .. } => format!(
                "set {one} and {other} to one Secret whose credentials are good for both stores"
            ),
            Self::NoContainer { field } => format!("set {field} to the name of the bucket"),
            Self::Taken { field, .. } => format!("use another name or path in {field}"),
            Self::Url { field, .. } => {
                format!("write URLs such as https://10.0.0.1:2380 in {field}, without a path")
            }
            Self::ExternalMembers => "leave that to whoever runs them".to_owned(),
            Self::Addresses => "write one for each member, in lower case".to_owned(),
            Self::ExistingCluster => "start a majority of all members; or stop these, and recover the Etcd that was joined".to_owned(),
            Self::JoinUnfinished => "wait until they have; if none of them has a pod yet, delete the Etcd".to_owned(),
            Self::SecretMissing { field, name } => {
                format!("create Secret `{name}`, or set {field} to one that is there")
            }
            Self::HostPath { .. } => {
                "use the store of a provider, or let the operator's configuration list the directory above \
                 the bucket in localStores.hostPaths"
                    .to_owned()
            }
            Self::FewerThanMembers { members, .. } => format!(
                "set spec.replicas to {members}: fewer have no quorum until the others have left, which takes \
                 all of them; then lower it"
            ),
            Self::VolumeSmaller { has, .. } => format!("set spec.storageCapacity to {has}"),
            Self::ImageUnusable { .. } => IMAGE_REMEDY.to_owned(),
            Self::NoImage { series } => format!("add an image named etcd-wrapper-{series}.PATCH to it"),
            Self::InvalidUpgradeAnnotation { .. } => {
                r#"set it to the fields of spec.upgrade as JSON, such as {"paused":true}"#.to_owned()
            }
            Self::VolumeStays { .. } => {
                "set spec.storageCapacity to what the volumes have, or let their StorageClass grow \
                 volumes (allowVolumeExpansion)"
                    .to_owned()
            }
        }
    }
}

fn places(allowed: &[String]) -> String {
    if allowed.is_empty() {
        "nowhere".to_owned()
    } else {
        format!("right below {} alone", allowed.join(", "))
    }
}

const PROVIDERS: &str = "S3, ABS, GCS, Swift, OSS, ECS, OCS, Local";

/// Something in an object that can be done and is hardly meant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Notice {
    /// An even number of members survives no more failures than one less.
    #[error(
        "spec.replicas is {members}, which survives as many failures as {}: use an odd number",
        members - 1
    )]
    EvenMembers { members: u16 },
    /// The database may grow beyond its volume.
    #[error(
        "spec.etcd.quota {quota} is not below spec.storageCapacity {capacity}: the volume fills up \
         before etcd says so; lower the quota"
    )]
    QuotaAboveCapacity {
        quota: String,
        /// The size of the volume.
        capacity: String,
    },
    /// Weekday 7, which some programs take for Sunday and others for an error.
    #[error("{field} has weekday 7, which etcd-backup-restore refuses: use * or 1 to 6")]
    Weekday7 { field: &'static str },
    /// Snapshots are configured and there is no store.
    #[error("{field} has no effect: there is no spec.backup.store")]
    NoStore { field: &'static str },
    /// An address for a member that there is not.
    #[error("{field} has member `{member}`, and there is none of that name")]
    NoSuchMember { field: &'static str, member: String },
}

/// One or more problems, in one sentence each with its remedy.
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
