//! `druid history`: lists the key changes in the delta snapshots of a backup store.

mod print;
mod scan;

use std::ffi::OsString;
use std::io::{self, BufWriter};
use std::num::NonZeroU64;
use std::process::ExitCode;

use druid_backup_core::listing::Refusal;
use druid_backup_core::timeline::{SelectError, TimelineSelector};
use druid_common::clock;
use druid_common::output::Stdout;
use druid_common::text::time;
use druid_store::selection::{StoreSelection, StoreSelectionError};
use jiff::Timestamp;
use thiserror::Error;
use tokio::runtime::Handle;

use super::output::{self, Format};
use crate::restore::read::ReadError;
use crate::restore::survey::SurveyError;
use print::Printer;

/// List the key changes in a backup store, to find the revision to restore to.
///
/// Prints the revision, time, type and key of each change, oldest first, and then summarizes bursts of deletions. A
/// delta snapshot is verified before its changes are printed. No etcd is required, and values are never printed.
///
/// The history of a timeline includes its ancestors up to each fork. In keys, control characters and invalid UTF-8 are
/// written as `\xNN`, and a backslash is doubled.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the store could not be read, 2 delta snapshots are corrupt, missing or contradictory.

Examples:
  druid history s3://bucket/etcd-main --prefix /registry/secrets/ --since '2h ago'
  druid history /backups/etcd-main --timeline 1 --output json")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    /// List only keys that start with this prefix. Default: all keys.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Start at this time: RFC 3339, or relative such as "2h ago".
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Stop after this time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Timeline to list, as shown by `druid inspect`. Default: the current timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// Number of deletions, at most 10 seconds apart, that count as a burst.
    #[arg(long, value_name = "N", default_value = "5")]
    min_burst: NonZeroU64,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Error)]
enum Error {
    #[error(
        "--since {0:.0} is after --until or in the future: specify an earlier time, and check its time zone"
    )]
    EmptyPeriod(Timestamp),
    #[error("{0} is a single snapshot: specify a backup store with delta snapshots")]
    SingleSnapshot(String),
    #[error(transparent)]
    At(#[from] StoreSelectionError),
    #[error(transparent)]
    Empty(Refusal),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Compare(#[from] Box<SurveyError>),
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error("the history task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// Exit code for a history with corrupt, missing or contradictory deltas.
const EXIT_NOT_INTACT: u8 = 2;

pub async fn run(args: Args) -> ExitCode {
    list(args)
        .await
        .unwrap_or_else(|error| output::fail("history", &error))
}

async fn list(args: Args) -> Result<ExitCode, Error> {
    if let Some(since) = args
        .since
        .filter(|it| *it > args.until.unwrap_or_else(clock::now))
    {
        return Err(Error::EmptyPeriod(since));
    }
    let input = args.store.read(&std::env::temp_dir()).await?;
    if let Some(file) = input.naming.file() {
        return Err(Error::SingleSnapshot(file.to_owned()));
    }
    let listing = input.listing.select(args.timeline, None)?;
    if listing.snapshots().is_empty() {
        listing.newest().map_err(Error::Empty)?;
    }
    let runtime = Handle::current();
    let work = tokio::task::spawn_blocking(move || {
        let mut printer = Printer::new(BufWriter::new(Stdout), args.output);
        let summary = scan::scan(&runtime, &input.location, &listing, &args, &mut printer)?;
        // `exit::after_output` reports a failure.
        let _ = printer.finish(&summary);
        for note in summary.notes.iter().filter(|it| it.detail.is_fault()) {
            output::warn("history", &note.message);
        }
        Ok(if summary.intact {
            ExitCode::SUCCESS
        } else {
            EXIT_NOT_INTACT.into()
        })
    });
    work.await?
}
