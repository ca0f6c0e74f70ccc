//! Streams the differences as text or as one JSON document.

use std::io::{self, BufWriter, Write as _};

use druid_backup_core::changes::Escaped;
use druid_backup_core::point::Point;
use druid_common::output::Stdout;
use druid_etcd_format::Revision;
use druid_upgrade::problem::Problem;
use druid_util::lines::escape_json;
use serde::Serialize;
use serde_json::json;

use crate::commands::output::Format;

/// An element of `changes` in the JSON output.
#[derive(Serialize)]
pub(super) struct KeyChange {
    #[serde(rename = "type")]
    pub(super) kind: ChangeKind,
    pub(super) key: Escaped,
    /// The last change. Unknown for a compacted deletion.
    pub(super) revision: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) patch: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) problems: Vec<Problem>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ChangeKind {
    Added,
    Changed,
    Deleted,
}

pub(super) struct Printer {
    out: BufWriter<Stdout>,
    format: Format,
    /// The number of added, changed and deleted keys.
    counts: [u64; 3],
}

impl Printer {
    pub(super) fn new(format: Format) -> Self {
        Self {
            out: BufWriter::new(Stdout),
            format,
            counts: [0; 3],
        }
    }

    pub(super) fn change(&mut self, change: &KeyChange) -> io::Result<()> {
        let separator = if self.counts == [0; 3] {
            r#"{"changes":["#
        } else {
            ","
        };
        let [added, changed, deleted] = &mut self.counts;
        let (kind, count) = match change.kind {
            ChangeKind::Added => ("added", added),
            ChangeKind::Changed => ("changed", changed),
            ChangeKind::Deleted => ("deleted", deleted),
        };
        *count += 1;
        let patch = change.patch.as_deref().unwrap_or_default();
        match self.format {
            Format::Text => write!(self.out, "{kind:7}  {}\n{patch}", change.key),
            Format::Json => {
                let line = escape_json(&json!(change).to_string());
                write!(self.out, "{separator}\n{line}")
            }
        }
    }

    pub(super) fn finish(mut self, from: Point, to: Point) -> io::Result<()> {
        let [added, changed, deleted] = self.counts;
        let start = if self.counts == [0; 3] {
            r#"{"changes":["#
        } else {
            "\n"
        };
        let summary = json!({ "from": from, "to": to, "added": added, "changed": changed, "deleted": deleted });
        let from = from.revision;
        let to = to.revision;

        match self.format {
            Format::Text => writeln!(
                self.out,
                "From revision {from} to {to}: {added} added, {changed} changed, {deleted} deleted."
            ),
            Format::Json => writeln!(self.out, "{start}],\"summary\":{summary}}}"),
        }
    }
}
