//! `kubectl druid verify`.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, VerifyBackup};
use druid_util::duration::GoDuration;

use super::task::task;

/// Builds the task that runs a restore test.
pub fn verification_task(
    etcd: &str,
    takes_full_snapshot: bool,
    timeout: GoDuration,
) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        verify_backup: Some(VerifyBackup {
            take_full_snapshot: takes_full_snapshot.then_some(true),
            timeout_seconds: Int32(i64::try_from(timeout.0.as_secs()).unwrap_or(i64::MAX)),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    task(etcd, "verify", config)
}
