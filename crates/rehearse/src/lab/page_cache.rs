//! Evicts the members' databases from the page cache, for benchmarks.
//!
//! etcd maps its database, and mapped pages survive `fadvise` and `drop_caches`. However, ext4 and XFS drop every page
//! whose file offset changes. Inserting a hole at the start and removing it again therefore evicts a file without
//! rewriting its data. The members are paused meanwhile, all at once so that none starts an election.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};

use super::cluster::Lab;

/// A multiple of every block size.
const HOLE_BYTES: nix::libc::off_t = 64 << 10;

/// After an error, the members stay paused and the lab is unusable.
pub(crate) async fn evict(lab: &Lab) -> io::Result<()> {
    let members = lab.pids();
    for name in members.keys() {
        lab.pause(name).map_err(io::Error::other)?;
    }
    for (name, pid) in &members {
        while !is_stopped(*pid)? {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let path = lab.database(name);
        tokio::task::spawn_blocking(move || evict_file(&path)).await??;
    }
    members
        .keys()
        .try_for_each(|name| lab.resume(name).map_err(io::Error::other))
}

/// A thread completes its current write before it stops.
fn is_stopped(pid: u32) -> io::Result<bool> {
    let mut threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    Ok(threads
        .all(|it| fs::read_to_string(it.path().join("stat")).is_ok_and(|it| it.contains(") T "))))
}

fn evict_file(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    fallocate(&file, FallocateFlags::FALLOC_FL_INSERT_RANGE, 0, HOLE_BYTES)?;
    fallocate(
        &file,
        FallocateFlags::FALLOC_FL_COLLAPSE_RANGE,
        0,
        HOLE_BYTES,
    )?;
    let cached = Command::new("fincore")
        .args(["--noheadings", "--output=PAGES"])
        .arg(path)
        .output()?;
    match String::from_utf8_lossy(&cached.stdout).trim() {
        "0" => Ok(()),
        pages => Err(io::Error::other(format!(
            "fincore reports `{pages}` cached pages of {}",
            path.display()
        ))),
    }
}
