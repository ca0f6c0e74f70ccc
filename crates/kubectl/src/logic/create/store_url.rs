//! The value of `--store`.

use std::path::Path;
use std::str::FromStr;

use druid_backup_core::names::{NameError, Prefix};
use druid_operator_core::render::BUCKETS;
use druid_store::credentials::StoreRole;
use druid_store::flags::{Provider, StoreFlags};
use druid_store::selection::{self, StoreSelectionError};
use thiserror::Error;

const LOCAL_SCHEME: &str = "local://";

/// The location of an Etcd's backups, in the syntax of the backup commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreUrl {
    pub(super) provider: Provider,
    pub(super) container: String,
    pub(super) prefix: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StoreUrlError {
    #[error(transparent)]
    Syntax(#[from] Box<StoreSelectionError>),
    #[error(transparent)]
    Prefix(#[from] NameError),
    #[error(
        "the URL has no prefix; each cluster needs its own, as in s3://BUCKET/PREFIX or local://DIRECTORY/PREFIX"
    )]
    NoPrefix,
    #[error(
        "the members cannot use this path; use a URL such as s3://BUCKET/PREFIX, or local://DIRECTORY/PREFIX for a \
         directory in {BUCKETS} on the node"
    )]
    OutsideBuckets,
}

impl StoreUrl {
    pub(super) fn is_local(&self) -> bool {
        self.provider == Provider::Local
    }
}

impl FromStr for StoreUrl {
    type Err = StoreUrlError;

    fn from_str(text: &str) -> Result<Self, StoreUrlError> {
        // The backup commands resolve a relative path against the working directory, which the node does not share.
        let url = match text.strip_prefix(LOCAL_SCHEME) {
            Some(path) if !path.starts_with('/') => format!("{BUCKETS}/{path}"),
            Some(_) | None => text.to_owned(),
        };
        let mut flags = StoreFlags::named(StoreRole::Main);
        selection::name(&url, &mut flags).map_err(Box::new)?;

        let provider = flags.provider.unwrap_or(Provider::Local);
        let (container, prefix) = if provider == Provider::Local {
            split_node_path(&flags.container)?
        } else {
            (flags.container.as_str(), flags.prefix.as_str())
        };

        let prefix = Prefix::parse(prefix.trim_start_matches('/'))?.to_string();
        if prefix.is_empty() {
            return Err(StoreUrlError::NoPrefix);
        }
        Ok(Self {
            provider,
            container: container.to_owned(),
            prefix,
        })
    }
}

/// Splits a directory on the node into the container, which the pods mount, and the prefix.
fn split_node_path(path: &str) -> Result<(&str, &str), StoreUrlError> {
    let below_buckets = Path::new(path).strip_prefix(BUCKETS).ok();
    let below_buckets = below_buckets
        .and_then(Path::to_str)
        .ok_or(StoreUrlError::OutsideBuckets)?;

    match below_buckets.split_once('/') {
        Some(("..", _)) => Err(StoreUrlError::OutsideBuckets),
        Some(parts) => Ok(parts),
        None => Err(StoreUrlError::NoPrefix),
    }
}
