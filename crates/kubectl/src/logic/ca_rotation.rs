//! `kubectl druid rotate-ca`.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, RotateCa};
use druid_util::duration::GoDuration;

use super::task::task;

/// Builds the task that replaces the managed CAs.
pub fn ca_rotation_task(etcd: &str, client_wait: GoDuration, timeout: GoDuration) -> EtcdOpsTask {
    let seconds = |it: GoDuration| Int32(i64::try_from(it.0.as_secs()).unwrap_or(i64::MAX));
    let config = EtcdOpsTaskConfig {
        rotate_ca: Some(RotateCa {
            client_wait_seconds: seconds(client_wait),
            timeout_seconds: seconds(timeout),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    task(etcd, "rotate-ca", config)
}
