//! The reasons for skipping snapshot compaction in a reconcile.

use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SkipReason {
    #[error("the Etcd is being deleted")]
    Deleting,
    #[error("the Etcd has no backup store or no snapshot Leases")]
    NoBackups,
    #[error("the Etcd is invalid: {0}")]
    Unusable(String),
    #[error("Lease {0} reports no full snapshot yet")]
    NoFullSnapshot(String),
    #[error("the holder {holder:?} of Lease {lease} is not a revision")]
    Invalid { lease: String, holder: String },
    #[error("{events} events since the last full snapshot, below the threshold of {threshold}")]
    FewEvents { events: u64, threshold: u64 },
    #[error("the compaction Job is running")]
    JobRunning,
    #[error("a task's compaction Job is running")]
    JobOfTask,
    #[error("the Job is being deleted")]
    JobDeleting,
    #[error("a Job with the same name has another owner")]
    JobTaken,
    #[error("a full snapshot is in progress")]
    SnapshotRunning,
    #[error("a full snapshot is due, but the Etcd is hibernated")]
    Hibernated,
    #[error("waiting for {0}")]
    Blocked(String),
    #[error("the last attempt failed and will be retried after a backoff")]
    Failed,
    #[error("the snapshot Leases do not reflect the last compaction yet")]
    AwaitingLeases,
}
