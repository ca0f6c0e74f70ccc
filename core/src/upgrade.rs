//! The upgrade of an Etcd: the decision is `druid-upgrade`'s; here is how its record is kept in the
//! status, and what people are told.

#[cfg(feature = "kubernetes")]
mod stored;
#[cfg(feature = "kubernetes")]
mod summary;

pub use druid_upgrade::*;
#[cfg(feature = "kubernetes")]
pub use stored::{FieldDefect, StoredError};
#[cfg(feature = "kubernetes")]
pub use summary::{Event, ShownPhase, SnapshotTask, UpgradeSummary, shown};
