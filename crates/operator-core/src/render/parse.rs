//! Validates a stored Etcd into a [`Spec`], and collects all errors.

use std::collections::BTreeMap;

use druid_api::upgrade_settings::{parse_timeout, upgrade_settings};
use druid_api::{self as api, names};
use druid_etcd_format::settings::EtcdSettings;
use druid_util::quantity::Quantity;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Written;

use super::additions;
use super::conflicts::check_endpoints_file;
use super::encryption::Encryption;
use super::endpoints_file::EndpointsFile;
use super::meta::{without_reserved_annotations, without_reserved_labels};
use super::problem::{Notice, SpecError, SpecErrors};
use super::reader::Reader;
use super::spec::{
    Additions, Auth, Ca, ClientService, Compaction, Config, GarbageCollection, Identity, PeerCa,
    PeerTls, Pods, Ports, Sidecar, Spec, Tls, UpgradeSpec, User, Volume,
};
use super::store::{self, Store};
use super::tuning::Tuning;
use super::{advertised, bootstrap, external_members, managed_tls, secondary};

const DEFAULT_CA_KEY: &str = "ca.crt";
const MAX_LABEL_LENGTH: usize = 63;
/// The Role's name label is the longest label that contains the Etcd's name.
const ROLE_LABEL_PREFIX_LENGTH: usize = "druid.gardener.cloud-etcd-".len();

impl Spec {
    /// Validates an Etcd. Fails on errors that prevent all rendering. Errors that affect only the pods are in
    /// [`Spec::pods`].
    pub fn parse(etcd: &api::Etcd) -> Result<Self, SpecErrors> {
        let mut reader = Reader::default();
        let identity = identity(etcd, &mut reader);
        let wanted = &*etcd.expanded_spec();
        let quota = reader.positive(
            "spec.etcd.quota",
            wanted.etcd.quota.as_ref(),
            Quantity::binary(EtcdSettings::DEFAULT.quota),
        );
        let most = i64::from(api::MAX_MEMBERS);
        let pods = match etcd.specified_encryption() {
            Ok(_) => pods(wanted, &identity.name),
            Err(cause) => Err(SpecErrors::one(SpecError::InvalidEncryptionAnnotation {
                cause,
            })),
        };
        let endpoints_file = EndpointsFile::parse(etcd, &mut reader);
        if let (Some(_), Ok(pods)) = (&endpoints_file, &pods) {
            check_endpoints_file(pods, &mut reader);
        }

        let mut spec = Self {
            replicas: reader.number("spec.replicas", Some(wanted.replicas), 0, most, 0),
            runtime_components: !annotated(etcd, names::DISABLE_RUNTIME_COMPONENTS),
            suspended: annotated(etcd, names::SUSPEND_RECONCILE),
            source: external_members::source(etcd, &mut reader),
            addresses: external_members::addresses(etcd, &mut reader),
            endpoints_file: endpoints_file.map(Box::new),
            unhealthy_eviction: annotated(etcd, names::ALLOW_UNHEALTHY_EVICTION),
            deletes_volumes: deletes_volumes(wanted),
            member_prefix: non_empty(wanted.member_name_prefix.as_ref()),
            ports: ports(wanted, &mut reader),
            config: config(wanted, quota, &mut reader),
            client_service: client_service(wanted, &mut reader),
            managed_tls: managed_tls::parse(etcd, &mut reader),
            auth: Auth::parse(etcd, &mut reader),
            has_store: wanted.backup.store.is_some(),
            snapshot_first: !annotated(etcd, names::SKIP_UPDATE_SNAPSHOT),
            bootstrap: bootstrap::parse(etcd, pods.as_ref().ok(), &mut reader),
            pods,
            upgrade: upgrade(&upgrade_settings(etcd)),
            notices: Vec::new(),
            identity,
        };
        if let Some(member) = spec.members().find(|it| it.len() > MAX_LABEL_LENGTH) {
            reader.add(SpecError::MemberNameTooLong {
                member,
                most: MAX_LABEL_LENGTH,
            });
        }
        advertised::check(&wanted.etcd, &spec, &mut reader);
        spec.notices = notices(wanted, &spec, quota);
        let encrypts = spec.pods.as_ref().is_ok_and(|it| it.encryption.is_some());
        if encrypts && etcd.specified_encryption() == Ok(None) {
            spec.notices.push(Notice::EncryptionKept);
        }
        reader.done(spec)
    }

    /// Returns the errors of an Etcd, including those that affect only its pods.
    pub fn problems(etcd: &api::Etcd) -> Vec<SpecError> {
        match Self::parse(etcd) {
            Ok(spec) => spec.pods.err().map_or_default(|it| it.0),
            Err(problems) => problems.0,
        }
    }
}

fn annotated(etcd: &api::Etcd, name: &str) -> bool {
    let annotations = etcd.metadata.annotations.as_ref();
    annotations.is_some_and(|it| it.contains_key(name))
}

fn non_empty(text: Option<&String>) -> Option<String> {
    text.filter(|it| !it.is_empty()).cloned()
}

fn identity(etcd: &api::Etcd, reader: &mut Reader) -> Identity {
    let metadata = &etcd.metadata;
    let identity = Identity {
        name: metadata.name.clone().unwrap_or_default(),
        namespace: reader.stored("metadata.namespace", metadata.namespace.as_ref()),
        uid: reader.stored("metadata.uid", metadata.uid.as_ref()),
    };
    let name = &identity.name;
    let inside = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    if !name.starts_with(|it: char| it.is_ascii_lowercase())
        || name.ends_with('-')
        || !name.bytes().all(inside)
    {
        reader.add(SpecError::Name { name: name.clone() });
    }
    let most = MAX_LABEL_LENGTH - ROLE_LABEL_PREFIX_LENGTH;
    if name.len() > most {
        reader.add(SpecError::NameTooLong {
            name: name.clone(),
            most,
        });
    }
    identity
}

fn ports(wanted: &api::EtcdSpec, reader: &mut Reader) -> Ports {
    let fields = [
        ("spec.etcd.clientPort", wanted.etcd.client_port, 2379),
        ("spec.etcd.serverPort", wanted.etcd.server_port, 2380),
        ("spec.etcd.wrapperPort", wanted.etcd.wrapper_port, 9095),
        ("spec.backup.port", wanted.backup.port, 8080),
    ];
    let ports = fields.map(|(field, value, default)| {
        let most = i64::from(u16::MAX);
        (field, reader.number(field, value, 1, most, default))
    });
    for (at, (one, port)) in ports.iter().enumerate() {
        for (other, _) in ports[at + 1..].iter().filter(|(_, it)| it == port) {
            reader.add(SpecError::SamePort {
                one,
                other,
                port: *port,
            });
        }
    }
    let [client, peer, wrapper, backup] = ports.map(|(_, port)| port);
    Ports {
        client,
        peer,
        wrapper,
        backup,
    }
}

fn ca_key(reference: &api::CaReference) -> String {
    non_empty(reference.data_key.as_ref()).unwrap_or_else(|| DEFAULT_CA_KEY.to_owned())
}

fn config(wanted: &api::EtcdSpec, quota: Quantity, reader: &mut Reader) -> Config {
    let etcd = &wanted.etcd;
    let shared = wanted.shared_config.clone().unwrap_or_default();
    let default = EtcdSettings::DEFAULT;
    Config {
        client_ca: etcd.client_url_tls.as_ref().map(|it| ca_key(&it.ca)),
        server_only_tls: etcd.server_only_tls == Some(true),
        peer_ca: etcd.peer_url_tls.as_ref().map(|it| PeerCa {
            key: ca_key(&it.ca),
            skip_san_verification: it.skip_client_san_verification.unwrap_or(false),
            listens: true,
        }),
        client_urls: advertised::for_clients(etcd),
        peer_urls: advertised::for_peers(etcd),
        auto_compaction_mode: reader.word(
            "spec.sharedConfig.autoCompactionMode",
            shared.auto_compaction_mode.as_ref(),
            &["periodic", "revision"],
        ),
        auto_compaction_retention: shared
            .auto_compaction_retention
            .unwrap_or_else(|| default.auto_compaction_retention.to_owned()),
        freelist_type: reader.word(
            "spec.etcd.backendBboltFreelistType",
            etcd.backend_bbolt_freelist_type.as_ref(),
            &["array", "map"],
        ),
        grpc_gateway: etcd.enable_grpc_gateway.unwrap_or(default.grpc_gateway),
        metrics: reader.word(
            "spec.etcd.metrics",
            etcd.metrics.as_ref(),
            &["basic", "extensive"],
        ),
        quota: quota.value(),
        tuning: Tuning::parse(etcd.config.as_ref(), reader),
        snapshot_count: reader.number(
            "spec.etcd.snapshotCount",
            etcd.snapshot_count.map(api::Int32),
            0,
            i64::MAX,
            default.snapshot_count,
        ),
    }
}

fn client_service(wanted: &api::EtcdSpec, reader: &mut Reader) -> ClientService {
    let Some(service) = &wanted.etcd.client_service else {
        return ClientService::default();
    };
    let distribution = service.traffic_distribution.as_ref();
    ClientService {
        annotations: service
            .annotations
            .clone()
            .map(without_reserved_annotations),
        labels: without_reserved_labels(service.labels.clone().unwrap_or_default()),
        traffic_distribution: distribution.map(|it| {
            reader.word(
                "spec.etcd.clientService.trafficDistribution",
                Some(it),
                &["PreferSameZone", "PreferSameNode", "PreferClose"],
            )
        }),
    }
}

fn upgrade(wanted: &api::Upgrade) -> UpgradeSpec {
    UpgradeSpec {
        enabled: wanted.enabled,
        // The CRD and `upgrade_settings` accept nothing else.
        version: wanted.version.as_ref().and_then(|it| it.parse().ok()),
        paused: wanted.paused.unwrap_or(false),
        hold_last: wanted.hold_last.unwrap_or(false),
        replace_pods: wanted.replace_pods.unwrap_or(false),
        member_start_timeout: wanted
            .member_start_timeout
            .as_deref()
            .and_then(parse_timeout),
    }
}

fn pods(wanted: &api::EtcdSpec, name: &str) -> Result<Pods, SpecErrors> {
    let mut reader = Reader::default();
    let (etcd, backup) = (&wanted.etcd, &wanted.backup);
    let store = backup.store.as_ref();
    let store = store.map(|it| Store::parse(it, store::ETCD)).transpose();
    let scheduling = wanted.scheduling_constraints.clone().unwrap_or_default();
    let mut pods = Pods {
        labels: wanted.labels.clone(),
        annotations: without_reserved_annotations(wanted.annotations.clone().unwrap_or_default()),
        etcd_image: non_empty(etcd.image.as_ref()),
        backup_image: non_empty(backup.image.as_ref()),
        etcd_additions: Additions::new(etcd.env.as_ref(), etcd.volume_mounts.as_ref()),
        backup_additions: Additions::new(backup.env.as_ref(), backup.volume_mounts.as_ref()),
        volumes: wanted.volumes.clone().unwrap_or_default(),
        etcd_resources: resources("spec.etcd.resources", etcd.resources.as_ref(), &mut reader),
        backup_resources: resources(
            "spec.backup.resources",
            backup.resources.as_ref(),
            &mut reader,
        ),
        client_tls: etcd
            .client_url_tls
            .as_ref()
            .map(|it| tls(it, &CLIENT_TLS, &mut reader)),
        peer_tls: etcd.peer_url_tls.as_ref().map(|it| PeerTls {
            ca: Ca {
                secret: reader.secret(PEER_TLS[0], it.ca.name.as_ref()),
                key: ca_key(&it.ca),
            },
            server: reader.secret(PEER_TLS[1], it.server.name.as_ref()),
        }),
        backup_tls: backup
            .tls
            .as_ref()
            .map(|it| tls(it, &BACKUP_TLS, &mut reader)),
        store: reader.or_default(store),
        encryption: Encryption::parse(backup, &mut reader).map(Box::new),
        secondary: None,
        sidecar: sidecar(wanted, &mut reader),
        volume: Volume {
            template: non_empty(wanted.volume_claim_template.as_ref())
                .unwrap_or_else(|| name.to_owned()),
            capacity: reader.positive(
                "spec.storageCapacity",
                wanted.storage_capacity.as_ref(),
                DEFAULT_STORAGE_CAPACITY,
            ),
            class: non_empty(wanted.storage_class.as_ref()),
        },
        affinity: scheduling.affinity,
        topology_spread_constraints: scheduling.topology_spread_constraints,
        tolerations: scheduling.tolerations,
        priority_class: non_empty(wanted.priority_class_name.as_ref()),
        image_pull_secrets: wanted.image_pull_secrets.clone().unwrap_or_default(),
        user: if wanted.run_as_root.unwrap_or(false) {
            User::Root
        } else {
            User::Nonroot
        },
        compaction: compaction(backup, &mut reader),
    };
    pods.secondary = secondary::parse(backup, pods.store.as_ref(), &mut reader);
    additions::check(&pods, &mut reader);
    reader.done(pods)
}

/// PVCs are retained by default.
fn deletes_volumes(wanted: &api::EtcdSpec) -> bool {
    let policy = wanted.persistent_volume_claim_retention_policy.as_ref();
    policy.is_some_and(|it| it.when_scaled.as_deref() == Some("Delete"))
}

const DEFAULT_STORAGE_CAPACITY: Quantity = Quantity::binary(16 << 30);

/// The fields of the CA, server and client Secrets.
pub(super) const CLIENT_TLS: [&str; 3] = [
    "spec.etcd.clientUrlTls.tlsCASecretRef.name",
    "spec.etcd.clientUrlTls.serverTLSSecretRef.name",
    "spec.etcd.clientUrlTls.clientTLSSecretRef.name",
];
pub(super) const BACKUP_TLS: [&str; 3] = [
    "spec.backup.tls.tlsCASecretRef.name",
    "spec.backup.tls.serverTLSSecretRef.name",
    "spec.backup.tls.clientTLSSecretRef.name",
];
pub(super) const PEER_TLS: [&str; 2] = [
    "spec.etcd.peerUrlTls.tlsCASecretRef.name",
    "spec.etcd.peerUrlTls.serverTLSSecretRef.name",
];

fn tls(tls: &api::Tls, [ca, server, _]: &[&'static str; 3], reader: &mut Reader) -> Tls {
    let ca = Ca {
        secret: reader.secret(ca, tls.ca.name.as_ref()),
        key: ca_key(&tls.ca),
    };
    let server = reader.secret(server, tls.server.name.as_ref());

    // Like a peer, a client without a certificate of its own presents the server's.
    let client = tls.client_secret().unwrap_or(&server).to_owned();
    Tls { ca, server, client }
}

/// Returns the resources in the API server's canonical form, or etcd-druid's defaults.
fn resources(
    field: &'static str,
    given: Option<&ResourceRequirements>,
    reader: &mut Reader,
) -> ResourceRequirements {
    let Some(given) = given else {
        let requests = [("cpu", "50m"), ("memory", "128Mi")];
        let requests = requests.map(|(name, it)| (name.to_owned(), Written(it.to_owned())));
        return ResourceRequirements {
            requests: Some(BTreeMap::from(requests)),
            ..ResourceRequirements::default()
        };
    };
    let mut stored = given.clone();
    for all in [&mut stored.limits, &mut stored.requests] {
        for quantity in all.iter_mut().flat_map(BTreeMap::values_mut) {
            *quantity = Written(reader.quantity(field, quantity).to_string());
        }
    }
    stored
}

fn sidecar(wanted: &api::EtcdSpec, reader: &mut Reader) -> Sidecar {
    let (etcd, backup) = (&wanted.etcd, &wanted.backup);
    let compression = backup.compression.clone().unwrap_or_default();
    let election = backup.leader_election.clone().unwrap_or_default();
    let mut time = |field, text: &Option<String>| reader.duration(field, text.as_ref());
    Sidecar {
        full_snapshot_schedule: non_empty(backup.full_snapshot_schedule.as_ref()),
        delta_snapshot_period: time(
            "spec.backup.deltaSnapshotPeriod",
            &backup.delta_snapshot_period,
        ),
        delta_snapshot_retention_period: time(
            "spec.backup.deltaSnapshotRetentionPeriod",
            &backup.delta_snapshot_retention_period,
        ),
        restore_window: time("spec.backup.restoreWindow", &backup.restore_window),
        has_explicit_retention: backup.restore_window.is_some()
            || backup.delta_snapshot_retention_period.is_some()
            || backup.garbage_collection_policy.is_some()
            || backup.max_backups_limit_based_gc.is_some(),
        garbage_collection_period: time(
            "spec.backup.garbageCollectionPeriod",
            &backup.garbage_collection_period,
        ),
        snapshot_timeout: time(
            "spec.backup.etcdSnapshotTimeout",
            &backup.etcd_snapshot_timeout,
        ),
        defragmentation_timeout: time("spec.etcd.etcdDefragTimeout", &etcd.etcd_defrag_timeout),
        heartbeat: time("spec.etcd.heartbeatDuration", &etcd.heartbeat_duration),
        leader_election_timeout: time(
            "spec.backup.leaderElection.etcdConnectionTimeout",
            &election.etcd_connection_timeout,
        ),
        reelection_period: time(
            "spec.backup.leaderElection.reelectionPeriod",
            &election.reelection_period,
        ),
        delta_snapshot_memory_limit: reader
            .positive(
                "spec.backup.deltaSnapshotMemoryLimit",
                backup.delta_snapshot_memory_limit.as_ref(),
                Quantity::binary(100 << 20),
            )
            .value(),
        garbage_collection: garbage_collection(backup, reader),
        compress: compression.enabled.unwrap_or(true),
        compression_policy: reader.word(
            "spec.backup.compression.policy",
            compression.policy.as_ref(),
            &["gzip", "lzw", "zlib"],
        ),
        defragmentation_schedule: non_empty(etcd.defragmentation_schedule.as_ref()),
        profiling: backup.enable_profiling.unwrap_or(false),
    }
}

fn garbage_collection(backup: &api::Backup, reader: &mut Reader) -> GarbageCollection {
    let policy = reader.word(
        "spec.backup.garbageCollectionPolicy",
        backup.garbage_collection_policy.as_ref(),
        &["LimitBased", "Exponential"],
    );
    let backups = reader.number(
        "spec.backup.maxBackupsLimitBasedGC",
        backup.max_backups_limit_based_gc,
        1,
        i64::from(i32::MAX),
        7,
    );
    if policy == "Exponential" {
        GarbageCollection::Exponential
    } else {
        GarbageCollection::LimitBased { backups }
    }
}

fn compaction(backup: &api::Backup, reader: &mut Reader) -> Compaction {
    let given = backup.snapshot_compaction.clone().unwrap_or_default();
    let field = "spec.backup.snapshotCompaction.resources";
    Compaction {
        resources: resources(field, Some(&given.resources.unwrap_or_default()), reader),
        events_threshold: given.events_threshold,
        full_snapshot_threshold: given.trigger_full_snapshot_threshold,
    }
}

fn notices(wanted: &api::EtcdSpec, spec: &Spec, quota: Quantity) -> Vec<Notice> {
    let mut notices = Vec::new();
    if spec.replicas > 0 && spec.replicas.is_multiple_of(2) {
        notices.push(Notice::EvenMembers {
            members: spec.replicas,
        });
    }
    if let Ok(pods) = &spec.pods
        && quota.value() >= pods.volume.capacity.value()
    {
        notices.push(Notice::QuotaAboveCapacity {
            quota: quota.to_string(),
            capacity: pods.volume.capacity.to_string(),
        });
    }
    for (field, schedule) in [
        (
            "spec.backup.fullSnapshotSchedule",
            &wanted.backup.full_snapshot_schedule,
        ),
        (
            "spec.etcd.defragmentationSchedule",
            &wanted.etcd.defragmentation_schedule,
        ),
    ] {
        let weekday = schedule
            .as_ref()
            .and_then(|it| it.split_whitespace().nth(4));
        if weekday.is_some_and(|it| !it.starts_with("*/") && it.contains('7')) {
            notices.push(Notice::Weekday7 { field });
        }
    }
    let backup = &wanted.backup;
    for (field, is_set) in [
        (
            "spec.backup.fullSnapshotSchedule",
            backup.full_snapshot_schedule.is_some(),
        ),
        ("spec.backup.restoreWindow", backup.restore_window.is_some()),
        ("spec.backup.encryption", backup.encryption.is_some()),
        (
            "spec.backup.secondaryStore",
            backup.secondary_store.is_some(),
        ),
    ] {
        if backup.store.is_none() && is_set {
            notices.push(Notice::NoStore { field });
        }
    }
    notices.extend(advertised::unknown_members(&wanted.etcd, spec));
    notices
}
