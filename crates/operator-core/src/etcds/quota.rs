//! Refuses a quota below the size of the database, with which etcd would reject every write.
//!
//! The check precedes the sync, because any pod that restarts reads its quota from the ConfigMap.

use druid_upgrade::etcd::cluster::ClusterState;
use druid_util::quantity::format_bytes;

use crate::render::{Spec, SpecError};

/// Checks a spec that lowers the quota. An unknown size does not pass, or one failed observation would apply a refused quota.
pub fn check_lowered_quota(spec: &Spec, cluster: &ClusterState) -> Option<SpecError> {
    let sizes = cluster.answers().map(|(_, status)| status.db_size);
    let Some(largest) = sizes.max() else {
        return Some(SpecError::DatabaseSizeUnknown);
    };

    let quota = spec.config.quota.unsigned_abs();
    (largest >= quota).then(|| SpecError::QuotaBelowDatabase {
        quota: format_bytes(quota),
        size: format_bytes(largest),
    })
}
