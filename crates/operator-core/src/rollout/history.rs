//! `status.upgrade.history`: the evidence that an Etcd contributes to a rollout.
//!
//! The rest of `status.upgrade` describes the latest attempt, and any spec change starts another attempt. The history
//! therefore also keeps the version to which `kubectl druid upgrade rollback` returns.

use druid_api::conditions::{Kind, find};
use druid_api::{Condition, EtcdStatus, Time, UpgradeHistory, UpgradeStatus};
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;

use crate::status::NOT_CHECKED;
use crate::upgrade_summary::StatusPhase;

/// Carries the history over from the previous status, and adds what the new status shows. `is_in_maintenance` is true
/// while a maintenance task holds the arbiter's grant.
pub fn record_history(
    before: &EtcdStatus,
    after: &mut EtcdStatus,
    is_in_maintenance: bool,
    now: Timestamp,
) {
    let mut history = before.upgrade.as_ref().map_or_default(history_of);

    // A healthy period is stored when it ends, so that an idle Etcd causes no writes.
    if healthy_since(after).is_none() {
        let since = healthy_since(before);
        if let (Some(since), Some(finished)) =
            (since, history.finished_at.as_ref().and_then(Time::at))
        {
            let seconds = now.duration_since(since.max(finished)).as_secs();
            history.longest_healthy_seconds = history.longest_healthy_seconds.max(Some(seconds));
        }

        // A defragmentation makes each pod unready in turn. If that ended the period, an Etcd that is defragmented
        // daily would never soak for a day. The task ends successfully only once all members are ready again.
        history.healthy_since = if is_in_maintenance {
            history.healthy_since.or(since.map(Time::seconds))
        } else {
            None
        };
    }

    if let Some(upgrade) = &mut after.upgrade {
        let history = with_status(history, upgrade);
        upgrade.history = (history != UpgradeHistory::default()).then_some(history);
    }
}

/// The history including the latest attempt. A status that an older operator wrote has only that attempt.
pub(super) fn history_of(upgrade: &UpgradeStatus) -> UpgradeHistory {
    with_status(upgrade.history.clone().unwrap_or_default(), upgrade)
}

/// Adds what a status shows. Adding the same status again changes nothing.
fn with_status(history: UpgradeHistory, upgrade: &UpgradeStatus) -> UpgradeHistory {
    let mut history = with_attempt(history, upgrade);
    if let Some(origin) = outstanding_upgrade_origin(upgrade) {
        history.upgraded_from = Some(origin.to_string());
    }
    history
}

/// Returns the version from which an unfinished or merely requested upgrade starts.
///
/// A withdrawn request leaves no other trace. Without this record, a second `upgrade rollback` would undo the upgrade
/// before that request.
fn outstanding_upgrade_origin(upgrade: &UpgradeStatus) -> Option<Version> {
    if let Some(change) = UnfinishedChange::from_status(upgrade) {
        return (change.from < change.to).then_some(change.from);
    }
    if is_image_missing(upgrade) {
        return version(upgrade.target_version.as_deref());
    }

    let next: Version = upgrade.path.as_ref()?.first()?.parse().ok()?;
    let revisions = upgrade.revisions.iter().flatten();
    let running = revisions
        .filter_map(|revision| revision.version.parse().ok())
        .max()?;
    (next > running).then_some(running)
}

/// Whether the operator refuses the requested minor version because it has no image. No attempt starts then, so the
/// fields of an attempt are absent, or describe an earlier attempt.
pub fn is_image_missing(upgrade: &UpgradeStatus) -> bool {
    phase(upgrade) == Some(StatusPhase::Refused) && upgrade.reason.as_deref() == Some("NoImage")
}

/// An upgrade or rollback attempt that has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnfinishedChange {
    pub from: Version,
    pub to: Version,
    /// Whether members may run either version.
    pub has_restarted_member: bool,
}

impl UnfinishedChange {
    pub fn from_status(upgrade: &UpgradeStatus) -> Option<Self> {
        let record = upgrade.record.as_ref()?;
        let from = record.from.parse().ok()?;
        let to = record.to.parse().ok()?;
        if from == to || record.phase == StatusPhase::Succeeded.word() {
            return None;
        }

        Some(Self {
            from,
            to,
            has_restarted_member: record.touched || !record.mixed.is_empty(),
        })
    }
}

/// Adds an attempt. Adding the same attempt again changes nothing.
fn with_attempt(history: UpgradeHistory, attempt: &UpgradeStatus) -> UpgradeHistory {
    let (Some(from), Some(to), Some(record)) = (
        version(attempt.from.as_deref()),
        version(attempt.to.as_deref()),
        &attempt.record,
    ) else {
        return history;
    };
    let upgraded_to = version(history.upgraded_to.as_deref());
    let rolled_back_from = version(history.rolled_back_from.as_deref());
    // Cancelling an upgrade that restarted no member also has the direction `Rollback`, but rolls nothing back.
    let has_run = record.touched || !record.mixed.is_empty();
    let reached = upgraded_to.max(has_run.then_some(from));
    if reached > Some(to) {
        return UpgradeHistory {
            rolled_back_from: reached.max(rolled_back_from).map(|it| it.to_string()),
            ..UpgradeHistory::default()
        };
    }
    let has_succeeded = attempt.finished_at.is_some();
    let is_new = if from < to {
        (record.touched || has_succeeded)
            && (upgraded_to != Some(to) || history.finished_at != attempt.finished_at)
    } else {
        // After a spec change at the end of an upgrade, a same-version attempt completes that upgrade.
        let is_unfinished = upgraded_to == Some(to) && history.finished_at.is_none();
        has_succeeded && (is_unfinished || rolled_back_from == Some(to))
    };
    let origin = if from < to {
        attempt.from.clone()
    } else {
        None
    };
    if !is_new {
        // Version 0.1.0 did not record the origin, which is known only while its upgrade is the latest attempt.
        return UpgradeHistory {
            upgraded_from: history.upgraded_from.or(origin),
            ..history
        };
    }
    UpgradeHistory {
        upgraded_to: attempt.to.clone(),
        upgraded_from: origin.or(history.upgraded_from),
        started_at: attempt
            .last_transition_time
            .clone()
            .filter(|_| !has_succeeded),
        finished_at: attempt.finished_at.clone(),
        rolled_back_from: history
            .rolled_back_from
            .filter(|_| !has_succeeded || rolled_back_from > Some(to)),
        ..UpgradeHistory::default()
    }
}

/// Whether all members were ready when they last ran, and no rolling update is halted.
pub(super) fn was_healthy(status: &EtcdStatus) -> bool {
    let phase = status.upgrade.as_ref().and_then(phase);
    find(status, Kind::AllMembersReady).is_some_and(Condition::is_true)
        && !phase.is_some_and(StatusPhase::is_halted)
}

/// Since when the members have been running and healthy, apart from maintenance. Returns `None` if they are not now.
pub(super) fn healthy_since(status: &EtcdStatus) -> Option<Timestamp> {
    let ready = find(status, Kind::AllMembersReady)?;
    if ready.reason == NOT_CHECKED || !was_healthy(status) {
        return None;
    }

    let history = status.upgrade.as_ref().and_then(|it| it.history.as_ref());
    let before_maintenance = history.and_then(|it| it.healthy_since.as_ref());
    // Hibernation keeps the status of a condition and changes only its reason, so `lastTransitionTime` would include
    // the hibernation.
    before_maintenance.unwrap_or(&ready.last_update_time).at()
}

pub(super) fn phase(upgrade: &UpgradeStatus) -> Option<StatusPhase> {
    StatusPhase::read(upgrade.phase.as_deref()?)
}

pub(super) fn version(text: Option<&str>) -> Option<Version> {
    text?.parse().ok()
}
