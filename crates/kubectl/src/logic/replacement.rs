//! `kubectl druid replace`.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, ReplaceMember};

use super::task::task;

/// Builds the task that replaces a member.
pub fn replacement_task(etcd: &str, member: &str, timeout_seconds: i64) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        replace_member: Some(ReplaceMember {
            member: member.to_owned(),
            timeout_seconds: Int32(timeout_seconds),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    task(etcd, "replace", config)
}
