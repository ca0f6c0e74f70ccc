//! What is written into the status of an Etcd about its members, made from facts.
//!
//! Types, reasons and messages are those of etcd-druid v0.37.1. Every status is a fixed point: as
//! long as no fact changes but the renewal of leases, it stays the same to the letter, so that an
//! idle cluster costs no write.
//!
//! # Where it differs from etcd-druid, and why
//!
//! - Times change with what is said, not with every reconcile (its status is written every 15 s). For
//!   the same reason warnings about volumes come without ages and counts, in the order of claims,
//!   and of several those are shown that began last.
//! - If members answer, that counts: `Ready` within one reconcile, and not when leases run out a minute
//!   later. A member that does not serve is `NotReady` with `NotAnswering`, `NotServing` or
//!   `Learner`; one that serves before it has a lease is `Ready` with `Serving`. A quorum that is
//!   yet to come is `Unknown` with `QuorumNotFormed`, an election `Unknown` with `NoLeader`.
//! - A quorum is one of `spec.replicas`, not of the members that have registered: one of three is
//!   none (B15). If those that are missing would decide, it is `Unknown` with
//!   `TooFewMembersInStatus`.
//! - Without a `deltaSnapshotPeriod` the sidecar's own is expected (B1: it crashes).
//! - A full snapshot has to be there at its slot, and as long after as one may take, so that
//!   `BackupReady` does not flap around the slot (B13). A failure does not depend on what was said
//!   before. With deltas switched off, full snapshots are enough.
//! - While the cluster is hibernated nothing changes, transition times neither (B14).
//! - A pod is updated if its own revision says so: with `OnDelete`, the counters of a StatefulSet
//!   never come to agree. So `currentReplicas` is the number of pods that need no update, and
//!   `replicas` that of all pods (B25).
//! - `ScaleOperationComplete` is `True` again when the new members serve, not when their pods are asked for; and of
//!   members that leave when nothing is left of them.

mod backup;
mod cluster_id;
mod identity;
mod inputs;
mod joining;
mod members;
pub mod metrics;
pub mod operation;
mod pods;
mod quorum;
pub(super) mod scale_in_blocker;
mod scaling;
#[cfg(test)]
mod tests;
mod timing;

use jiff::Timestamp;

pub use inputs::{
    Backup, BackupPlan, ClaimWarning, Lookup, MemberLease, Pod, ScaleIn, SnapshotLease,
    StatefulSet, StatusInputs, Thresholds,
};
pub(crate) use quorum::NOT_CHECKED;

use self::members::{Member, State};
use self::timing::Timing;
use crate::api::EtcdStatus;
use crate::api::conditions::{BY_STATUS, Finding, Kind, Truth, find, put};
use crate::api::names::{MANAGED_BY, MANAGER, PART_OF};

/// The status to write, and how long it stays true.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusUpdate {
    /// The status. What is not about members (operation, errors, generation, upgrade) is as it was.
    pub status: EtcdStatus,
    /// The first moment at which time alone may change it.
    pub next_change: Option<Timestamp>,
}

/// The status of an Etcd.
pub fn status(inputs: &StatusInputs, now: Timestamp) -> StatusUpdate {
    let mut status = inputs.previous.clone();
    if !inputs.runtime_components {
        return StatusUpdate {
            status,
            next_change: None,
        };
    }
    let mut timing = Timing::at(now);
    let found = if inputs.replicas == 0 {
        status.members = None;
        hibernated(inputs)
    } else {
        let members = members::members(inputs, &mut timing);
        let before = status.members.take().unwrap_or_default();
        let written = members::written(&members, &before, timing);
        status.members = (!written.is_empty()).then_some(written);
        found(inputs, &members, &mut timing)
    };
    let ready = |it: &Finding| it.kind == Kind::AllMembersReady && it.status == Truth::True.word();
    let all_ready = found.iter().any(ready);
    put(&mut status, &BY_STATUS, found, now);
    joining::note(inputs, all_ready, &mut status, now);
    if (inputs.replicas > 0 || !inputs.source.is_empty())
        && let Some(scaled) = scaling::complete(inputs, all_ready)
    {
        put(&mut status, &[scaled.kind], vec![scaled], now);
    }
    pods::count(inputs, &mut status);
    if !inputs.addresses.is_empty() {
        status.ready = Some(all_ready);
    }
    status.selector = Some(format!("{MANAGED_BY}={MANAGER},{PART_OF}={}", inputs.name));
    StatusUpdate {
        status,
        next_change: timing.next(),
    }
}

/// The first moment at which time alone may change the status: a lease runs out, a snapshot is due.
pub fn next_change(inputs: &StatusInputs, now: Timestamp) -> Option<Timestamp> {
    status(inputs, now).next_change
}

fn found(inputs: &StatusInputs, members: &[Member], timing: &mut Timing) -> Vec<Finding> {
    let mut found = vec![
        quorum::ready(inputs, members, timing),
        all_ready(inputs, members),
        pods::all_updated(inputs),
        pods::volumes_ready(inputs),
        cluster_id::mismatch(inputs, members),
    ];
    let backup = inputs.backup.as_ref();
    found.extend(backup.map(|backup| backup::backup_ready(backup, timing)));
    found
}

/// The condition `AllMembersReady`.
fn all_ready(inputs: &StatusInputs, members: &[Member]) -> Finding {
    let kind = Kind::AllMembersReady;
    if members.is_empty() {
        return quorum::no_members(kind);
    }
    let ready = |member: &Member| member.why.state() == State::Ready;
    if members.len() == usize::from(inputs.replicas) && members.iter().all(ready) {
        let message = "All members are ready";
        Finding::new(kind, Truth::True, "AllMembersReady", message)
    } else {
        let message = format!("{NOT_ALL}{}", starts(inputs));
        Finding::new(kind, Truth::False, "NotAllMembersReady", message)
    }
}

const NOT_ALL: &str = "At least one member is not ready";

/// What sidecars say of members that have not started, each after a separator.
fn starts(inputs: &StatusInputs) -> String {
    let all = inputs.leases.iter();
    let all = all.filter_map(|(member, it)| Some(format!("{member}: {}", it.start.as_ref()?)));
    let all: Vec<_> = all.collect();
    if all.is_empty() {
        String::new()
    } else {
        format!(": {}", all.join("; "))
    }
}

/// Why members have not started, if a status says so.
pub fn not_started(status: &EtcdStatus) -> Option<&str> {
    let condition = find(status, Kind::AllMembersReady)?;
    condition.message.strip_prefix(NOT_ALL)?.strip_prefix(": ")
}

/// What was said last, as far as it was said.
fn hibernated(inputs: &StatusInputs) -> Vec<Finding> {
    let looked_at = |kind: &Kind| *kind != Kind::BackupReady || inputs.backup.is_some();
    let kinds = BY_STATUS.into_iter().filter(looked_at);
    kinds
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
