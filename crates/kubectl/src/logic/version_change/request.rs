//! The value of `--to`.

use std::str::FromStr;

use druid_upgrade::etcd::version::{Minor, Version};
use thiserror::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionRequest {
    Minor(Minor),
    /// Accepted only if its minor version selects this patch version.
    Patch(Version),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("use a minor version of etcd, such as 3.6, or a patch version")]
pub struct InvalidVersion;

impl VersionRequest {
    pub(super) fn minor(self) -> Minor {
        match self {
            Self::Minor(minor) => minor,
            Self::Patch(version) => version.minor,
        }
    }
}

impl FromStr for VersionRequest {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // `Minor` also parses a patch version, and would drop the patch.
        if let Ok(version) = text.parse() {
            return Ok(Self::Patch(version));
        }
        text.parse().map(Self::Minor).map_err(|_| InvalidVersion)
    }
}
