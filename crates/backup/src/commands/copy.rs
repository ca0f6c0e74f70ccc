//! `druid copy`: copies snapshots between backup stores and verifies each object in transit.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use druid_backup_core::copying::{self, Limits};
use druid_backup_core::listing::Listing;
use druid_backup_core::retention::Integrity;
use druid_store::StoreError;
use druid_store::credentials::Env;
use druid_store::encryption::EncryptionArgs;
use druid_store::flags::{SourceStoreArgs, StoreArgs};
use druid_store::location::{Location, OpenError};
use druid_store::selection::{self, StoreSelectionError};
use druid_util::duration::GoDuration;
use jiff::SignedDuration;
use thiserror::Error;
use tokio::time::Instant;

use super::output::{self, Format};
use crate::copy::{CopyError, CopySummary, ExistingBackups, between};
use crate::meter::Channel;
use crate::restore::integrity;
use crate::restore::read::ReadError;

/// Copy snapshots from one backup store to another.
///
/// Objects are copied unchanged, and their checksums are verified in transit. Corrupt objects are not copied. The
/// newest full snapshot and its delta snapshots are copied first. Objects that already exist at the destination are
/// skipped, so an interrupted copy can be resumed.
///
/// All timelines are copied with their records, the current timeline first. The limits never exclude the snapshots
/// that a restore of the latest revision needs.
///
/// Encrypted snapshots stay encrypted to the same keys. They are verified only with --encryption-key, and unencrypted
/// snapshots are then not copied.
///
/// Nothing is copied to a destination that holds a cluster's own backups, because that cluster could then restore the
/// source's data. Copied objects are recorded in `copied/` under the prefix.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the copy failed or is incomplete (copied objects are intact).

Example:
  druid copy --source-storage-provider=S3 --source-store-container=old \\
    --source-store-prefix=etcd-main \\
    --storage-provider=Local --store-container=/backups --store-prefix=etcd-main")]
pub struct Args {
    #[command(flatten)]
    from: SourceStoreArgs,
    #[command(flatten)]
    to: StoreArgs,
    #[command(flatten)]
    encryption: EncryptionArgs,
    /// Copy only the newest N full snapshots and their delta snapshots; a negative value copies all
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    max_backups_to_copy: i64,
    /// Skip snapshots older than this number of days; a negative value disables the limit
    #[arg(long, value_name = "DAYS", default_value_t = -1, allow_negative_numbers = true)]
    max_backup_age: i64,
    /// Number of full snapshots, each with its delta snapshots, to copy in parallel
    #[arg(long, value_name = "N", default_value_t = 10)]
    max_parallel_copy_operations: usize,
    /// Wait until the source has a final full snapshot
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = clap::ArgAction::Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    wait_for_final_snapshot: bool,
    /// Timeout for --wait-for-final-snapshot; 0 waits indefinitely
    #[arg(long, value_name = "DURATION", default_value = "0s")]
    wait_for_final_snapshot_timeout: GoDuration,
    /// Fail if the source has no snapshots, also after --wait-for-final-snapshot has timed out
    #[arg(long, env = "REQUIRE_SNAPSHOTS")]
    require_snapshots: bool,
    /// Copy even if the destination has backups that the source never had; those that conflict with the copy are deleted
    #[arg(long)]
    accept_loss: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Error)]
enum Error {
    #[error("--max-parallel-copy-operations must be at least 1")]
    ZeroParallelism,
    #[error("{EMPTY_SOURCE} (spec.sourceStore of an EtcdCopyBackupsTask)")]
    EmptySource,
    #[error("source: {0}")]
    OpenSource(StoreSelectionError),
    #[error("destination: {0}")]
    OpenDestination(OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Copy(#[from] CopyError),
}

impl Args {
    /// A migration waits for a source cluster that may never have stored anything.
    fn allows_empty_source(&self) -> bool {
        self.wait_for_final_snapshot && !self.require_snapshots
    }
}

/// Interval between checks for a final snapshot.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(args: Args) -> ExitCode {
    match open_and_copy(&args).await {
        Err(error) => output::fail("copy", &error),
        Ok(summary) => {
            match args.output {
                Format::Json => output::json(&summary),
                Format::Text => output::say(summary.text()),
            }
            if summary.failed.is_empty() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

async fn open_and_copy(args: &Args) -> Result<CopySummary, Error> {
    if args.max_parallel_copy_operations == 0 {
        return Err(Error::ZeroParallelism);
    }

    let to_flags = args.to.flags().with_keys(args.encryption.keys());
    let from_flags = args.from.flags_beside(&to_flags);
    let from = selection::to_read(&from_flags.with_keys(to_flags.keys.clone()));
    let from = from.map_err(Error::OpenSource)?;
    let to = to_flags.open(&Env::of_process());
    let to = to.map_err(Error::OpenDestination)?;

    let ListedSource {
        listing: source,
        wait_timed_out,
    } = list_source(&from, args).await?;
    if !args.allows_empty_source() && source.snapshots().is_empty() {
        return Err(Error::EmptySource);
    }

    let limits = Limits {
        streams: usize::try_from(args.max_backups_to_copy).ok(),
        age: u32::try_from(args.max_backup_age)
            .ok()
            .map(|days| SignedDuration::from_hours(24 * i64::from(days))),
    };

    // A restore from the copy needs the older chain that the limits could exclude.
    let has_limits = limits.streams.is_some() || limits.age.is_some();
    let newest = if has_limits {
        scan_newest_database(&from, &source, args.to.temporary()).await
    } else {
        Ok(None)
    };
    let ignores_limits = matches!(newest, Ok(Some(Integrity::CorruptAtSource { .. })));
    let limits = if ignores_limits {
        Limits::default()
    } else {
        limits
    };

    let parallelism = args.max_parallel_copy_operations;
    let existing = if args.accept_loss {
        let temporary = args.to.temporary().to_owned();
        ExistingBackups::Replace { temporary }
    } else {
        ExistingBackups::Keep
    };
    let mut summary = between(
        (from, &source),
        to,
        limits,
        parallelism,
        existing,
        Channel::Stderr,
    )
    .await?;

    if ignores_limits {
        summary.warn(LIMITS_IGNORED);
    }
    if let Err(error) = newest {
        summary.warn(&format!(
            "the newest full snapshot was not scanned for corruption ({error}); run `druid verify` on the destination"
        ));
    }
    if source.snapshots().is_empty() {
        summary.warn(EMPTY_SOURCE);
    } else if wait_timed_out {
        let waited = args.wait_for_final_snapshot_timeout;
        summary.warn(&format!(
            "no final full snapshot appeared within {waited}; copied the existing snapshots; repeat the copy when the \
             final snapshot exists"
        ));
    }
    Ok(summary)
}

/// A misspelled source looks like an empty one.
const EMPTY_SOURCE: &str =
    "the source has no snapshots: check --source-store-container and --source-store-prefix";

const LIMITS_IGNORED: &str = "the database in the newest full snapshot is corrupt, so the limits were ignored and \
    the older backups were copied too; run `druid verify` on the source";

/// Returns `None` if a scan is of no use. Fails if the temporary directory is unusable.
async fn scan_newest_database(
    from: &Location,
    source: &Listing,
    temporary: &Path,
) -> io::Result<Option<Integrity>> {
    // Without an older full snapshot, there is no chain to fall back to.
    let mut bases = source.bases();
    let (Some(newest), Some(_older)) = (bases.next(), bases.next()) else {
        return Ok(None);
    };

    match integrity::check(from.clone(), newest.clone(), temporary.to_owned()).await? {
        Ok((integrity, _)) => Ok(Some(integrity)),
        Err(ReadError::Spool(error)) => Err(error),
        // The copy needs no key, and reports any other failure to read the snapshot itself.
        Err(ReadError::Store(_) | ReadError::Damaged(_)) => Ok(None),
    }
}

struct ListedSource {
    listing: Listing,
    /// Whether a final snapshot was requested and did not appear in time.
    wait_timed_out: bool,
}

/// Lists the source, after waiting for a final snapshot if requested.
async fn list_source(from: &Location, args: &Args) -> Result<ListedSource, Error> {
    let started = Instant::now();
    let timeout = args.wait_for_final_snapshot_timeout.0;
    loop {
        let listing = from.listing().await?;
        if !args.wait_for_final_snapshot || copying::has_final_snapshot(&listing) {
            return Ok(ListedSource {
                listing,
                wait_timed_out: false,
            });
        }

        let remaining = if timeout.is_zero() {
            Duration::MAX
        } else {
            timeout.saturating_sub(started.elapsed())
        };
        if remaining.is_zero() {
            return Ok(ListedSource {
                listing,
                wait_timed_out: true,
            });
        }
        tokio::time::sleep(POLL_INTERVAL.min(remaining)).await;
    }
}
