//! Backup I/O: [`snapshots`] writes snapshots of a running etcd to a store, and [`restore`] builds a database from
//! them. The decisions are in [`druid_backup_core`].
//!
//! The entry points are `commands` for the command line, and `snapshots`, `restore`, `copy` and `collect` (garbage
//! collection) for the sidecar. All of them use [`druid_store`]. The feature `full` adds the commands and the restore tests.
#![cfg_attr(
    not(feature = "full"),
    allow(
        dead_code,
        unused_imports,
        unreachable_pub,
        reason = "a rehearsal uses part of the crate"
    )
)]

pub(crate) mod capture;
pub mod collect;
#[cfg(feature = "full")]
pub mod commands;
#[cfg(feature = "full")]
pub mod copy;
pub mod full;
pub mod meter;
#[cfg(feature = "full")]
pub mod metrics;
pub mod restore;
#[cfg(feature = "full")]
pub mod snapshot_args;
pub mod snapshots;
pub(crate) mod sorted;
pub mod timelines;

#[cfg(test)]
pub(crate) mod tests;
