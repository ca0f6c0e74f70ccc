//! `spec.bootstrap` and `status.bootstrap`: a new Etcd that starts from another Etcd's backup.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;
use strum::IntoStaticStr;

use crate::schema::rule;
use crate::{Decryption, Store, Time};

/// Initial data of a new Etcd.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// Restores the backup of another Etcd, or a snapshot file. Without `revision` and `time`, the latest backup is restored.
    pub restore: BootstrapRestore,
}

/// The backup from which a new Etcd starts.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [rule(
    "etcd.spec.bootstrap.restore accepts only one of revision and time",
    "!(has(self.revision) && has(self.time))",
), rule(
    "etcd.spec.bootstrap.restore requires either store, or persistentVolumeClaim with snapshotFile",
    "has(self.persistentVolumeClaim) ? has(self.snapshotFile) && !has(self.store) : has(self.store)",
), rule(
    "etcd.spec.bootstrap.restore.snapshotFile excludes revision, time and timeline",
    "!has(self.snapshotFile) || !(has(self.revision) || has(self.time) || has(self.timeline))",
)]))]
pub struct BootstrapRestore {
    /// Backup store to restore from. It is only read, and must differ from `spec.backup.store`.
    pub store: Option<Store>,
    /// Name of a PVC that contains `snapshotFile`, instead of `store`. It is mounted read-only.
    pub persistent_volume_claim: Option<String>,
    /// Path of a file from `etcdctl snapshot save`, relative to the prefix of `store` or to the root of the PVC.
    #[schemars(length(min = 1, max = 1024))]
    pub snapshot_file: Option<String>,
    /// Key of an encrypted store. The new Etcd encrypts its own snapshots only if it sets `spec.backup.encryption`.
    pub encryption: Option<Decryption>,
    /// Last revision to restore.
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,
    /// Point in time to restore, in RFC 3339 format.
    pub time: Option<Time>,
    /// Timeline to restore, as `druid inspect` lists it. Default: the current timeline of the store.
    pub timeline: Option<String>,
}

/// Progress and result of `spec.bootstrap`.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapStatus {
    /// `Restoring`, `Starting`, `Completed` or `Skipped`. The source store is used only in the phase `Restoring`.
    pub phase: String,
    /// Revision of the source that was restored.
    pub revision: Option<i64>,
    /// Timeline of the source that was restored.
    pub timeline: Option<String>,
}

/// The parsed `status.bootstrap.phase`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
pub enum BootstrapPhase {
    /// One member runs, with access to the source.
    Restoring,
    /// That member restarts without the source, and the other members join.
    Starting,
    Completed,
    /// The Etcd had data of its own.
    Skipped,
}

impl BootstrapPhase {
    pub fn word(self) -> &'static str {
        self.into()
    }
}

impl BootstrapStatus {
    pub fn new(phase: BootstrapPhase) -> Self {
        Self {
            phase: phase.word().to_owned(),
            revision: None,
            timeline: None,
        }
    }

    /// An unknown phase counts as completed, so that it never causes a restore.
    pub fn phase(&self) -> BootstrapPhase {
        use BootstrapPhase::{Completed, Restoring, Skipped, Starting};
        let mut others = [Restoring, Starting, Skipped].into_iter();
        others
            .find(|it| it.word() == self.phase)
            .unwrap_or(Completed)
    }
}
