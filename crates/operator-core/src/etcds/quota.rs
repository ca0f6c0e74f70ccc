//! Keeps the quota above the size of the database, because etcd would otherwise reject every write.
//!
//! The check precedes the sync, because any pod that restarts reads its quota from the ConfigMap.

use druid_upgrade::etcd::cluster::ClusterState;
use druid_util::quantity::format_bytes;

use super::EffectiveSpec;
use crate::render::{Spec, SpecError};

/// Returns the spec to apply if `latest` has a lower quota than `applied`.
pub fn check_lowered_quota(
    latest: EffectiveSpec,
    mut applied: EffectiveSpec,
    cluster: &ClusterState,
) -> EffectiveSpec {
    let sizes = cluster.answers().map(|(_, status)| status.db_size);
    let Some(largest) = sizes.max() else {
        return with_quota_of(latest, &applied).unwrap_or(applied);
    };

    let quota = latest.spec.config.quota.unsigned_abs();
    if largest < quota {
        return latest;
    }
    applied.problems.push(SpecError::QuotaBelowDatabase {
        quota: format_bytes(quota),
        size: format_bytes(largest),
    });
    applied
}

/// Postpones only the quota while no member reports its size. The rest of the spec may be what resumes or repairs the members.
fn with_quota_of(mut latest: EffectiveSpec, applied: &EffectiveSpec) -> Option<EffectiveSpec> {
    let quota = &applied.etcd.spec.etcd.quota;
    latest.etcd.spec.etcd.quota.clone_from(quota);
    latest.spec = Spec::parse(&latest.etcd).ok()?;
    Some(latest)
}
