//! Checks the installed Go version against a module's requirement.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use crate::cache::file;

use super::error::GoError;

/// Returns the Go version that builds a module, such as `go1.26.8`. The result is cached.
pub(super) fn of(module: &Path, what: &'static str) -> Result<String, GoError> {
    static KNOWN: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(release) = known.get(module) {
        return Ok(release.clone());
    }
    let release = ask(module, what)?;
    known.insert(module.to_owned(), release.clone());
    Ok(release)
}

fn ask(module: &Path, what: &'static str) -> Result<String, GoError> {
    let go_mod = module.join("go.mod");
    let text = std::fs::read_to_string(&go_mod).map_err(file(&go_mod))?;
    let minor = needed(&text).unwrap_or_default();
    let answer = Command::new("go")
        .args(["env", "GOVERSION"])
        .current_dir(module)
        .env("GOWORK", "off")
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                GoError::NoGo { what, minor }
            } else {
                GoError::Run(error)
            }
        })?;
    let found = String::from_utf8_lossy(&answer.stdout).trim().to_owned();
    if is_too_old(&found, minor) {
        return Err(GoError::OldGo { what, found, minor });
    }
    Ok(found)
}

/// Returns the minor version of Go that a `go.mod` requires.
fn needed(go_mod: &str) -> Option<u32> {
    let release = go_mod.lines().find_map(|line| line.strip_prefix("go 1."))?;
    release.split('.').next()?.parse().ok()
}

/// Compares a version such as `go1.26.8` with the minimum. Other formats, such as `devel ...`, are accepted.
fn is_too_old(found: &str, least: u32) -> bool {
    found
        .strip_prefix("go1.")
        .and_then(|rest| rest.split(|c: char| !c.is_ascii_digit()).next())
        .and_then(|minor| minor.parse::<u32>().ok())
        .is_some_and(|minor| minor < least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_go_that_is_too_old_is_known_by_its_name() {
        for (found, old) in [
            ("go1.19.8", true),
            ("go1.23", true),
            ("go1.24rc1", false),
            ("go1.26.8", false),
            ("devel go1.30-abc", false),
            ("", false),
        ] {
            assert_eq!(is_too_old(found, 24), old, "{found}");
        }
    }

    #[test]
    fn module_declares_its_required_go_version() {
        assert_eq!(needed("module x\n\ngo 1.24.0\n"), Some(24));
        assert_eq!(needed("module x\n\ngo 1.26\n"), Some(26));
        assert_eq!(needed("module x\n"), None);
    }
}
