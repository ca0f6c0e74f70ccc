//! `druid start-etcd`: PID 1 of the etcd container, compatible with etcd-wrapper. It waits for the sidecar to
//! initialize the data directory, fetches the configuration, runs etcd as a child process, and serves its readiness.

mod args;
mod child;
mod files;
mod ready;
mod settings;
mod shutdown;
mod sidecar;
mod stderr;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use druid_common::web::HttpError;
use druid_common::web::serve;
use druid_common::web::serve::certificate_error::CertificateError;
use druid_common::web::serve::tls::Certificates;
use druid_etcd::data_dir::{DataDir, DataDirError, database_of};
use druid_sidecar_core::fence;
use druid_sidecar_core::marker::{self, EtcdExit, Signal};
use druid_upgrade::etcd::version::{Minor, Version};
use nix::sys::signal::Signal as Kill;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

pub use args::Args;

use child::Child;
use files::{FileError, Files};
use ready::Probe;
use settings::{Settings, SettingsError};
use shutdown::Etcd;
use sidecar::Sidecar;
use stderr::Stderr;

use crate::out_of_service::{OutOfService, VOLUME_POLL_INTERVAL};

#[derive(Debug, Error)]
enum StartError {
    #[error(transparent)]
    HttpClient(#[from] HttpError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("invalid etcd configuration from the sidecar: {0}")]
    Settings(#[from] SettingsError),
    #[error("cannot load the server certificate for /readyz: {0}")]
    Certificate(#[from] CertificateError),
    #[error("cannot listen on port {port}: {source}; set --etcd-wrapper-port to a free port")]
    Listen { port: u16, source: std::io::Error },
    #[error("cannot start {binary:?}: {source}; set --etcd-binary to the path of etcd")]
    Spawn {
        binary: PathBuf,
        source: std::io::Error,
    },
    #[error("--write-version: {0}")]
    VersionFile(std::io::Error),
    #[error("--write-data-summary: {0}")]
    SummaryFile(std::io::Error),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("cannot set up process supervision: {0}")]
    Process(std::io::Error),
}

/// An external request to stop etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopRequest {
    Signal(Signal),
    /// `POST /stop`. etcd gets SIGTERM at once, because it may belong to a cluster that a recovery has replaced, and must
    /// then accept no further write.
    Stop,
    /// The sidecar's fence marker. Like [`Self::Stop`], and etcd is killed after [`fence::GRACE_PERIOD`].
    Fence,
}

/// Normalizes a command line in the style of Go's `flag` package.
pub fn argv(args: Vec<OsString>) -> Vec<OsString> {
    druid_sidecar_core::argv::two_dashes(args)
}

/// Runs until etcd exits, and derives the exit code from etcd's.
pub async fn run(args: Args) -> ExitCode {
    druid_common::logging::start();
    match start(&args).await {
        Ok(code) => code.into(),
        Err(error) => {
            tracing::error!(%error, "start-etcd failed");
            ExitCode::FAILURE
        }
    }
}

/// Writes the output of `etcd --version` to `file`. If that is the pod's termination message, the operator can read it
/// without RBAC permissions for logs.
fn write_version(binary: &Path, file: &Path) -> Result<u8, StartError> {
    let output = version_output(binary)?;
    std::fs::write(file, output.stdout).map_err(StartError::VersionFile)?;
    Ok(u8::from(!output.status.success()))
}

fn write_data_summary(binary: &Path, data_dir: &Path, file: &Path) -> Result<u8, StartError> {
    let mut summary = DataDir::new(data_dir)?.summary()?;
    summary.binary_version = binary_version(binary)?;
    std::fs::write(file, serde_json::json!(summary).to_string())
        .map_err(StartError::SummaryFile)?;
    Ok(0)
}

fn binary_version(binary: &Path) -> Result<Option<Minor>, StartError> {
    let output = version_output(binary)?.stdout;
    let version = Version::from_output(&String::from_utf8_lossy(&output));
    Ok(version.map(|version| version.minor))
}

fn version_output(binary: &Path) -> Result<std::process::Output, StartError> {
    std::process::Command::new(binary)
        .arg("--version")
        .envs(druid_etcd::shim::ARCHITECTURE_VARIABLE)
        .stderr(std::process::Stdio::inherit())
        .output()
        .map_err(|source| StartError::Spawn {
            binary: binary.to_owned(),
            source,
        })
}

async fn start(args: &Args) -> Result<u8, StartError> {
    if let Some(file) = &args.write_version {
        return write_version(&args.etcd_binary, file);
    }
    if let (Some(file), Some(dir)) = (&args.write_data_summary, &args.data_dir) {
        return write_data_summary(&args.etcd_binary, dir, file);
    }
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    // Reap etcd's orphans even if this process is not PID 1.
    druid_common::os::adopt_orphans().map_err(|error| StartError::Process(error.into()))?;
    let (stop_sender, mut asked) = mpsc::channel(8);
    listen_to_signals(stop_sender.clone()).map_err(StartError::Process)?;
    let files = Files::new(args)?;
    // A broken disk must not prevent the initialization, which reports it to a recovery.
    let mode = marker::mode(files.marker().unwrap_or_default().as_deref());
    let sidecar = Arc::new(Sidecar::new(args)?);
    // The start of etcd reports a binary that cannot run.
    let version = binary_version(&args.etcd_binary).ok().flatten();
    let prepared = tokio::select! {
        config = sidecar.prepare(mode, version) => config,
        Some(ask) = asked.recv() => {
            tracing::info!(?ask, "shutdown requested before etcd started");
            return Ok(0);
        }
    };
    let settings = Settings::parse(&prepared)?;
    let config = files.write_config(&settings.file)?;
    files::protect_data(&settings.data_dir)?;
    files.remove_marker()?;
    files::clear_set_back(&settings.data_dir)?;
    files::clear_fence(&settings.data_dir)?;
    let certificates = settings
        .server_pair
        .as_ref()
        .map(|(cert, key)| Certificates::read_with(cert, key, settings.ca.as_deref()))
        .transpose()?;
    let listener = serve::listen(args.etcd_wrapper_port)
        .await
        .map_err(|source| StartError::Listen {
            port: args.etcd_wrapper_port,
            source,
        })?;
    let binary = args.etcd_binary.clone();
    let (stderr, pipe) = Stderr::watch().map_err(StartError::Process)?;
    let child = Child::start(&binary, &config, pipe)
        .map_err(|source| StartError::Spawn { binary, source })?;
    tracing::info!(pid = child.pid, "etcd was started");
    let probe = Probe::start(args, &settings);
    watch_service_gate(Arc::clone(&sidecar), Arc::clone(&probe));
    watch_volume(&settings.data_dir, Arc::clone(&probe), stop_sender.clone())?;
    let serving = Serving {
        listener,
        certificates,
        answers: ready::Answers::new(Arc::clone(&probe), stop_sender),
    };
    let etcd = Etcd {
        child: &child,
        probe: &probe,
        sidecar: &sidecar,
        settings: &settings,
        client_port: args.etcd_client_port,
    };
    let code = supervise(args, &files, &etcd, serving, asked).await;
    if stderr.found_missing_entry().await {
        tracing::warn!(
            "the volume lacks entries that this member has acknowledged; the member will rejoin"
        );
        files::mark_set_back(&settings.data_dir)?;
    }
    code
}

struct Serving {
    listener: TcpListener,
    certificates: Option<Certificates>,
    answers: ready::Answers,
}

/// Serves readiness and handles stop requests until etcd exits.
async fn supervise(
    args: &Args,
    files: &Files,
    etcd: &Etcd<'_>,
    serving: Serving,
    mut asked: mpsc::Receiver<StopRequest>,
) -> Result<u8, StartError> {
    let (stop, stopped) = watch::channel(false);
    let server = tokio::spawn(serve::serve(
        serving.listener,
        serving.certificates,
        Arc::new(serving.answers),
        stopped,
    ));
    let Etcd { child, probe, .. } = etcd;
    let mut first_request = None;
    let mut graceful_stop = Box::pin(etcd.stop_gracefully());
    let mut is_stopping_gracefully = false;
    let limit = args.etcd_ready_timeout.0;
    let mut ready_timeout = std::pin::pin!(tokio::time::sleep(limit));
    let mut waiting = !limit.is_zero();
    let end = loop {
        tokio::select! {
            end = child.ended() => break end,
            () = &mut ready_timeout, if waiting => {
                waiting = false;
                if !probe.was_ready() {
                    tracing::error!(patience = ?limit, "etcd is not ready; still waiting");
                }
            }
            () = &mut graceful_stop, if is_stopping_gracefully => is_stopping_gracefully = false,
            Some(ask) = asked.recv() => match (first_request, ask) {
                (None, StopRequest::Signal(_)) => {
                    tracing::info!(?ask, "stopping etcd");
                    first_request = Some(ask);
                    is_stopping_gracefully = true;
                }
                // etcd ignores a repeated SIGTERM.
                (_, StopRequest::Stop) => {
                    tracing::info!(?ask, "stopping etcd");
                    first_request.get_or_insert(ask);
                    etcd.stop_now();
                }
                (_, StopRequest::Fence) => {
                    tracing::info!(?ask, "stopping etcd");
                    first_request.get_or_insert(ask);
                    match etcd.stop_or_kill().await {
                        Some(end) => break end,
                        None => return Ok(0),
                    }
                }
                (Some(_), StopRequest::Signal(_)) => {
                    tracing::warn!("second stop request; killing etcd");
                    child.signal(Kill::SIGKILL);
                    child.ended().await;
                    return Ok(1);
                }
            }
        }
    };
    stop.send_replace(true);
    let _ = tokio::time::timeout(Duration::from_secs(1), server).await;
    Ok(finish(files, end, first_request, probe.was_ready())?)
}

fn finish(
    files: &Files,
    end: EtcdExit,
    first_request: Option<StopRequest>,
    ready: bool,
) -> Result<u8, FileError> {
    let asked = first_request.map(|ask| match ask {
        StopRequest::Signal(signal) => signal,
        StopRequest::Stop | StopRequest::Fence => Signal::Terminate,
    });
    let exit_record = marker::exit_record(end, asked, ready);
    if let Some(signal) = exit_record.marker {
        files.write_marker(signal)?;
    }
    tracing::info!(?end, code = exit_record.code, "etcd exited");
    Ok(exit_record.code)
}

fn watch_service_gate(sidecar: Arc<Sidecar>, probe: Arc<Probe>) {
    tokio::spawn(async move {
        // The sidecar can judge the links of a member only once it has a quorum.
        probe.first_readiness().await;
        sidecar.pass_service_gate().await;
        probe.set_gate_passed();
    });
}

/// Follows the sidecar's requests to leave the Service or to stop. Polls on a thread of its own, so that a hanging disk
/// blocks neither signals nor the exit.
fn watch_volume(
    data_dir: &Path,
    probe: Arc<Probe>,
    stop_sender: mpsc::Sender<StopRequest>,
) -> Result<(), DataDirError> {
    let fence_marker = data_dir.join(fence::MARKER);
    let database = database_of(data_dir);
    let dir = DataDir::new(data_dir)?;
    std::thread::spawn(move || {
        while !fence_marker.exists() {
            let is_diverged = matches!(dir.divergence_mark(), Ok(Some(_)));
            probe.set_out_of_service(is_diverged || OutOfService::is_requested(&database));
            std::thread::sleep(VOLUME_POLL_INTERVAL);
        }
        // A full queue already contains a stop request.
        let _ = stop_sender.try_send(StopRequest::Fence);
    });
    Ok(())
}

fn listen_to_signals(stop_sender: mpsc::Sender<StopRequest>) -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        loop {
            let signal = tokio::select! {
                _ = terminate.recv() => Signal::Terminate,
                _ = interrupt.recv() => Signal::Interrupt,
            };
            if stop_sender.send(StopRequest::Signal(signal)).await.is_err() {
                return;
            }
        }
    });
    Ok(())
}
