//! The validated spec of an Etcd. [`Spec::parse`] creates it, and all objects are rendered from it.

use std::collections::BTreeMap;

use druid_backup_core::point::Target;
use druid_backup_core::timeline::TimelineSelector;
use druid_upgrade::Limits;
use druid_upgrade::etcd::quorum::quorum;
use druid_upgrade::etcd::version::Minor;
use druid_util::duration::GoDuration;
use druid_util::quantity::Quantity;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{
    Affinity, ResourceRequirements, Toleration, TopologySpreadConstraint, Volume as PodVolume,
};
use k8s_openapi::api::core::v1::{Container, EnvVar, LocalObjectReference, VolumeMount};

use super::encryption::Encryption;
use super::endpoints_file::EndpointsFile;
use super::external_members::Source;
use super::problem::{Notice, SpecErrors};
use super::store::Store;
use super::tuning::Tuning;

#[expect(
    clippy::struct_excessive_bools,
    reason = "the settings are independent"
)]
#[derive(Clone, Debug, PartialEq)]
pub struct Spec {
    pub identity: Identity,
    /// The number of members; 0 is hibernation.
    pub replicas: u16,
    /// If false, only the ConfigMap and a StatefulSet without replicas are rendered.
    pub runtime_components: bool,
    /// Whether spec reconciliation is suspended.
    pub suspended: bool,
    /// The existing cluster that the Etcd joins or has joined.
    pub source: Source,
    /// Set until the first member of a new Etcd has restored this backup.
    pub bootstrap: Option<Box<BootstrapSource>>,
    /// The addresses of externally managed members.
    pub addresses: Vec<String>,
    /// Set if their sidecars read the addresses from a file instead of the configuration.
    pub endpoints_file: Option<Box<EndpointsFile>>,
    /// Whether unready pods may be evicted regardless of the disruption budget.
    pub unhealthy_eviction: bool,
    /// Whether PVCs are deleted on scale-in.
    pub deletes_volumes: bool,
    pub member_prefix: Option<String>,
    pub ports: Ports,
    pub config: Config,
    pub client_service: ClientService,
    /// Set if the operator manages the certificates.
    pub managed_tls: Option<Box<ManagedNames>>,
    pub auth: Option<Box<Auth>>,
    /// Whether a backup store is configured. The details are in [`Pods::store`].
    pub has_store: bool,
    /// False if the user has disabled the snapshot before an upgrade.
    pub snapshot_first: bool,
    /// An invalid pod spec does not prevent rendering the other objects, so that running members keep working.
    pub pods: Result<Pods, SpecErrors>,
    pub upgrade: UpgradeSpec,
    pub notices: Vec<Notice>,
}

/// The names in the managed certificates that the spec selects.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ManagedNames {
    /// The additional names of the server certificate.
    pub dns_names: Vec<String>,
    /// The common name of the certificate of applications.
    pub client: String,
}

/// `spec.auth`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    pub is_enabled: bool,
    /// The password of druid's user, which the operator generates.
    pub own: SecretKey,
    pub root: SecretKey,
    pub jwt: Option<SecretKey>,
}

/// One value of a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretKey {
    /// The field that references the Secret.
    pub field: &'static str,
    pub secret: String,
    pub key: String,
}

/// The backup from which a new Etcd starts.
#[derive(Clone, Debug, PartialEq)]
pub struct BootstrapSource {
    pub store: Store,
    /// The PVC that takes the place of the bucket of a Local store.
    pub pvc: Option<String>,
    /// A single snapshot below the prefix.
    pub file: Option<String>,
    pub encryption: Option<Encryption>,
    pub target: Target,
    pub timeline: Option<TimelineSelector>,
}

/// The store to which the sidecar copies all snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecondaryStore {
    pub store: Store,
    /// The interval between copies.
    pub period: Option<GoDuration>,
}

/// The owner of the rendered objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub name: String,
    pub namespace: String,
    pub uid: String,
}

/// The ports of a pod, all distinct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    pub client: u16,
    pub peer: u16,
    /// The HTTP port of the etcd container.
    pub wrapper: u16,
    /// The HTTP port of the sidecar.
    pub backup: u16,
}

/// The etcd configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The Secret key of the CA certificate, if client TLS is enabled.
    pub client_ca: Option<String>,
    /// Whether TLS clients need no certificate.
    pub server_only_tls: bool,
    /// Set if peer TLS is enabled.
    pub peer_ca: Option<PeerCa>,
    /// Additional client URLs by member name.
    pub client_urls: BTreeMap<String, AdvertisedUrls>,
    /// Additional peer URLs by member name.
    pub peer_urls: BTreeMap<String, AdvertisedUrls>,
    /// `periodic` or `revision`.
    pub auto_compaction_mode: String,
    pub auto_compaction_retention: String,
    /// `array` or `map`.
    pub freelist_type: String,
    pub grpc_gateway: bool,
    /// `basic` or `extensive`.
    pub metrics: String,
    /// In bytes.
    pub quota: i64,
    /// The number of entries between raft snapshots.
    pub snapshot_count: i64,
    pub tuning: Tuning,
}

/// The additional URLs of a member, without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdvertisedUrls {
    pub urls: Vec<String>,
    /// Whether these URLs replace the pod's URL.
    pub alone: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCa {
    /// The Secret key of the CA certificate.
    pub key: String,
    pub skip_san_verification: bool,
    /// False in the intermediate stage of enabling or disabling peer TLS.
    pub listens: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientService {
    pub annotations: Option<BTreeMap<String, String>>,
    /// In addition to the standard labels.
    pub labels: BTreeMap<String, String>,
    pub traffic_distribution: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpgradeSpec {
    /// Whether to run the next version. If `None`, the feature gate decides.
    pub enabled: Option<bool>,
    pub version: Option<Minor>,
    pub paused: bool,
    /// Keep the last member on the old version.
    pub hold_last: bool,
    /// Replace pods instead of restarting them in place.
    pub replace_pods: bool,
    /// Overrides the operator's member start timeout.
    pub member_start_timeout: Option<SignedDuration>,
}

impl UpgradeSpec {
    /// The operator's limits with the overrides of this Etcd.
    #[must_use]
    pub fn limits(&self, defaults: Limits) -> Limits {
        Limits {
            member: self.member_start_timeout.unwrap_or(defaults.member),
            ..defaults
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Pods {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// Overrides the image vector.
    pub etcd_image: Option<String>,
    /// Overrides the image vector.
    pub backup_image: Option<String>,
    pub etcd_additions: Additions,
    pub backup_additions: Additions,
    /// User-defined volumes.
    pub volumes: Vec<PodVolume>,
    pub etcd_resources: ResourceRequirements,
    pub backup_resources: ResourceRequirements,
    pub client_tls: Option<Tls>,
    pub peer_tls: Option<PeerTls>,
    /// TLS for the sidecar's server.
    pub backup_tls: Option<Tls>,
    pub store: Option<Store>,
    pub encryption: Option<Box<Encryption>>,
    pub secondary: Option<Box<SecondaryStore>>,
    pub sidecar: Sidecar,
    pub volume: Volume,
    pub affinity: Option<Affinity>,
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    pub tolerations: Option<Vec<Toleration>>,
    pub priority_class: Option<String>,
    /// Registry credentials, in addition to the operator's.
    pub image_pull_secrets: Vec<LocalObjectReference>,
    pub user: User,
    pub compaction: Compaction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// UID 65532.
    Nonroot,
    Root,
}

/// The Secrets for a TLS server and its clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    pub ca: Ca,
    pub server: String,
    pub client: String,
}

/// The Secrets for peer TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTls {
    pub ca: Ca,
    pub server: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ca {
    pub secret: String,
    pub key: String,
}

/// The data volume of each member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The name of the volume claim template.
    pub template: String,
    pub capacity: Quantity,
    /// `None` selects the default storage class.
    pub class: Option<String>,
}

/// The sidecar's settings. For `None`, the flag is omitted or gets etcd-druid's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sidecar {
    pub full_snapshot_schedule: Option<String>,
    pub delta_snapshot_period: Option<GoDuration>,
    pub delta_snapshot_retention_period: Option<GoDuration>,
    pub restore_window: Option<GoDuration>,
    /// Whether the spec has any setting that decides which snapshots are kept.
    pub has_explicit_retention: bool,
    /// The size in bytes that triggers an early delta snapshot.
    pub delta_snapshot_memory_limit: i64,
    pub garbage_collection: GarbageCollection,
    pub garbage_collection_period: Option<GoDuration>,
    pub compress: bool,
    /// `gzip`, `lzw` or `zlib`.
    pub compression_policy: String,
    pub snapshot_timeout: Option<GoDuration>,
    pub defragmentation_schedule: Option<String>,
    pub defragmentation_timeout: Option<GoDuration>,
    /// The renewal interval of the member Lease.
    pub heartbeat: Option<GoDuration>,
    pub profiling: bool,
    /// The timeout of the etcd request that determines the leading sidecar.
    pub leader_election_timeout: Option<GoDuration>,
    /// The interval of that request.
    pub reelection_period: Option<GoDuration>,
}

/// The snapshot retention policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GarbageCollection {
    /// Keeps fewer snapshots as they age.
    Exponential,
    /// Keeps a fixed number of the latest backups.
    LimitBased { backups: i64 },
}

/// The resource requests and thresholds of snapshot compaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Compaction {
    /// Without the default requests, which depend on the image.
    pub resources: ResourceRequirements,
    /// Overrides the operator's `eventsThreshold`.
    pub events_threshold: Option<i64>,
    /// Overrides the operator's `triggerFullSnapshotThreshold`.
    pub full_snapshot_threshold: Option<i64>,
}

impl Spec {
    /// Returns the name of a pod.
    pub fn pod(&self, ordinal: u16) -> String {
        match self.addresses.get(usize::from(ordinal)) {
            Some(address) => format!("{}-{address}", self.identity.name),
            None => format!("{}-{ordinal}", self.identity.name),
        }
    }

    /// Returns whether the StatefulSet runs the members. Otherwise it is only a template for an external manager.
    pub fn has_pods(&self) -> bool {
        self.runtime_components && self.addresses.is_empty()
    }

    /// Returns the name of a member.
    pub fn member(&self, ordinal: u16) -> String {
        self.member_of_pod(self.pod(ordinal))
    }

    fn member_of_pod(&self, pod: String) -> String {
        match &self.member_prefix {
            Some(prefix) => format!("{prefix}-{pod}"),
            None => pod,
        }
    }

    /// Returns the address in the name of an externally managed member, which the spec may no longer list.
    pub fn address_of<'a>(&self, member: &'a str) -> Option<&'a str> {
        let name_without_address = self.member_of_pod(format!("{}-", self.identity.name));
        member.strip_prefix(&name_without_address)
    }

    /// Returns the ordinal of a member of this Etcd.
    pub fn ordinal_of(&self, member: &str) -> Option<u16> {
        let ordinal = member.rsplit_once('-')?.1.parse().ok()?;
        (self.member(ordinal) == member).then_some(ordinal)
    }

    /// Returns the name of a member's PVC, or `None` if the pod settings are invalid.
    pub fn pvc(&self, ordinal: u16) -> Option<String> {
        let pods = self.pods.as_ref().ok()?;
        Some(format!("{}-{}", pods.volume.template, self.pod(ordinal)))
    }

    /// Returns the names of the desired members.
    pub fn members(&self) -> impl Iterator<Item = String> {
        (0..self.replicas).map(|ordinal| self.member(ordinal))
    }

    /// Returns the desired number of pods.
    pub fn running(&self) -> u16 {
        if self.has_pods() { self.replicas } else { 0 }
    }

    /// This spec with another image for the etcd container.
    #[must_use]
    pub fn with_etcd_image(&self, image: &str) -> Self {
        let mut spec = self.clone();
        if let Ok(pods) = &mut spec.pods {
            pods.etcd_image = Some(image.to_owned());
        }
        spec
    }

    /// This spec with further externally managed members.
    #[must_use]
    pub fn with_addresses(mut self, addresses: Vec<String>) -> Self {
        for address in addresses {
            self.addresses.push(address);
            self.replicas = self.replicas.saturating_add(1);
        }
        self
    }

    /// Returns the key with which etcd signs tokens.
    pub fn jwt_key(&self) -> Option<&SecretKey> {
        self.auth.as_ref()?.jwt.as_ref()
    }

    /// Returns whether an upgrade starts with a snapshot.
    pub fn takes_snapshot_first(&self) -> bool {
        self.has_store && self.snapshot_first
    }

    pub fn quorum(&self) -> u16 {
        quorum(self.replicas)
    }
}

impl Identity {
    pub fn client_service(&self) -> String {
        format!("{}-client", self.name)
    }

    pub fn peer_service(&self) -> String {
        format!("{}-peer", self.name)
    }

    pub fn config_map(&self) -> String {
        format!("{}-config", self.name)
    }

    /// Returns the name of the Role and its binding.
    pub fn role(&self) -> String {
        format!("druid.gardener.cloud:etcd:{}", self.name)
    }

    pub fn full_snapshot_lease(&self) -> String {
        format!("{}-full-snap", self.name)
    }

    pub fn delta_snapshot_lease(&self) -> String {
        format!("{}-delta-snap", self.name)
    }

    pub fn compaction_job(&self) -> String {
        format!("{}-compactor", self.name)
    }

    /// Returns the host name that the containers of a pod use for each other.
    pub fn local_host(&self) -> String {
        format!("{}-local", self.name)
    }
}

/// The user-defined additions to a container.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Additions {
    pub env: Vec<EnvVar>,
    pub mounts: Vec<VolumeMount>,
}

impl Additions {
    pub(super) fn new(env: Option<&Vec<EnvVar>>, mounts: Option<&Vec<VolumeMount>>) -> Self {
        Self {
            env: env.cloned().unwrap_or_default(),
            mounts: mounts.cloned().unwrap_or_default(),
        }
    }

    pub(super) fn add_to(&self, container: &mut Container) {
        if !self.env.is_empty() {
            let env = container.env.get_or_insert_default();
            env.extend(self.env.iter().cloned());
        }
        let mounts = container.volume_mounts.get_or_insert_default();
        mounts.extend(self.mounts.iter().cloned());
    }
}
