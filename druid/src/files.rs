//! File helpers: ownership, change detection, positional reads, scratch files, free space and early writeback.

pub(crate) mod chown;
pub(crate) mod read_at;
pub(crate) mod scratch;
#[cfg(feature = "full")]
pub(crate) mod stamp;
pub(crate) mod volume;
pub(crate) mod writeback;
