//! Compares the deletion of an object with the objects that it belongs to.
//!
//! The deletions of a period need not be one incident, so their objects may never have existed together.

use druid_backup_core::changes::Lifecycle;
use druid_etcd_format::Revision;

use crate::key::ObjectKey;
use crate::shortfall::Shortfall;

/// Helm stores each revision of a release in an object with this prefix, followed by `RELEASE.vREVISION`.
const HELM_RECORD_PREFIX: &str = "sh.helm.release.v1.";

/// The latest object with a related key, whether or not it still exists.
#[derive(Clone, Copy, Debug)]
pub struct Relative {
    pub lifecycle: Lifecycle,
    pub created: Revision,
}

impl Relative {
    /// Judges an object that was deleted at `deleted`, given its Namespace or CRD.
    pub fn judge_content(self, deleted: Revision) -> Option<Shortfall> {
        match self.lifecycle.last_active {
            Some(last_active) if deleted <= last_active => Some(Shortfall::DeletedBeforeParent),
            None if deleted < self.created => Some(Shortfall::ParentExistsAgain),
            Some(_) | None => None,
        }
    }

    /// Judges a Helm record that was deleted at `deleted`, given the [first record](first_helm_record) of its release.
    ///
    /// Every installation starts at revision 1, and Helm treats the highest revision as the current one. A record of an
    /// earlier installation would therefore make the next upgrade use outdated values.
    pub fn judge_helm_record(self, deleted: Revision) -> Option<Shortfall> {
        (deleted < self.created).then_some(Shortfall::ReleaseReinstalled)
    }
}

/// Returns the key of revision 1 of the same release, if the object is a Helm record.
pub fn first_helm_record(object: &ObjectKey<'_>, key: &[u8]) -> Option<Vec<u8>> {
    let (_release, revision) = object
        .name
        .strip_prefix(HELM_RECORD_PREFIX)?
        .rsplit_once(".v")?;
    let without_revision = key.strip_suffix(revision.as_bytes())?;
    Some([without_revision, b"1"].concat())
}
