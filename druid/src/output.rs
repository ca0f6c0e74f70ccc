//! What is written to standard output and standard error: lines for people, documents for programs. What others
//! have written does nothing to a terminal in either.

use std::fmt::Display;
use std::io::{self, Write as _};

use druid_core::lines::{Line, Lines, is_command, json as escaped};
use serde::Serialize;

/// Prints what was asked for. An error means that nobody reads on.
pub(crate) fn say(text: impl Into<Lines>) -> io::Result<()> {
    print(&text.into())
}

/// Says a line beside it, on standard error.
pub(crate) fn eprint_line(line: impl Display) {
    // Nobody reads it: the exit code still tells.
    let _ = writeln!(io::stderr(), "{}", Line::new(line));
}

/// Prints a document. An error means that nobody reads on.
pub(crate) fn document(text: &str) -> io::Result<()> {
    print(text)
}

fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{}", text.trim_end())?;
    out.flush()
}

/// JSON on several lines.
pub(crate) fn json(value: &impl Serialize) -> String {
    let text = serde_json::to_string_pretty(value);
    text.map_or_else(|error| broken(&error), |it| escaped(&it))
}

/// JSON on one line.
pub(crate) fn json_line(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value);
    text.map_or_else(|error| broken(&error), |it| escaped(&it))
}

fn broken(error: &serde_json::Error) -> String {
    format!("{{\"error\":\"{error}\"}}")
}

/// YAML. It can leave text as it is that writes from right to left; then it is JSON, which YAML is, too.
#[cfg(feature = "full")]
pub(crate) fn yaml(value: &impl Serialize) -> String {
    match serde_saphyr::to_string(value) {
        Ok(text) if !text.contains(|it: char| is_command(it) && it != '\n') => {
            druid_core::lines::without_passwords(text)
        }
        Ok(_) | Err(_) => json(value),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn yaml_has_no_password_of_an_address() {
        assert!(!super::yaml(&["https://user:SECRET@host"]).contains("SECRET"));
    }
}
