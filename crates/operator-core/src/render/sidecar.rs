//! The sidecar container, which manages a member's data directory and backups.

use std::fmt::Display;

use druid_util::duration::GoDuration;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, ObjectFieldSelector, VolumeMount,
};

use super::bootstrap;
use super::config_map::DATA_DIR;
use super::etcd_container::port;
use super::inputs::{Images, RenderInputs};
use super::security;
use super::security::{HOMES, home_mount};
use super::spec::{GarbageCollection, Pods, Spec, Tls, User};
use super::store::Provider;
use super::store::{Role, Store, mount, variables};

pub(super) const CONTAINER: &str = "backup-restore";

/// The environment variable with the DNS name of the peer Service.
pub(super) const PEER_SERVICE: &str = "PEER_SERVICE";

/// The environment variable that makes a sidecar verify client certificates.
pub const CLIENT_CA: &str = "SERVER_CLIENT_CA";

/// The environment variable with the default of `--restore-window`.
pub const RESTORE_WINDOW: &str = "RESTORE_WINDOW";

/// A mistake is usually noticed within a day.
const DEFAULT_RESTORE_WINDOW: &str = "24h";

pub(super) fn container(spec: &Spec, pods: &Pods, inputs: &RenderInputs<'_>) -> Container {
    let mut container = Container {
        args: Some(arguments(spec, pods)),
        env: Some(own_environment(spec, pods)),
        image: Some(image(pods, inputs.images)),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        name: CONTAINER.to_owned(),
        ports: Some(vec![port("server", spec.ports.backup)]),
        resources: Some(pods.backup_resources.clone()),
        security_context: Some(security::of_container(pods.user)),
        volume_mounts: Some(mounts(pods)),
        ..Container::default()
    };
    if let Some(source) = &spec.bootstrap {
        bootstrap::add_to_sidecar(source, pods, inputs.release, &mut container);
    }
    if let Some(auth) = &spec.auth {
        auth.add_to_sidecar(spec, &mut container);
    }
    if let Some(encryption) = &pods.encryption {
        encryption.add_to(&mut container, Role::Target);
    }
    if let Some(secondary) = &pods.secondary {
        secondary.add_to(&mut container);
    }
    if let Some(file) = &spec.endpoints_file {
        file.add_to(&mut container);
    }
    pods.backup_additions.add_to(&mut container);
    if let Some(tls) = pods
        .backup_tls
        .as_ref()
        .filter(|_| inputs.settings.known_clients || spec.managed_tls.is_some())
    {
        require_client_certificates(tls, &mut container);
    }
    if pods.store.is_some() && !pods.sidecar.has_explicit_retention {
        add_default_variable(&mut container, RESTORE_WINDOW, DEFAULT_RESTORE_WINDOW);
    }
    container
}

/// Passes a setting that the user has not requested. etcd-backup-restore ignores an unknown environment variable, but
/// rejects an unknown flag. A user-defined value takes precedence.
fn add_default_variable(container: &mut Container, name: &str, value: &str) {
    let env = container.env.get_or_insert_default();
    if env.iter().all(|variable| variable.name != name) {
        env.push(EnvVar {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..EnvVar::default()
        });
    }
}

/// Enables client certificates, for incoming requests and for requests to other sidecars.
fn require_client_certificates(tls: &Tls, container: &mut Container) {
    for (name, file) in [
        (CLIENT_CA, format!("ca/{}", tls.ca.key)),
        ("SIDECAR_CERT", "client/tls.crt".to_owned()),
        ("SIDECAR_KEY", "client/tls.key".to_owned()),
    ] {
        add_default_variable(container, name, &format!("/var/etcdbr/ssl/{file}"));
    }
    let mounts = container.volume_mounts.get_or_insert_default();
    for (volume, path) in [
        ("backup-restore-ca", "/var/etcdbr/ssl/ca"),
        ("backup-restore-client-tls", "/var/etcdbr/ssl/client"),
    ] {
        if mounts
            .iter()
            .all(|it| it.mount_path.trim_end_matches('/') != path)
        {
            mounts.push(mount(volume, path));
        }
    }
}

/// Returns the image of the sidecar and of the compaction Job.
pub(super) fn image(pods: &Pods, images: &Images) -> String {
    let image = pods.backup_image.as_ref();
    image.unwrap_or(&images.backup_restore).clone()
}

/// Returns the sidecar's environment. It includes the peer Service if overridden peer URLs may not lead to the pods.
pub(super) fn own_environment(spec: &Spec, pods: &Pods) -> Vec<EnvVar> {
    let mut environment = environment(pods.store.as_ref());
    if !spec.addresses.is_empty() {
        let name = EnvVar {
            name: "POD_NAME".to_owned(),
            value: Some(format!("{}-$(POD_IP)", spec.identity.name)),
            ..EnvVar::default()
        };
        environment.splice(..1, [field("POD_IP", "status.podIP"), name]);
    } else if spec.config.peer_urls.values().any(|it| it.alone) {
        let identity = &spec.identity;
        let service = format!("{}.{}.svc", identity.peer_service(), identity.namespace);
        environment.push(EnvVar {
            name: PEER_SERVICE.to_owned(),
            value: Some(service),
            ..EnvVar::default()
        });
    }
    environment
}

/// Returns the variables for the pod's identity and for access to the backup store.
pub(super) fn environment(store: Option<&Store>) -> Vec<EnvVar> {
    let mut environment = vec![
        field("POD_NAME", "metadata.name"),
        field("POD_NAMESPACE", "metadata.namespace"),
    ];
    environment.extend(store.into_iter().flat_map(|it| variables(it, Role::Target)));
    environment
}

fn field(name: &str, path: &str) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: path.to_owned(),
                ..ObjectFieldSelector::default()
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    }
}

/// A command line builder.
pub(super) struct Arguments(pub(super) Vec<String>);

impl Arguments {
    pub(super) fn new(command: &str) -> Self {
        Self(vec![command.to_owned()])
    }

    pub(super) fn flag(&mut self, name: &str, value: impl Display) {
        self.0.push(format!("--{name}={value}"));
    }

    pub(super) fn flag_if(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.flag(name, value);
        }
    }

    /// Adds a duration flag in Go's format. The default is spelled exactly as etcd-druid spells it.
    fn time(&mut self, name: &str, value: Option<GoDuration>, default: &str) {
        match value {
            Some(value) => self.flag(name, value),
            None => self.flag(name, default),
        }
    }
}

fn arguments(spec: &Spec, pods: &Pods) -> Vec<String> {
    let sidecar = &pods.sidecar;
    let mut all = Arguments::new("server");
    all.flag("server-port", spec.ports.backup);
    if let Some(store) = &pods.store {
        backups(spec, pods, store, &mut all);
    }
    all.flag_if(
        "defragmentation-schedule",
        sidecar.defragmentation_schedule.as_ref(),
    );
    all.time(
        "etcd-defrag-timeout",
        sidecar.defragmentation_timeout,
        "15m",
    );
    all.flag("auto-compaction-mode", &spec.config.auto_compaction_mode);
    all.flag(
        "auto-compaction-retention",
        &spec.config.auto_compaction_retention,
    );
    connections(spec, pods, &mut all);
    all.flag("data-dir", DATA_DIR);
    all.flag(
        "restoration-temp-snapshots-dir",
        "/var/etcd/data/restoration.temp",
    );
    all.flag("snapstore-temp-directory", "/var/etcd/data/temp");
    all.flag("etcd-connection-timeout", "5m");
    all.flag("use-etcd-wrapper", true);
    if spec.runtime_components {
        all.flag("enable-member-lease-renewal", true);
        if let Some(file) = spec.endpoints_file.as_ref().filter(|it| it.is_refreshed) {
            all.flag("enable-endpoints-refresh", true);
            all.flag_if("endpoints-refresh-interval", file.refresh_interval);
        }
        all.time("k8s-heartbeat-duration", sidecar.heartbeat, "10s");
    }
    all.flag("embedded-etcd-quota-bytes", spec.config.quota);
    if sidecar.profiling {
        all.flag("enable-profiling", true);
    }
    all.flag_if(
        "etcd-connection-timeout-leader-election",
        sidecar.leader_election_timeout,
    );
    all.flag_if("reelection-period", sidecar.reelection_period);
    all.0
}

/// Adds the snapshot and retention flags.
fn backups(spec: &Spec, pods: &Pods, store: &Store, all: &mut Arguments) {
    let (identity, sidecar) = (&spec.identity, &pods.sidecar);
    if spec.runtime_components {
        all.flag("enable-snapshot-lease-renewal", true);
        all.flag("full-snapshot-lease-name", identity.full_snapshot_lease());
        all.flag("delta-snapshot-lease-name", identity.delta_snapshot_lease());
    }
    all.flag("storage-provider", store.provider.name());
    all.flag("store-prefix", &store.prefix);
    all.flag_if("store-endpoint-override", store.endpoint.as_ref());
    all.flag_if("store-sse-kms-key-id", store.kms_key.as_ref());
    all.flag_if("schedule", sidecar.full_snapshot_schedule.as_ref());
    all.flag_if("delta-snapshot-period", sidecar.delta_snapshot_period);
    all.flag_if(
        "delta-snapshot-retention-period",
        sidecar.delta_snapshot_retention_period,
    );
    all.flag_if("restore-window", sidecar.restore_window);
    all.flag(
        "delta-snapshot-memory-limit",
        sidecar.delta_snapshot_memory_limit,
    );
    match sidecar.garbage_collection {
        GarbageCollection::Exponential => all.flag("garbage-collection-policy", "Exponential"),
        GarbageCollection::LimitBased { backups } => {
            all.flag("garbage-collection-policy", "LimitBased");
            all.flag("max-backups", backups);
        }
    }
    all.flag_if(
        "garbage-collection-period",
        sidecar.garbage_collection_period,
    );
    all.flag("compress-snapshots", sidecar.compress);
    all.flag("compression-policy", &sidecar.compression_policy);
    all.time("etcd-snapshot-timeout", sidecar.snapshot_timeout, "15m");
}

/// Adds the etcd client flags and the server TLS flags.
fn connections(spec: &Spec, pods: &Pods, all: &mut Arguments) {
    let identity = &spec.identity;
    let scheme = match &pods.client_tls {
        Some(tls) => {
            all.flag("cacert", format!("/var/etcd/ssl/ca/{}", tls.ca.key));
            all.flag("cert", "/var/etcd/ssl/client/tls.crt");
            all.flag("key", "/var/etcd/ssl/client/tls.key");
            "https"
        }
        None => "http",
    };
    let insecure = pods.client_tls.is_none();
    all.flag("insecure-transport", insecure);
    all.flag("insecure-skip-tls-verify", insecure);
    let port = spec.ports.client;
    let url = |host: String| format!("{scheme}://{host}:{port}");
    all.flag("endpoints", url(identity.local_host()));
    if spec.has_pods() {
        let mut endpoints = vec![url(identity.client_service())];
        endpoints.extend_from_slice(&spec.source.client_endpoints);
        all.flag("service-endpoints", endpoints.join(","));
    }
    if pods.backup_tls.is_some() {
        all.flag("server-cert", "/var/etcdbr/ssl/server/tls.crt");
        all.flag("server-key", "/var/etcdbr/ssl/server/tls.key");
    }
}

pub(super) fn mounts(pods: &Pods) -> Vec<VolumeMount> {
    let mut mounts = vec![
        mount(&pods.volume.template, "/var/etcd/data"),
        mount("etcd-config-file", "/var/etcd/config/"),
    ];
    if pods.backup_tls.is_some() {
        mounts.push(mount("backup-restore-server-tls", "/var/etcdbr/ssl/server"));
    }
    if pods.client_tls.is_some() {
        mounts.extend([
            mount("etcd-ca", "/var/etcd/ssl/ca"),
            mount("etcd-client-tls", "/var/etcd/ssl/client"),
        ]);
    }
    mounts.extend(
        pods.store
            .as_ref()
            .and_then(|it| store_mount(it, pods.user)),
    );
    mounts.extend(home_mount(HOMES[1], pods.user));
    mounts
}

/// The volume of a Local store.
pub(super) const LOCAL: &str = "local-backup";

/// The volume of a store's credentials.
pub(super) const CREDENTIALS: &str = "etcd-backup-secret";

/// Mounts the bucket of a Local store, or the credentials of an object store.
pub(super) fn store_mount(store: &Store, user: User) -> Option<VolumeMount> {
    match &store.provider {
        Provider::Unset | Provider::Ecs { .. } => None,
        Provider::Local { .. } => {
            let bucket = store.container.as_ref()?;
            Some(mount(LOCAL, format!("{}/{bucket}", security::home(user))))
        }
        Provider::Cloud { cloud, secret } => {
            let path = cloud.mounted_at(Role::Target);
            secret.as_ref().map(|_| mount(CREDENTIALS, path))
        }
    }
}
