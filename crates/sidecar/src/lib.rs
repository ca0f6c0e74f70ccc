//! `druid server`: the sidecar of one etcd member, compatible with etcd-backup-restore.
//!
//! Before etcd starts, the sidecar prepares the data directory and renders the configuration. While etcd runs, it
//! tracks leadership, takes snapshots, defragments, renews the Leases and exposes metrics.
//!
//! The main entry points are `run` for the sidecar, `initialize` for a single initialization, and `start_etcd` for PID
//! 1 of the etcd container. The decisions are in `druid_sidecar_core`. Start reading at `serve`, and continue with
//! `initialization.rs`.

mod api;
mod api_server;
mod args;
mod auth;
mod backup_services;
mod backups;
mod blocking;
mod bootstrap;
mod clients;
mod cluster_size;
mod command_line;
pub mod compact;
mod data;
mod defragment;
mod delegate;
mod endpoints_file;
mod fence;
mod heartbeat;
mod hibernation;
mod initialization;
mod leader_watch;
mod leaderless;
mod leadership;
pub(crate) mod leases;
mod links;
mod maintenance;
mod members;
mod mounted_config;
pub mod old_data;
mod out_of_service;
mod peer_urls;
mod port_probe;
mod private_dir;
mod recovery;
pub(crate) mod relay;
mod restorer;
mod secondary;
mod seed;
mod shutdown;
mod snapshot_error;
mod snapshots;
pub mod start_etcd;
mod transfer;
mod verifier;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use druid_backup::metrics::SharedMetrics;
use druid_common::web::serve;
use druid_common::web::serve::certificate_error::CertificateError;
use druid_common::web::serve::tls::Certificates;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd::{Endpoint, Login, Tls};
use druid_sidecar_core::continuity;
use druid_sidecar_core::handshake::Status;
use druid_sidecar_core::initialize::{LeaseInstruction, ValidationMode};
use serde_json::json;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

pub(crate) use api_server::ApiError;
pub use args::{Args, InitializeArgs, ignored};
pub use command_line::{ConfigFileError, argv};

use api::Api;
use api_server::ApiServer;
use backup_services::BackupServicesError;
use clients::{Clients, ClientsError};
use defragment::{Defragmenter, Schedule, ScheduleError};
use delegate::Delegate;
use endpoints_file::EndpointsFile;
use hibernation::Hibernation;
use initialization::{Initialization, Initializer, StartRequest};
use leader_watch::LeaderWatch;
use leadership::{Leadership, Refresh};
use leases::Leases;
use members::Members;
use mounted_config::{MountedError, Source};
use snapshots::MemberSnapshots;

/// A forwarded snapshot request gets this much more time than the snapshot itself.
const FORWARDING_MARGIN: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum ServerError {
    #[error(transparent)]
    Clients(#[from] ClientsError),
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    #[error("--server-cert, --server-key: {0}")]
    Certificate(#[from] CertificateError),
    #[error("--data-dir: {0}")]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    BackupServices(#[from] BackupServicesError),
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error("cannot configure the Kubernetes API client: {0}")]
    Api(#[from] ApiError),
    #[error("--server-port {port}: {source}")]
    Listen { port: u16, source: std::io::Error },
    #[error("{flag} must be at least 1s")]
    TooShort { flag: &'static str },
    #[error(
        "--enable-endpoints-refresh requires the variable ENDPOINTS, with the path of the file"
    )]
    NoEndpointsFile,
    #[error("cannot install signal handlers: {0}")]
    Signals(std::io::Error),
}

/// Runs `druid server` until SIGTERM or SIGINT.
pub async fn run(args: Args, ignored: Vec<String>) -> ExitCode {
    druid_common::logging::start_logrus();
    for flag in ignored {
        tracing::info!("--{flag} has no effect here and is ignored");
    }
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    match serve(&args).await {
        Ok(code) => code,
        Err(error) => {
            tracing::error!(%error, "sidecar failed to start");
            ExitCode::FAILURE
        }
    }
}

/// Runs `druid initialize`: a single initialization, without the HTTP server.
pub async fn initialize(args: InitializeArgs) -> ExitCode {
    druid_common::logging::start_logrus();
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    match initialize_once(&args).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            tracing::error!(%error, "initialization failed to start");
            ExitCode::FAILURE
        }
    }
}

async fn initialize_once(args: &InitializeArgs) -> Result<bool, ServerError> {
    let environment = Environment::read();
    let source = environment.source();
    let keys = json!({
        "name": args.name,
        "initial-cluster": args.initial_cluster,
        "initial-cluster-token": args.initial_cluster_token,
        "initial-advertise-peer-urls": args.initial_advertise_peer_urls.join(","),
    });
    let source = source.or(&args.name, keys)?;
    let mut tasks = JoinSet::new();
    let mut server = args.server.clone();
    server.accept_loss = args.accept_loss;
    // The start decision queries the cluster only for one of several members, or for a recovery order in
    // a Lease. Otherwise the file's client URLs are unused, and need no certificates: gardenadm mounts none.
    let is_single = source.read().is_ok_and(|file| !file.several());
    if is_single && !environment.has_credentials() && server.service_endpoints.is_empty() {
        server.service_endpoints.clone_from(&args.server.endpoints);
    }
    let prepared = Prepared::new(&server, source, environment, &mut tasks)?;
    let mode = match args.validation_mode.as_str() {
        "sanity" => ValidationMode::Sanity,
        _ => ValidationMode::Full,
    };

    // This command cannot see whether etcd starts. Only a start after an unclean shutdown can follow a failed attempt.
    let data = &prepared.initialization.initializer().data;
    data.set_start_failed(mode == ValidationMode::Full);
    prepared.initialization.start(StartRequest {
        mode,
        version: None,
    });
    loop {
        match prepared.initialization.status() {
            Status::Successful => return Ok(true),
            Status::Failed => return Ok(false),
            Status::New | Status::Progress => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Serves until SIGTERM or SIGINT. Dropping the future stops the sidecar's tasks.
pub async fn serve(args: &Args) -> Result<ExitCode, ServerError> {
    check(args)?;
    let schedule = Schedule::parse(&args.defragmentation_schedule)?;
    let environment = Environment::read();
    let source = environment.source();
    check_endpoints_file(args, &source)?;
    let mut tasks = JoinSet::new();
    let Prepared {
        shared,
        delegate,
        initialization,
        snapshots,
        sender,
    } = Prepared::new(args, source, environment, &mut tasks)?;
    let certificates = certificates(args)?;
    let port = args.server_port;
    let listener = serve::listen(port).await;
    let listener = listener.map_err(|source| ServerError::Listen { port, source })?;
    let (stop, stopped) = watch::channel(false);
    let (refresh, refresh_requests) = Refresh::channel();
    let follow = LeaderWatch {
        refresh_requests,
        snapshots: snapshots.clone(),
        clients: Arc::clone(&shared.clients),
        metrics: shared.metrics.clone(),
        initialization: Arc::clone(&initialization),
        period: args.reelection_period.0,
        deadline: args.etcd_connection_timeout_leader_election.0,
    };
    tasks.spawn(leaderless::run(
        Arc::clone(&initialization),
        sender.subscribe(),
    ));
    tasks.spawn(follow.run(sender, stopped.clone()));
    let (instruction, instructions) = watch::channel(LeaseInstruction::Nothing);
    tasks.spawn(fence::run(Arc::clone(&initialization), instructions));
    let data = Arc::clone(&initialization.initializer().data);
    tasks.spawn(restorer::prepared::expire(Arc::clone(&data)));
    let reports = heartbeat::Reports {
        maintenance: Arc::clone(&shared.monitor),
        instruction,
        data,
        snapshots: snapshots.clone(),
        requires_authentication: args.auth.is_required(),
    };
    shared.start(args, schedule, reports, &delegate, &mut tasks);
    let lease_updates = shared.report_snapshots(args, snapshots.as_ref());
    let api = shared.api(args, delegate, &initialization, snapshots.clone(), refresh);
    let api = Arc::new(api);
    tasks.spawn(recovery::supervise_replay(Arc::clone(&api)));
    if args.enable_member_lease_renewal {
        tasks.spawn(Arc::clone(&shared.monitor).observe_volume(Arc::clone(&api)));
        tasks.spawn(relay::serve(Arc::clone(&shared.leases), Arc::clone(&api)));
    }
    tracing::info!(port, "serving");
    let server = tokio::spawn(serve::serve(listener, certificates, api, stopped));

    shutdown::await_signal()
        .await
        .map_err(ServerError::Signals)?;
    fence::stop_if_held(initialization.initializer()).await;
    shared.stop(snapshots.as_deref(), &stop, &mut tasks).await;
    if let Some(lease_updates) = lease_updates {
        shutdown::await_final_report(lease_updates).await;
    }
    tasks.abort_all();
    let _ = server.await;
    Ok(ExitCode::SUCCESS)
}

/// The components that both `druid server` and `druid initialize` require.
struct Prepared {
    shared: Shared,
    delegate: Arc<Delegate>,
    initialization: Arc<Initialization>,
    snapshots: Option<Arc<MemberSnapshots>>,
    /// Publishes the role of the local member.
    sender: watch::Sender<Leadership>,
}

impl Prepared {
    fn new(
        args: &Args,
        source: Source,
        environment: Environment,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, ServerError> {
        let clients = clients(args, &source)?;
        let dir = DataDir::new(&args.data_dir)?;
        dir.finish_swap(druid_common::clock::now())?;
        let clients = Arc::new(clients.with_data_dir(dir.clone()));
        let (sender, leadership) = watch::channel(Leadership::default());
        let leases = Arc::new(Leases::new(environment.api_server()?));
        let shared = Shared {
            hibernation: Hibernation {
                leases: Arc::clone(&leases),
                source: source.clone(),
                pod: environment.pod.clone(),
            },
            source,
            leases,
            metrics: SharedMetrics::new([clients.local_endpoint().as_str()]),
            monitor: Arc::new(maintenance::Monitor::new(dir.clone())),
            clients,
            leadership,
        };
        let delegate = Arc::new(Delegate {
            clients: Arc::clone(&shared.clients),
            port: args.server_port,
            certificate: args.server_cert.clone(),
            own: args.sidecar_cert.clone().zip(args.sidecar_key.clone()),
            deadline: backup_services::full_deadline(args) + FORWARDING_MARGIN,
        });
        let restorer = backup_services::restorer(args, dir.clone(), environment.writer())?;
        let meter = Arc::clone(&restorer.meter);
        let bootstrap = args.bootstrap.resolve(&args.store.flags(), &restorer);
        let services =
            backup_services::services(args, &shared, restorer, bootstrap.clone(), tasks)?;
        let initialization = Arc::new(Initialization::new(Initializer {
            writer: environment.writer(),
            source: shared.source.clone(),
            clients: Arc::clone(&shared.clients),
            members: Members::new(Arc::clone(&shared.clients), Arc::clone(&shared.leases)),
            leases: Arc::clone(&shared.leases),
            delegate: Arc::clone(&delegate),
            metrics: shared.metrics.clone(),
            seed: Arc::new(seed::Seed::new(dir.clone(), services.verifier, meter)),
            bootstrap,
            data: Arc::new(data::DataVolume::new(dir, environment.namespace)),
            backups: services.backups,
            snapshot_leases: snapshot_leases(args),
            // Only the pods of a StatefulSet have a Service.
            requires_lease: args.enable_member_lease_renewal && !args.service_endpoints.is_empty(),
            service_endpoints: args.service_endpoints.clone(),
            accept_empty_store: args.accept_empty_store,
            accepts_loss: args.accept_loss,
        }));
        Ok(Self {
            shared,
            delegate,
            initialization,
            snapshots: services.snapshots,
            sender,
        })
    }
}

/// State that the sidecar's tasks share.
#[derive(Clone, Debug)]
struct Shared {
    source: Source,
    clients: Arc<Clients>,
    leases: Arc<Leases>,
    hibernation: Hibernation,
    metrics: SharedMetrics,
    monitor: Arc<maintenance::Monitor>,
    leadership: watch::Receiver<Leadership>,
}

impl Shared {
    fn api(
        &self,
        args: &Args,
        delegate: Arc<Delegate>,
        initialization: &Arc<Initialization>,
        snapshots: Option<Arc<MemberSnapshots>>,
        refresh: Refresh,
    ) -> Api {
        Api {
            refresh,
            listings: <_>::default(),
            source: self.source.clone(),
            clients: Arc::clone(&self.clients),
            lease_uid: <_>::default(),
            service_gate: auth::service_gate::ServiceGate {
                is_required: args.auth.is_required(),
                database: self.clients.database().unwrap_or_default(),
                source: self.source.clone(),
                leases: Arc::clone(&self.leases),
            },
            link_gate: links::LinkGate::new(
                Arc::clone(&self.clients),
                Arc::clone(&self.leases),
                self.source.clone(),
            ),
            hibernation: self.hibernation.clone(),
            initialization: Arc::clone(initialization),
            leadership: self.leadership.clone(),
            snapshots,
            delegate,
            metrics: self.metrics.clone(),
        }
    }

    /// Spawns the background tasks.
    fn start(
        &self,
        args: &Args,
        schedule: Schedule,
        reports: heartbeat::Reports,
        sidecars: &Arc<Delegate>,
        tasks: &mut JoinSet<()>,
    ) {
        let clients = || Arc::clone(&self.clients);
        let defragmenter = Defragmenter {
            sidecars: Arc::clone(sidecars),
            operator: args
                .enable_member_lease_renewal
                .then(|| defragment::OperatorRequests {
                    leases: Arc::clone(&self.leases),
                    source: self.source.clone(),
                }),
            data_dir: args.data_dir.clone(),
            metrics: self.metrics.clone(),
            schedule,
            deadline: args.etcd_defrag_timeout.0,
            min_uptime: defragment::MIN_UPTIME,
        };
        tasks.spawn(defragmenter.run(self.leadership.clone()));
        if let Some(file) = self.source.endpoints.clone()
            && args.enable_endpoints_refresh
        {
            tasks.spawn(file.refresh(clients(), args.endpoints_refresh_interval.0));
        }
        tasks.spawn(cluster_size::track_cluster_size(
            self.metrics.clone(),
            clients(),
            &self.source,
            args.reelection_period.0,
        ));
        tasks.spawn(peer_urls::correct(
            clients(),
            Arc::clone(&self.leases),
            self.source.clone(),
            args.use_etcd_wrapper,
            self.leadership.clone(),
        ));
        tasks.spawn(auth::run(self.clone(), args.auth.clone()));
        if args.enable_member_lease_renewal {
            tasks.spawn(Arc::clone(&reports.maintenance).run(Arc::clone(sidecars)));
            tasks.spawn(heartbeat::run(
                Arc::clone(&self.leases),
                clients(),
                self.source.clone(),
                reports,
                args.k8s_heartbeat_duration.0,
                self.leadership.clone(),
            ));
        }
    }

    /// Stops the HTTP server with `stop`, and stores the member's last writes.
    async fn stop(
        &self,
        snapshots: Option<&MemberSnapshots>,
        stop: &watch::Sender<bool>,
        tasks: &mut JoinSet<()>,
    ) {
        let Some(snapshots) = snapshots else {
            stop.send_replace(true);
            return;
        };
        let signaled_at = tokio::time::Instant::now();

        if self.hibernation.is_requested().await {
            // The server keeps running meanwhile, because `start-etcd` learns of the hibernation from it.
            let reported = shutdown::await_hibernation(&self.clients).await;
            stop.send_replace(true);

            // A single member stops at once, and can close its port before it has reported a revision.
            let last_revision = reported.max(snapshots.last_known_revision());

            // A heartbeat would remove the record.
            tasks.abort_all();
            if let Some(revision) = last_revision {
                self.hibernation.record_last_revision(revision).await;
            }
        } else {
            stop.send_replace(true);
            let role = self.leadership.borrow().clone();
            shutdown::await_leader_stop(&self.clients, &role).await;
        }

        shutdown::back_up_last_writes(snapshots, signaled_at).await;
    }

    /// Spawns the task that updates the snapshot Leases. It ends after reporting the final snapshot.
    fn report_snapshots(
        &self,
        args: &Args,
        snapshots: Option<&Arc<MemberSnapshots>>,
    ) -> Option<JoinHandle<()>> {
        let (snapshots, names) = snapshots.zip(snapshot_leases(args))?;
        let (leases, progress) = (Arc::clone(&self.leases), snapshots.progress());
        Some(tokio::spawn(leases::follow_snapshots(
            leases, names, progress,
        )))
    }
}

fn snapshot_leases(args: &Args) -> Option<leases::Names> {
    args.enable_snapshot_lease_renewal.then(|| leases::Names {
        full: args.full_snapshot_lease_name.clone(),
        delta: args.delta_snapshot_lease_name.clone(),
    })
}

fn certificates(args: &Args) -> Result<Option<Certificates>, CertificateError> {
    match (&args.server_cert, &args.server_key) {
        (Some(cert), Some(key)) => {
            let clients = args.server_client_ca.as_deref();
            Ok(Some(Certificates::read_with(cert, key, clients)?))
        }
        (Some(_) | None, _) => Ok(None),
    }
}

fn check(args: &Args) -> Result<(), ServerError> {
    let mut periods = vec![
        ("--reelection-period", args.reelection_period),
        (
            "--etcd-connection-timeout-leader-election",
            args.etcd_connection_timeout_leader_election,
        ),
    ];
    if args.enable_endpoints_refresh {
        periods.push((
            "--endpoints-refresh-interval",
            args.endpoints_refresh_interval,
        ));
    }

    for (flag, length) in periods {
        if length.0 < Duration::from_secs(1) {
            return Err(ServerError::TooShort { flag });
        }
    }
    if args.insecure_skip_tls_verify {
        tracing::info!("--insecure-skip-tls-verify has no effect: certificates are verified");
    }
    Ok(())
}

/// A member that cannot read its endpoints file would wait forever, so the sidecar does not start.
fn check_endpoints_file(args: &Args, source: &Source) -> Result<(), ServerError> {
    if source.endpoints.is_some() {
        source.member_config()?;
    } else if args.enable_endpoints_refresh {
        return Err(ServerError::NoEndpointsFile);
    }
    Ok(())
}

/// Creates the etcd clients. The cluster endpoints default to those in the mounted configuration.
fn clients(args: &Args, source: &Source) -> Result<Clients, ClientsError> {
    let parse = |flag, url: &String| -> Result<Endpoint, ClientsError> {
        url.parse()
            .map_err(|source| ClientsError::Endpoint { flag, source })
    };
    let local = args.endpoints.first().ok_or(ClientsError::None)?;
    let local = parse("--endpoints", local)?;
    let service = if source.endpoints.is_some() {
        // The file changes, so each search for the cluster reads its members again.
        Vec::new()
    } else if args.service_endpoints.is_empty() {
        let mounted = source.read().map(|file| file.all_client_urls());
        let urls = mounted.unwrap_or_default();
        urls.iter().filter_map(|url| url.parse().ok()).collect()
    } else {
        args.service_endpoints
            .iter()
            .map(|url| parse("--service-endpoints", url))
            .collect::<Result<_, _>>()?
    };
    let tls = Tls {
        ca: args.cacert.clone(),
        cert: args.cert.clone(),
        key: args.key.clone(),
    };
    let login = match (&args.etcd_username, &args.etcd_password) {
        (Some(name), Some(password)) => Some(Login::new(name.clone(), password.clone())),
        (None, None) => args.auth.credentials().map(Login::from),
        (Some(_), None) | (None, Some(_)) => return Err(ClientsError::Login),
    };
    Clients::new(local, service, tls, login)
}

/// Creates a Lease client from the environment, for commands other than `server`.
pub(crate) fn leases() -> Result<Leases, ApiError> {
    Ok(Leases::new(Environment::read().api_server()?))
}

/// The settings from environment variables.
#[derive(Debug)]
struct Environment {
    etcd_conf: Option<PathBuf>,
    pod: Option<String>,
    namespace: Option<String>,
    peer_service: Option<String>,
    kubeconfig: Option<PathBuf>,
    endpoints: Option<EndpointsFile>,
}

impl Environment {
    fn read() -> Self {
        let text = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
        Self {
            etcd_conf: text("ETCD_CONF").map(PathBuf::from),
            pod: text("POD_NAME"),
            namespace: text("POD_NAMESPACE"),
            peer_service: text("PEER_SERVICE"),
            kubeconfig: text("KUBECONFIG").map(PathBuf::from),
            endpoints: text("ENDPOINTS").map(|path| EndpointsFile {
                path: path.into(),
                pod_ip: text("POD_IP").unwrap_or_default(),
            }),
        }
    }

    /// Returns the source of the etcd configuration.
    fn source(&self) -> Source {
        let (path, pod) = (self.etcd_conf.clone(), self.pod.clone());
        let mut source = Source::new(path, pod, self.peer_service.clone());
        source.endpoints.clone_from(&self.endpoints);
        source
    }

    /// Returns the name under which this Etcd records its timelines.
    fn writer(&self) -> Option<String> {
        continuity::writer(self.namespace.as_ref()?, self.pod.as_ref()?)
    }

    /// Whether the API server could accept a request. A static pod has no service account token.
    fn has_credentials(&self) -> bool {
        let token = Path::new("/var/run/secrets/kubernetes.io/serviceaccount/token");
        self.kubeconfig.is_some() || token.try_exists().unwrap_or(true)
    }

    fn api_server(&self) -> Result<Option<ApiServer>, ApiError> {
        let (Some(namespace), Some(_)) = (self.namespace.clone(), &self.pod) else {
            tracing::info!("Leases are disabled: POD_NAME or POD_NAMESPACE is not set");
            return Ok(None);
        };
        let found = ApiServer::find(self.kubeconfig.clone(), namespace)?;
        if found.is_none() {
            tracing::info!("Leases are disabled: no API server is configured (set KUBECONFIG)");
        }
        Ok(found)
    }
}
