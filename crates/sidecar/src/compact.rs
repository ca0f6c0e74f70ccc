//! `druid compact`: merges the latest snapshot chain into one full snapshot.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgAction::Set;
use druid_backup::commands::output::{self, Format, RestoreProgress};
use druid_backup::commands::recipients::keep_recipients;
use druid_backup::restore::compact::{CompactError, Compacted, compact};
use druid_backup::restore::source::{RestoreSource, Users};
use druid_backup_core::point::Target;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_backup_core::timeline::{SelectError, TimelineSelector};
use druid_common::clock;
use druid_store::StoreError;
use druid_store::selection::{StoreSelection, StoreSelectionError};
use druid_util::lines::Line;
use druid_util::units;
use serde::Serialize;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::ApiError;
use crate::leases::Leases;

/// Merge the latest full snapshot and its delta snapshots into a new full snapshot.
///
/// The new snapshot contains the latest value of every key, like etcd after compaction at the last revision and
/// defragmentation. It makes restores faster, and is read back before the command reports success. The old snapshots
/// remain until garbage collection deletes them. The command does not require etcd.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 if the new full snapshot is in the backup store, 1 if it is not (the store is unchanged).
A failure to renew the Lease is only a warning.

Example:
  druid compact s3://bucket/etcd-main")]
pub struct Args {
    #[command(flatten)]
    store: StoreSelection,
    /// Temporary directory with space for the uncompressed database. Default: the system's temporary directory.
    #[arg(long, alias = "restoration-temp-snapshots-dir", value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Timeline to compact, if more than one cluster writes to the backup store. Default: the current timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
    /// Record the new snapshot in the full snapshot Lease, if an API server is configured
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    enable_snapshot_lease_renewal: bool,
    /// Name of the full snapshot Lease in the namespace `POD_NAMESPACE`
    #[arg(long, default_value = "full-snapshot-revisions", value_name = "NAME")]
    full_snapshot_lease_name: String,
    /// Ignored. The delta snapshot Lease is not changed
    #[arg(long, hide = true)]
    delta_snapshot_lease_name: Option<String>,
    /// Ignored. Compaction does not use a data directory
    #[arg(short, long, hide = true)]
    data_dir: Option<PathBuf>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    defragment: Option<String>,
    #[arg(long, hide = true)]
    metrics_scrape_wait_duration: Option<String>,
    #[arg(long, hide = true)]
    etcd_snapshot_timeout: Option<String>,
    #[arg(long, hide = true)]
    etcd_defrag_timeout: Option<String>,
    #[command(flatten)]
    embedded: druid_backup::commands::restore::Embedded,
}

#[derive(Debug, Error)]
enum Error {
    #[error(transparent)]
    At(#[from] StoreSelectionError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    Compact(#[from] CompactError),
    #[error("--enable-snapshot-lease-renewal: {0}")]
    Api(#[from] ApiError),
    #[error("{}: {source}; specify a different --temp-dir", path.display())]
    Temporary {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("the compaction task failed: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// The JSON output.
#[derive(Serialize)]
struct Report {
    object: String,
    revision: i64,
    bytes: Option<u64>,
    unpacked: u64,
    base: String,
    deltas: usize,
    rows_before: u64,
    rows: u64,
    milliseconds: u64,
    lease_renewed: bool,
}

/// Runs the compaction and prints the result.
pub async fn run(args: Args) -> ExitCode {
    let began = Instant::now();
    let output = args.output;
    let lease = args
        .enable_snapshot_lease_renewal
        .then(|| args.full_snapshot_lease_name.clone());
    match compact_latest(args).await {
        Err(error) => output::fail("compact", &error),
        Ok((compacted, leases)) => {
            let took = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let lease_renewed = match &lease {
                Some(name) => renew(&leases, name, &compacted).await,
                None => false,
            };
            let report = report(&compacted, took, lease_renewed);
            match output {
                Format::Json => output::json(&report),
                Format::Text => output::say(summary(&report)),
            }
            ExitCode::SUCCESS
        }
    }
}

/// Renews the full snapshot Lease. On failure, prints a warning and returns `false`.
async fn renew(leases: &Leases, name: &str, compacted: &Compacted) -> bool {
    let (last, created) = {
        let name = &compacted.object.key.name;
        (name.last(), name.created().time())
    };
    let why = match leases.report_full_snapshot(name, last, created).await {
        Ok(true) => return true,
        Ok(false) => {
            "no API server is configured (set POD_NAME, POD_NAMESPACE and, outside a pod, KUBECONFIG)"
                .to_owned()
        }
        Err(error) => error.to_string(),
    };
    let why = format!("the snapshot was uploaded, but Lease {name} was not renewed: {why}");
    output::warn("compact", &why);
    false
}

async fn compact_latest(args: Args) -> Result<(Compacted, Leases), Error> {
    // This does not connect yet, so an unreachable API server does not prevent the compaction.
    let leases = if args.enable_snapshot_lease_renewal {
        crate::leases()?
    } else {
        Leases::new(None)
    };
    let location = keep_recipients("compact", args.store.open()?).await?;
    let namespace = std::env::var("POD_NAMESPACE").ok();
    let writer = namespace.and_then(|it| writer(&it, &args.full_snapshot_lease_name));
    let listing = location
        .listing()
        .await?
        .select(args.timeline, writer.as_deref())?;
    let runtime = Handle::current();
    let work = tokio::task::spawn_blocking(move || {
        let path = args.temp_dir.unwrap_or_else(std::env::temp_dir);
        if let Err(source) = std::fs::create_dir_all(&path) {
            return Err(Error::Temporary { path, source });
        }
        let source = RestoreSource {
            runtime: &runtime,
            location: &location,
            listing: &listing,
            base_choice: BaseChoice::Newest,
            target: Target::Latest,
            loss: Loss::Refused,
            users: Users::Newest { replaced: None },
            spool: &path,
        };
        let progress = RestoreProgress::start();
        Ok(compact(
            &source,
            writer.as_deref(),
            clock::now(),
            &progress,
        )?)
    });
    Ok((work.await??, leases))
}

/// Returns the Etcd of a compaction Job. The Job names it only as part of the Lease name.
fn writer(namespace: &str, lease: &str) -> Option<String> {
    Some(format!("{namespace}/{}", lease.strip_suffix("-full-snap")?))
}

fn report(compacted: &Compacted, milliseconds: u64, lease_renewed: bool) -> Report {
    let Compacted { replayed, object } = compacted;
    Report {
        object: object.key.to_string(),
        revision: replayed.report.revision.get(),
        bytes: object.bytes,
        unpacked: replayed.bytes,
        base: replayed.chain.base.key.to_string(),
        deltas: replayed.chain.deltas.len(),
        rows_before: replayed.report.rows,
        rows: replayed.rows,
        milliseconds,
        lease_renewed,
    }
}

fn summary(report: &Report) -> Line {
    Line::new(format_args!(
        "Compacted {} and {} into {}: revision {}, {} of {} rows kept, {} ({} compressed), {}.",
        report.base.rsplit('/').next().unwrap_or(&report.base),
        units::counted(report.deltas as u64, "delta"),
        report.object,
        report.revision,
        units::grouped(report.rows),
        units::grouped(report.rows_before),
        units::bytes(report.unpacked),
        units::bytes(report.bytes.unwrap_or(0)),
        units::duration(report.milliseconds),
    ))
}
