//! `druid get`: prints the value that a key had in a backup. It restores into a temporary file, so that its result and
//! its refusals are exactly those of `druid restore`.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_common::files::read_at::FileAt;
use druid_common::output::Stdout;
use druid_core::backup::CopyError;
use druid_core::backup::changes::{Escaped, Lookup, lookup, unescape};
use druid_core::backup::point::Point;
use druid_core::backup::replay::Plan;
use druid_core::backup::restorable::{BaseChoice, Loss};
use druid_core::backup::timeline::SelectError;
use druid_core::etcd::Revision;
use serde::Serialize;
use thiserror::Error;
use tokio::runtime::Handle;

use super::output::{self, Format, RestoreProgress};
use super::restore::target::TargetArgs;
use crate::restore::database::replay;
use crate::restore::source::RestoreSource;
use crate::store::input::{Input, Naming};
use crate::store::selection::{StoreSelection, StoreSelectionError};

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
    at: StoreSelection,
    /// The key, as `druid history` prints it: `\xNN` is one byte, and two backslashes are one.
    #[arg(value_name = "KEY")]
    key: OsString,
    #[command(flatten)]
    target: TargetArgs,
    /// Directory with space for the uncompressed database and its deltas. Default: the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Error)]
enum Error {
    #[error(
        "specify a backup store and a non-empty key, for example `druid get /backups/etcd-main /config/app`"
    )]
    MissingArgument,
    #[error(transparent)]
    At(#[from] StoreSelectionError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error("{0}")]
    Restore(String),
    #[error("{}: {source}; specify a --temp-dir with enough space for the database", path.display())]
    Temporary { path: PathBuf, source: io::Error },
    #[error("cannot read the restored database: {0}")]
    Lookup(#[from] CopyError<io::Error, Infallible>),
    #[error("the restore task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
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

/// Exit code for a key that does not exist at the target.
const EXIT_NOT_FOUND: u8 = 3;

pub async fn run(args: Args) -> ExitCode {
    let key = Escaped(unescape(args.key.as_bytes()));
    let (point, found) = match get(&args, key.0.clone()).await {
        Ok(result) => result,
        Err(error) => return output::fail("get", &error),
    };
    let (value, delete_revision) = match &found {
        Lookup::Found(value) => (Some(value), None),
        Lookup::Deleted(revision) => (None, Some(*revision)),
        Lookup::Absent => (None, None),
    };
    match (args.output, value) {
        (Format::Json, _) => output::json(&Report {
            key: &key,
            point,
            found: value.is_some(),
            value: value.map(|it| STANDARD.encode(&it.bytes)),
            create_revision: value.map(|it| it.create_revision),
            mod_revision: value.map(|it| it.mod_revision),
            version: value.map(|it| it.version),
            lease: value.map(|it| it.lease),
            delete_revision,
        }),
        (Format::Text, Some(value)) => {
            // `exit::after_output` reports a failure.
            let _ = write_value(&mut Stdout, &value.bytes, io::stdout().is_terminal());
        }
        (Format::Text, None) => {
            let remedy = delete_revision.map_or_else(
                || "list its changes with `druid history`".to_owned(),
                |it| {
                    format!(
                        "it was deleted at revision {it}; use --to-revision {}",
                        it.get() - 1
                    )
                },
            );
            let Point {
                revision, timeline, ..
            } = point;
            let message = format!(
                "key \"{key}\" does not exist at revision {revision} of timeline {timeline}: {remedy}"
            );
            output::warn("get", &message);
        }
    }
    value.map_or(EXIT_NOT_FOUND.into(), |_| ExitCode::SUCCESS)
}

async fn get(args: &Args, key: Vec<u8>) -> Result<(Point, Lookup), Error> {
    // A single argument is parsed as the key, because the store flags can replace `STORE`.
    if key.is_empty() || matches!(args.at.flags(), Err(StoreSelectionError::Missing)) {
        return Err(Error::MissingArgument);
    }
    let directory = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
    let Input {
        location,
        listing,
        naming,
        damage,
    } = args.at.read(&directory).await?;
    if let Some(damage) = damage {
        return Err(damage.into());
    }
    let listing = listing.select(args.target.timeline, None)?;
    let (runtime, target) = (Handle::current(), args.target.target());
    let work = tokio::task::spawn_blocking(move || {
        let source = RestoreSource {
            runtime: &runtime,
            location: &location,
            listing: &listing,
            begin: BaseChoice::Newest,
            target,
            loss: Loss::Refused,
            spool: &directory,
        };
        restore_and_look_up(&source, &naming, &key)
    });
    work.await?
}

fn restore_and_look_up(
    source: &RestoreSource<'_>,
    naming: &Naming,
    key: &[u8],
) -> Result<(Point, Lookup), Error> {
    let unusable = |error| Error::Temporary {
        path: source.spool.to_owned(),
        source: error,
    };
    let file = tempfile::tempfile_in(source.spool).map_err(unusable)?;
    let replayed = replay(source, &Plan::nobody(), &file, &RestoreProgress::start());
    let replayed = replayed.map_err(|it| Error::Restore(naming.apply(&it.to_string())))?;
    if let Some(time_warning) = &replayed.time_warning {
        output::warn("get", &format!("warning: {time_warning}"));
    }
    Ok((
        replayed.point,
        lookup(FileAt::new(file).map_err(unusable)?, key)?,
    ))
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
