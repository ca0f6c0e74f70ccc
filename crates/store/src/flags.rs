//! Backup store flags, with the same names as in etcd-backup-restore.

use std::fmt;
use std::str::FromStr;

use clap::Args;
use druid_util::quantity::bytes;
use thiserror::Error;

use super::credentials::StoreRole;
use super::parts::SMALLEST_PART;
use crate::encryption::Keys;

/// A storage provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Provider {
    /// A directory.
    Local,
    /// Amazon S3 or a compatible service.
    S3,
    /// Azure Blob Storage.
    Abs,
    /// Google Cloud Storage.
    Gcs,
    /// OpenStack Swift.
    Swift,
    /// Alibaba Cloud.
    Oss,
    /// Dell EMC ECS.
    Ecs,
    /// OpenShift Container Storage.
    Ocs,
}

impl Provider {
    const ALL: [Self; 8] = [
        Self::Local,
        Self::S3,
        Self::Abs,
        Self::Gcs,
        Self::Swift,
        Self::Oss,
        Self::Ecs,
        Self::Ocs,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Local => "Local",
            Self::S3 => "S3",
            Self::Abs => "ABS",
            Self::Gcs => "GCS",
            Self::Swift => "Swift",
            Self::Oss => "OSS",
            Self::Ecs => "ECS",
            Self::Ocs => "OCS",
        }
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A value of `--storage-provider`: empty for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProviderFlag(pub(crate) Option<Provider>);

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown storage provider {0:?}; use Local, S3, ABS, GCS, Swift, OSS, ECS or OCS")]
pub(crate) struct UnknownProvider(String);

impl FromStr for ProviderFlag {
    type Err = UnknownProvider;

    fn from_str(name: &str) -> Result<Self, UnknownProvider> {
        if name.is_empty() {
            return Ok(Self(None));
        }
        let found = Provider::ALL.into_iter().find(|it| it.name() == name);
        let unknown = || UnknownProvider(name.to_owned());
        found.map(|it| Self(Some(it))).ok_or_else(unknown)
    }
}

/// The flag values of one store, independent of the flag prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFlags {
    pub store_role: StoreRole,
    /// `--storage-provider`; `None` if no backup store is configured.
    pub provider: Option<Provider>,
    /// `--store-container`. If empty, the environment or the default applies.
    pub container: String,
    /// `--store-prefix`.
    pub prefix: String,
    /// `--store-endpoint-override`. If empty, the account's endpoint applies.
    pub endpoint: String,
    /// `--max-parallel-chunk-uploads`.
    pub parallel: usize,
    /// `--min-chunk-size`, bytes.
    pub min_chunk: u64,
    /// `--store-sse-kms-key-id`. If empty, the bucket's default encryption applies.
    pub kms_key: String,
    /// `--encryption-key`, which a command has once for all its stores.
    pub keys: Option<Keys>,
}

impl StoreFlags {
    /// Returns the defaults for a role.
    pub fn named(store_role: StoreRole) -> Self {
        Self {
            store_role,
            provider: None,
            container: String::new(),
            prefix: String::new(),
            endpoint: String::new(),
            parallel: 5,
            min_chunk: SMALLEST_PART,
            kms_key: String::new(),
            keys: None,
        }
    }

    #[must_use]
    pub fn with_keys(self, keys: Option<Keys>) -> Self {
        Self { keys, ..self }
    }
}

macro_rules! store_args {
    ($(#[$doc:meta])* $name:ident, $store_role:expr, $dash:literal, $heading:literal) => {
        $(#[$doc])*
        #[derive(Args, Clone, Debug, PartialEq, Eq)]
        #[command(next_help_heading = $heading)]
        #[group(id = stringify!($name))]
        pub struct $name {
            /// Storage provider: Local, S3, ABS, GCS, Swift, OSS, ECS or OCS; empty for none
            #[arg(id = concat!($dash, "storage-provider"), long = concat!($dash, "storage-provider"),
                default_value = "", value_name = "NAME", hide_default_value = true)]
            provider: Option<ProviderFlag>,
            /// Bucket or container; for Local, a directory that is absolute or relative to $HOME
            ///
            /// Default: the environment variable `STORAGE_CONTAINER` (prefixed with `SOURCE_` or `SECONDARY_` for those
            /// stores), then default.bkp for Local.
            #[arg(id = concat!($dash, "store-container"), long = concat!($dash, "store-container"),
                default_value = "", value_name = "NAME", hide_default_value = true)]
            container: String,
            /// Key prefix of this cluster's backups; /v2 is appended
            #[arg(id = concat!($dash, "store-prefix"), long = concat!($dash, "store-prefix"),
                default_value = "", value_name = "PATH", hide_default_value = true)]
            prefix: String,
            /// Custom endpoint for S3, ABS or GCS
            #[arg(id = concat!($dash, "store-endpoint-override"),
                long = concat!($dash, "store-endpoint-override"),
                default_value = "", value_name = "URL", hide_default_value = true)]
            endpoint: String,
            /// ID, ARN or alias of the AWS KMS key with which S3 encrypts new objects (SSE-KMS)
            #[arg(id = concat!($dash, "store-sse-kms-key-id"),
                long = concat!($dash, "store-sse-kms-key-id"),
                default_value = "", value_name = "KEY", hide_default_value = true, hide = $dash == "source-")]
            kms_key: String,
            /// Maximum number of parts to upload in parallel
            ///
            /// The parts in memory are limited to 32 MiB, which allows 5 at the default part size.
            #[arg(id = concat!($dash, "max-parallel-chunk-uploads"),
                long = concat!($dash, "max-parallel-chunk-uploads"),
                default_value_t = 5, value_name = "N")]
            parallel: usize,
            /// Minimum size of an upload part in bytes; at least 5 MiB
            #[arg(id = concat!($dash, "min-chunk-size"), long = concat!($dash, "min-chunk-size"),
                default_value_t = SMALLEST_PART, value_parser = bytes, value_name = "BYTES")]
            min_chunk: u64,
            /// Directory for unnamed temporary files: delta snapshots that await upload, and the page structure of a full snapshot that is verified
            #[arg(id = concat!($dash, "snapstore-temp-directory"),
                long = concat!($dash, "snapstore-temp-directory"),
                default_value = "/tmp", value_name = "DIR", hide = !$dash.is_empty())]
            temp_directory: std::path::PathBuf,
        }

        impl $name {
            /// Returns the values independent of the flag prefix.
            pub fn flags(&self) -> StoreFlags {
                StoreFlags {
                    store_role: $store_role,
                    provider: self.provider.and_then(|it| it.0),
                    container: self.container.clone(),
                    prefix: self.prefix.clone(),
                    endpoint: self.endpoint.clone(),
                    parallel: self.parallel,
                    min_chunk: self.min_chunk,
                    kms_key: self.kms_key.clone(),
                    keys: None,
                }
            }
        }
    };
}

store_args!(
    /// The flags of the store.
    StoreArgs,
    StoreRole::Main,
    "",
    "Store"
);
store_args!(
    /// The flags of the source store of a copy. Provider and prefix default to the destination's.
    SourceStoreArgs,
    StoreRole::Source,
    "source-",
    "Source store"
);

store_args!(
    /// The flags of the secondary store, which receives a copy of each snapshot.
    SecondaryStoreArgs,
    StoreRole::Secondary,
    "secondary-",
    "Secondary store"
);

impl StoreArgs {
    /// Returns `--snapstore-temp-directory`. The source and secondary variants are ignored: uploads need no files.
    pub fn temporary(&self) -> &std::path::Path {
        &self.temp_directory
    }
}

impl SourceStoreArgs {
    /// Returns the flags with provider and prefix defaulting to the destination's, as in etcd-backup-restore.
    pub fn flags_beside(&self, destination: &StoreFlags) -> StoreFlags {
        let mut flags = self.flags();
        flags.provider = flags.provider.or(destination.provider);
        if flags.prefix.is_empty() {
            flags.prefix.clone_from(&destination.prefix);
        }
        flags
    }
}

#[cfg(test)]
mod tests;
