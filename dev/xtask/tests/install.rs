//! Installs and packages druid as a user would, and rehearses on a machine without etcd.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::docs::examples::{README, example};
use xtask::command::cargo;
use xtask::root;

/// The packages of the binary, in dependency order.
const PACKAGES: [&str; 18] = [
    "druid-util",
    "druid-upgrade",
    "druid-etcd-format",
    "druid-api",
    "druid-backup-core",
    "druid-sidecar-core",
    "druid-operator-core",
    "druid-objects",
    "druid-common",
    "druid-etcd",
    "druid-store",
    "druid-backup",
    "druid-sidecar",
    "druid-upgrade-engine",
    "druid-operator",
    "druid-kubectl",
    "druid-rehearse",
    "druid",
];

/// Runs a command that must succeed. Returns its stderr, followed by its stdout.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = [output.stderr, output.stdout].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{command:?}:\n{text}");
    text
}

/// Returns the target directory of the workspace, which already has most dependencies.
fn target() -> &'static Path {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap()
}

/// Returns the arguments of a command line, without a trailing comment.
fn arguments(command: &str) -> impl Iterator<Item = &str> {
    command
        .split_whitespace()
        .skip(1)
        .take_while(|it| *it != "#")
}

/// Runs a `cargo install`, and then the commands that follow it in the README.
fn install_and_rehearse(command: &str) {
    let root_dir = tempfile::tempdir().unwrap();
    let make = |name: &str| {
        let path = root_dir.path().join(name);
        fs::create_dir(&path).unwrap();
        path
    };
    let mut install = cargo(arguments(command));
    install
        .args(["--offline", "--debug", "--root"])
        .arg(root_dir.path());
    // Cargo moves what it installs out of the target directory, where other tests run it.
    install
        .env("CARGO_TARGET_DIR", make("target"))
        .env("CARGO_BUILD_BUILD_DIR", target());
    run(install.env("CARGO_INCREMENTAL", "0"));

    let bin = root_dir.path().join("bin");
    let link = example(README, "ln -s", &[("~/.cargo/bin", bin.to_str().unwrap())]);
    run(Command::new("ln").args(arguments(&link)));
    assert!(run(Command::new(bin.join("kubectl-druid")).arg("--help")).contains("doctor"));

    let [home, here, temporary] = ["home", "here", "temporary"].map(make);
    let link = here.join("druid");
    std::os::unix::fs::symlink(bin.join("druid"), &link).unwrap();
    let mut rehearse = Command::new(link);
    rehearse
        .args(arguments(&example(README, "druid rehearse", &[])))
        .args(["--members=1", "--keys=200", "--stop-after=upgrade"])
        .current_dir(&here)
        .env_clear()
        .env("PATH", &home)
        .env("HOME", &home)
        .env("TMPDIR", &temporary);
    let text = run(&mut rehearse);
    let from = "etcd: 3.4.34 from druid-etcd, 3.5.27 from druid-etcd";
    assert!(text.contains(from), "{text}");
    assert!(text.contains("no acknowledged write was lost"), "{text}");
    assert!(here.join("report/report.html").is_file());
    for left in [home, temporary] {
        assert_eq!(fs::read_dir(left).unwrap().count(), 0);
    }
}

#[test]
#[ignore = "nightly: compiles a release build"]
fn installed_druid_rehearses_where_there_is_no_etcd() {
    install_and_rehearse(&example(README, "cargo install", &[]));
}

#[test]
#[ignore = "nightly: compiles a release build from a clone"]
fn druid_can_be_installed_from_a_git_repository() {
    let repository = Repository::of_the_tree();
    let url = format!("file://{}", repository.path.display());
    // Cargo does not clone with `--offline`. With an unknown package, it clones and then stops before it queries
    // the registry.
    let clone = cargo(["install", "--git", &url, "none"]).output().unwrap();
    assert!(!clone.status.success());
    install_and_rehearse(&format!("cargo install --locked --git {url} druid"));
}

/// A repository with one commit: the files as they are now, committed or not.
struct Repository {
    path: PathBuf,
}

impl Repository {
    const NAME: &str = "druid-install-test";

    fn of_the_tree() -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(Self::NAME);
        let _ = fs::remove_dir_all(&path);
        let git = |words: &[&str]| {
            let mut git = Command::new("git");
            git.args(["-c", "user.name=test", "-c", "user.email=test@localhost"])
                .args(words)
                .current_dir(root())
                .env("GIT_DIR", &path)
                .env("GIT_WORK_TREE", root());
            run(&mut git);
        };
        git(&["init", "--quiet"]);
        git(&["add", "--all"]);
        git(&["commit", "--quiet", "--no-gpg-sign", "--message=test"]);
        Self { path }
    }
}

impl Drop for Repository {
    /// Also removes cargo's clones of the repository.
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
        let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
        for kind in ["db", "checkouts"] {
            let copies = home.iter().map(|home| home.join("git").join(kind));
            let copies = copies.flat_map(fs::read_dir).flatten().flatten();
            for copy in copies {
                if copy.file_name().to_string_lossy().starts_with(Self::NAME) {
                    let _ = fs::remove_dir_all(copy.path());
                }
            }
        }
    }
}

/// Packages the crates, and returns the archives. Cargo's own verification would compile the dependencies again for the
/// features of each crate.
fn package(directory: &Path) -> [PathBuf; PACKAGES.len()] {
    let mut package = cargo(["package", "--offline", "--allow-dirty", "--no-verify"]);
    package.env("CARGO_TARGET_DIR", directory);
    run(package.args(PACKAGES.map(|name| format!("--package={name}"))));
    PACKAGES.map(|name| directory.join(format!("package/{}.crate", versioned(name))))
}

fn versioned(package: &str) -> String {
    format!("{package}-{}", env!("CARGO_PKG_VERSION"))
}

#[test]
fn each_crate_can_be_packaged() {
    let directory = tempfile::tempdir().unwrap();
    for archive in package(directory.path()) {
        assert!(archive.is_file(), "{}", archive.display());
    }
}

#[test]
#[ignore = "nightly: compiles the packages"]
fn druid_can_be_installed_from_its_packages() {
    let directory = tempfile::tempdir().unwrap();
    for archive in package(directory.path()) {
        let mut tar = Command::new("tar");
        run(tar.arg("-xf").arg(archive).current_dir(directory.path()));
    }
    let unpacked = |name| directory.path().join(versioned(name)).display().to_string();

    // The patches replace a registry that has the libraries.
    let libraries = PACKAGES.into_iter().filter(|it| *it != "druid");
    let patch = |name| format!("--config=patch.crates-io.{name}.path='{}'", unpacked(name));
    let patches = libraries.map(patch).collect::<Vec<_>>().join(" ");
    install_and_rehearse(&format!(
        "cargo install --locked --path {} {patches}",
        unpacked("druid")
    ));
}
