//! Backup I/O: [`snapshots`] writes snapshots of a running etcd to a [`store`], and [`restore`] builds a database from
//! them. The decisions are in [`druid_core::backup`].

pub(crate) mod capture;
pub(crate) mod codec;
pub(crate) mod collect;
#[cfg(feature = "full")]
pub(crate) mod commands;
pub(crate) mod encryption;
pub(crate) mod full;
pub(crate) mod meter;
pub(crate) mod restore;
#[cfg(feature = "full")]
pub(crate) mod snapshot_args;
pub(crate) mod snapshots;
pub(crate) mod store;
pub(crate) mod timelines;
pub(crate) mod upload;

#[cfg(test)]
pub(crate) mod tests;
