//! The preflight for a manual upgrade or rollback. The engine prepares a cluster itself, with a probe write or etcd's
//! downgrade job. Here the same preparations are reported as warnings and refusals.

use super::preflight::{self, Preflight, PreflightRequest};
use super::refusal::Refusal;
use super::settings::{self, Setting, Step};
use super::wal_replay;
use crate::etcd::cluster::{Answered, ClusterState, PreflightReads, Status};
use crate::etcd::member::MemberName;
use crate::etcd::version::{Version, requires_downgrade_job};

/// Runs [`preflight::evaluate`] and adds the checks that only `druid preflight` needs. `settings` are those of the member
/// that restarts next.
pub fn evaluate(
    to: Version,
    etcd: &ClusterState,
    reads: &PreflightReads,
    settings: Option<&[Setting]>,
) -> Preflight {
    let newest = etcd.answers().map(|(_, it)| it.version).max();
    let mut result = match newest.filter(|it| requires_downgrade_job(it.minor, to.minor)) {
        Some(from) => judge_downgrade(from, to, etcd, reads),
        None => judge_restart(to, etcd, reads),
    };

    report_members_without_http(etcd, &mut result);
    if let Some(from) = result.from {
        check_settings(from, to, etcd, settings, &mut result);
    }
    result
}

fn judge_restart(to: Version, etcd: &ClusterState, reads: &PreflightReads) -> Preflight {
    // The members that already run the target have had their turn, so the step starts from the version of the others.
    let versions = || etcd.answers().map(|(_, status)| status.version);
    let has_started = versions().any(|version| version == to);
    let remaining = versions().filter(|version| *version != to).min();

    let request = PreflightRequest {
        to,
        allowed_mixed: remaining.filter(|_| has_started).map(|from| (from, to)),
    };
    let mut result = preflight::evaluate(&request, etcd, reads);
    if let (Some(from), None) = (result.from, &reads.write) {
        let warning = wal_replay::never_written(from, to, etcd);
        result.warnings.extend(warning);
    }
    result
}

fn check_settings(
    from: Version,
    to: Version,
    etcd: &ClusterState,
    settings: Option<&[Setting]>,
    result: &mut Preflight,
) {
    let Some(settings) = settings else {
        result
            .warnings
            .extend(settings::unchecked_warning(from, to));
        return;
    };

    let has_peers = match &etcd.membership {
        Answered::Known(listed) => listed.len() > 1,
        Answered::Unknown(_) => true,
    };
    let step = Step {
        from: from.minor,
        to: to.minor,
        has_peers,
    };

    let found = settings::evaluate(settings, step);
    result.refusals.extend(found.refusals);
    result.unknowns.extend(found.unknowns);
    result.warnings.extend(found.warnings);
}

/// The active peers come from the metrics, so they are missing exactly if the member was queried over gRPC alone.
fn lacks_http(status: &Status) -> bool {
    status.active_peers.is_none()
}

/// Without HTTP, a missing cluster version was not readable. It does not mean that the cluster has none yet.
fn report_members_without_http(etcd: &ClusterState, result: &mut Preflight) {
    const HINT: &str =
        "if the members set listen-client-http-urls, pass the URL of each with --http-endpoints";

    let unreadable: Vec<&MemberName> = etcd
        .answers()
        .filter(|(_, status)| lacks_http(status) && status.cluster_version.is_none())
        .map(|(name, _)| name)
        .collect();
    result.refusals.retain(|refusal| {
        !matches!(refusal, Refusal::ClusterVersionUnexpected { member, .. } if unreadable.contains(&member))
    });
    result.unknowns.extend(
        unreadable
            .iter()
            .map(|name| format!("the cluster version of {name}; {HINT}")),
    );

    let without_http = etcd.answers().filter(|(_, status)| lacks_http(status));
    let names: Vec<_> = without_http.map(|(name, _)| name.to_string()).collect();
    if !names.is_empty() {
        result.warnings.push(format!(
            "only gRPC reaches {}, so the metrics were not checked; {HINT}",
            names.join(", ")
        ));
    }
}

/// The target starts only on data in its own storage version. The downgrade job keeps the data there, and so does a
/// member that still runs the target.
fn judge_downgrade(
    from: Version,
    target: Version,
    etcd: &ClusterState,
    reads: &PreflightReads,
) -> Preflight {
    let to = target.minor;
    let is_enabled = etcd.answers().any(|(_, it)| it.downgrade == Some(to));
    let is_held = is_enabled || etcd.answers().any(|(_, it)| it.version.minor == to);
    let request = PreflightRequest {
        to: target,
        allowed_mixed: is_held.then_some((from, target)),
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
