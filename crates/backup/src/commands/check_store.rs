//! `druid check-store`: tries the operations of a backup and a restore on a scratch snapshot.

mod backups;
mod checks;
mod disguise;
mod outcome;

use std::io;
use std::process::ExitCode;

use druid_backup_core::leftovers::Parts;
use druid_store::credentials::Env;
use druid_store::selection::{StoreSelection, StoreSelectionError};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

use self::checks::{Check, Scratch};
use super::output::{self, Format};
use crate::snapshot_args::parts_of;

const COMMAND: &str = "check-store";

/// Check that a backup store works with your credentials and encryption settings.
///
/// Backs up a scratch snapshot of 16 MiB, restores it and deletes it, with the same code as for real snapshots. Also checks
/// that the newest backup is listed without gaps and can be opened. Reports missing permissions, versioning, locks and
/// throughput.
///
/// No backup is changed. The scratch objects are PREFIX/v2/check-store-RANDOM and PREFIX/timelines/check-store-RANDOM. A
/// bucket with a retention policy keeps them until you delete them after the retention period.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 no check failed, 1 a check failed or the store could not be opened.

Examples:
  druid check-store s3://bucket/etcd-main
  druid check-store s3://bucket/etcd-main --store-sse-kms-key-id alias/backups --output json")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

pub async fn run(args: Args) -> ExitCode {
    let scratch = match open(&args.store) {
        Ok(scratch) => scratch,
        Err(error) => return output::fail(COMMAND, &error),
    };
    let progress = |check: &Check| {
        if args.output == Format::Text {
            output::say(druid_util::lines::Line::new(check));
        }
    };
    let twice = async { interrupt().await.and(interrupt().await) };
    let report = tokio::select! {
        report = scratch.check(&progress, interrupt()) => report,
        Ok(()) = twice => return output::fail(COMMAND, &"interrupted; the scratch objects may remain"),
    };
    if args.output == Format::Json {
        output::json(&report);
    }
    match report.failure() {
        Some(check) => output::fail(COMMAND, &format_args!("the {} check failed", check.name)),
        None => ExitCode::SUCCESS,
    }
}

/// Waits for SIGINT or SIGTERM.
async fn interrupt() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        received = ctrl_c() => received,
        _ = terminate.recv() => Ok(()),
    }
}

fn open(at: &StoreSelection) -> Result<Scratch, StoreSelectionError> {
    at.warn_unused();
    // The checks add the encryption, because it must be above the disguise of the scratch snapshot.
    let flags = at.flags()?.with_keys(None);
    let parts = flags.provider.map_or(Parts::Copied, parts_of);
    Ok(Scratch::new(
        flags.open(&Env::of_process())?,
        at.keys(),
        parts,
    ))
}
