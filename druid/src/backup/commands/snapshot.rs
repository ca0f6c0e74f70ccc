//! `druid snapshot`: backs up a running etcd, once or continuously.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use druid_core::backup::listing::Object;
use druid_core::backup::snapshotter::{Answer, Denial, StoreView};
use druid_core::etcd::Revision;
use druid_core::lines::Line;
use serde::Serialize;
use thiserror::Error;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{broadcast, mpsc, oneshot};

use super::output::{self, Format};
use crate::backup::full::{self, FullError, Request};
use crate::backup::snapshot_args::{SnapshotArgs, SnapshotArgsError};
use crate::backup::snapshots::{self, Leadership, Notice, Options};
use crate::backup::store::StoreError;
use crate::backup::store::at::{StoreAt, StoreAtError};
use crate::backup::store::credentials::Env;
use crate::backup::store::location::Location;
use crate::clock;
use crate::etcd::{Client, Endpoint, Login, ParseEndpointError, Tls, TlsError};

/// Back up a running etcd to a backup store, once or continuously.
///
/// Without --once, takes full snapshots on --schedule and delta snapshots in between, deletes expired snapshots, and
/// uploads pending changes on SIGTERM. Only one process may write to a backup store at a time.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success or graceful shutdown, 1 failure.

Examples:
  druid snapshot --once full /backups/etcd-main --endpoints http://127.0.0.1:2379
  druid snapshot s3://bucket/etcd-main --endpoints https://10.0.0.1:2379 \\
      --cacert ca.crt --cert client.crt --key client.key --delta-snapshot-period 1m")]
pub(crate) struct Args {
    #[command(flatten)]
    at: StoreAt,
    /// Take one snapshot, print its key and exit.
    #[arg(long, value_enum, value_name = "KIND")]
    once: Option<Once>,
    /// Mark the full snapshot as final: the last one before the cluster is migrated.
    #[arg(long, requires = "once")]
    r#final: bool,
    /// Client URL of a member; only the first URL of a list is used.
    #[arg(
        short,
        long,
        default_value = "http://127.0.0.1:2379",
        value_parser = first,
        value_name = "URL"
    )]
    endpoints: Endpoint,
    /// CA certificate that verifies the member (PEM).
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// etcd user name, if authentication is enabled.
    #[arg(long, value_name = "NAME", requires = "etcd_password")]
    etcd_username: Option<String>,
    /// Password of the etcd user.
    #[arg(
        long,
        value_name = "PASSWORD",
        requires = "etcd_username",
        env = "ETCD_PASSWORD",
        hide_env_values = true
    )]
    etcd_password: Option<String>,
    #[command(flatten)]
    snapshots: SnapshotArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

fn first(urls: &str) -> Result<Endpoint, ParseEndpointError> {
    urls.split(',').next().unwrap_or_default().parse()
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
    At(#[from] StoreAtError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Etcd(#[from] crate::etcd::Error),
    #[error(transparent)]
    Options(#[from] SnapshotArgsError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Full(#[from] FullError),
    #[error("{0}")]
    Denied(#[from] Denial),
    #[error("the snapshot timed out after {within:?} (--etcd-snapshot-timeout){last_failure}")]
    TimedOut {
        within: Duration,
        last_failure: String,
    },
    #[error("cannot install signal handlers: {0}")]
    Signals(std::io::Error),
    #[error("the snapshotter terminated unexpectedly: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// The JSON output.
#[derive(Serialize)]
struct SnapshotReport {
    object: Option<String>,
    last: Option<i64>,
    bytes: Option<u64>,
}

/// Timeout for the last upload after a signal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) async fn run(args: Args) -> ExitCode {
    let output = args.output;
    let taken = match args.once {
        Some(once) => take_once(&args, once).await,
        None => match until_stopped(&args).await {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => Err(error),
        },
    };
    match taken {
        Err(error) => output::fail("snapshot", &error),
        Ok(object) => {
            let taken = SnapshotReport {
                object: object.as_ref().map(|it| it.key.to_string()),
                last: object.as_ref().map(|it| it.key.name.last().get()),
                bytes: object.and_then(|it| it.bytes),
            };
            match output {
                Format::Json => output::json(&taken),
                Format::Text => {
                    let object = taken.object.as_deref();
                    output::say(Line::new(object.unwrap_or("no changes")));
                }
            }
            ExitCode::SUCCESS
        }
    }
}

fn prepare(args: &Args) -> Result<(Client, Location, Options), Error> {
    let flags = args.at.flags()?;
    let location = flags.open(&Env::of_process()).map_err(StoreAtError::from)?;
    let tls = Tls {
        ca: args.cacert.clone(),
        cert: args.cert.clone(),
        key: args.key.clone(),
    };
    let login = args.etcd_username.clone().zip(args.etcd_password.clone());
    let login = login.map(|(name, password)| Login::new(name, password));
    let client = Client::new(args.endpoints.clone(), tls.read()?.as_ref())?;
    let client = client.with_login(login.as_ref());
    let temporary = args.at.temporary().to_owned();
    let prefix = location.prefix.clone();
    let now = clock::now();
    let provider = flags.provider.ok_or(StoreAtError::Missing)?;
    let snapshots = &args.snapshots;
    let options = snapshots.options(provider, prefix, temporary, now)?;
    Ok((client, location, options))
}

async fn take_once(args: &Args, once: Once) -> Result<Option<Object>, Error> {
    let (client, location, options) = prepare(args)?;
    match once {
        Once::Full => {
            require_not_behind_store(&client, &location).await?;
            let request = Request {
                prefix: options.prefix,
                packing: options.packing,
                threads: options.threads,
                is_final: args.r#final,
                skip_at_revision: None,
                timeout: options.snapshot_timeout,
            };
            // Dropping the sender would cancel the snapshot.
            let (_stop, cancel) = oneshot::channel();
            let (say, mut answered) = mpsc::channel(4);
            let listener = tokio::spawn(async move { while answered.recv().await.is_some() {} });
            let taken = full::take(&request, &client, &location.store, &say, cancel).await;
            drop(say);
            listener.await?;
            Ok(taken?)
        }
        Once::Delta => {
            let within = options.snapshot_timeout;
            let (handle, task) = snapshots::start(options, fixed_client(client), location.store);
            let notices = handle.notices();
            handle.lead(Leadership::Led).await;
            let answer = handle.delta(within).await;
            handle.stop(SHUTDOWN_TIMEOUT).await;
            task.await?;
            match answer {
                Answer::Taken(object) => Ok(Some(*object)),
                // The snapshotter may have taken the snapshot before it received the request.
                Answer::Nothing => Ok(last_of(notices)),
                Answer::Refused(Denial::TimedOut { last_failure }) => Err(Error::TimedOut {
                    within,
                    last_failure,
                }),
                Answer::Refused(denial) => Err(denial.into()),
            }
        }
    }
}

/// Returns the most recent successful snapshot.
fn last_of(mut notices: broadcast::Receiver<Notice>) -> Option<Object> {
    let notices = std::iter::from_fn(|| notices.try_recv().ok());
    let taken = notices.filter_map(|it| match it {
        Notice::Full { outcome, .. } => outcome.ok().flatten(),
        Notice::Delta { outcome, .. } => outcome.ok(),
        Notice::Surveyed { .. } | Notice::SpoolLost | Notice::Collected(_) => None,
    });
    taken.last()
}

/// Fails if etcd is behind the store. The histories have then diverged, and the snapshot does not belong there.
async fn require_not_behind_store(client: &Client, location: &Location) -> Result<(), Error> {
    let store = StoreView::of(&location.listing().await?);
    let etcd = Revision::new(client.revision(ETCD_CALL_TIMEOUT).await?).unwrap_or(Revision::FIRST);
    match store.ahead_of(etcd) {
        None => Ok(()),
        Some(diverged) => Err(Denial::Diverged(diverged).into()),
    }
}

const ETCD_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a factory that always yields the same client: this command does not reload certificates.
fn fixed_client(client: Client) -> Arc<dyn Fn() -> Client + Send + Sync> {
    Arc::new(move || client.clone())
}

async fn until_stopped(args: &Args) -> Result<(), Error> {
    crate::logging::start();
    let (client, location, options) = prepare(args)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    tracing::info!(store = location.address, "snapshotter started");
    let (handle, task) = snapshots::start(options, fixed_client(client), location.store);
    handle.lead(Leadership::Led).await;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("received shutdown signal");
    handle.stop(SHUTDOWN_TIMEOUT).await;
    task.await?;
    Ok(())
}
