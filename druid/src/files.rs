//! File helpers: ownership, change detection, positional reads and early writeback.

pub(crate) mod chown;
pub(crate) mod read_at;
#[cfg(feature = "full")]
pub(crate) mod stamp;
pub(crate) mod writeback;
