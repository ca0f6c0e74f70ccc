//! `druid restore`: restores the newest snapshot chain into a member's data directory.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgAction::Set;
use druid_core::backup::restorable::{BaseChoice, Loss};
use druid_core::etcd::data_dir::{IdentityError, InitialCluster};
use druid_core::etcd::member::MemberName;
use druid_core::lines::Lines;
use serde::Serialize;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::output::{self, Format, RestoreProgress};
use crate::backup::restore::data_dir::{Options, RestoreDirError, Restored, restore};
use crate::backup::restore::source::Source;
use crate::backup::store::StoreError;
use crate::backup::store::at::{StoreAt, StoreAtError};
use crate::clock;
use crate::etcd::data_dir::{DataDir, DataDirError};
use crate::units;

/// Restore the newest backup into the data directory of an etcd member.
///
/// Verifies the newest full snapshot and the delta snapshots after it, and writes the database and WAL that etcd starts
/// from. No etcd binary is required. Restore each member of a cluster separately, with the same --initial-cluster and
/// --initial-cluster-token. An existing data directory is moved aside, but only after the new one is complete.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 failure (the data directory is unchanged).

Examples:
  druid restore /backups/etcd-main --data-dir /var/lib/etcd
  druid restore s3://bucket/etcd-main --data-dir m0.etcd --name m0 \\
      --initial-cluster m0=https://10.0.0.1:2380,m1=https://10.0.0.2:2380,m2=https://10.0.0.3:2380 \\
      --initial-advertise-peer-urls https://10.0.0.1:2380 --initial-cluster-token restore-1")]
pub(crate) struct Args {
    #[command(flatten)]
    at: StoreAt,
    /// Data directory to restore into.
    #[arg(short, long, value_name = "DIR", default_value = "default.etcd")]
    data_dir: PathBuf,
    /// Name of the member.
    #[arg(long, value_name = "NAME", default_value = "default")]
    name: String,
    /// All members of the new cluster, as comma-separated `NAME=PEER_URL` pairs.
    #[arg(
        long,
        value_name = "LIST",
        default_value = "default=http://localhost:2380"
    )]
    initial_cluster: String,
    /// Token that distinguishes this cluster from others; use a new token for each restore.
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Peer URLs of this member, as listed in --initial-cluster.
    #[arg(long, value_name = "LIST", default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: Vec<String>,
    /// Temporary directory with space for one uncompressed full snapshot. Default: on the data directory's volume.
    #[arg(long, alias = "temp-dir", value_name = "DIR")]
    restoration_temp_snapshots_dir: Option<PathBuf>,
    /// Increase the revision by N, so that no client resumes from a lost revision.
    #[arg(long, value_name = "N", requires = "mark_compacted")]
    bump_revision: Option<NonZeroU32>,
    /// Mark all earlier revisions as compacted; requires --bump-revision.
    #[arg(long, requires = "bump_revision")]
    mark_compacted: bool,
    /// TTL in seconds for leases whose TTL is not recorded in the backup.
    #[arg(long, value_name = "SECONDS", default_value_t = Options::default().unknown_ttl)]
    lease_ttl: NonZeroU32,
    /// Restore as much as possible if newer snapshots are corrupt or missing.
    #[arg(long)]
    accept_loss: bool,
    /// Restore from this full snapshot instead of the newest.
    #[arg(long, value_name = "NAME")]
    base: Option<String>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
    /// Accept a file without a checksum, such as member/snap/db copied from a stopped etcd.
    ///
    /// If the file has a checksum, it is always verified.
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = Set, value_parser = crate::text::boolean, value_name = "BOOL")]
    skip_hash_check: bool,
    #[command(flatten)]
    embedded: Embedded,
}

/// Flags that tune the embedded etcd of etcdbrctl. Accepted for compatibility and ignored.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_field_names, reason = "flags of another program")]
pub(crate) struct Embedded {
    #[arg(long, hide = true)]
    max_fetchers: Option<String>,
    #[arg(long, hide = true)]
    max_call_send_message_size: Option<String>,
    #[arg(long, hide = true)]
    max_request_bytes: Option<String>,
    #[arg(long, hide = true)]
    max_txn_ops: Option<String>,
    #[arg(long, hide = true)]
    embedded_etcd_quota_bytes: Option<String>,
    #[arg(long, hide = true)]
    auto_compaction_mode: Option<String>,
    #[arg(long, hide = true)]
    auto_compaction_retention: Option<String>,
}

#[derive(Debug, Error)]
enum Error {
    #[error(transparent)]
    At(#[from] StoreAtError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("--data-dir: {0}")]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Restore(#[from] RestoreDirError),
    #[error("{}: {source}; specify another --restoration-temp-snapshots-dir", path.display())]
    Temporary {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("the restore task terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// The JSON output.
#[derive(Serialize)]
struct Report {
    revision: i64,
    base: String,
    deltas: usize,
    rows: u64,
    events: u64,
    skipped_events: u64,
    leases_added: u64,
    bytes: u64,
    milliseconds: u64,
    data_dir: PathBuf,
    moved_aside: Option<PathBuf>,
    lost: Option<String>,
    alarms: Vec<String>,
}

pub(crate) async fn run(args: Args) -> ExitCode {
    let began = Instant::now();
    let output = args.output;
    let data_dir = args.data_dir.clone();
    match restored(args).await {
        Err(error) => output::fail("restore", &error),
        Ok(restored) => {
            let took = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let report = report(data_dir, &restored, took);
            match output {
                Format::Json => output::json(&report),
                Format::Text => output::say(render_text(&report)),
            }
            ExitCode::SUCCESS
        }
    }
}

async fn restored(args: Args) -> Result<Restored, Error> {
    let cluster = InitialCluster::parse(&args.initial_cluster, &args.initial_cluster_token)?;
    let name = MemberName(args.name.clone());
    let identity = cluster.member(&name, &args.initial_advertise_peer_urls.join(","))?;
    let dir = DataDir::new(&args.data_dir)?;
    let location = if args.skip_hash_check {
        args.at.open_or_copied()
    } else {
        args.at.open()
    }?;
    let listing = location.listing().await?;
    let runtime = Handle::current();
    let work = tokio::task::spawn_blocking(move || {
        let spool = spool(&args, &dir)?;
        let source = Source {
            runtime: &runtime,
            location: &location,
            listing: &listing,
            begin: args.base.map_or(BaseChoice::Newest, BaseChoice::At),
            loss: if args.accept_loss {
                Loss::Accepted
            } else {
                Loss::Refused
            },
            spool: &spool,
        };
        let options = Options {
            unknown_ttl: args.lease_ttl,
            bump: args.bump_revision,
        };
        let mut shown = RestoreProgress::start();
        let now = clock::now();
        let progress = &mut |what: crate::backup::restore::source::Progress<'_>| shown.show(&what);
        let restored = restore(&source, &identity, options, &dir, now, progress)?;
        shown.end();
        Ok(restored)
    });
    work.await?
}

/// Returns the directory into which the base snapshot is decompressed, creating it if necessary.
fn spool(args: &Args, dir: &DataDir) -> Result<PathBuf, Error> {
    let given = args.restoration_temp_snapshots_dir.clone();
    let path = given.unwrap_or_else(|| dir.same_volume().to_owned());
    match std::fs::create_dir_all(&path) {
        Ok(()) => Ok(path),
        Err(source) => Err(Error::Temporary { path, source }),
    }
}

fn report(data_dir: PathBuf, restored: &Restored, milliseconds: u64) -> Report {
    let replayed = &restored.replayed;
    Report {
        revision: replayed.report.revision.get(),
        base: replayed.chain.base.key.to_string(),
        deltas: replayed.chain.deltas.len(),
        rows: replayed.report.rows,
        events: replayed.report.events,
        skipped_events: replayed.report.skipped,
        leases_added: replayed.report.leases_added,
        bytes: replayed.bytes,
        milliseconds,
        data_dir,
        moved_aside: restored.aside.clone(),
        lost: replayed.lost.as_ref().map(ToString::to_string),
        alarms: replayed
            .report
            .alarms
            .iter()
            .map(|it| format!("{it:?}"))
            .collect(),
    }
}

fn render_text(report: &Report) -> Lines {
    let mut text = Lines::default();
    text.add(format_args!(
        "Restored revision {} into {}: {} and {}, {}, {}, {}.",
        report.revision,
        report.data_dir.display(),
        report.base.rsplit('/').next().unwrap_or(&report.base),
        units::counted(report.deltas as u64, "delta"),
        units::counted(report.events, "event"),
        units::bytes(report.bytes),
        units::duration(report.milliseconds),
    ));
    if let Some(aside) = &report.moved_aside {
        text.add(format_args!(
            "Moved the previous data directory to {}.",
            aside.display()
        ));
    }
    if report.leases_added > 0 {
        let leases = units::counted(report.leases_added, "lease");
        text.add(format_args!(
            "Recreated {leases} granted after the full snapshot, so the attached keys will expire."
        ));
    }
    for alarm in &report.alarms {
        text.add(format_args!(
            "warning: the backup was taken while an alarm was active: {alarm}"
        ));
    }
    if let Some(lost) = &report.lost {
        text.add(format_args!("DATA LOSS (accepted): {lost}"));
    }
    text
}
