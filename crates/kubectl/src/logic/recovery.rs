//! `kubectl druid recover` and `kubectl druid restore`.

use std::collections::BTreeMap;

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, RecoverFromQuorumLoss, RestoreConfig, names};
use druid_backup_core::restorable::LossId;

use super::task::{is_finished, task};

/// Builds a recovery task with the confirmation annotation.
pub fn recovery_task(etcd: &str, wanted: RecoverFromQuorumLoss) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        recover_from_quorum_loss: Some(wanted),
        ..EtcdOpsTaskConfig::default()
    };
    let mut task = task(etcd, "recover", config);
    let confirmed = (names::CONFIRM_RECOVERY.to_owned(), "true".to_owned());
    task.metadata.annotations = Some(BTreeMap::from([confirmed]));
    task
}

/// Builds a restore task with the confirmation annotation. The task is kept for a day, because its status has the undo
/// command.
pub fn restore_task(etcd: &str, restore: RestoreConfig, accepted: Option<LossId>) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        restore: Some(restore),
        ..EtcdOpsTaskConfig::default()
    };
    let mut task = task(etcd, "restore", config);
    task.spec.ttl_seconds_after_finished.0 = 86_400;

    let confirmed = (names::CONFIRM_RESTORE.to_owned(), "true".to_owned());
    let mut annotations = BTreeMap::from([confirmed]);
    annotations.extend(accepted.map(|id| (names::ACCEPT_LOSS.to_owned(), id.to_string())));
    task.metadata.annotations = Some(annotations);
    task
}

/// Returns the name of a restore task of `etcd` that is waiting or running.
pub fn unfinished_restore<'a>(etcd: &str, tasks: &'a [EtcdOpsTask]) -> Option<&'a str> {
    tasks
        .iter()
        .filter(|task| task.spec.etcd_name.as_deref() == Some(etcd))
        .filter(|task| task.spec.config.restore.is_some())
        .find(|task| !is_finished(task))?
        .metadata
        .name
        .as_deref()
}
