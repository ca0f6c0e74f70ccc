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
//! - A quorum is not enough for `Ready`: a pod must be in the client Service. A member with an expired Lease does not
//!   count toward the quorum.
//! - Quorum is based on `spec.replicas`, not on the registered members, so one of three is not a quorum. If the result
//!   depends on unregistered members, it is `Unknown` with `TooFewMembersInStatus`.
//! - Without `deltaSnapshotPeriod`, the sidecar's default applies. etcd-druid crashes in that case.
//! - A full snapshot is due at its scheduled time plus its timeout, so `BackupReady` does not flap. A failure does not
//!   depend on the previous condition. If delta snapshots are disabled, full snapshots are enough.
//! - A lasting failure that the sidecar reports makes `BackupReady` false, even while delta snapshots succeed. Snapshots
//!   are not late just after a hibernation.
//! - `ClusterIDMismatch` counts only running members.
//! - `status.ready` stays true while a defragmentation takes one member out of the client Service.
//! - Nothing changes during hibernation, not even transition times, unless the final delta snapshot has failed.
//! - A pod's own revision determines whether it is updated, because the counters of a StatefulSet never converge with
//!   `OnDelete`. `currentReplicas` counts the pods that need no update, and `replicas` counts all pods.
//! - `ScaleOperationComplete` returns to `True` when the new members serve, not when their pods are requested. After a
//!   scale-in, it does so when the removed members have been cleaned up.

pub mod auth;
mod bootstrap;
mod cluster_id;
mod corruption;
mod data_loss;
mod events;
mod history;
mod inputs;
mod joining;
mod links;
mod members;
pub mod metrics;
pub mod operation;
mod pods;
pub mod progress;
mod restored;
pub(super) mod scale_in_blocker;
mod scaling;
mod start_problems;
#[cfg(test)]
mod tests;
pub mod unreadable;
mod version;

use druid_api::EtcdStatus;
use druid_api::conditions::{BY_STATUS, Finding, Kind, Truth, awaiting_operator, find, merge};
use druid_api::names::{MANAGED_BY, MANAGER, PART_OF};
use druid_util::lines::excerpt;
use jiff::{SignedDuration, Timestamp};

use self::start_problems::{not_all_ready, start_problems, start_reports};
pub(crate) use crate::assessment::NOT_CHECKED;
use crate::assessment::{
    Assessment, Backup, Explanation, Member, Reported, Service, Timing, assess,
};
pub use events::backup_events;
pub use history::RECENT_FORK_REASON;
pub use inputs::{Lookup, PvcWarning, ScaleIn, StatefulSet, StatusInputs};
pub use links::has_broken_link;
pub use restored::restore_bump;
pub use scaling::is_scale_out_reason;
pub use start_problems::{not_started, recommends_recovery, start_warning};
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
    let mut excused_pods = 0;
    let mut found = if inputs.replicas == 0 {
        status.members = None;
        hibernated(inputs)
    } else {
        let assessment = assess(&inputs.evidence(), &mut timing);
        excused_pods = count_defragmenting_pods(inputs, &assessment);

        let stored = status.members.take().unwrap_or_default();
        let entries = members::entries(&assessment.members, &stored, now);
        status.members = (!entries.is_empty()).then_some(entries);
        forget_hibernated_doubts(&mut status);
        status.version = version::member_versions(inputs);
        history::note(inputs, &assessment.members, &mut status, &mut timing);
        conditions(inputs, &assessment, &mut timing)
    };
    let ready = |it: &Finding| it.kind == Kind::AllMembersReady && it.truth() == Truth::True;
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
    pods::count(inputs, excused_pods, &mut status);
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

/// A doubt becomes an outage some time after its condition's transition. That time must start again after a hibernation,
/// although the status stays `Unknown`.
fn forget_hibernated_doubts(status: &mut EtcdStatus) {
    if let Some(conditions) = &mut status.conditions {
        conditions
            .retain(|stored| stored.reason != NOT_CHECKED || stored.truth() != Truth::Unknown);
    }
}

/// A defragmentation takes a pod out of the client Service, so that its clients use the other members meanwhile.
fn count_defragmenting_pods(inputs: &StatusInputs, assessment: &Assessment) -> u16 {
    let is_defragmenting = |member: &Member| {
        matches!(
            member.explanation,
            Some(Explanation::Defragmentation { .. })
        ) && !inputs.is_pod_ready(&member.pod)
    };
    let is_served = assessment.service == Service::Served;
    u16::from(is_served && assessment.members.iter().any(is_defragmenting))
}

fn conditions(inputs: &StatusInputs, assessment: &Assessment, timing: &mut Timing) -> Vec<Finding> {
    let mut found = vec![
        ready(inputs, assessment.service),
        all_ready(inputs, assessment, timing),
        pods::all_updated(inputs),
        pods::volumes_ready(inputs),
        cluster_id::mismatch(inputs, &assessment.members),
    ];
    found.extend(backup_ready(inputs, assessment));
    found
}

/// Computes the condition `Ready`.
fn ready(inputs: &StatusInputs, service: Service) -> Finding {
    let mut condition = service.condition();
    if condition.truth() == Truth::False {
        condition.message.push_str(&start_reports(inputs));
    }
    condition
}

/// Computes the condition `BackupReady`. A sidecar's warning changes only the message, because backups and restores work.
fn backup_ready(inputs: &StatusInputs, assessment: &Assessment) -> Option<Finding> {
    let health = assessment.backups.as_ref()?;
    let mut condition = health.condition();

    let standing = history::leader_standing(inputs, &assessment.members);
    if let Some(warning) = standing.and_then(|standing| standing.tag_warning.as_deref()) {
        let warning = excerpt(warning, MAX_WARNING_CHARS);
        condition.message = format!("{}. Warning: {warning}", condition.message);
    }
    Some(condition)
}

/// Computes the condition `AllMembersReady`.
fn all_ready(inputs: &StatusInputs, assessment: &Assessment, timing: &mut Timing) -> Finding {
    let kind = Kind::AllMembersReady;
    let like_ready = |service: Service| Finding {
        kind,
        ..service.condition()
    };

    let members = &assessment.members;
    if !members.iter().any(Member::is_registered) {
        let reported = Reported::from_condition(find(&inputs.previous, kind));
        if start_problems(inputs).is_empty() || !reported.is_overdue(BOOTSTRAP_GRACE, timing) {
            return like_ready(Service::NoMembers);
        }
    }

    if !members.iter().all(Member::is_ready) {
        not_all_ready(inputs)
    } else if assessment.service == Service::AwaitsAuthentication {
        like_ready(Service::AwaitsAuthentication)
    } else {
        let message = "All members are ready";
        Finding::new(kind, Truth::True, "AllMembersReady", message)
    }
}

const MAX_WARNING_CHARS: usize = 1000;

/// The members of a new cluster wait briefly for each other, which deserves no warning.
const BOOTSTRAP_GRACE: SignedDuration = SignedDuration::from_secs(15);

/// Returns the conditions of a hibernated cluster, which keep their last status.
fn hibernated(inputs: &StatusInputs) -> Vec<Finding> {
    // Helm and Flux would wait for an unknown `Ready` forever, so an Etcd that has never run has no such condition.
    let has_run =
        find(&inputs.previous, Kind::Ready).is_some_and(|ready| *ready != awaiting_operator());

    // A sidecar may upload its final delta snapshot for as long as its pod exists.
    let backup = inputs.backup.as_ref().filter(|_| inputs.pods.is_empty());
    let mut incomplete_backup = backup.and_then(Backup::incomplete_hibernation);

    BY_STATUS
        .into_iter()
        .filter(|kind| *kind != Kind::BackupReady || inputs.backup.is_some())
        .filter(|kind| *kind != Kind::Ready || has_run)
        .map(|kind| {
            if let Some(finding) = incomplete_backup.take_if(|finding| finding.kind == kind) {
                return finding;
            }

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
