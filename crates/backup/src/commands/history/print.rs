//! Streams a history as a table or as one JSON document. After an error, the document stays unterminated, so that no
//! parser accepts a partial history.

use std::io::{self, Write};

use druid_backup_core::changes::{AssessedBurst, BackupEnd, Entry, Operation, Summary};
use druid_common::{clock, output};
use druid_util::lines::{Line, Lines};
use druid_util::units;
use jiff::SignedDuration;

use crate::commands::output::Format;

const TEXT_HEADER: &str = "   REVISION  TIME                      TYPE    KEY\n";
const JSON_HEADER: &str = "{\n  \"changes\": [";

pub(super) struct Printer<W> {
    out: W,
    format: Format,
    has_entries: bool,
}

impl<W: Write> Printer<W> {
    pub(super) fn new(out: W, format: Format) -> Self {
        Self {
            out,
            format,
            has_entries: false,
        }
    }

    pub(super) fn entry(&mut self, entry: &Entry) -> io::Result<()> {
        let is_first = !std::mem::replace(&mut self.has_entries, true);
        if self.format == Format::Json {
            let before = if is_first { JSON_HEADER } else { "," };
            let line = output::json_with_keys(entry, serde_json::to_string);
            return write!(self.out, "{before}\n    {line}");
        }
        let before = if is_first { TEXT_HEADER } else { "" };
        let operation = match entry.operation {
            Operation::Put => "put",
            Operation::Delete => "delete",
        };
        let time = match entry.time {
            Some(time) => format!("{time:.3}"),
            None => "<unknown>".to_owned(),
        };
        let revision = entry.revision;
        let key = &entry.key;

        writeln!(
            self.out,
            "{before}{revision:>11}  {time:24}  {operation:6}  {key}"
        )
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    pub(super) fn finish(mut self, summary: &Summary) -> io::Result<()> {
        if self.format == Format::Json {
            let before = if self.has_entries {
                "\n  "
            } else {
                JSON_HEADER
            };
            let fields = output::json_with_keys(summary, serde_json::to_string_pretty);
            writeln!(self.out, "{before}],{}", fields.trim_start_matches('{'))?;
        } else {
            let before = if self.has_entries { "\n" } else { "" };
            write!(self.out, "{before}{}", render_text(summary))?;
        }
        self.flush()
    }
}

fn render_text(summary: &Summary) -> Lines {
    let mut text = Lines::default();
    text.add(format_args!(
        "{}{} and {} in the history of timeline {}.",
        if summary.intact { "" } else { "INCOMPLETE: " },
        units::counted(summary.puts, "put"),
        units::counted(summary.deletions, "deletion"),
        summary.timeline,
    ));
    // Faults go to stderr, where a filter such as grep does not hide them.
    for note in summary.notes.iter().filter(|it| !it.detail.is_fault()) {
        text.add(format_args!("note: {}", note.message));
    }
    // A mark in the table would break the scripts that read its columns.
    if let Some(note) = summary.late.note() {
        text.add(format_args!("note: {note}"));
    }
    if summary.omitted_bursts > 0 {
        let omitted = units::counted(summary.omitted_bursts, "smaller burst");
        text.add(format_args!(
            "note: {omitted} omitted; narrow the search with --prefix or --since"
        ));
    }
    for burst in &summary.bursts {
        add_burst(&mut text, burst);
    }
    if let Some(end) = summary.end {
        if !summary.bursts.is_empty() {
            text.add("");
        }
        text.add(describe_end(end));
    }
    text
}

fn describe_end(end: BackupEnd) -> String {
    let taken = end.time.map_or_default(|time| {
        // The clock of the snapshot's writer can be ahead of this one.
        let seconds = clock::now().duration_since(time).as_secs().max(0);
        let age = SignedDuration::from_secs(seconds);
        format!(", taken at {time:.0} ({age:#} ago)")
    });
    format!(
        "The backup ends at revision {}{taken}. Later changes are not listed.",
        end.revision
    )
}

fn add_burst(text: &mut Lines, assessed: &AssessedBurst) {
    let burst = &assessed.burst;
    text.add("");
    text.push(&Line::with_keys(format_args!(
        "Burst of {} with prefix \"{}\": revisions {} to {}, {:.0} to {:.0}",
        units::counted(burst.deletions, "deletion"),
        burst.prefix,
        burst.first,
        burst.last,
        burst.started,
        burst.ended,
    )));
    if let Some(start) = &burst.deletion_start {
        text.push(&Line::with_keys(format_args!(
            "  It began when {} was marked for deletion: revision {}, {:.0}",
            start.key, start.revision, start.time
        )));
    }
    text.add(format_args!(
        "  The state before it: --to-revision {} --timeline {}",
        burst.restore_revision, burst.timeline
    ));
    if assessed.may_start_earlier {
        text.add("  warning: the burst may have started earlier, because the preceding changes are not listed");
    }
    if !assessed.in_restorable_range {
        text.add(
            "  warning: that revision is outside the restorable ranges; test it with `druid get`",
        );
    }
}
