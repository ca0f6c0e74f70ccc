//! Output helpers. Results go to stdout, and everything else to stderr.

use std::io::{self, IsTerminal as _, Write as _};

use druid_common::output;
pub(super) use druid_common::output::{eprint_line, say};
use druid_util::lines::{Line, Lines};
use serde::Serialize;

use super::args::Format;
use crate::logic::Colours;

/// The exit code after SIGINT.
pub(super) const INTERRUPTED: u8 = 130;

/// Prints a result in the given format, and ignores a closed stdout.
pub(super) fn show(rows: &impl Serialize, format: Format, text: impl FnOnce() -> Lines) {
    let _ = match format {
        Format::Text => say(text()),
        Format::Json => output::document(&output::json(rows)),
        Format::Yaml => output::document(&output::yaml(rows)),
    };
}

/// Prints a change as a JSON line or a YAML document. An error means that stdout is closed.
pub(super) fn document(row: &impl Serialize, format: Format) -> io::Result<()> {
    output::document(&match format {
        Format::Text | Format::Json => output::json_line(row),
        Format::Yaml => format!("---\n{}", output::yaml(row)),
    })
}

/// Prompts the user and reads a line. Returns an empty string on an error or EOF.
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

pub(super) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Enables colors on a terminal, unless `NO_COLOR` is set (<https://no-color.org>).
pub(super) fn colours() -> Colours {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|it| !it.is_empty());
    if is_live() && !unwanted {
        Colours::On
    } else {
        Colours::Off
    }
}

/// Returns whether standard output is a terminal that supports cursor movement.
pub(super) fn is_live() -> bool {
    let dumb = std::env::var_os("TERM").is_none_or(|it| it == "dumb" || it.is_empty());
    io::stdout().is_terminal() && !dumb
}
