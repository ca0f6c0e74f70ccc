//! File helpers: ownership, change detection and positional reads.

pub(crate) mod chown;
pub(crate) mod read_at;
#[cfg(feature = "full")]
pub(crate) mod stamp;
