//! `druid usage`: shows what fills a database. [`druid_backup_core::usage`] defines the figures.

mod print;
mod report;
mod scan;

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::process::ExitCode;

use druid_backup_core::changes::is_empty_period;
use druid_backup_core::changes::unescape;
use druid_backup_core::point::Target;
use druid_backup_core::timeline::TimelineSelector;
use druid_backup_core::usage::{
    Boundaries, Breakdown, KeyHistory, ObjectGroup, Tally, Version, shared_directory,
};
use druid_common::clock;
use druid_common::text::time;
use druid_objects::ObjectKey;
use druid_store::selection::StoreSelection;
use jiff::Timestamp;
use thiserror::Error;

use self::report::Report;
use super::key_reader::{KeyReadError, KeyReader, TempDirArg};
use super::output::{self, Format};
use crate::restore::progress::Observer;
use crate::sorted::{Merge, Run};

const COMMAND: &str = "usage";
/// Exit code for a report on a store with corrupt snapshots or a broken chain.
const EXIT_NOT_INTACT: u8 = 2;
/// Reporting the progress of each key would slow down the merge.
const PROGRESS_STEP_BYTES: u64 = 1 << 20;

/// Show what fills a database, which keys are written most, and what would reclaim the space.
///
/// Reads a backup store, a snapshot file, or a member's database or data directory. The size of the database, its history
/// and its free pages are those of the latest full snapshot. The writes, the growth and the largest keys include the
/// delta snapshots. Keys are grouped by prefix, and Kubernetes objects by resource and namespace. No etcd is required,
/// and values are never printed.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the store could not be read, 2 a snapshot is corrupt, or the latest revision is unreachable.

Examples:
  druid usage s3://bucket/etcd-main
  druid usage /backups/etcd-main --since '48h ago' --prefix /registry/configmaps/
  druid usage /var/lib/etcd/member/snap/db --output json")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    /// List only keys that start with this prefix, grouped by their next path segment. Default: all keys.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Count writes and growth from this time: RFC 3339, or relative such as "2h ago". Default: the latest full snapshot.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Report on the backups up to this time. Default: the latest revision.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Number of rows in each table.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    top: u16,
    /// Timeline to read, as `druid inspect` lists it. Default: the current timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// The API server's --etcd-prefix.
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: String,
    #[command(flatten)]
    temp_dir: TempDirArg,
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
    #[error("{0} records no times: omit --since and --until, or specify a backup store")]
    NoTimes(String),
    #[error(transparent)]
    Read(#[from] KeyReadError),
}

pub async fn run(args: Args) -> ExitCode {
    let format = args.output;
    let report = match open_and_measure(args).await {
        Ok(report) => report,
        Err(error) => return output::fail(COMMAND, &error),
    };

    match format {
        Format::Text => output::say(print::text(&report)),
        Format::Json => output::json_with_keys(&report),
    }

    let mut code = ExitCode::SUCCESS;
    for fault in report.notes.iter().filter(|note| note.detail.is_fault()) {
        output::warn(COMMAND, &fault.message);
        code = EXIT_NOT_INTACT.into();
    }
    code
}

async fn open_and_measure(args: Args) -> Result<Report, Error> {
    let now = clock::now();
    let until = args.until.filter(|until| *until <= now);
    if let Some(since) = args.since
        && is_empty_period(since, until, now)
    {
        return Err(Error::EmptyPeriod(since));
    }

    let reader = KeyReader::open(COMMAND, &args.store, &args.temp_dir, args.timeline).await?;
    if let Some(file) = reader.file()
        && (args.since.is_some() || args.until.is_some())
    {
        return Err(Error::NoTimes(file.to_owned()));
    }

    let end = until.map_or(Target::Latest, Target::Time);
    let work = tokio::task::spawn_blocking(move || measure(&args, &reader, end));
    Ok(work.await.map_err(KeyReadError::from)??)
}

fn measure(args: &Args, reader: &KeyReader, end: Target) -> Result<Report, KeyReadError> {
    let progress = reader.start_progress();
    let mut scanned = scan::scan(&reader.source(end), args.since, &progress)
        .map_err(|error| reader.explain(error))?;

    let runs = std::mem::take(&mut scanned.runs);
    let breakdown = tally_keys(args, runs, &scanned.boundaries, &progress)?;

    let report = Report::new(scanned, breakdown);
    Ok(match reader.file() {
        Some(file) => report.for_file(file),
        None => report,
    })
}

fn tally_keys(
    args: &Args,
    runs: Vec<Run<Version>>,
    boundaries: &Boundaries,
    progress: &dyn Observer,
) -> io::Result<Breakdown> {
    let bounds = runs.iter().flat_map(|run| &run.bounds).map(Vec::as_slice);
    let directory = bounds.reduce(shared_directory);
    let prefix = unescape(args.prefix.as_deref().unwrap_or_default().as_bytes());
    let mut tally = Tally::new(prefix, directory.unwrap_or_default(), args.top.into());

    let mut merge = Merge::new(runs)?;
    let mut unreported_bytes = merge.unread_bytes;
    progress.start_stage("adding up the keys", Some(unreported_bytes))?;

    let mut key = Vec::new();
    while let Some(next_key) = merge.next_key() {
        next_key.clone_into(&mut key);
        let mut history = KeyHistory::default();
        while let Some(version) = merge.next_value_of(&key)? {
            history.push(version, boundaries);
        }

        let object = ObjectKey::parse(&args.etcd_prefix, &key).map(|object| ObjectGroup {
            resource: object.type_name(),
            namespace: object.namespace,
        });
        tally.add(&key, object, &history.figures());

        let step = unreported_bytes - merge.unread_bytes;
        if step >= PROGRESS_STEP_BYTES {
            progress.advance(step)?;
            unreported_bytes -= step;
        }
    }
    Ok(tally.finish())
}
