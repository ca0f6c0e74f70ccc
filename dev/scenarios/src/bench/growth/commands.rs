//! Runs each command that reads a store.

use std::path::Path;
use std::process::Command;

use super::report::Measurements;
use super::shapes::key;
use super::store::Store;
use crate::bench::Result;
use crate::bench::measure::Cost;

/// Leaves the restored data directory in `home/data`.
pub(super) fn measure(druid: &Path, store: &Store, home: &Path) -> Result<Measurements> {
    let mut measurements = Measurements::new();
    let mut measure = |name: &str, arguments: &[&str]| -> Result<()> {
        let mut command = Command::new(druid);
        command.args(name.split(' ')).args(arguments);
        command.current_dir(home).env("TMPDIR", home);

        measurements.push((name.to_owned(), Cost::of(&mut command)?));
        Ok(())
    };

    let path = store.root.display().to_string();
    let before_last = (store.revision() - 1).to_string();
    measure("inspect", &[&path])?;
    measure("verify", &[&path])?;
    measure("history", &[&path])?;
    measure("usage", &[&path])?;
    measure("diff", &[&path, "--from-revision", &before_last])?;
    measure("get", &[&path, &key(0)])?;
    measure("get --keys-only", &[&path])?;
    measure("objects -A", &[&path])?;
    measure("restore", &[&path, "--bump-revision=0", "--data-dir=data"])?;

    let copy = home.join("copy").display().to_string();
    let stores = [
        "--source-storage-provider=Local",
        &format!("--source-store-container={path}"),
        "--storage-provider=Local",
        &format!("--store-container={copy}"),
    ];
    measure("copy", &stores)?;
    measure("compact", &[&copy])?;
    Ok(measurements)
}
