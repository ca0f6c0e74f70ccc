//! The lab: a temporary local cluster of real etcd processes that behaves like a `StatefulSet` with `OnDelete`. A
//! process that exits restarts on the same version; a member gets the template's version only on a requested restart.
//!
//! [`cluster`] is the entry point, [`supervisor`] runs one member, [`process`] and [`druid_etcd::shim`] ensure that no
//! etcd outlives druid, [`snapshot`] stores full snapshots, and [`seed`] restores the initial data. [`workdir`] and
//! [`sockets`] keep that data from other local users.

pub(crate) mod binaries;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod corruption;
pub(crate) mod events;
#[cfg(target_os = "linux")]
pub(crate) mod page_cache;
pub(crate) mod probe;
pub(crate) mod process;
pub(crate) mod seed;
pub(crate) mod snapshot;
pub(crate) mod sockets;
pub(crate) mod supervisor;
pub(crate) mod workdir;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning: the guarded values remain valid after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
