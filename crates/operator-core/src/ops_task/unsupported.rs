//! Validation errors in the spec of a task.

use druid_api::{InvalidConfigAnnotation, names};
use thiserror::Error;

/// The reason why a task is invalid, regardless of the state of its Etcd.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Unsupported {
    #[error("cannot parse the task ({0}); delete it, or run the druid version that wrote it")]
    Unreadable(String),
    #[error(
        "spec.config specifies no operation that this druid version supports; upgrade druid, or delete the task"
    )]
    Unknown,
    #[error(
        "annotation {name} is invalid: {0}; create a new task with a corrected annotation",
        name = names::TASK_CONFIG
    )]
    Annotation(#[from] InvalidConfigAnnotation),
    #[error("spec.config specifies several operations; create one task for each")]
    Several,
    #[error("spec.config.onDemandSnapshot.type is {0:?}; create a task with type full or delta")]
    SnapshotType(String),
    #[error(
        "spec.config.onDemandMaintenance enables no operation; create a task with etcdCompaction or \
         etcdDefragmentation set to true"
    )]
    NoMaintenance,
    #[error(
        "spec.config.onDemandMaintenance.{0} requires etcdCompaction; create a task that sets etcdCompaction to true \
         or omits {0}"
    )]
    NoCompaction(&'static str),
    #[error(
        "spec.config.onDemandMaintenance sets both compactionRevision and compactionAge; create a task with only one \
         of them"
    )]
    TwoTargets,
    #[error("spec.config.onDemandMaintenance.{field}: invalid value {text:?}; {remedy}")]
    Target {
        field: &'static str,
        text: String,
        remedy: &'static str,
    },
    #[error(
        "spec.config.recoverFromQuorumLoss.{field}: invalid duration {text:?}; create a task with a value such as 90s \
         or 5m"
    )]
    InvalidTimeout { field: &'static str, text: String },
    #[error(
        "the recovery is not confirmed; to accept that recent writes may be lost, create a task with the annotation \
         {}: \"true\"",
        names::CONFIRM_RECOVERY
    )]
    Unconfirmed,
    #[error(
        "spec.config.restore must set either revision or time, or only timeline; create a task with one target"
    )]
    RestoreTarget,
    #[error(
        "spec.config.restore.{field}: invalid value {text:?}; create a task with a value such as {example}"
    )]
    RestoreField {
        field: &'static str,
        text: String,
        example: &'static str,
    },
    #[error(
        "the restore is not confirmed; to accept that all members stop and later writes are rolled back, create a \
         task with the annotation {}: \"true\"",
        names::CONFIRM_RESTORE
    )]
    RestoreUnconfirmed,
    #[error(
        "spec.config.onDemandSnapshot.isFinal is set for a delta snapshot; only a full snapshot can be final"
    )]
    FinalDelta,
    #[error("spec.etcdName is not set; create a task that names an Etcd in the same namespace")]
    NoEtcd,
    #[error(
        "spec.etcdName {0:?} is not a valid name; create a task that names an Etcd in the same namespace"
    )]
    EtcdName(String),
}
