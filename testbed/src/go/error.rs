//! Why there is no program.

use std::io;

use thiserror::Error;
use xtask::cache::CacheError;

/// Why a program was not built.
#[derive(Debug, Error)]
pub enum GoError {
    /// There is no Go.
    #[error(
        "{what} is built from source, once, and there is no `go` in the PATH: install Go 1.{minor} or \
         newer (https://go.dev/dl, or the package golang of your distribution)"
    )]
    NoGo {
        /// What is built.
        what: &'static str,
        /// Release 1.N of Go.
        minor: u32,
    },
    /// There is an old Go.
    #[error(
        "{what} is built from source, once, and {found} is too old for it: install Go 1.{minor} or \
         newer (https://go.dev/dl)"
    )]
    OldGo {
        /// What is built.
        what: &'static str,
        /// As it calls itself.
        found: String,
        /// Release 1.N of Go.
        minor: u32,
    },
    /// Go could not be run.
    #[error("cannot run go: {0}")]
    Run(io::Error),
    /// Go did not build them.
    #[error("go could not build {what}: {remedy}. What it said:\n{output}")]
    Build {
        /// What was to be built.
        what: String,
        /// What to do.
        remedy: &'static str,
        /// The end of what it said.
        output: String,
    },
    /// The cache, or the module.
    #[error(transparent)]
    File(#[from] CacheError),
}
