//! Builds and caches the Go binaries that tests use. `build` runs the compiler, `progress` reports progress, and
//! `release` checks the Go version.

mod build;
mod error;
mod progress;
mod release;

use std::path::{Path, PathBuf};

pub(crate) use error::GoError;
use xtask::cache::Cache;

/// A Go module of this repository.
#[derive(Debug)]
pub(crate) struct Module {
    /// Used in the name of the cache directory.
    pub(crate) name: &'static str,
    /// Relative to the repository root.
    pub(crate) directory: &'static str,
    /// The build tags.
    pub(crate) tags: &'static str,
}

/// Binaries that are built together.
#[derive(Debug)]
pub(crate) struct Programs {
    /// A description for messages.
    pub(crate) what: &'static str,
    /// Main packages. Each binary is named after the last segment of its package path.
    pub(crate) packages: &'static [&'static str],
}

impl Programs {
    /// Returns the names of the binaries.
    fn programs(&self) -> impl Iterator<Item = &'static str> {
        let last = |package: &&'static str| package.rsplit('/').next().unwrap_or(package);
        self.packages.iter().map(last)
    }

    fn are_in(&self, directory: &Path) -> bool {
        self.programs().all(|name| directory.join(name).exists())
    }
}

/// Returns the directory with a module's binaries, after building the missing ones under the cache lock.
pub(crate) fn built(module: &Module, wanted: &[Programs]) -> Result<PathBuf, GoError> {
    let source = crate::root().join(module.directory);
    let what = wanted.first().map_or(module.name, |it| it.what);
    let go = release::of(&source, what)?;
    let cache = Cache::find()?;
    let recipe = build::Recipe::new(module, &source);
    let key = recipe.key(&go)?;
    cache.filled(
        module.name,
        &key,
        wanted,
        Programs::are_in,
        |missing, directory| build::build(&recipe, missing, &cache, directory),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_there_when_each_is() {
        let programs = Programs {
            what: "a test",
            packages: &["./one", "example.org/cmd/two"],
        };
        let directory = tempfile::tempdir().unwrap();
        for name in ["one", "two"] {
            assert!(!programs.are_in(directory.path()), "without {name}");
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        assert!(programs.are_in(directory.path()));
    }
}
