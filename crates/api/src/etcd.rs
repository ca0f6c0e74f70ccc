//! `Etcd`: one etcd cluster, with its backups.
#![expect(
    clippy::duplicated_attributes,
    reason = "columns have the same type or priority"
)]

mod auth;
mod backup;
mod bootstrap;
mod encryption;
mod external;
mod maintenance;
mod member;
mod record;
mod rules;
mod status;
mod tls;
mod upgrade;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, Toleration, TopologySpreadConstraint, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube_derive::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

pub use self::auth::{Auth, SecretKeyReference};
pub use self::backup::{Backup, Compression, LeaderElection, SnapshotCompaction};
pub use self::bootstrap::{Bootstrap, BootstrapPhase, BootstrapRestore, BootstrapStatus};
pub use self::encryption::{Decryption, Encryption, EncryptionAnnotationError};
pub use self::external::{
    AdvertisedUrls, EndpointsDiscovery, ExistingCluster, ExistingMember, ExternalAddresses,
    ExternallyManagedMembers, JoinedCluster, JoinedMember, MemberUrls, UrlsOfMembers,
};
pub use self::maintenance::Maintenance;
pub use self::member::{AdditionalPeerUrls, ClientService, EtcdConfig};
pub use self::record::{
    HaltRecord, MemberRecord, ProblemRecord, ReplacementRecord, SnapshotRecord, UpgradeRecord,
    WaitRecord,
};
pub(super) use self::rules::ROOT_RULES;
pub use self::status::{CrossVersionObjectReference, EtcdMember, EtcdStatus};
pub use self::tls::{CaReference, ManagedSecret, ManagedTls, PeerTls, Tls};
pub use self::upgrade::{
    RevisionRecord, Upgrade, UpgradeHistory, UpgradeMember, UpgradeSnapshot, UpgradeStatus,
};
use super::number::Int32;
use super::schema::{DNS_LABEL, immutable, rule};

/// Desired state of the etcd cluster.
#[skip_serializing_none]
#[derive(Clone, CustomResource, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "druid.gardener.cloud",
    version = "v1alpha1",
    kind = "Etcd",
    plural = "etcds",
    namespaced,
    status = "EtcdStatus",
    derive = "PartialEq",
    doc = "An etcd cluster, with its backups.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready"),
    printcolumn(
        name = "Quorate",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#
    ),
    printcolumn(
        name = "All Members Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="AllMembersReady")].status"#
    ),
    printcolumn(
        name = "Backup Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="BackupReady")].status"#
    ),
    printcolumn(
        name = "Cluster ID Mismatch",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="ClusterIDMismatch")].status"#
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(
        name = "Cluster Size",
        type_ = "integer",
        json_path = ".spec.replicas",
        priority = 1
    ),
    printcolumn(
        name = "Current Replicas",
        type_ = "integer",
        json_path = ".status.currentReplicas",
        priority = 1
    ),
    printcolumn(
        name = "Ready Replicas",
        type_ = "integer",
        json_path = ".status.readyReplicas",
        priority = 1
    ),
    // The remaining columns are last, so that the others have the same positions as with etcd-druid, also with `-o wide`.
    printcolumn(name = "Upgrade", type_ = "string", json_path = ".status.upgrade.phase"),
    printcolumn(
        name = "Upgrade Reason",
        type_ = "string",
        json_path = ".status.upgrade.reason",
        priority = 1
    ),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    crates(kube_core = "::kube_core")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    rule(
        "etcd.spec.storageClass is an immutable field.",
        "has(self.storageClass) == has(oldSelf.storageClass)",
    ),
    rule(
        "etcd.spec.volumeClaimTemplate is an immutable field.",
        "has(self.volumeClaimTemplate) == has(oldSelf.volumeClaimTemplate)",
    ),
    rule(
        "etcd.spec.memberNamePrefix is an immutable field.",
        "has(self.memberNamePrefix) == has(oldSelf.memberNamePrefix)",
    ),
    rule(
        "etcd.spec.externallyManagedMemberAddresses length must equal to etcd.spec.replicas.",
        "!has(self.externallyManagedMemberAddresses) || \
         self.externallyManagedMemberAddresses.size() == self.replicas",
    ),
    rule(
        "etcd.spec.externallyManagedMemberAddresses field must only be set during creation.",
        "has(self.externallyManagedMemberAddresses) == \
         has(oldSelf.externallyManagedMemberAddresses)",
    ),
    rule(
        "etcd.spec.etcd.externallyManagedMembers.addresses length must equal to etcd.spec.replicas",
        "!has(self.etcd.externallyManagedMembers) || !has(self.etcd.externallyManagedMembers.addresses) || \
         self.etcd.externallyManagedMembers.addresses.size() == self.replicas",
    ),
    rule(
        "spec.externallyManagedMemberAddresses and spec.etcd.externallyManagedMembers cannot both be set",
        "!(has(self.externallyManagedMemberAddresses) && has(self.etcd.externallyManagedMembers))",
    ),
    rule(
        "all etcd.volumeMounts must reference a volume declared in spec.volumes",
        "!has(self.etcd.volumeMounts) || has(self.volumes) && \
         self.etcd.volumeMounts.all(m, self.volumes.exists(v, v.name == m.name))",
    ),
    rule(
        "all backup.volumeMounts must reference a volume declared in spec.volumes",
        "!has(self.backup.volumeMounts) || has(self.volumes) && \
         self.backup.volumeMounts.all(m, self.volumes.exists(v, v.name == m.name))",
    ),
]))]
pub struct EtcdSpec {
    /// Prefix of all member names, joined to the pod name with a dash. Immutable. Default: no prefix.
    #[schemars(length(max = 63), extend(
        "pattern" = DNS_LABEL,
        "x-kubernetes-validations" =
            [immutable("etcd.spec.memberNamePrefix is an immutable field")],
    ))]
    pub member_name_prefix: Option<String>,
    /// Ignored. Accepted for compatibility with etcd-druid.
    pub selector: Option<LabelSelector>,
    /// Additional labels of the pods.
    // etcd-druid and the CEL rules require `labels`, `etcd` and `backup`. They have defaults instead of being `Option`s,
    // so that the API server stores them, and an omitted field has the same template hash as an empty one.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations of the pods.
    pub annotations: Option<BTreeMap<String, String>>,
    /// Configuration of etcd and its container.
    #[serde(default)]
    pub etcd: EtcdConfig,
    /// Configuration of backups and the sidecar container.
    #[serde(default)]
    pub backup: Backup,
    /// Certificates that the operator issues and renews. Default: none.
    pub tls: Option<ManagedTls>,
    /// etcd's authentication. Default: druid neither enables nor disables it.
    pub auth: Option<Box<Auth>>,
    /// Automatic defragmentation, recovery from NOSPACE, and hash comparison. Default: enabled.
    pub maintenance: Option<Maintenance>,
    /// Configuration shared by etcd and the sidecar.
    pub shared_config: Option<SharedConfig>,
    /// Scheduling constraints of the pods.
    pub scheduling_constraints: Option<SchedulingConstraints>,
    /// Number of members, at most 9. Set to 0 to hibernate the cluster.
    #[schemars(extend("x-kubernetes-validations" = [
        rule("etcd.spec.replicas must be at most 9.", "self <= 9"),
    ]))]
    pub replicas: Int32,
    /// Name of the priority class of the pods.
    pub priority_class_name: Option<String>,
    /// Secrets in the namespace of the Etcd with registry credentials for its members and Jobs, in addition to the
    /// operator's `imagePullSecrets`.
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    /// Storage class of the PVCs. Immutable. Default: the default storage class of the Kubernetes cluster.
    #[schemars(extend("x-kubernetes-validations" =
        [immutable("etcd.spec.storageClass is an immutable field")]))]
    pub storage_class: Option<String>,
    /// Requested size of each member's PVC. Default: 16Gi.
    pub storage_capacity: Option<Quantity>,
    /// Name of the StatefulSet's volume claim template. Immutable. Default: the name of the Etcd.
    #[schemars(extend("x-kubernetes-validations" =
        [immutable("etcd.spec.VolumeClaimTemplate is an immutable field")]))]
    pub volume_claim_template: Option<String>,
    /// Whether the containers run as root instead of user 65532. Default: false.
    pub run_as_root: Option<bool>,
    /// The form of `spec.etcd.externallyManagedMembers.addresses` before etcd-druid v0.40. Cannot be added or removed
    /// after creation.
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub externally_managed_member_addresses: Option<Vec<String>>,
    /// Additional volumes of the pods. Mount them with `spec.etcd.volumeMounts` or `spec.backup.volumeMounts`.
    #[schemars(length(max = 5), extend(
        "x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
    ))]
    pub volumes: Option<Vec<Volume>>,
    /// Retention policy for the PVCs of members that a scale-in removes.
    pub persistent_volume_claim_retention_policy: Option<VolumeRetention>,
    /// Settings for etcd version upgrades and rollbacks.
    pub upgrade: Option<Upgrade>,
    /// Initial data of a new Etcd. Ignored once a member has started. Default: an empty cluster.
    pub bootstrap: Option<Box<Bootstrap>>,
}

impl Etcd {
    /// Returns whether an operator has written the status, which is otherwise absent or the CRD's default.
    pub fn has_written_status(&self) -> bool {
        let default = EtcdStatus {
            conditions: Some(vec![crate::conditions::awaiting_operator()]),
            ..EtcdStatus::default()
        };
        self.status
            .as_ref()
            .is_some_and(|status| *status != default)
    }

    /// Returns whether an operator has applied the latest spec. The members may still be restarting for it.
    pub fn is_spec_observed(&self) -> bool {
        let status = self.status.as_ref();
        status.and_then(|it| it.observed_generation) == self.metadata.generation
    }

    pub fn bootstrap_phase(&self) -> Option<BootstrapPhase> {
        Some(self.status.as_ref()?.bootstrap.as_ref()?.phase())
    }

    /// Returns `spec.bootstrap.restore`, unless the status shows that it no longer applies.
    pub fn pending_restore(&self) -> Option<&BootstrapRestore> {
        let is_pending = match self.bootstrap_phase() {
            Some(phase) => phase == BootstrapPhase::Restoring,
            None => self
                .status
                .as_ref()
                .is_none_or(|it| it.observed_generation.is_none()),
        };
        let bootstrap = self.spec.bootstrap.as_ref().filter(|_| is_pending)?;
        Some(&bootstrap.restore)
    }
}

/// Retention policy for the PVCs of removed members.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRetention {
    /// Whether to retain or delete the PVCs after a scale-in. Hibernation never deletes PVCs. Default: `Retain`.
    #[schemars(extend("enum" = ["Retain", "Delete"]))]
    pub when_scaled: Option<String>,
}

/// The maximum cluster size. Every write is replicated to all members, so etcd recommends at most 7.
pub const MAX_MEMBERS: u16 = 9;

/// Configuration shared by etcd and the sidecar.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedConfig {
    /// Whether etcd's automatic history compaction is based on time or on revisions. Default: `periodic`.
    #[schemars(extend("enum" = ["periodic", "revision"]))]
    pub auto_compaction_mode: Option<String>,
    /// History to retain: a duration in `periodic` mode, or a number of revisions in `revision` mode. Default: 30m.
    pub auto_compaction_retention: Option<String>,
}

/// Scheduling constraints of the pods.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SchedulingConstraints {
    /// Affinity and anti-affinity rules of the pods.
    pub affinity: Option<Affinity>,
    /// Topology spread constraints of the pods.
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    /// Tolerations of the pods.
    pub tolerations: Option<Vec<Toleration>>,
}
