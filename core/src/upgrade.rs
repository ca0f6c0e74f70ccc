//! Re-exports the upgrade decision from `druid-upgrade`, and adds its Kubernetes representation: the stored record and
//! the summary in an Etcd's status.

#[cfg(feature = "kubernetes")]
mod stored;
#[cfg(feature = "kubernetes")]
mod summary;

pub use druid_upgrade::*;
#[cfg(feature = "kubernetes")]
pub use stored::{FieldDefect, StoredError};
#[cfg(feature = "kubernetes")]
pub use summary::{Event, SnapshotTask, StatusPhase, UpgradeSummary, summarize};
