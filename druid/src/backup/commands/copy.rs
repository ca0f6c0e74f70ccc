//! `druid copy`: from one store into another, each object checked on its way.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use druid_core::backup::copied::{Names, Number};
use druid_core::backup::copying::{self, Copy, DestinationInUse, Limits, Plan, Stores};
use druid_core::backup::listing::Listing;
use druid_core::backup::names::Key;
use druid_core::duration::GoDuration;
use druid_core::lines::Lines;
use jiff::SignedDuration;
use serde::Serialize;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::output::{self, Format};
use crate::backup::restore::carry::{CarryError, carry, is_whole};
use crate::backup::restore::read::ReadError;
use crate::backup::store::at::{self, StoreAtError};
use crate::backup::store::credentials::Env;
use crate::backup::store::flags::{SourceStoreArgs, StoreArgs};
use crate::backup::store::location::{Location, OpenError};
use crate::backup::store::{Body, Piece, StoreError};
use crate::clock;
use crate::units;

/// Copy the snapshots of one store into another.
///
/// Objects go as they are, packed, and are unpacked on the way to check their digests: what is
/// damaged is not copied. The newest full snapshot and its deltas go first. What is there already is
/// left alone, so that an interrupted copy goes on where it was.
///
/// Nothing is copied where a cluster keeps backups of its own: with newer ones of another cluster
/// beside them it would restore those. What was copied is listed in `copied/` below the prefix.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 all is there, 1 something could not be copied; what was, is whole.

Example:
  druid copy --source-storage-provider=S3 --source-store-container=old --source-store-prefix=etcd-main \\
      --storage-provider=Local --store-container=/backups --store-prefix=etcd-main")]
pub(crate) struct Args {
    #[command(flatten)]
    from: SourceStoreArgs,
    #[command(flatten)]
    to: StoreArgs,
    /// How many full snapshots, with their deltas, the newest first; all if less than 0
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    max_backups_to_copy: i64,
    /// Nothing older than so many days; everything if less than 0
    #[arg(long, value_name = "DAYS", default_value_t = -1, allow_negative_numbers = true)]
    max_backup_age: i64,
    /// How many full snapshots, with their deltas, at a time
    #[arg(long, value_name = "N", default_value_t = 10)]
    max_parallel_copy_operations: usize,
    /// Wait until the source has a final full snapshot
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = clap::ArgAction::Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    wait_for_final_snapshot: bool,
    /// For how long; 0 is for ever
    #[arg(long, value_name = "DURATION", default_value = "0s")]
    wait_for_final_snapshot_timeout: GoDuration,
    /// Copy although the destination has backups that the source never had, and may lose them
    #[arg(long)]
    accept_loss: bool,
    /// How to say it
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

/// Why nothing was copied.
#[derive(Debug, Error)]
pub(crate) enum Error {
    #[error("--max-parallel-copy-operations is 0; give 1 or more")]
    NoneAtATime,
    #[error("source: {0}")]
    OpenSource(StoreAtError),
    #[error("destination: {0}")]
    OpenDestination(OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Carry(#[from] CarryError),
    #[error("{code}: {0}; {remedy}", code = DestinationInUse::CODE, remedy = DestinationInUse::REMEDY)]
    InUse(#[from] DestinationInUse),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("whoever copies died: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// What was done, for programs.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) copied: Vec<String>,
    bytes: u64,
    present: usize,
    left_out: usize,
    pub(crate) failed: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// No list of what was copied is longer, bytes.
const LIST: u64 = 64 << 20;
/// Between two checks for a final snapshot.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Copies and says what came of it.
pub(crate) async fn run(args: Args) -> ExitCode {
    match copied(&args).await {
        Err(error) => output::fail("copy", &error),
        Ok(report) => {
            match args.output {
                Format::Json => output::json(&report),
                Format::Text => output::say(words(&report)),
            }
            if report.failed.is_empty() {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

async fn copied(args: &Args) -> Result<Report, Error> {
    if args.max_parallel_copy_operations == 0 {
        return Err(Error::NoneAtATime);
    }
    let to_flags = args.to.flags();
    let from = at::to_read(&args.from.flags_beside(&to_flags)).map_err(Error::OpenSource)?;
    let to = to_flags.open(&Env::of_process());
    let to = to.map_err(Error::OpenDestination)?;
    let (source, complete) = listing(&from, args).await?;
    let limits = Limits {
        streams: usize::try_from(args.max_backups_to_copy).ok(),
        age: u32::try_from(args.max_backup_age)
            .ok()
            .map(|days| SignedDuration::from_hours(24 * i64::from(days))),
    };
    let at_once = args.max_parallel_copy_operations;
    let mut report = between((from, &source), to, limits, at_once, args.accept_loss).await?;
    if source.snapshots().is_empty() {
        report.warning = Some(EMPTY.to_owned());
    } else if !complete {
        let waited = args.wait_for_final_snapshot_timeout;
        report.warning = Some(format!(
            "no final full snapshot after {waited}: what there was is copied; copy again if one comes"
        ));
    }
    Ok(report)
}

/// Copies what one store has and the other has not, `at_once` full snapshots with their deltas at a time.
pub(crate) async fn between(
    (from, source): (Location, &Listing),
    to: Location,
    limits: Limits,
    at_once: usize,
    accept_loss: bool,
) -> Result<Report, Error> {
    let destination = to.listing().await?;
    let stores = Stores {
        source,
        source_got: &got(&from, source).await?,
        destination: &destination,
        destination_got: &got(&to, &destination).await?,
    };
    let mut plan = copying::plan(&stores, &to.prefix, limits, clock::now());
    let (from, to) = (Arc::new(from), Arc::new(to));
    if !plan.streams.is_empty() {
        let own = own(&plan, &to).await?;
        if !accept_loss && let Some(refusal) = DestinationInUse::find(&own) {
            return Err(refusal.into());
        }
        if let Some(got) = &mut plan.got {
            got.0.extend(own.into_iter().map(|it| it.name));
            if let Err(error) = keep(got, &to, destination.copied()).await {
                return Ok(nothing(&plan, &error));
            }
        }
    }
    all(plan, &from, &to, at_once).await
}

/// What was once copied into a store.
async fn got(location: &Location, listing: &Listing) -> Result<Names, StoreError> {
    let Some(number) = listing.copied() else {
        return Ok(Names::default());
    };
    let key = number.key(&location.prefix);
    let text = location.store.get(&key, 0..LIST).await?;
    Ok(Names::parse(&String::from_utf8_lossy(&text)))
}

/// Writes the list of what will have been copied. Those before it say nothing more; one that cannot
/// be deleted does no harm.
async fn keep(got: &Names, to: &Location, newest: Option<Number>) -> Result<(), StoreError> {
    let text = got.to_string();
    let (sender, pieces) = mpsc::channel(2);
    let body = Body {
        pieces,
        at_most: Some(text.len() as u64),
    };
    for piece in [Piece::Bytes(text.into()), Piece::End] {
        // There is room for both, and the receiver is here.
        let _ = sender.try_send(piece);
    }
    let number = Number::after(newest);
    to.store.put(&number.key(&to.prefix), body).await?;
    if let Some(old) = newest {
        let _ = to.store.delete(&old.key(&to.prefix)).await;
    }
    Ok(())
}

/// The report of a copy that could not begin.
fn nothing(plan: &Plan, error: &StoreError) -> Report {
    let all = plan.streams.iter().flatten();
    Report {
        present: plan.present,
        left_out: plan.left_out,
        failed: all.map(|it| format!("{}: {error}", it.from.key)).collect(),
        ..Report::default()
    }
}

/// What the destination has for itself.
async fn own(plan: &Plan, to: &Arc<Location>) -> Result<Vec<Key>, Error> {
    let mut own = plan.own.clone();
    for object in &plan.doubtful {
        let (to, looked_at, runtime) = (Arc::clone(to), object.clone(), Handle::current());
        let whole = spawn_blocking(move || is_whole(&runtime, &to, &looked_at));
        if whole.await?? {
            own.push(object.key.clone());
        }
    }
    Ok(own)
}

/// What a misspelled source looks like, too.
const EMPTY: &str =
    "the source has no snapshots: check --source-store-container and --source-store-prefix";

/// The source, once it has what is waited for, and whether it has.
async fn listing(from: &Location, args: &Args) -> Result<(Listing, bool), Error> {
    let began = Instant::now();
    let limit = args.wait_for_final_snapshot_timeout.0;
    loop {
        let listing = from.listing().await?;
        if !args.wait_for_final_snapshot || copying::has_final(&listing) {
            return Ok((listing, true));
        }
        let left = limit.saturating_sub(began.elapsed());
        let wait = match (limit.is_zero(), left.is_zero()) {
            (true, _) => POLL_INTERVAL,
            (false, true) => return Ok((listing, false)),
            (false, false) => POLL_INTERVAL.min(left),
        };
        tokio::time::sleep(wait).await;
    }
}

async fn all(
    plan: Plan,
    from: &Arc<Location>,
    to: &Arc<Location>,
    at_once: usize,
) -> Result<Report, Error> {
    let mut report = Report {
        present: plan.present,
        left_out: plan.left_out,
        ..Report::default()
    };
    let mut running = JoinSet::new();
    let mut streams = plan.streams.into_iter();
    loop {
        while running.len() < at_once
            && let Some(stream) = streams.next()
        {
            let (from, to, runtime) = (Arc::clone(from), Arc::clone(to), Handle::current());
            running.spawn_blocking(move || one(&runtime, &from, &to, stream));
        }
        let Some(done) = running.join_next().await else {
            return Ok(report);
        };
        let done = done?;
        report.copied.extend(done.copied);
        report.bytes += done.bytes;
        report.failed.extend(done.failed);
    }
}

/// One stream, in its order. What comes after an object that cannot be copied is copied all the
/// same: it may be needed, and a hole is found by whoever restores.
fn one(runtime: &Handle, from: &Location, to: &Location, stream: Vec<Copy>) -> Report {
    let mut report = Report::default();
    for copy in stream {
        match carry(runtime, from, &copy.from, to, &copy.to) {
            Ok(bytes) => {
                report.bytes += bytes;
                report.copied.push(copy.to.to_string());
            }
            Err(error) => report.failed.push(format!("{}: {error}", copy.from.key)),
        }
    }
    report
}

fn words(report: &Report) -> Lines {
    let mut text = Lines::default();
    text.add(format_args!(
        "Copied {}, {}; {} there already, {} left out.",
        units::counted(report.copied.len() as u64, "object"),
        units::bytes(report.bytes),
        report.present,
        report.left_out,
    ));
    if let Some(warning) = &report.warning {
        text.add(format_args!("warning: {warning}"));
    }
    for failed in &report.failed {
        text.add(format_args!("NOT COPIED: {failed}"));
    }
    text
}
