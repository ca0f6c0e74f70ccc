//! Checks dependencies against the policy in `deny.toml` with cargo-deny.

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use xtask::packages::{Package, PackageError, Packages};
use xtask::{debian, root};

const NAME: &str = "cargo-deny";
const PACKAGES: Packages = Packages {
    name: NAME,
    packages: &[Package {
        file: "cargo-deny-0.19.0-hb17b654_0.conda",
        sha256: "2fde7b941f0dbffabd1bbf73bd28bc7f68b122b3aa096fb8da26feca76000ce8",
        megabytes: 7,
        programs: &[NAME],
    }],
    otherwise: "install it with `cargo install --locked cargo-deny`",
};

/// Returns the test suite's check. It omits advisories, because they need the network, and a new advisory must not fail
/// an unrelated change.
pub(crate) fn command() -> Result<Command, PackageError> {
    check(&["bans", "licenses", "sources"])
}

/// `cargo xtask advisories`.
pub(crate) fn advisories() -> Result<ExitCode, Box<dyn std::error::Error>> {
    Ok(xtask::command::exec(check(&["advisories"])?)?)
}

fn check(checks: &[&str]) -> Result<Command, PackageError> {
    let mut deny = Command::new(program()?);
    deny.args(["--locked", "--log-level=error", "check"]);
    deny.args(checks).current_dir(root());
    Ok(deny)
}

/// Returns the installed cargo-deny, or downloads it.
fn program() -> Result<PathBuf, PackageError> {
    match debian::find(NAME) {
        Some(program) => Ok(program),
        None => Ok(PACKAGES.directory()?.join(NAME)),
    }
}
