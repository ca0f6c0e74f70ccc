//! `druid get --keys-only`: lists keys without their values.

use std::io::{self, BufWriter, Write as _};

use druid_backup_core::changes::Escaped;
use druid_backup_core::point::Point;
use druid_common::output::Stdout;
use serde::Serialize;

use crate::commands::output::{self, Format};
use crate::restore::keyspace::Keyspace;

/// The JSON output.
#[derive(Serialize)]
struct KeyList {
    #[serde(flatten)]
    point: Point,
    keys: Vec<Escaped>,
}

pub(super) fn print(keyspace: &Keyspace, format: Format) -> io::Result<()> {
    let mut keys = keyspace.keys().map(|key| Escaped(key.to_vec()));

    if format == Format::Json {
        output::json_with_keys(&KeyList {
            point: keyspace.point,
            keys: keys.collect(),
        });
        return Ok(());
    }

    let mut out = BufWriter::new(Stdout);
    keys.try_for_each(|key| writeln!(out, "{key}"))
}
