//! `kubectl druid recover` and `kubectl druid restore`.

use std::collections::BTreeMap;

use super::task::task;
use crate::api::{EtcdOpsTask, EtcdOpsTaskConfig, RecoverFromQuorumLoss, RestoreConfig, names};
use crate::duration::GoDuration;

/// The options of a quorum-loss recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recover {
    /// Whether to continue even if data in a backup or on a member may be lost.
    pub allow_data_loss: bool,
    /// Whether rejoining members get new volumes.
    pub remove_volumes: bool,
    /// The timeout for stopping the members.
    pub stop: GoDuration,
    /// The timeout for starting a pod.
    pub pod: GoDuration,
    /// The timeout for all members to become ready afterwards.
    pub whole: GoDuration,
}

/// Builds a recovery task with the confirmation annotation.
pub fn recovery_task(etcd: &str, wanted: &Recover) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        recover_from_quorum_loss: Some(RecoverFromQuorumLoss {
            allow_data_loss: wanted.allow_data_loss.then_some(true),
            remove_volumes: wanted.remove_volumes.then_some(true),
            scale_down_timeout: wanted.stop.to_string(),
            pod_ready_timeout: wanted.pod.to_string(),
            etcd_ready_timeout: wanted.whole.to_string(),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    let mut task = task(etcd, "recover", config);
    let confirmed = (names::CONFIRM_RECOVERY.to_owned(), "true".to_owned());
    task.metadata.annotations = Some(BTreeMap::from([confirmed]));
    task
}

/// Builds a restore task with the confirmation annotation. The task is kept for a day, because its status has the undo
/// command.
pub fn restore_task(etcd: &str, restore: RestoreConfig) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        restore: Some(restore),
        ..EtcdOpsTaskConfig::default()
    };
    let mut task = task(etcd, "restore", config);
    task.spec.ttl_seconds_after_finished.0 = 86_400;
    let confirmed = (names::CONFIRM_RESTORE.to_owned(), "true".to_owned());
    task.metadata.annotations = Some(BTreeMap::from([confirmed]));
    task
}
