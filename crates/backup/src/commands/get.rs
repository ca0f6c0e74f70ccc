//! `druid get`: prints the value that a key had in a backup.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_backup_core::changes::{Escaped, unescape};
use druid_backup_core::point::Point;
use druid_common::output::Stdout;
use druid_etcd_format::Revision;
use druid_store::selection::StoreSelectionError;
use serde::Serialize;

use super::key_reader::{EXIT_NOT_FOUND, KeyReadError, KeyReader, KeyReaderArgs, not_found};
use super::output::{self, Format};

/// Print the value that a key has in a backup, at the latest or an earlier revision.
///
/// Selects and verifies the snapshots as `druid restore` does. No etcd is required. In a pipe or a file, the output is
/// the exact value without a trailing newline. On a terminal, control characters and invalid UTF-8 are escaped. In
/// JSON, the value is in base64.
#[derive(Clone, Debug, clap::Args)]
#[command(
    allow_missing_positional = true,
    after_long_help = "\
Exit codes: 0 success, 1 the revision could not be read, 3 the key does not exist at that revision.

Examples:
  druid get /backups/etcd-main /config/app --to-time '15m ago'
  druid get s3://bucket/etcd-main /config/app --to-revision 4711 > value"
)]
pub struct Args {
    #[command(flatten)]
    source: KeyReaderArgs,
    /// The key, as `druid history` prints it: `\xNN` is one byte, and two backslashes are one.
    #[arg(value_name = "KEY")]
    key: OsString,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

/// The JSON output.
#[derive(Serialize)]
struct Report<'a> {
    key: &'a Escaped,
    #[serde(flatten)]
    point: Point,
    found: bool,
    /// In base64.
    value: Option<String>,
    create_revision: Option<i64>,
    mod_revision: Option<i64>,
    version: Option<i64>,
    lease: Option<i64>,
    delete_revision: Option<Revision>,
}

pub async fn run(args: Args) -> ExitCode {
    // A single argument is parsed as the key, because the store flags can replace `STORE`.
    if args.key.is_empty() || matches!(args.source.store.flags(), Err(StoreSelectionError::Missing))
    {
        let usage = "specify a backup store and a non-empty key, for example `druid get /backups/etcd-main /config/app`";
        return output::fail("get", &usage);
    }
    let result = args
        .source
        .clone()
        .open("get", move |it| get(&args, &it))
        .await;
    result
        .flatten()
        .unwrap_or_else(|error| output::fail("get", &error))
}

fn get(args: &Args, reader: &KeyReader) -> Result<ExitCode, KeyReadError> {
    let (key, mut buffer) = (Escaped(unescape(args.key.as_bytes())), Vec::new());
    let (point, keyspace) = reader.read(args.source.target.target(), &|it| it == key.0)?;
    let value = keyspace.get(&key.0, &mut buffer)?;
    let delete_revision = keyspace
        .index
        .values()
        .find(|it| it.is_deletion)
        .map(|it| it.revision);
    match (args.output, value) {
        (Format::Json, _) => output::json(&Report {
            key: &key,
            point,
            found: value.is_some(),
            value: value.map(|it| STANDARD.encode(it.value)),
            create_revision: value.map(|it| it.create_revision),
            mod_revision: value.map(|it| it.mod_revision),
            version: value.map(|it| it.version),
            lease: value.map(|it| it.lease),
            delete_revision,
        }),
        (Format::Text, Some(value)) => {
            // `exit::after_output` reports a failure.
            let _ = write_value(&mut Stdout, value.value, io::stdout().is_terminal());
        }
        (Format::Text, None) => {
            output::warn(
                "get",
                &not_found(&format!("key \"{key}\""), point, delete_revision),
            );
        }
    }
    Ok(value.map_or(EXIT_NOT_FOUND.into(), |_| ExitCode::SUCCESS))
}

fn write_value(out: &mut impl Write, value: &[u8], is_terminal: bool) -> io::Result<()> {
    if !is_terminal {
        return out.write_all(value);
    }
    let mut lines = value
        .strip_suffix(b"\n")
        .unwrap_or(value)
        .split(|it| *it == b'\n');
    lines.try_for_each(|it| writeln!(out, "{}", Escaped(it.to_vec())))
}

#[cfg(test)]
mod tests {
    #[test]
    fn value_cannot_control_a_terminal() {
        let mut out = Vec::new();
        super::write_value(&mut out, b"a\n\x1b[2J\r\xff", true).unwrap();
        assert_eq!(out, b"a\n\\x1b[2J\\x0d\\xff\n");
    }
}
