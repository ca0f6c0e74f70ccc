//! Detects whether stderr supports live progress output.

use std::io::{self, IsTerminal as _};

/// How progress is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Progress bars and a live table.
    Live,
    /// One line per event.
    Lines,
    /// Only the final result.
    Quiet,
}

impl Mode {
    /// Returns `Live` if stderr is a terminal with cursor control and `CI` is not set.
    pub fn detect() -> Self {
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb" || term.is_empty());
        if io::stderr().is_terminal() && !dumb && std::env::var_os("CI").is_none() {
            Self::Live
        } else {
            Self::Lines
        }
    }
}
