//! Why a task cannot be carried out as it is written.

use thiserror::Error;

use crate::api::{InvalidConfigAnnotation, names};

/// Why a task cannot be done, whatever its Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Unsupported {
    /// The object is not one of ours.
    #[error(
        "the object cannot be read ({0}); delete it, or run the release of druid that wrote it"
    )]
    Unreadable(String),
    /// No member of the one-of that this release knows.
    #[error(
        "spec.config names no operation that this release of druid knows; update druid, or delete \
         the task"
    )]
    Unknown,
    /// The annotation that holds the config is invalid.
    #[error(
        "annotation {name} is invalid: {0}; create a new task with a corrected annotation",
        name = names::TASK_CONFIG
    )]
    Annotation(#[from] InvalidConfigAnnotation),
    /// Several members of the one-of.
    #[error("spec.config names several operations; make one task for each")]
    Several,
    /// Neither `full` nor `delta`.
    #[error("spec.config.onDemandSnapshot.type is {0:?}; make a task with full or delta")]
    SnapshotType(String),
    /// Neither compaction nor defragmentation.
    #[error(
        "spec.config.onDemandMaintenance asks for nothing; make a task with etcdCompaction or \
         etcdDefragmentation set to true"
    )]
    NoMaintenance,
    /// How far to compact, without a compaction.
    #[error(
        "spec.config.onDemandMaintenance.{0} is set without etcdCompaction; make a task that sets \
         etcdCompaction to true, or leaves it out"
    )]
    NoCompaction(&'static str),
    /// Two answers to how far to compact.
    #[error(
        "spec.config.onDemandMaintenance has a compactionRevision and a compactionAge; make a task \
         with one of them"
    )]
    TwoTargets,
    /// How far to compact makes no sense.
    #[error("spec.config.onDemandMaintenance.{field} is {text:?}; {remedy}")]
    Target {
        field: &'static str,
        text: String,
        /// What it has to be.
        remedy: &'static str,
    },
    /// How long to wait makes no sense.
    #[error(
        "spec.config.recoverFromQuorumLoss.{field} is {text:?}; make a task with a time such as 90s or \
         5m"
    )]
    Patience { field: &'static str, text: String },
    /// Nobody has confirmed that it is to be done.
    #[error(
        "the task has no annotation {}: \"true\": whoever wants the cluster to go on without what may \
         be lost makes a task with it",
        names::CONFIRM_RECOVERY
    )]
    Unconfirmed,
    /// A delta that is to be final.
    #[error(
        "spec.config.onDemandSnapshot.isFinal is set for a delta; only a full snapshot is final"
    )]
    FinalDelta,
    /// No Etcd.
    #[error("spec.etcdName is not set; make a task that names an Etcd of its namespace")]
    NoEtcd,
}
