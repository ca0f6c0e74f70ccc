//! Account settings for Alibaba Cloud OSS.

use super::Secret;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OssAccount {
    pub(crate) endpoint: String,
    /// The access key ID.
    pub(crate) id: String,
    pub(crate) secret: Secret,
    /// Required for V4 signatures, which Alibaba mandates for new accounts. Without a region, V1 is used.
    pub(crate) region: Option<String>,
}
