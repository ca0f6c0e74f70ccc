//! Provides promtool for testing alerts. The binary is extracted from a Debian package, so no Prometheus
//! server is installed or started.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use thiserror::Error;

use crate::debian::{self, apt_get, run_in, search_path};
use crate::root;

const PROGRAM: &str = "promtool";
const PACKAGE: &str = "promtool";
/// The package that contains promtool up to Debian 12.
const OLD_PACKAGE: &str = "prometheus";

/// promtool is unavailable. Tests are skipped for `NotRoot` and `NoPackages`.
#[derive(Debug, Error)]
pub enum NoPromtool {
    #[error(
        "promtool is missing and downloading it requires root; install the package {PACKAGE} or {OLD_PACKAGE}"
    )]
    NotRoot,
    #[error("promtool is missing and apt-get is unavailable; install it from a Prometheus release")]
    NoPackages,
    #[error(
        "promtool is missing and `{line}` failed ({why}); install the package {PACKAGE} or {OLD_PACKAGE}"
    )]
    Fetch { line: &'static str, why: String },
    #[error("{}: {source}; check disk space and permissions", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
}

/// Finds promtool in `PATH` or `target/tools/`, and downloads it to the latter if it is missing.
pub fn promtool() -> Result<PathBuf, NoPromtool> {
    // Concurrent callers share one download.
    static LOOKING: Mutex<()> = Mutex::new(());
    let _looking = LOOKING.lock().unwrap_or_else(PoisonError::into_inner);
    let tools = root().join("target/tools");
    let path = search_path();
    let places = std::env::split_paths(&path).chain([tools.clone()]);
    let mut programs = places.map(|it| it.join(PROGRAM));
    if let Some(found) = programs.find(|it| it.is_file()) {
        return Ok(found);
    }
    if !rustix::process::geteuid().is_root() {
        return Err(NoPromtool::NotRoot);
    }
    if !debian::has_packages() || !debian::is_there("dpkg-deb") {
        return Err(NoPromtool::NoPackages);
    }
    fetch(&tools)
}

fn fetch(tools: &Path) -> Result<PathBuf, NoPromtool> {
    let file = |path: &Path| {
        let path = path.to_owned();
        move |source| NoPromtool::File { path, source }
    };
    let failed = |line| move |why| NoPromtool::Fetch { line, why };
    fs::create_dir_all(tools).map_err(file(tools))?;
    let directory = tempfile::tempdir_in(tools).map_err(file(tools))?;
    let directory = directory.path();
    apt_get(directory, &["update"]).map_err(failed("apt-get update"))?;
    apt_get(directory, &["download", PACKAGE])
        .or_else(|_| apt_get(directory, &["download", OLD_PACKAGE]))
        .map_err(failed("apt-get download"))?;
    let unpack = "dpkg-deb --extract ./*.deb .";
    run_in(directory, "sh", &["-c", unpack]).map_err(failed("dpkg-deb"))?;
    // Rename atomically, because another process may be looking for the binary.
    let (unpacked, kept) = (directory.join("usr/bin/promtool"), tools.join(PROGRAM));
    fs::rename(unpacked, &kept).map_err(file(&kept))?;
    Ok(kept)
}
