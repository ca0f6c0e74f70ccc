//! Computes the members, conditions and counters in the status of an Etcd.
//!
//! Types, reasons and messages follow etcd-druid v0.37.1. The status is a fixed point: Lease renewals alone do not
//! change it, so an idle cluster causes no writes.
//!
//! # Differences from etcd-druid
//!
//! - Timestamps change only with the content, whereas etcd-druid writes the status every 15 s. For the same reason,
//!   volume warnings have no ages or counts, are sorted by PVC, and show the warnings that started last.
//! - Responses from members take precedence over Leases, so `Ready` changes within one reconcile instead of a minute
//!   later. A member that does not serve is `NotReady` with the reason `NotAnswering`, `NotServing` or `Learner`. A
//!   member that serves before it holds its Lease is `Ready` with `Serving`. The condition is `Unknown` with
//!   `QuorumNotFormed` before the first quorum, and with `NoLeader` during an election. After two minutes without a
//!   ready pod, it is `False`, so that the quorum alert fires.
//! - Quorum is based on `spec.replicas`, not on the registered members, so one of three is not a quorum. If the result
//!   depends on unregistered members, it is `Unknown` with `TooFewMembersInStatus`.
//! - Without `deltaSnapshotPeriod`, the sidecar's default applies. etcd-druid crashes in that case.
//! - A full snapshot is due at its scheduled time plus its timeout, so `BackupReady` does not flap. A failure does not
//!   depend on the previous condition. If delta snapshots are disabled, full snapshots are enough.
//! - Nothing changes during hibernation, not even transition times.
//! - A pod's own revision determines whether it is updated, because the counters of a StatefulSet never converge with
//!   `OnDelete`. `currentReplicas` counts the pods that need no update, and `replicas` counts all pods.
//! - `ScaleOperationComplete` returns to `True` when the new members serve, not when their pods are requested. After a
//!   scale-in, it does so when the removed members have been cleaned up.

pub mod auth;
mod backup;
mod bootstrap;
mod cluster_id;
mod corruption;
mod data_loss;
mod events;
mod history;
mod identity;
mod inputs;
mod joining;
mod lease_clocks;
mod links;
mod members;
pub mod metrics;
pub mod operation;
mod pods;
pub mod progress;
mod quorum;
mod restored;
pub(super) mod scale_in_blocker;
mod scaling;
mod start_problems;
#[cfg(test)]
mod tests;
mod timing;
pub mod unreadable;
mod version;

use druid_api::EtcdStatus;
use druid_api::conditions::{BY_STATUS, Finding, Kind, Truth, awaiting_operator, find, merge};
use druid_api::names::{MANAGED_BY, MANAGER, PART_OF};
use jiff::{SignedDuration, Timestamp};

use self::members::{Member, State};
use self::start_problems::{not_all_ready, start_problems, start_reports};
use self::timing::Timing;
pub use events::backup_events;
pub use history::RECENT_FORK_REASON;
pub use inputs::{
    Backup, BackupPlan, ClaimWarning, Lookup, MemberLease, Pod, ScaleIn, SnapshotLease,
    StatefulSet, StatusInputs, Thresholds,
};
pub use lease_clocks::LeaseClocks;
pub use links::has_broken_link;
pub(crate) use quorum::NOT_CHECKED;
pub use restored::restore_bump;
pub use scaling::is_scale_out_reason;
pub use start_problems::{not_started, start_warning};
pub use version::reported_versions;

/// The status to write, and how long it stays valid.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusUpdate {
    /// The last operation, errors, generation and upgrade are copied from the previous status.
    pub status: EtcdStatus,
    /// The earliest time at which the status can change without new inputs.
    pub next_change: Option<Timestamp>,
}

/// Computes the status of an Etcd.
pub fn status(inputs: &StatusInputs, now: Timestamp) -> StatusUpdate {
    let mut status = inputs.previous.clone();
    if !inputs.runtime_components {
        return StatusUpdate {
            status,
            next_change: None,
        };
    }
    let mut timing = Timing::at(now);
    let mut found = if inputs.replicas == 0 {
        status.members = None;
        hibernated(inputs)
    } else {
        let members = members::members(inputs, &mut timing);
        let before = status.members.take().unwrap_or_default();
        let written = members::written(&members, &before, timing);
        status.members = (!written.is_empty()).then_some(written);
        status.version = version::member_versions(inputs);
        history::note(inputs, &members, &mut status, &mut timing);
        conditions(inputs, &members, &mut timing)
    };
    auth::withhold_readiness(inputs, &mut found);
    let ready = |it: &Finding| it.kind == Kind::AllMembersReady && it.status == Truth::True.word();
    let all_ready = found.iter().any(ready);
    let is_bootstrapping = bootstrap::note(inputs, all_ready, &mut status, now);
    if is_bootstrapping {
        bootstrap::withhold_readiness(inputs, &mut found);
    }
    merge(&mut status, &BY_STATUS, found, now);
    corruption::note(inputs, &mut status, now);
    data_loss::note(inputs, &mut status, now);
    links::note(inputs, &mut status, now);
    restored::note(inputs, &mut status, now);
    joining::note(inputs, all_ready, &mut status, now);
    if (inputs.replicas > 0 || !inputs.source.is_empty())
        && let Some(scaled) = scaling::complete(inputs, all_ready, &mut timing)
    {
        merge(&mut status, &[scaled.kind], vec![scaled], now);
    }
    pods::count(inputs, &mut status);
    if !inputs.addresses.is_empty() {
        status.ready = Some(all_ready);
    }
    if is_bootstrapping {
        status.ready = Some(false);
    }
    status.selector = Some(format!("{MANAGED_BY}={MANAGER},{PART_OF}={}", inputs.name));
    StatusUpdate {
        status,
        next_change: timing.next(),
    }
}

/// Returns when time alone can change the status, for example because a Lease expires or a snapshot is due.
pub fn next_change(inputs: &StatusInputs, now: Timestamp) -> Option<Timestamp> {
    status(inputs, now).next_change
}

fn conditions(inputs: &StatusInputs, members: &[Member], timing: &mut Timing) -> Vec<Finding> {
    let mut found = vec![
        quorum::ready(inputs, members, timing),
        all_ready(inputs, members, timing),
        pods::all_updated(inputs),
        pods::volumes_ready(inputs),
        cluster_id::mismatch(inputs, members),
    ];
    let backup = inputs.backup.as_ref();
    let ready = members.iter().filter(|it| it.why.state() == State::Ready);
    let failure = ready
        .filter_map(|it| inputs.leases.get(&it.name))
        .find_map(|it| it.backup_failure.as_deref());
    let standing = history::leader_standing(inputs, members);
    let warning = standing.and_then(|it| it.tag_warning.as_deref());
    found.extend(backup.map(|backup| backup::backup_ready(backup, failure, warning, timing)));
    found
}

/// Computes the condition `AllMembersReady`.
fn all_ready(inputs: &StatusInputs, members: &[Member], timing: &mut Timing) -> Finding {
    let kind = Kind::AllMembersReady;
    let problems = start_problems(inputs);
    if members.is_empty()
        && (problems.is_empty() || !quorum::is_overdue(inputs, kind, BOOTSTRAP_GRACE, timing))
    {
        return quorum::no_members(kind);
    }
    let ready = |member: &Member| member.why.state() == State::Ready;
    if members.len() == usize::from(inputs.replicas) && members.iter().all(ready) {
        let message = "All members are ready";
        Finding::new(kind, Truth::True, "AllMembersReady", message)
    } else {
        not_all_ready(inputs)
    }
}

/// The members of a new cluster wait briefly for each other, which deserves no warning.
const BOOTSTRAP_GRACE: SignedDuration = SignedDuration::from_secs(15);

/// Returns the conditions of a hibernated cluster, which keep their last status.
fn hibernated(inputs: &StatusInputs) -> Vec<Finding> {
    // Helm and Flux would wait for an unknown `Ready` forever, so an Etcd that has never run has no such condition.
    let has_run =
        find(&inputs.previous, Kind::Ready).is_some_and(|ready| *ready != awaiting_operator());

    BY_STATUS
        .into_iter()
        .filter(|kind| *kind != Kind::BackupReady || inputs.backup.is_some())
        .filter(|kind| *kind != Kind::Ready || has_run)
        .map(|kind| {
            let before = find(&inputs.previous, kind);
            let status = before.map_or(Truth::Unknown.word(), |before| &before.status);
            Finding {
                kind,
                status: status.to_owned(),
                reason: NOT_CHECKED.to_owned(),
                message: "etcd cluster has been scaled down".to_owned(),
            }
        })
        .collect()
}
