//! Writes text, JSON and YAML to stdout and stderr. All formats are sanitized so that untrusted input cannot control
//! the terminal.

use std::fmt::Display;
use std::io::{self, Write};
use std::sync::OnceLock;

use druid_util::lines::{Line, Lines, escape_json, is_command, json as escaped};
use serde::Serialize;

static FAILURE: OnceLock<String> = OnceLock::new();

/// Standard output that records its first failure for [`crate::exit::after_output`]. A caller needs to check the result
/// of a write only to stop early.
pub struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stdout().write(bytes).inspect_err(record_failure)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush().inspect_err(record_failure)
    }
}

/// Records a failed write to stdout. A closed pipe is no failure: the reader, such as `head`, has what it needs.
pub(crate) fn record_failure(error: &io::Error) {
    if !matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::Interrupted
    ) {
        FAILURE.get_or_init(|| error.to_string());
    }
}

/// Flushes stdout, and returns the cause if any output was lost.
pub(crate) fn failure() -> Option<&'static String> {
    let _ = Stdout.flush();
    FAILURE.get()
}

/// Prints text to stdout. Fails if stdout is closed.
pub fn say(text: impl Into<Lines>) -> io::Result<()> {
    print(&text.into())
}

/// Prints a sanitized line to stderr.
pub fn eprint_line(line: impl Display) {
    eprint(&Line::new(line));
}

/// Like [`eprint_line`], for a line that is already sanitized.
pub fn eprint(line: &Line) {
    // If stderr is closed, the exit code still reports the result.
    let _ = writeln!(io::stderr(), "{line}");
}

/// Prints a serialized document to stdout. Fails if stdout is closed.
pub fn document(text: &str) -> io::Result<()> {
    print(text)
}

fn print(text: &str) -> io::Result<()> {
    writeln!(Stdout, "{}", text.trim_end())?;
    Stdout.flush()
}

/// Serializes to indented JSON.
pub fn json(value: &impl Serialize) -> String {
    let text = serde_json::to_string_pretty(value);
    text.map_or_else(|error| broken(&error), |it| escaped(&it))
}

/// Serializes a document with etcd's keys, which must not be taken for URLs with a password. `serialize` selects the layout.
pub fn json_with_keys<T>(value: &T, serialize: fn(&T) -> serde_json::Result<String>) -> String {
    serialize(value).map_or_else(|error| broken(&error), |it| escape_json(&it))
}

/// Serializes to single-line JSON.
pub fn json_line(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value);
    text.map_or_else(|error| broken(&error), |it| escaped(&it))
}

fn broken(error: &serde_json::Error) -> String {
    format!("{{\"error\":\"{error}\"}}")
}

/// Serializes to YAML. Falls back to JSON, which is valid YAML, if the serializer leaves control characters such as
/// bidirectional overrides unescaped.
pub fn yaml(value: &impl Serialize) -> String {
    match serde_saphyr::to_string(value) {
        Ok(text) if !text.contains(|it: char| is_command(it) && it != '\n') => {
            druid_util::lines::without_passwords(text)
        }
        Ok(_) | Err(_) => json(value),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn yaml_output_redacts_url_passwords() {
        assert!(!super::yaml(&["https://user:SECRET@host"]).contains("SECRET"));
    }
}
