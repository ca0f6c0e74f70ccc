//! `druid history`: lists the key changes in the delta snapshots of a backup store, or in a single snapshot.

mod file;
mod print;
mod scan;

use std::io::{self, BufWriter};
use std::num::NonZeroU64;
use std::process::ExitCode;

use druid_backup_core::changes::{Period, Summary, is_empty_period};
use druid_backup_core::listing::{Listing, Refusal};
use druid_backup_core::point::Target;
use druid_backup_core::timeline::TimelineSelector;
use druid_common::clock;
use druid_common::output::Stdout;
use druid_common::text::time;
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{EncryptionKeys, QueryError};
use druid_store::selection::StoreSelection;
use jiff::Timestamp;
use thiserror::Error;

use self::print::Printer;
use super::decoding::{ProviderConfigArg, ProviderConfigError};
use super::key_reader::{KeyReadError, KeyReader, TempDirArg};
use super::lookback::replay_toward;
use super::output::{self, Format};
use super::restore::target::revision;
use super::selection::{KeyArgs, KeySelection, ResolveError, allow_argument_after_store_flags};
use crate::restore::keyspace::Keep;
use crate::restore::read::ReadError;
use crate::restore::survey::SurveyError;

const COMMAND: &str = "history";

/// Names a file that receives the end of the backup as JSON. Only the plugin's query pod sets this variable, so that the
/// plugin needs to parse no output.
pub const END_FILE_VARIABLE: &str = "DRUID_HISTORY_END_FILE";

/// List the key changes in a backup store, to find the revision to restore to.
///
/// Prints the revision, time, type and key of each change, oldest first. It then summarizes bursts of deletions, and
/// reports where the backup ends. A delta snapshot is verified before its changes are printed. No etcd is required, and
/// values are never printed. A snapshot file has the revisions that etcd had not compacted, without times.
///
/// The history of a timeline includes its ancestors up to each fork. In keys, control characters and invalid UTF-8 are
/// written as `\xNN`, and a backslash is doubled.
#[derive(Clone, Debug, clap::Args)]
#[command(mut_args = allow_argument_after_store_flags)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the store could not be read, 2 delta snapshots are corrupt, missing or contradictory.

Examples:
  druid history s3://bucket/etcd-main deploy,cm -n shop --since '2h ago'
  druid history snapshot.db --prefix /config/ --from-revision 4700
  druid history /backups/etcd-main --timeline 1 --output json")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    #[command(flatten)]
    keys: KeyArgs,
    /// Start at this time: RFC 3339, or relative such as "2h ago".
    #[arg(long, visible_alias = "from-time", value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Stop after this time.
    #[arg(long, visible_alias = "to-time", value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Start after this revision, as `druid diff` does.
    #[arg(long, value_name = "N", value_parser = revision, conflicts_with = "since")]
    from_revision: Option<Revision>,
    /// Stop after this revision.
    #[arg(long, value_name = "N", value_parser = revision, conflicts_with = "until")]
    to_revision: Option<Revision>,
    /// Timeline to list, as shown by `druid inspect`. Default: the current timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// Number of deletions, at most 10 seconds apart, that count as a burst.
    #[arg(long, value_name = "N", default_value = "5")]
    min_burst: NonZeroU64,
    #[command(flatten)]
    provider_config: ProviderConfigArg,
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
    #[error("--from-revision {0} is after --to-revision {1}; swap the two values")]
    Reversed(Revision, Revision),
    #[error(
        "{0} is a single snapshot, which records no times; use --from-revision and --to-revision"
    )]
    NoTimes(String),
    #[error(
        "the backup has no resource type \"{0}\"; check the spelling, or use the plural name if its CRD was deleted"
    )]
    UnknownType(String),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Config(#[from] ProviderConfigError),
    #[error(transparent)]
    Keys(#[from] KeyReadError),
    #[error(transparent)]
    Empty(Refusal),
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
    open(args)
        .await
        .unwrap_or_else(|error| output::fail(COMMAND, &error))
}

async fn open(mut args: Args) -> Result<ExitCode, Error> {
    let words = args.keys.objects.words(&mut args.store);
    let request = Request {
        selection: args.keys.parse(&words)?,
        period: args.period()?,
        keys: args.provider_config.load()?,
        min_burst: args.min_burst,
        format: args.output,
    };

    let reader = KeyReader::open(COMMAND, &args.store, &args.temp_dir, args.timeline).await?;
    if let Some(file) = reader.file()
        && args.since.or(args.until).is_some()
    {
        return Err(Error::NoTimes(file.to_owned()));
    }
    tokio::task::spawn_blocking(move || request.list(&reader)).await?
}

impl Args {
    fn period(&self) -> Result<Period, Error> {
        if let Some(since) = self.since
            && is_empty_period(since, self.until, clock::now())
        {
            return Err(Error::EmptyPeriod(since));
        }
        if let Some((from, to)) = self.from_revision.zip(self.to_revision)
            && from > to
        {
            return Err(Error::Reversed(from, to));
        }

        Ok(Period {
            since: self.since,
            until: self.until,
            from_revision: self.from_revision,
            to_revision: self.to_revision,
        })
    }
}

struct Request {
    selection: KeySelection,
    period: Period,
    keys: EncryptionKeys,
    min_burst: NonZeroU64,
    format: Format,
}

impl Request {
    fn list(mut self, reader: &KeyReader) -> Result<ExitCode, Error> {
        let source = reader.source(Target::Latest);
        if source.listing.snapshots().is_empty() {
            source.listing.newest().map_err(Error::Empty)?;
        }

        // The resources of a CRD that is gone still match by their plural name, so only the scan can rule a type out.
        let unknown_type = match self.resolve_types(reader) {
            Ok(()) => None,
            Err(ResolveError::Query(error)) => Some(error),
            Err(ResolveError::Read(error)) => return Err(error.into()),
        };

        let mut printer = Printer::new(BufWriter::new(Stdout), self.format);
        let summary = match reader.file() {
            Some(_) => file::scan(reader, &self, &mut printer)?,
            None => scan::scan(&source, &self, &mut printer)?,
        };

        let is_empty = summary.puts + summary.deletions == 0;
        let warning = match unknown_type {
            Some(QueryError::UnknownType(name)) if is_empty => {
                return Err(Error::UnknownType(name));
            }
            Some(QueryError::UnknownType(name)) => Some(format!(
                "warning: no current CRD defines \"{name}\", so it matches only as a plural name"
            )),
            _ if is_empty => self
                .selection
                .mismatch_warning("among the backed-up changes of this period"),
            _ => None,
        };

        // `exit::after_output` reports a failure.
        let _ = printer.finish(&summary);
        export_end(source.listing, &summary);
        if let Some(warning) = warning {
            output::warn_with_keys(COMMAND, &warning);
        }
        for fault in summary.notes.iter().filter(|note| note.detail.is_fault()) {
            output::warn(COMMAND, &fault.message);
        }

        Ok(if summary.intact {
            ExitCode::SUCCESS
        } else {
            EXIT_NOT_INTACT.into()
        })
    }

    /// The deltas have only the CRDs that changed, so the names of custom types come from the latest state.
    fn resolve_types(&mut self, reader: &KeyReader) -> Result<(), ResolveError> {
        let objects = &mut self.selection.objects;
        if !objects.query.has_custom_types() {
            return Ok(());
        }

        let timeline = reader.source(Target::Latest).listing.timeline().id;
        let filter = |record: &KeyValue<'_>| Keep::value_if(objects.needs(record.key));
        let latest = replay_toward(reader, timeline, Target::Latest, &filter)
            .map_err(|error| reader.explain(error))?;

        objects.resolve(&[&latest], &self.keys)
    }
}

/// Only the end of the current timeline can be compared with the cluster's revision.
fn export_end(listing: &Listing, summary: &Summary) {
    if let Some(path) = std::env::var_os(END_FILE_VARIABLE)
        && let Some(end) = summary.end
        && summary.timeline == listing.timelines().current().id
    {
        // Without the file, the plugin reports only the cluster's revision.
        let _ = std::fs::write(path, druid_common::output::json_line(&end));
    }
}
