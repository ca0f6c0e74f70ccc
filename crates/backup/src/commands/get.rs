//! `druid get`: prints the value that a key had in a backup, or lists keys.

mod keys;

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
use druid_objects::EncryptionKeys;
use serde::Serialize;
use thiserror::Error;

use super::decoding::{ProviderConfigArg, ProviderConfigError};
use super::key_reader::{EXIT_NOT_FOUND, KeyReadError, KeyReader, KeyReaderArgs};
use super::lookback::{not_found, trace_deletions};
use super::output::{self, Format};
use super::selection::allow_argument_after_store_flags;
use crate::restore::keyspace::Keep;

const COMMAND: &str = "get";

/// Print the value that a key has in a backup, or list keys, at the latest or an earlier revision.
///
/// Selects and verifies the snapshots as `druid restore` does. No etcd is required. In a pipe or a file, the output is
/// the exact value without a trailing newline. On a terminal, control characters and invalid UTF-8 are escaped. In
/// JSON, the value is in base64. A value that is encrypted at rest stays encrypted: --encryption-provider-config only
/// serves to find the revision before a deletion began.
#[derive(Clone, Debug, clap::Args)]
#[command(
    mut_args = allow_argument_after_store_flags,
    group = clap::ArgGroup::new("subject").args(["store", "key", "keys_only"]).multiple(true).required(true),
    after_long_help = "\
Exit codes: 0 success, 1 the revision could not be read, 3 the key does not exist at that revision.

Examples:
  druid get /backups/etcd-main /config/app --to-time '15m ago'
  druid get s3://bucket/etcd-main /config/app --to-revision 4711 > value
  druid get snapshot.db /config/ --prefix --keys-only"
)]
pub struct Args {
    #[command(flatten)]
    source: KeyReaderArgs,
    /// The key, as `druid history` prints it: `\xNN` is one byte, and two backslashes are one.
    #[arg(value_name = "KEY")]
    key: Option<OsString>,
    /// Select all keys that start with KEY.
    #[arg(long, requires = "keys_only")]
    prefix: bool,
    /// Print the keys, one per line, instead of a value. Without a KEY, list all keys.
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    provider_config: ProviderConfigArg,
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
    /// The last revision before the deletion began.
    restore_revision: Option<Revision>,
}

#[derive(Debug, Error)]
enum Error {
    #[error(
        "specify a backup store and a non-empty key, for example `druid get /backups/etcd-main /config/app`, or list the keys with --keys-only"
    )]
    NoKey,
    #[error("the store flags replace STORE, so specify only one key after them")]
    TwoStores,
    #[error(transparent)]
    Config(#[from] ProviderConfigError),
    #[error(transparent)]
    Read(#[from] KeyReadError),
}

pub async fn run(args: Args) -> ExitCode {
    open(args)
        .await
        .unwrap_or_else(|error| output::fail(COMMAND, &error))
}

async fn open(mut args: Args) -> Result<ExitCode, Error> {
    let spelled = match (args.source.store.take_other_argument(), args.key.take()) {
        (Some(_), Some(_)) => return Err(Error::TwoStores),
        (Some(key), None) => key.into(),
        (None, key) => key.unwrap_or_default(),
    };
    if spelled.is_empty() && !args.keys_only {
        return Err(Error::NoKey);
    }

    let key = Escaped(unescape(spelled.as_bytes()));
    let encryption = args.provider_config.load()?;
    let source = args.source.clone();

    let work = move |reader: KeyReader| {
        if args.keys_only {
            list_keys(&args, &key, &reader)
        } else {
            print_value(&args, &key, &encryption, &reader)
        }
    };
    Ok(source.open(COMMAND, work).await??)
}

fn list_keys(args: &Args, key: &Escaped, reader: &KeyReader) -> Result<ExitCode, KeyReadError> {
    let is_prefix = args.prefix || key.0.is_empty();
    let keyspace = reader.read(args.source.target.target(), &|record| {
        let matches = record.key == key.0 || is_prefix && record.key.starts_with(&key.0);
        if matches { Keep::Key } else { Keep::Nothing }
    })?;

    let has_keys = keys::print(&keyspace, args.output)?;
    if !has_keys {
        let relation = if is_prefix { "starts with" } else { "equals" };
        let revision = keyspace.point.revision;
        output::warn_with_keys(
            COMMAND,
            &format!("no key {relation} \"{key}\" at revision {revision}"),
        );
        return Ok(EXIT_NOT_FOUND.into());
    }
    Ok(ExitCode::SUCCESS)
}

fn print_value(
    args: &Args,
    key: &Escaped,
    encryption: &EncryptionKeys,
    reader: &KeyReader,
) -> Result<ExitCode, KeyReadError> {
    let keyspace = reader.read(args.source.target.target(), &|record| {
        Keep::value_if(record.key == key.0)
    })?;
    let point = keyspace.point;
    let mut buffer = Vec::new();
    let state = keyspace.state(&key.0)?;
    let value = match &state {
        Some(state) => keyspace.record(state, &mut buffer)?,
        None => None,
    };

    let is_deleted = state.is_some_and(|state| !state.lifecycle.exists());
    let deletion = if is_deleted {
        trace_deletions(reader, point, &[&key.0], encryption)?.remove(&key.0)
    } else {
        None
    };

    match (args.output, value) {
        (Format::Json, _) => output::json_with_keys(&Report {
            key,
            point,
            found: value.is_some(),
            value: value.map(|it| STANDARD.encode(it.value)),
            create_revision: value.map(|it| it.create_revision),
            mod_revision: value.map(|it| it.mod_revision),
            version: value.map(|it| it.version),
            lease: value.map(|it| it.lease),
            delete_revision: deletion.map(|it| it.revision),
            restore_revision: deletion.and_then(|it| it.last_active),
        }),
        (Format::Text, Some(value)) => {
            // `exit::after_output` reports a failure.
            let _ = write_value(&mut Stdout, value.value, io::stdout().is_terminal());
        }
        (Format::Text, None) => {
            output::warn_with_keys(
                COMMAND,
                &not_found(&format!("key \"{key}\""), point, deletion.as_ref()),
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
