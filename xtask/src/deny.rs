//! Checks dependencies against the policy in `deny.toml` with cargo-deny.

use std::env;
use std::path::PathBuf;
use std::process::Command;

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

/// If this variable is set, security advisories are checked too. The check is optional because it needs the network,
/// and a new advisory must not fail an unrelated change.
const ADVISORIES: &str = "DRUID_ADVISORIES";

/// Returns the cargo-deny command.
pub(crate) fn command() -> Result<Command, PackageError> {
    let mut deny = Command::new(program()?);
    deny.args(arguments(env::var_os(ADVISORIES).is_some()))
        .current_dir(root());
    Ok(deny)
}

fn arguments(advisories: bool) -> Vec<&'static str> {
    let mut all = vec!["--locked", "--log-level=error", "check"];
    all.extend(["bans", "licenses", "sources"]);
    all.extend(advisories.then_some("advisories"));
    all
}

/// Returns the installed cargo-deny, or downloads it.
fn program() -> Result<PathBuf, PackageError> {
    match debian::find(NAME) {
        Some(program) => Ok(program),
        None => Ok(PACKAGES.directory()?.join(NAME)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advisories_are_opt_in() {
        assert!(!arguments(false).contains(&"advisories"));
        assert_eq!(arguments(true).last(), Some(&"advisories"));
    }
}
