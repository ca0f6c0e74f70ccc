//! Which remote store: an account with a provider, and a bucket.

use thiserror::Error;

use super::credentials::{AbsAccount, GcsAccount, OssAccount, S3Account, SwiftAccount};
use crate::web::certificates::Unreadable;

/// The account with a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    /// S3, ECS or OCS.
    S3(Box<S3Account>),
    /// Azure.
    Abs(AbsAccount),
    /// Google.
    Gcs(GcsAccount),
    /// OpenStack.
    Swift(SwiftAccount),
    /// Alibaba.
    Oss(OssAccount),
}

/// What to build a client of.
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
pub(crate) enum SiteError {
    /// `trustedCaCert` is no certificate.
    #[error("trustedCaCert cannot be used: {0}")]
    TrustedCa(#[from] Unreadable),
    /// `cargo xtask rehearse` builds it so, for whoever tries it on a store of this machine.
    #[cfg(not(feature = "full"))]
    #[error(
        "this druid was built for Local stores alone: build it with `cargo build --package druid`"
    )]
    NotBuilt,
    #[error("the store's configuration cannot be used: {0}")]
    Refused(String),
}

impl Site {
    /// Where objects are, for messages.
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

    /// How many parts of one upload the provider takes; one less than it says, as
    /// etcd-backup-restore has it.
    pub(crate) fn most_parts(&self) -> u64 {
        match &self.account {
            Account::Swift(_) => 999,
            Account::S3(_) | Account::Abs(_) | Account::Gcs(_) | Account::Oss(_) => 9999,
        }
    }

    /// Whether a listing gives the size of an object that was uploaded in parts.
    pub(crate) fn lists_sizes(&self) -> bool {
        !matches!(&self.account, Account::Swift(_))
    }

    /// Whether the bucket may keep what was written over or deleted, and can be asked for it.
    pub(crate) fn may_keep_versions(&self) -> bool {
        matches!(&self.account, Account::S3(_))
    }
}
