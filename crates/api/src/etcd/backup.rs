//! `spec.backup`: the configuration of backups and the sidecar container.

use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, VolumeMount};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::encryption::Encryption;
use super::tls::Tls;
use crate::schema::{CRON, DURATION, rule};
use crate::{Int32, Store};

/// Configuration of backups and the sidecar container.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [rule(
    "etcd.spec.backup.garbageCollectionPeriod must be greater than etcd.spec.backup.deltaSnapshotPeriod",
    "!(has(self.deltaSnapshotPeriod) && has(self.garbageCollectionPeriod)) || \
     duration(self.deltaSnapshotPeriod).getSeconds() < \
     duration(self.garbageCollectionPeriod).getSeconds()",
)]))]
pub struct Backup {
    /// Port of the sidecar's HTTP API. Default: 8080.
    pub port: Option<Int32>,
    /// TLS configuration of the sidecar's HTTP API. Default: TLS is disabled.
    pub tls: Option<Tls>,
    /// Image of the sidecar container. Default: the image from the operator's image vector.
    pub image: Option<String>,
    /// Backup store for the snapshots. Default: backups are disabled.
    pub store: Option<Store>,
    /// Client-side encryption of snapshots with age. etcd-backup-restore cannot read encrypted snapshots. Removing the
    /// field does not disable encryption. Default: snapshots are not encrypted.
    pub encryption: Option<Box<Encryption>>,
    /// A second backup store, to which the leader's sidecar copies all snapshots. Default: none.
    pub secondary_store: Option<Box<Store>>,
    /// Interval between copies to `secondaryStore`. Default: 1h.
    #[schemars(extend("pattern" = DURATION))]
    pub secondary_sync_period: Option<String>,
    /// Compute resources of the sidecar container. Default: requests of 50m CPU and 128Mi memory, no limits.
    pub resources: Option<ResourceRequirements>,
    /// Configuration of snapshot compaction, which merges the latest full snapshot and its delta snapshots into a new
    /// full snapshot.
    pub snapshot_compaction: Option<SnapshotCompaction>,
    /// Cron schedule of full snapshots, in UTC. Default: `0 */1 * * *` (hourly).
    #[schemars(extend("pattern" = CRON))]
    pub full_snapshot_schedule: Option<String>,
    /// Retention policy for snapshots. `LimitBased` keeps the newest `maxBackupsLimitBasedGC` full snapshots.
    /// `Exponential` keeps hourly, daily and weekly full snapshots. Default: `LimitBased`.
    #[schemars(extend("enum" = ["Exponential", "LimitBased"]))]
    pub garbage_collection_policy: Option<String>,
    /// Number of full snapshots that the `LimitBased` policy keeps. Default: 7.
    #[serde(rename = "maxBackupsLimitBasedGC")]
    pub max_backups_limit_based_gc: Option<Int32>,
    /// Interval between garbage collections of old snapshots. Must be greater than `deltaSnapshotPeriod`. A value of 1s
    /// or less disables garbage collection. Default: 1m.
    #[schemars(extend("pattern" = DURATION))]
    pub garbage_collection_period: Option<String>,
    /// Interval between delta snapshots. A value below 1s disables delta snapshots. Default: 20s.
    #[schemars(extend("pattern" = DURATION))]
    pub delta_snapshot_period: Option<String>,
    /// Size of buffered events that triggers a delta snapshot before the interval ends. Default: 100Mi.
    pub delta_snapshot_memory_limit: Option<Quantity>,
    /// Retention period of delta snapshots that a newer full snapshot has superseded. Default: 0s.
    #[schemars(extend("pattern" = DURATION))]
    pub delta_snapshot_retention_period: Option<String>,
    /// How far back a point-in-time restore must be possible, such as 24h. Garbage collection keeps the snapshots that
    /// this requires, in addition to those that the retention policy keeps. Default: 24h, or 0s if
    /// `garbageCollectionPolicy`, `maxBackupsLimitBasedGC` or `deltaSnapshotRetentionPeriod` is set.
    #[schemars(extend("pattern" = DURATION))]
    pub restore_window: Option<String>,
    /// Schedule of restore tests: a cron expression in UTC, an interval such as `@every 12h`, or `never`. Each Etcd
    /// starts its tests with a fixed delay of up to one hour. Default: the operator's
    /// `controllers.etcd.backupVerificationSchedule`.
    pub verification_schedule: Option<String>,
    /// Compression of snapshots.
    pub compression: Option<Compression>,
    /// Whether to enable the profiling endpoints of an etcd-backup-restore sidecar. druid's sidecar ignores this
    /// setting. Default: false.
    pub enable_profiling: Option<bool>,
    /// Timeout of a full snapshot. druid adds one minute per GiB of database. Default: 15m.
    #[schemars(extend("pattern" = DURATION))]
    pub etcd_snapshot_timeout: Option<String>,
    /// Configuration of leader detection. Only the sidecar of the etcd leader takes snapshots.
    pub leader_election: Option<LeaderElection>,
    /// Additional environment variables of the sidecar container.
    #[schemars(length(max = 5), extend(
        "x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"],
    ))]
    pub env: Option<Vec<EnvVar>>,
    /// Additional volume mounts of the sidecar container. Each must refer to a volume in `spec.volumes`.
    #[schemars(length(max = 5), extend(
        "x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["mountPath"],
    ))]
    pub volume_mounts: Option<Vec<VolumeMount>>,
}

/// Configuration of snapshot compaction.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotCompaction {
    /// Compute resources of the compaction Job. Default: requests of 600m CPU and 256Mi memory, at most the limits.
    /// With etcd-backup-restore as the sidecar, the memory request is 3Gi.
    pub resources: Option<ResourceRequirements>,
    /// Number of revisions since the last full snapshot that starts a compaction Job. Default: the operator's
    /// `controllers.compaction.eventsThreshold`.
    pub events_threshold: Option<i64>,
    /// Number of revisions since the last full snapshot that triggers a full snapshot instead of a compaction Job.
    /// Default: the operator's `controllers.compaction.triggerFullSnapshotThreshold`.
    pub trigger_full_snapshot_threshold: Option<i64>,
}

/// Compression of snapshots.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Compression {
    /// Whether to compress snapshots. Default: true.
    pub enabled: Option<bool>,
    /// Compression algorithm. Default: `gzip`.
    #[schemars(extend("enum" = ["gzip", "lzw", "zlib"]))]
    pub policy: Option<String>,
}

/// Configuration of leader detection in the sidecar.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaderElection {
    /// Interval at which each sidecar checks whether its member is the leader. Default: 5s.
    #[schemars(extend("pattern" = DURATION))]
    pub reelection_period: Option<String>,
    /// Timeout of each leadership check. Default: 5s.
    #[schemars(extend("pattern" = DURATION))]
    pub etcd_connection_timeout: Option<String>,
}
