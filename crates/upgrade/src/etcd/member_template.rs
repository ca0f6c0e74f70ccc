//! The template from which a member is created.

use serde::{Deserialize, Serialize};

use crate::etcd::version::Version;

/// An etcd version and the rest of the pod template. A member whose template differs from the target must restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberTemplate {
    pub version: Version,
    pub template: TemplateHash,
}

/// A hash of the user-specified parts of a member's template, excluding the etcd version. The platform computes it. A
/// change that the hash does not cover causes no restart, and takes effect with the next restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TemplateHash(pub String);

impl TemplateHash {
    /// Returns the marker for a member whose image was changed manually. Stored records contain this value.
    pub fn manually_changed() -> Self {
        Self("changed by hand".to_owned())
    }
}

impl MemberTemplate {
    /// Returns a template that specifies only the version.
    pub fn plain(version: Version) -> Self {
        Self {
            version,
            template: TemplateHash::default(),
        }
    }
}
