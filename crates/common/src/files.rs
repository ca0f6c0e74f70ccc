//! File helpers: ownership, change detection, positional reads, scratch files, free space and early writeback.

pub mod chown;
pub mod read_at;
pub mod scratch;
pub mod stamp;
pub mod volume;
pub mod writeback;
