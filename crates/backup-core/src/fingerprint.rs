//! The identity of one revision, which [`crate::history`] computes and compares, and which a delta records.

use druid_etcd_format::Revision;

/// A digest of the events of one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub revision: Revision,
    pub(crate) digest: [u8; 32],
}
