//! Identifies a remote store: a provider account and a bucket.

use druid_common::web::certificates::Unreadable;
use thiserror::Error;

use super::credentials::{AbsAccount, GcsAccount, OssAccount, S3Account, SwiftAccount};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    /// S3, ECS or OCS.
    S3(Box<S3Account>),
    Abs(AbsAccount),
    Gcs(GcsAccount),
    Swift(SwiftAccount),
    Oss(OssAccount),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Site {
    pub(crate) account: Account,
    /// The bucket.
    pub(crate) container: String,
    /// `--store-endpoint-override`.
    pub(crate) endpoint: Option<String>,
}

/// Why a client cannot be built.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SiteError {
    #[error("invalid trustedCaCert, caCert or CA bundle: {0}")]
    TrustedCa(#[from] Unreadable),
    /// `cargo xtask rehearse` builds without remote stores.
    #[cfg(not(feature = "full"))]
    #[error(
        "this druid binary supports only Local stores: rebuild it with `cargo build --package druid`"
    )]
    NotBuilt,
    #[error("invalid backup store configuration: {0}")]
    Refused(String),
}

impl Site {
    /// Returns the bucket URL for messages.
    pub(crate) fn address(&self) -> String {
        let scheme = match &self.account {
            Account::S3(_) => "s3",
            Account::Abs(_) => "abs",
            Account::Gcs(_) => "gs",
            Account::Swift(_) => "swift",
            Account::Oss(_) => "oss",
        };
        format!("{scheme}://{}", self.container)
    }

    /// Returns the maximum number of parts per upload: one below the provider's limit, as in etcd-backup-restore.
    pub(crate) fn max_parts(&self) -> u64 {
        match &self.account {
            Account::Swift(_) => 999,
            Account::S3(_) | Account::Abs(_) | Account::Gcs(_) | Account::Oss(_) => 9999,
        }
    }
}
