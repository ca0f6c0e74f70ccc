//! Standard output for what was asked for, standard error for the rest.

use std::io::{self, IsTerminal as _, Write as _};

use druid_core::kubectl::Colours;
use druid_core::lines::{Line, Lines};
use serde::Serialize;

use super::args::Format;
use crate::output;
pub(super) use crate::output::{eprint_line, say};

/// The exit code of a program that was interrupted.
pub(super) const INTERRUPTED: u8 = 130;

/// Prints it for people or for programs. That nobody reads it changes nothing.
pub(super) fn show(rows: &impl Serialize, format: Format, text: impl FnOnce() -> Lines) {
    let _ = match format {
        Format::Text => say(text()),
        Format::Json => output::document(&output::json(rows)),
        Format::Yaml => output::document(&output::yaml(rows)),
    };
}

/// Prints a change for programs: a line of JSON, or a document of YAML. An error means that nobody reads on.
pub(super) fn document(row: &impl Serialize, format: Format) -> io::Result<()> {
    output::document(&match format {
        Format::Text | Format::Json => output::json_line(row),
        Format::Yaml => format!("---\n{}", output::yaml(row)),
    })
}

/// Asks a person, and reads a line. An error and the end of what is read are no answer.
pub(super) async fn ask(question: String) -> String {
    let asked = tokio::task::spawn_blocking(move || {
        let mut answer = String::new();
        let asked = write!(io::stderr(), "{} [y/N] ", Line::new(question));
        match asked.and_then(|()| io::stdin().read_line(&mut answer)) {
            Ok(_) => answer,
            Err(_) => String::new(),
        }
    });
    asked.await.unwrap_or_default()
}

/// Whether a person can answer.
pub(super) fn is_answered() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Colours on a terminal, unless somebody does not want them (<https://no-color.org>).
pub(super) fn colours() -> Colours {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|it| !it.is_empty());
    if is_live() && !unwanted {
        Colours::On
    } else {
        Colours::Off
    }
}

/// Whether standard output is a terminal that can move its cursor.
pub(super) fn is_live() -> bool {
    let dumb = std::env::var_os("TERM").is_none_or(|it| it == "dumb" || it.is_empty());
    io::stdout().is_terminal() && !dumb
}
