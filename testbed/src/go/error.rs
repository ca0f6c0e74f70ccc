//! Why there is no program.

use std::io;

use thiserror::Error;
use xtask::cache::CacheError;

/// Why a program was not built.
#[derive(Debug, Error)]
pub enum GoError {
    #[error(
        "{what} is built from source, once, and there is no `go` in the PATH: install Go 1.{minor} or \
         newer (https://go.dev/dl, or the package golang of your distribution)"
    )]
    NoGo { what: &'static str, minor: u32 },
    #[error(
        "{what} is built from source, once, and {found} is too old for it: install Go 1.{minor} or \
         newer (https://go.dev/dl)"
    )]
    OldGo {
        what: &'static str,
        found: String,
        minor: u32,
    },
    #[error("cannot run go: {0}")]
    Run(io::Error),
    /// Go did not build them.
    #[error("go could not build {what}: {remedy}. What it said:\n{output}")]
    Build {
        /// What was to be built.
        what: String,
        remedy: &'static str,
        /// The end of what it said.
        output: String,
    },
    /// The cache, or the module.
    #[error(transparent)]
    File(#[from] CacheError),
}
