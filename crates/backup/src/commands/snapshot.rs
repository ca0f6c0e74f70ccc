//! `druid snapshot`: backs up a running etcd, once or continuously.

mod continuous;
mod endpoints;
mod metrics;
mod mode;
mod once;
mod pipe;

use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, ValueEnum};
use druid_backup_core::snapshotter::Denial;
use druid_common::clock;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd::etcdctl::{self, LoginArgs, SettingsError};
use druid_etcd::{Client, Endpoint, Tls, TlsError};
use druid_store::credentials::Env;
use druid_store::location::Location;
use druid_store::selection::{StoreSelection, StoreSelectionError};
use thiserror::Error;
use tokio::task::JoinHandle;

use super::output::{self, Format};
use crate::full::FullError;
use crate::full::scan::ScanError;
use crate::snapshot_args::{SnapshotArgs, SnapshotArgsError};
use crate::snapshots::{OnceError, SnapshotterHandle, SnapshotterOptions};
use mode::{Mode, Specified};

const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:2379";
const EXIT_CORRUPT: u8 = 2;
/// Timeout for the last upload after a signal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);

/// Back up a running etcd to a backup store, once or continuously.
///
/// Without --once, takes full snapshots on --schedule and delta snapshots in between, deletes expired snapshots, and
/// uploads pending changes on SIGTERM. Only one process may write to a backup store at a time.
///
/// --once full scans the snapshot for corruption, and also works on a member that has lost quorum. With - as STORE, it writes
/// the snapshot to standard output, uncompressed unless a compression flag is specified.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 everything that was captured is stored, 1 failure, 2 --once full stored a corrupt database.

Examples:
  druid snapshot --once full /backups/etcd-main --endpoints http://127.0.0.1:2379
  druid snapshot --once full /backups/etcd-main --data-dir /var/lib/etcd
  druid snapshot --once full - --encryption-key key.txt > etcd.db.age
  druid snapshot s3://bucket/etcd-main --endpoints https://10.0.0.1:2379 \\
      --cacert ca.crt --cert client.crt --key client.key --delta-snapshot-period 1m")]
pub struct Args {
    // This field must be first, because parsing the others removes their matches.
    #[command(flatten)]
    specified: Specified,
    #[command(flatten)]
    store: StoreSelection,
    /// Take one snapshot, print its key and exit.
    #[arg(long, value_enum, value_name = "KIND")]
    once: Option<Once>,
    /// Mark the full snapshot as final: the last one before the cluster is migrated.
    #[arg(long, requires = "once")]
    r#final: bool,
    /// Comma-separated client URLs or unix sockets; the first available member is used. Default: `ETCDCTL_ENDPOINTS`,
    /// then `http://127.0.0.1:2379`
    #[arg(short, long, action = ArgAction::Set, value_delimiter = ',', value_parser = Endpoint::url_or_socket,
        value_name = "URL")]
    endpoints: Vec<Endpoint>,
    /// Data directory of the member, if it runs on this machine. A full snapshot is then copied from its database file,
    /// which is faster and takes less of etcd's CPU time. If the directory is not the member's, etcd sends the snapshot.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// CA certificate that verifies the member (PEM). Default: `ETCDCTL_CACERT`
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate (PEM). Default: `ETCDCTL_CERT`
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM). Default: `ETCDCTL_KEY`
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    #[command(flatten)]
    login: LoginArgs,
    #[command(flatten)]
    snapshots: SnapshotArgs,
    /// Address on which Prometheus metrics are served at /metrics, such as 127.0.0.1:2390. Default: none.
    #[arg(long, value_name = "IP:PORT", conflicts_with = "once")]
    metrics_address: Option<SocketAddr>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

/// `--once`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Once {
    /// A full snapshot.
    Full,
    /// The changes since the last snapshot, or a full snapshot if the store has none.
    Delta,
}

#[derive(Debug, Error)]
enum Error {
    #[error(transparent)]
    At(#[from] StoreSelectionError),
    #[error(transparent)]
    Key(#[from] druid_store::encryption::KeyError),
    #[error(transparent)]
    Store(#[from] druid_store::StoreError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Options(#[from] SnapshotArgsError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("{0}")]
    Usage(&'static str),
    #[error(transparent)]
    Unavailable(#[from] endpoints::Unavailable),
    #[error(transparent)]
    Full(#[from] OnceError),
    #[error("the snapshot on standard output is incomplete: {0}")]
    Pipe(#[from] pipe::PipeError),
    #[error("the snapshot on standard output is complete, but {0}")]
    PipeScan(ScanError),
    #[error("the backup is incomplete: {0}")]
    Incomplete(String),
    #[error("{0}")]
    Denied(#[from] Denial),
    #[error("the snapshot timed out after {within:?} (--etcd-snapshot-timeout){last_failure}")]
    TimedOut {
        within: Duration,
        last_failure: String,
    },
    #[error("cannot install signal handlers: {0}")]
    Signals(io::Error),
    #[error("cannot listen on {address}: {source}; specify another --metrics-address")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("the snapshotter terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

pub async fn run(args: Args) -> ExitCode {
    if args.once.is_some() {
        return super::warnings::printed("snapshot", exit_code(&args)).await;
    }
    druid_common::logging::start();
    exit_code(&args).await
}

async fn exit_code(args: &Args) -> ExitCode {
    let Err(error) = Box::pin(back_up(args)).await else {
        return ExitCode::SUCCESS;
    };

    let failure = output::fail("snapshot", &error);
    if matches!(error, Error::Usage(_) | Error::Settings(_)) {
        druid_common::exit::USAGE.into()
    } else if error.is_corruption() {
        EXIT_CORRUPT.into()
    } else {
        failure
    }
}

impl Error {
    fn is_corruption(&self) -> bool {
        let (Self::PipeScan(source) | Self::Full(OnceError::Full(FullError::Scan { source, .. }))) =
            self
        else {
            return false;
        };
        matches!(source, ScanError::Corrupt(_))
    }
}

async fn back_up(args: &Args) -> Result<(), Error> {
    let (mode, clients) = (args.mode()?, args.clients()?);
    for warning in args.specified.warnings(mode, &args.snapshots) {
        tracing::warn!("{warning}");
    }
    match mode {
        Mode::Continuous => continuous::run(args, clients).await,
        Mode::Full => Box::pin(once::full(args, clients)).await,
        Mode::Delta => once::delta(args, &clients).await,
        Mode::Pipe => pipe::run(args, &clients).await,
    }
}

impl Args {
    fn mode(&self) -> Result<Mode, Error> {
        match (self.once, self.store.is_pipe()) {
            (None, false) => Ok(Mode::Continuous),
            (Some(Once::Full), false) => Ok(Mode::Full),
            (Some(Once::Delta), false) => Ok(Mode::Delta),
            (Some(Once::Full), true) if io::stdout().is_terminal() => Err(Error::Usage(
                "standard output is a terminal; redirect it to a file or a pipe",
            )),
            (Some(Once::Full), true) => Ok(Mode::Pipe),
            (Some(Once::Delta) | None, true) => Err(Error::Usage(
                "standard output (-) takes a single full snapshot; specify --once full",
            )),
        }
    }

    /// Returns at least one client. Certificates are read only once.
    fn clients(&self) -> Result<Vec<Client>, Error> {
        etcdctl::warn_unsupported();
        let login = self.login.login()?;
        let mut endpoints = etcdctl::endpoints(&self.endpoints)?;
        if endpoints.is_empty() {
            endpoints.push(DEFAULT_ENDPOINT.parse().map_err(SettingsError::Endpoint)?);
        }
        let tls = etcdctl::tls(Tls {
            ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        });
        let tls = tls.read()?;
        let client =
            |endpoint| Ok(Client::remote(endpoint, tls.as_ref())?.with_login(login.as_ref()));
        endpoints.into_iter().map(client).collect()
    }

    fn open(&self) -> Result<(Location, SnapshotterOptions), Error> {
        let flags = self.store.flags()?;
        let location = flags
            .open(&Env::of_process())
            .map_err(StoreSelectionError::from)?;
        let provider = flags.provider.ok_or(StoreSelectionError::Missing)?;
        let (prefix, temporary) = (location.prefix.clone(), self.store.temporary().to_owned());
        let options = self
            .specified
            .with_default_window(&self.snapshots)
            .options(provider, prefix, temporary, clock::now())?;
        let options = SnapshotterOptions {
            data_dir: self.data_dir()?,
            ..options
        };
        self.store.warn_unused();
        Ok((location, options))
    }

    fn data_dir(&self) -> Result<Option<DataDir>, DataDirError> {
        self.data_dir.as_deref().map(DataDir::new).transpose()
    }
}

/// Stops the snapshotter, and fails unless it has stored everything.
async fn stop(handle: &SnapshotterHandle, task: JoinHandle<()>) -> Result<(), Error> {
    handle.stop(SHUTDOWN_TIMEOUT).await;
    task.await?;
    let incomplete = handle.state().borrow().incomplete.clone();
    incomplete.map_or(Ok(()), |why| Err(Error::Incomplete(why)))
}
