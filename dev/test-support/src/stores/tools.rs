//! Installs the servers pinned in `druid/tests/stores` into a cache that clones share.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use sha2::{Digest as _, Sha256};
use testbed::cache::{Cache, CacheError};
use testbed::debian::{self, NoProgram};

/// Returns a subdirectory of `druid/tests/stores`.
fn pinned(folder: &str) -> PathBuf {
    testbed::root().join("druid/tests/stores").join(folder)
}

/// Installs a `package-lock.json`, and returns the parent of `node_modules`. Returns `None` and prints the reason if
/// npm is unavailable.
pub(super) fn npm(folder: &str) -> Option<PathBuf> {
    let lock = fs::read_to_string(pinned(folder).join("package-lock.json")).unwrap();
    if !has("npm --version", "npm") {
        return None;
    }
    let created = made_from(folder, &lock, |directory| {
        for file in ["package.json", "package-lock.json"] {
            fs::copy(pinned(folder).join(file), directory.join(file)).unwrap();
        }
        let mut install = Command::new("npm");
        install
            .args(["ci", "--omit=dev", "--ignore-scripts"])
            .args(["--no-audit", "--no-fund", "--silent"])
            .current_dir(directory);
        run(install, "is the registry of npm reached?");
    });
    Some(created)
}

/// Installs a `requirements.txt` into a virtual environment, then runs `finish` for slow one-time setup. Returns `None`
/// and prints the reason if Python is unavailable.
pub(super) fn python(folder: &str, finish: impl FnOnce(&Path)) -> Option<PathBuf> {
    let requirements = fs::read_to_string(pinned(folder).join("requirements.txt")).unwrap();
    if !has("python3 -c 'import venv, ensurepip'", "python3-venv") {
        return None;
    }
    // A virtual environment is tied to one interpreter and version.
    let python = Command::new("python3")
        .args(["-c", "import sys; print(sys.executable, sys.version)"])
        .output()
        .unwrap();
    let source = requirements + &String::from_utf8_lossy(&python.stdout);
    let created = made_from(folder, &source, |directory| {
        let mut create = Command::new("python3");
        create.args(["-m", "venv"]).arg(directory);
        run(create, "can this Python make virtual environments?");
        let mut install = Command::new(directory.join("bin/pip"));
        install
            .args(["install", "--quiet", "--no-deps", "--only-binary=:all:"])
            // Python compiles what it imports, which is a small part.
            .arg("--no-compile")
            .args(["--disable-pip-version-check", "--requirement"])
            .arg(pinned(folder).join("requirements.txt"));
        run(install, "is the package index of Python reached?");
        finish(directory);
    });
    Some(created)
}

/// Returns a cached directory, which is complete once its marker exists. It is built in place, because a virtual
/// environment cannot be moved.
fn made_from(name: &str, source: &str, make: impl FnOnce(&Path)) -> PathBuf {
    let key = testbed::hex(&Sha256::digest(source)[..8]);
    let is_whole = |mark: &&str, directory: &Path| directory.join(mark).exists();
    let cache = Cache::find().unwrap();
    let created = cache.filled(
        &format!("store-{name}"),
        &key,
        &["whole"],
        is_whole,
        |marks, directory| {
            let _ = fs::remove_dir_all(directory);
            fs::create_dir_all(directory).unwrap();
            make(directory);
            fs::write(directory.join(marks[0]), "").unwrap();
            Ok::<_, CacheError>(())
        },
    );
    created.unwrap()
}

/// Returns whether a tool is present or can be installed from Debian.
pub(super) fn has(line: &str, package: &str) -> bool {
    match debian::need(line, package) {
        Ok(()) => true,
        Err(why @ (NoProgram::NotRoot { .. } | NoProgram::NoPackages { .. })) => {
            crate::skip(why);
            false
        }
        Err(why @ NoProgram::Install { .. }) => panic!("{why}"),
    }
}

/// Runs a command and asserts that it succeeds.
pub(super) fn run(mut command: Command, remedy: &str) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}; {remedy}"));
    assert!(
        output.status.success(),
        "{command:?} failed; {remedy}\n{}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
