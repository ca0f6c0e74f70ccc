//! Extends timeouts by the size of the database.
//!
//! Work that grows with the database must also leave the cluster available:
//!
//! | Work | Limit |
//! |---|---|
//! | Hash comparison | One member at a time, from the database file if possible |
//! | Hash for a restore test | One member at a time, until two agree |
//! | `Snapshot` | It blocks no write. The verification reads the backup store, not etcd. |
//! | Scratch file on the data volume | Flushed and freed in small steps |
//! | `Range` over all keys | Small pages, each followed by a pause |
//! | `Defragment` | It blocks its member, so one member runs at a time, and the leader last. |
//! | Member start and catch-up | One member at a time |

use std::time::Duration;

use super::cluster::ClusterState;

/// The size to assume if no member reports one: the default quota, which is also etcd's recommended maximum.
pub const ASSUMED_BYTES: u64 = 8 << 30;

/// Extends an outer timeout that is set before the size is known. The work inside has its own, exact timeout.
pub const MAX_ALLOWANCE: Duration = Duration::from_hours(3);

/// Returns the time to allow for reading or transferring this much data: one minute per GiB, in whole seconds. A
/// throttled volume that also serves a WAL still reaches that rate.
pub fn read_allowance(bytes: u64) -> Duration {
    Duration::from_secs(bytes.saturating_mul(60) >> 30)
}

impl ClusterState {
    /// Returns the size of the largest database among the responding members.
    pub fn database_bytes(&self) -> Option<u64> {
        self.answers().map(|(_, status)| status.db_size).max()
    }

    /// Returns the [`read_allowance`] for one member's database.
    pub fn read_allowance(&self) -> Duration {
        read_allowance(self.database_bytes().unwrap_or(ASSUMED_BYTES))
    }
}
