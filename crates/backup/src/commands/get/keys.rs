//! `druid get --keys-only`: streams keys without their values.

use std::io::{self, BufWriter, Write as _};

use druid_backup_core::changes::Escaped;
use druid_common::output::{Stdout, json, json_with_keys};

use crate::commands::output::Format;
use crate::restore::keyspace::Keyspace;

/// Returns whether any key exists. Only a temporary file causes an error: `exit::after_output` reports a failed output.
pub(super) fn print(keyspace: &Keyspace, format: Format) -> io::Result<bool> {
    let mut out = BufWriter::new(Stdout);
    if format == Format::Json {
        // The keys follow the fields of the point, in the same object.
        let point = json(&keyspace.point);
        let fields = point.trim_end_matches(['\n', '}']);
        let _ = write!(out, "{fields},\n  \"keys\": [");
    }

    let mut has_keys = false;
    for entry in keyspace.entries() {
        let (key, state) = entry?;
        if !state.lifecycle.exists() {
            continue;
        }

        let key = Escaped(key);
        let separator = if has_keys { "," } else { "" };
        has_keys = true;
        let written = match format {
            Format::Text => writeln!(out, "{key}"),
            Format::Json => {
                let key = json_with_keys(&key, serde_json::to_string);
                write!(out, "{separator}\n    {key}")
            }
        };
        if written.is_err() {
            break;
        }
    }

    if format == Format::Json {
        let indentation = if has_keys { "\n  " } else { "" };
        let _ = writeln!(out, "{indentation}]\n}}");
    }
    Ok(has_keys)
}
