//! The generated content of the benchmarks' databases.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::command;

use super::Result;
use super::etcd::Etcd;

/// The measured number of `druid bulk` objects in one MiB of a database.
const OBJECTS_PER_MIB: u64 = 220;
/// An upper bound for the average growth of the database per object.
pub(super) const BYTES_PER_OBJECT: u64 = 6000;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Data {
    /// Kubernetes-like objects in JSON
    Json,
    /// The same objects, of which every second is encrypted at rest
    HalfEncrypted,
}

impl Data {
    /// Returns the flag of `druid bulk`.
    pub(super) fn flag(self) -> Option<&'static str> {
        match self {
            Self::Json => None,
            Self::HalfEncrypted => Some("--half-encrypted"),
        }
    }

    /// Returns a backup store with the data, which is generated once. A restore is faster than a fill, and gives every run
    /// the same database.
    pub(super) fn backup(self, druid: &Path, mib: u64) -> Result<PathBuf> {
        let directory = xtask::root().join("target/bench");
        let objects = mib * OBJECTS_PER_MIB;
        let store = directory.join(format!("{self:?}-{objects}").to_lowercase());
        if store.exists() {
            return Ok(store);
        }

        eprintln!("generating {mib} MiB of data for {}", store.display());
        fs::create_dir_all(&directory)?;
        let scratch = tempfile::tempdir_in(&directory)?;
        let [(_, oldest), _] = xtask::etcd::workspace_binaries()?;
        let etcd = Etcd::start(&oldest, &scratch.path().join("data"))?;

        let mut bulk = Command::new(druid);
        bulk.args(["bulk", "--objects-from=0", "--at-once=16"])
            .args(["--endpoint", &etcd.url])
            .arg(format!("--puts={objects}"))
            .args(self.flag());
        command::output(&mut bulk)?;

        let draft = scratch.path().join("store");
        let snapshot = ["snapshot", "--once=full", "--endpoints", &etcd.url];
        command::output(Command::new(druid).args(snapshot).arg(&draft))?;
        fs::rename(draft, &store)?;
        Ok(store)
    }
}

/// Restores a backup, and starts the etcd version from which an upgrade begins. The member syncs its writes.
pub(super) fn restored_member(druid: &Path, store: &Path, data_dir: &Path) -> Result<Etcd> {
    let mut restore = Command::new(druid);
    restore
        .args(["restore", "--bump-revision=0"])
        .arg(store)
        .arg("--data-dir")
        .arg(data_dir);
    command::output(&mut restore)?;

    let [(_, oldest), _] = xtask::etcd::workspace_binaries()?;
    Etcd::start_with(&oldest, data_dir, &[])
}
