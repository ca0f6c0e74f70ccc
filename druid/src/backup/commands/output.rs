//! Output of the backup commands: text or JSON on stdout, one-line errors on stderr, and progress bars.

use std::process::ExitCode;

use clap::ValueEnum;
use druid_core::lines::Lines;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::backup::restore::source::Progress;
use crate::output;
use crate::terminal::Mode;

/// `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// Machine-readable JSON.
    Json,
}

/// Prints JSON to standard output.
pub(crate) fn json(value: &impl Serialize) {
    // `exit::after_output` reports a failure.
    let _ = output::document(&output::json(value));
}

/// Prints one or more lines to standard output.
pub(crate) fn say(text: impl Into<Lines>) {
    // `exit::after_output` reports a failure.
    let _ = output::say(text);
}

/// Prints a warning for a command that succeeded.
pub(crate) fn warn(command: &str, what: &str) {
    output::eprint_line(format_args!("druid {command}: {what}"));
}

/// Prints an error and returns exit code 1.
pub(crate) fn fail(command: &str, error: &dyn std::fmt::Display) -> ExitCode {
    output::eprint_line(format_args!("druid {command}: {error}"));
    ExitCode::FAILURE
}

/// Returns a progress bar that counts bytes. The bar is only visible on a terminal.
pub(crate) fn bar(bytes: Option<u64>) -> ProgressBar {
    if Mode::detect() != Mode::Live {
        return ProgressBar::hidden();
    }
    let (bar, template) = match bytes {
        Some(bytes) => (
            ProgressBar::new(bytes),
            "{msg:24} {bar:30} {bytes:>10} of {total_bytes} {bytes_per_sec:>12} {eta}",
        ),
        None => (
            ProgressBar::new_spinner(),
            "{msg:24} {spinner} {bytes:>10} {bytes_per_sec:>12}",
        ),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// Shows the progress of a restore and prints a line for each corrupt object.
#[derive(Debug)]
pub(crate) struct RestoreProgress(ProgressBar);

impl RestoreProgress {
    pub(crate) fn start() -> Self {
        Self(bar(None))
    }

    pub(crate) fn show(&mut self, what: &Progress<'_>) {
        match what {
            Progress::Base(_) => self.0.set_message("full snapshot"),
            Progress::Delta(_, number, all) => {
                self.0.set_message(format!("delta {number} of {all}"));
            }
            Progress::Bytes(more) => self.0.inc(*more),
            Progress::Damaged(key, why) => {
                let sender = || output::eprint_line(format_args!("skipped: {key}: {why}"));
                self.0.suspend(sender);
            }
        }
    }

    pub(crate) fn end(self) {
        self.0.finish_and_clear();
    }
}
