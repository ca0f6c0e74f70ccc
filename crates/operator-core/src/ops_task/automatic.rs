//! Builds the tasks that the operator creates for maintenance and restore tests.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskSpec, Int32};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::render::{Identity, owned_metadata};

const TTL_SECONDS: i64 = 3600;

/// Returns a task that the Etcd owns.
pub(crate) fn automatic_task(
    identity: &Identity,
    name: String,
    config: EtcdOpsTaskConfig,
) -> EtcdOpsTask {
    EtcdOpsTask {
        // The name can be too long for a label value.
        metadata: ObjectMeta {
            labels: None,
            ..owned_metadata(identity, name, "")
        },
        spec: EtcdOpsTaskSpec {
            config,
            ttl_seconds_after_finished: Int32(TTL_SECONDS),
            etcd_name: Some(identity.name.clone()),
        },
        status: None,
    }
}
