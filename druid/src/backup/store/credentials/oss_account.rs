//! An account at Alibaba's object storage.

use super::Secret;

/// An account of Alibaba Cloud's object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OssAccount {
    /// Where the service is.
    pub(crate) endpoint: String,
    /// The name of the key.
    pub(crate) id: String,
    /// The key.
    pub(crate) secret: Secret,
    /// What the fourth version of signatures wants to know, which Alibaba asks new accounts for. Without
    /// one, the first version is used.
    pub(crate) region: Option<String>,
}
