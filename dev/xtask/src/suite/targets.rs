//! Predicts which test targets can have a group with a given name, so that a filtered run builds only those.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use thiserror::Error;
use xtask::command::{CommandError, cargo, output};

use super::build::{INTEGRATION, LIB, TargetSpec};
use super::group::possible_names;

/// This package enables every feature that the workspace does. Without it, cargo would select other features for a single package,
/// and compile its dependencies again. It has no library, so `--lib` builds none of its own tests.
const ALL_FEATURES: &str = "--package=druid";

/// The smallest target that makes cargo build the `druid` binary with those features.
const DRUID_BINARY: &str = "--test=end_to_end";

#[derive(Debug, Error)]
pub(super) enum TargetsError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("cannot parse the output of `cargo metadata`: {0}")]
    Metadata(#[from] serde_json::Error),
    #[error("cannot list {}: {source}", path.display())]
    Modules { path: PathBuf, source: io::Error },
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    #[serde(flatten)]
    spec: TargetSpec,
    src_path: PathBuf,
    test: bool,
}

/// Returns the flags for each `cargo test` that is needed to build the groups whose name contains one of the words.
pub(super) fn builds_for(words: &[String]) -> Result<Vec<Vec<String>>, TargetsError> {
    let mut metadata = cargo(["metadata", "--locked", "--no-deps", "--format-version=1"]);
    let workspace: Metadata = serde_json::from_str(&output(&mut metadata)?)?;

    let mut libraries = BTreeSet::new();
    let mut others = BTreeSet::new();
    for package in &workspace.packages {
        for target in &package.targets {
            if !can_match(package, target, words)? {
                continue;
            }

            match target.spec.label() {
                LIB => {
                    libraries.insert(format!("--package={}", package.name));
                }
                "bin" => {
                    others.insert(format!("--bin={}", target.spec.name));
                }
                name => {
                    others.insert(format!("--test={name}"));
                    if runs_druid_from_outside(package) {
                        others.insert(DRUID_BINARY.to_owned());
                    }
                }
            }
        }
    }

    let builds = [
        (&[ALL_FEATURES, "--lib"][..], libraries),
        (&["--workspace"][..], others),
    ];
    let needed = builds
        .into_iter()
        .filter(|(_, selected)| !selected.is_empty());
    Ok(needed
        .map(|(common, selected)| {
            common
                .iter()
                .map(ToString::to_string)
                .chain(selected)
                .collect()
        })
        .collect())
}

fn can_match(package: &Package, target: &Target, words: &[String]) -> Result<bool, TargetsError> {
    let label = target.spec.label();
    let modules = match label {
        INTEGRATION => modules_beside(&target.src_path)?,
        _ if target.test => Vec::new(),
        _ => return Ok(false),
    };

    let names = possible_names(directory(&package.manifest_path), label, &modules);
    let is_matched = |name: &String| words.iter().any(|word| name.contains(word));
    Ok(names.iter().any(is_matched))
}

/// Cargo builds a binary only for the tests of its own package, so the tooling's tests would run an outdated one.
fn runs_druid_from_outside(package: &Package) -> bool {
    !package.name.starts_with("druid")
}

/// A test of the crate root checks that each of these files is a module.
fn modules_beside(crate_root: &Path) -> Result<Vec<String>, TargetsError> {
    let path = directory(crate_root);
    let failed = |source| TargetsError::Modules {
        path: path.to_owned(),
        source,
    };

    let mut modules = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let file = entry.map_err(failed)?.path();
        if file.extension().is_some_and(|extension| extension == "rs") {
            modules.extend(file.file_stem().map(|stem| stem.display().to_string()));
        }
    }
    Ok(modules)
}

fn directory(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builds(word: &str) -> Vec<String> {
        let builds = builds_for(&[word.to_owned()]).unwrap();
        builds.iter().map(|flags| flags.join(" ")).collect()
    }

    #[test]
    fn a_word_builds_only_the_targets_that_it_can_select() {
        let cases = [
            ("backup lib", "--package=druid --lib --package=druid-backup"),
            (
                "simulation",
                "--package=druid --lib --package=druid-operator",
            ),
            ("operator_node alone slow", "--workspace --test=integration"),
            ("zones", "--workspace --test=end_to_end --test=zones"),
        ];
        for (word, flags) in cases {
            assert_eq!(builds(word), [flags], "{word}");
        }
        assert!(builds("typo").is_empty());
    }

    /// Returns a line for each package in the build, with its features.
    fn features(selection: &str) -> BTreeSet<String> {
        let mut tree = cargo([
            "tree",
            "--locked",
            "--prefix=none",
            "--format={p} {f}",
            selection,
        ]);
        let lines = output(&mut tree).unwrap();
        let packages = lines.lines().map(|line| line.trim_end_matches(" (*)"));
        packages.map(str::to_owned).collect()
    }

    #[test]
    fn one_package_enables_the_features_of_the_workspace() {
        let workspace = features("--workspace");

        let reduced: Vec<_> = features(ALL_FEATURES)
            .difference(&workspace)
            .cloned()
            .collect();

        assert!(
            reduced.is_empty(),
            "add the missing features to the dev-dependencies in druid/Cargo.toml: {reduced:#?}"
        );
    }
}
