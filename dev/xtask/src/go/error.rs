//! Errors from building Go binaries.

use std::io;

use crate::cache::CacheError;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum GoError {
    #[error(
        "cannot build {what}: `go` is not in PATH; install Go 1.{minor} or newer (https://go.dev/dl, or your \
         distribution's golang package)"
    )]
    NoGo { what: &'static str, minor: u32 },
    #[error(
        "cannot build {what}: {found} is too old; install Go 1.{minor} or newer (https://go.dev/dl)"
    )]
    OldGo {
        what: &'static str,
        found: String,
        minor: u32,
    },
    #[error("cannot run go: {0}")]
    Run(io::Error),
    #[error("cannot build {what}; {remedy}. Output of go:\n{output}")]
    Build {
        what: String,
        remedy: &'static str,
        /// The last lines of Go's output.
        output: String,
    },
    /// An I/O error in the cache or the module's sources.
    #[error(transparent)]
    File(#[from] CacheError),
}
