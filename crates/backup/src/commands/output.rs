//! Output of the backup commands: text or JSON on stdout, one-line errors on stderr, and progress bars.

use std::io;
use std::process::ExitCode;

use clap::ValueEnum;
use druid_common::output;
use druid_util::lines::{Line, Lines};
use serde::Serialize;

use crate::meter::{Channel, Meter};
use crate::restore::progress::{Observer, Progress};

/// `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// Machine-readable JSON.
    Json,
}

/// Prints JSON to standard output.
pub fn json(value: &impl Serialize) {
    // `exit::after_output` reports a failure.
    let _ = output::document(&output::json(value));
}

/// Like [`json`], for a document with etcd's keys.
pub(super) fn json_with_keys(value: &impl Serialize) {
    // `exit::after_output` reports a failure.
    let _ = output::document(&output::json_with_keys(value, serde_json::to_string_pretty));
}

/// Prints one or more lines to standard output.
pub fn say(text: impl Into<Lines>) {
    // `exit::after_output` reports a failure.
    let _ = output::say(text);
}

/// Prints a warning for a command that succeeded.
pub fn warn(command: &str, what: &str) {
    output::eprint_line(format_args!("druid {command}: {what}"));
}

/// Like [`warn`], for a message with etcd's keys. Any part that may have a real URL must be a [`Line`] already.
pub(super) fn warn_with_keys(command: &str, what: &str) {
    output::eprint(&Line::with_keys(format_args!("druid {command}: {what}")));
}

/// Prints an error and returns exit code 1.
pub fn fail(command: &str, error: &dyn std::fmt::Display) -> ExitCode {
    output::eprint_line(format_args!("druid {command}: {error}"));
    ExitCode::FAILURE
}

/// Shows the progress of a restore and prints a line for each corrupt object. Dropping it removes the progress bar.
#[derive(Debug)]
pub struct RestoreProgress(Meter);

impl RestoreProgress {
    pub fn start() -> Self {
        Self(Meter::new(Channel::Stderr))
    }
}

impl Observer for RestoreProgress {
    fn warn(&self, warning: &str) {
        self.0.warn(warning);
    }

    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        if let Progress::Damaged(key, why) = progress {
            let print = || output::eprint_line(format_args!("skipped: {key}: {why}"));
            self.0.suspend(print);
        }
        self.0.observe(progress)
    }
}
