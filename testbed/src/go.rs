//! Programs of the Go modules in this repository, for tests. Each is built once and kept in the cache; `build`
//! runs the compiler, `progress` tells people how far it is, `release` which Go there is.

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
    /// In the names of directories.
    pub(crate) name: &'static str,
    /// Under the root of the repository.
    pub(crate) directory: &'static str,
    /// The build tags.
    pub(crate) tags: &'static str,
}

/// What is built at once.
#[derive(Debug)]
pub(crate) struct Programs {
    /// What it is, to people.
    pub(crate) what: &'static str,
    /// Main packages. Each makes a program with the last part of its name.
    pub(crate) packages: &'static [&'static str],
}

impl Programs {
    /// What comes of the packages.
    fn programs(&self) -> impl Iterator<Item = &'static str> {
        let last = |package: &&'static str| package.rsplit('/').next().unwrap_or(package);
        self.packages.iter().map(last)
    }

    fn are_in(&self, directory: &Path) -> bool {
        self.programs().all(|name| directory.join(name).exists())
    }
}

/// The directory where programs of a module are. Those that are not there are built, which takes minutes
/// the first time, and says so; whoever else builds is waited for.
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
