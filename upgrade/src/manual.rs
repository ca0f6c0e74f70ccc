//! The preflight of a cluster whose members a person restarts. The engine prepares a cluster itself, with a probe
//! write or etcd's downgrade job. Here the same preparations become advice.

use super::preflight::{self, Preflight, PreflightRequest};
use super::refusal::Refusal;
use super::wal_replay;
use crate::etcd::cluster::{ClusterState, PreflightReads};
use crate::etcd::version::{Version, takes_downgrade_job};

/// As [`preflight::judge`], for `druid preflight`.
pub fn judge(ask: &PreflightRequest, etcd: &ClusterState, deep: &PreflightReads) -> Preflight {
    let newest = etcd.answers().map(|(_, it)| it.version).max();
    if let Some(from) = newest.filter(|it| takes_downgrade_job(it.minor, ask.to.minor)) {
        return judge_downgrade(from, ask, etcd, deep);
    }
    let mut found = preflight::judge(ask, etcd, deep);
    if let (Some(from), None) = (found.from, &deep.write) {
        let warning = wal_replay::never_written(from, ask.to, etcd);
        found.warnings.extend(warning);
    }
    found
}

/// The target starts only on data in its own storage version. The downgrade job keeps the data there, and so does a
/// member that still runs the target.
fn judge_downgrade(
    from: Version,
    ask: &PreflightRequest,
    etcd: &ClusterState,
    deep: &PreflightReads,
) -> Preflight {
    let to = ask.to.minor;
    let is_enabled = etcd.answers().any(|(_, it)| it.downgrade == Some(to));
    let is_held = is_enabled || etcd.answers().any(|(_, it)| it.version.minor == to);
    let ask = PreflightRequest {
        allowed_mixed: is_held.then_some((from, ask.to)),
        ..ask.clone()
    };
    let mut found = preflight::judge(&ask, etcd, deep);
    if is_enabled {
        let refusals = &mut found.refusals;
        refusals.retain(|it| !matches!(it, Refusal::DowngradeInProgress { .. }));
    }
    if !is_held {
        found.refusals.push(Refusal::DowngradeNotEnabled { to });
        return found;
    }
    let pending = etcd.answers().filter(|(_, it)| {
        it.version.minor > to && [it.cluster_version, it.storage_version] != [Some(to); 2]
    });
    found.unknowns.extend(pending.map(|(member, _)| {
        format!("{member} does not report storage version {to} yet: retry in a few seconds")
    }));
    found
}
