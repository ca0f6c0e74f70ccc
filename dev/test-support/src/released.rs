//! Builds `druid` of a released commit from the git history, for tests of version skew.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use testbed::cache::Cache;
use testbed::command::{cargo, succeed};

/// Returns the binary from the tool cache. The first call builds it, which takes as long as a cold build of the workspace.
/// Returns `None` and prints the reason if that build is needed and the clone lacks the commit.
pub fn druid_binary(commit: &str) -> Option<PathBuf> {
    let directory = Cache::find().unwrap().released(commit);
    fs::create_dir_all(&directory).unwrap();
    // Concurrent tests wait for one build.
    let lock = File::open(&directory).unwrap();
    lock.lock().unwrap();

    let binary = directory.join("druid");
    if !binary.exists() {
        if succeed(git().args(["cat-file", "-e", commit])).is_err() {
            crate::skip(format!(
                "commit {commit} is missing; run `git fetch --unshallow`"
            ));
            return None;
        }
        let workspace = tempfile::tempdir_in(&directory).unwrap();
        fs::rename(build(commit, workspace.path()), &binary).unwrap();
    }
    Some(binary)
}

fn build(commit: &str, workspace: &Path) -> PathBuf {
    let archive = workspace.join("source.tar");
    succeed(
        git()
            .args(["archive", "--output"])
            .arg(&archive)
            .arg(commit),
    )
    .unwrap();
    succeed(
        Command::new("tar")
            .arg("-xf")
            .arg(&archive)
            .current_dir(workspace),
    )
    .unwrap();

    let mut build = cargo([
        "build",
        "--locked",
        "--package=druid",
        "--bin=druid",
        "--target-dir=target",
    ]);
    succeed(build.current_dir(workspace)).unwrap();
    workspace.join("target/debug/druid")
}

/// Node tests run as root, who may not own the clone.
fn git() -> Command {
    let mut git = Command::new("git");
    git.args(["-c", "safe.directory=*"])
        .current_dir(testbed::root());
    git
}
