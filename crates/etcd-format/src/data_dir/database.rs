//! The revision, the applied raft index and the versions of a database. [`crate::scan`] extracts them.

use druid_upgrade::etcd::version::Minor;

use crate::Revision;

/// A summary of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    /// The latest revision. Unapplied WAL entries may take the member higher.
    pub revision: Revision,
    /// The index of the last applied raft entry, or 0.
    pub applied: u64,
    /// The term of the last applied entry, written by etcd 3.5 and later.
    pub term: u64,
    /// The storage version, which 3.6 and later write.
    pub storage_version: Option<Minor>,
    /// The cluster version, as 3.6 reads it.
    pub cluster_version: Option<Minor>,
}

impl Database {
    /// Returns the summary of a missing or empty file. etcd then creates a database and replays the WAL.
    pub fn none() -> Self {
        Self {
            revision: Revision::FIRST,
            applied: 0,
            term: 0,
            storage_version: None,
            cluster_version: None,
        }
    }

    /// Returns whether no client has ever written to the database.
    pub fn is_fresh(&self) -> bool {
        self.revision == Revision::FIRST
    }
}
