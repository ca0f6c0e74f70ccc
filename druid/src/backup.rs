//! Backups: [`snapshots`] of a live etcd are put into a [`store`], and [`restore`] makes a database of what
//! is there. What is decided is in [`druid_core::backup`]; here it is done.

pub(crate) mod capture;
pub(crate) mod codec;
pub(crate) mod collect;
#[cfg(feature = "full")]
pub(crate) mod commands;
pub(crate) mod full;
pub(crate) mod restore;
pub(crate) mod schedule;
#[cfg(feature = "full")]
pub(crate) mod snapshot_args;
pub(crate) mod snapshots;
pub(crate) mod store;
pub(crate) mod upload;

#[cfg(test)]
pub(crate) mod tests;
