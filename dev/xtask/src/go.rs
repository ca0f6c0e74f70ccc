//! Builds and caches the Go binaries that tests and development images use. `build` runs the compiler, `progress` reports progress, and
//! `release` checks the Go version.

mod build;
mod error;
mod progress;
mod release;

use std::path::{Path, PathBuf};

use crate::cache::Cache;
pub use error::GoError;

/// A Go module of this repository.
#[derive(Debug)]
pub struct Module {
    /// Used in the name of the cache directory.
    pub name: &'static str,
    /// Relative to the repository root.
    pub directory: &'static str,
    /// The build tags.
    pub tags: &'static str,
}

/// Binaries that are built together.
#[derive(Debug)]
pub struct Programs {
    /// A description for messages.
    pub what: &'static str,
    /// Main packages. Each binary is named after the last segment of its package path.
    pub packages: &'static [&'static str],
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
pub fn built(module: &Module, wanted: &[Programs]) -> Result<PathBuf, GoError> {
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
