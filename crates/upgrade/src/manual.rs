//! The preflight for a manual upgrade or rollback. The engine prepares a cluster itself, with a probe write or etcd's
//! downgrade job. Here the same preparations are reported as warnings and refusals.

use super::preflight::{self, Preflight, PreflightRequest};
use super::refusal::Refusal;
use super::wal_replay;
use crate::etcd::cluster::{ClusterState, PreflightReads};
use crate::etcd::version::{Version, requires_downgrade_job};

/// Runs [`preflight::evaluate`] and adds the checks that only `druid preflight` needs.
pub fn evaluate(
    request: &PreflightRequest,
    etcd: &ClusterState,
    reads: &PreflightReads,
) -> Preflight {
    let newest = etcd.answers().map(|(_, it)| it.version).max();
    if let Some(from) = newest.filter(|it| requires_downgrade_job(it.minor, request.to.minor)) {
        return judge_downgrade(from, request, etcd, reads);
    }
    let mut result = preflight::evaluate(request, etcd, reads);
    if let (Some(from), None) = (result.from, &reads.write) {
        let warning = wal_replay::never_written(from, request.to, etcd);
        result.warnings.extend(warning);
    }
    result
}

/// The target starts only on data in its own storage version. The downgrade job keeps the data there, and so does a
/// member that still runs the target.
fn judge_downgrade(
    from: Version,
    request: &PreflightRequest,
    etcd: &ClusterState,
    reads: &PreflightReads,
) -> Preflight {
    let to = request.to.minor;
    let is_enabled = etcd.answers().any(|(_, it)| it.downgrade == Some(to));
    let is_held = is_enabled || etcd.answers().any(|(_, it)| it.version.minor == to);
    let request = PreflightRequest {
        allowed_mixed: is_held.then_some((from, request.to)),
        ..request.clone()
    };
    let mut result = preflight::evaluate(&request, etcd, reads);
    if is_enabled {
        let refusals = &mut result.refusals;
        refusals.retain(|it| !matches!(it, Refusal::DowngradeInProgress { .. }));
    }
    if !is_held {
        result.refusals.push(Refusal::DowngradeNotEnabled { to });
        return result;
    }
    let pending = etcd.answers().filter(|(_, it)| {
        it.version.minor > to && [it.cluster_version, it.storage_version] != [Some(to); 2]
    });
    result.unknowns.extend(pending.map(|(member, _)| {
        format!("{member} does not report storage version {to} yet: retry in a few seconds")
    }));
    result
}
