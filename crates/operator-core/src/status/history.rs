//! Computes the condition `BackupHistoryConsistent` from the leader's report. The condition is absent until the first
//! conflict. A conflict does not affect `BackupReady`, which Gardener's health check reads, because snapshots continue.

use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::{EtcdStatus, Time};
use druid_backup_core::timeline::{Conflict, Reason, TimelineStatus};
use druid_util::duration::later;
use jiff::SignedDuration;

use super::inputs::StatusInputs;
use crate::assessment::{Member, Timing};
use crate::leases::Role;

const KIND: Kind = Kind::BackupHistoryConsistent;
/// The reason that reports a past event. All others report a present conflict.
pub const RECENT_FORK_REASON: &str = "RecentFork";
/// How long an unplanned fork is reported after the fact.
const RECENT_FORK: SignedDuration = SignedDuration::from_hours(24);

/// Updates the condition. Without a report, as during an election, the condition stays unchanged.
pub(super) fn note(
    inputs: &StatusInputs,
    members: &[Member],
    status: &mut EtcdStatus,
    timing: &mut Timing,
) {
    if inputs.backup.is_none() {
        return merge(status, &[KIND], Vec::new(), timing.now);
    }
    let Some(standing) = leader_standing(inputs, members) else {
        return;
    };
    let finding = match conflict(standing).or_else(|| recent_fork(standing, timing)) {
        Some((reason, message)) => Finding::new(KIND, Truth::False, reason, message),
        None if find(status, KIND).is_some() => {
            let message = format!("The cluster is backed up on timeline {}", standing.timeline);
            Finding::new(KIND, Truth::True, "NoConflict", message)
        }
        None => return,
    };
    merge(status, &[KIND], vec![finding], timing.now);
}

/// A former leader that is frozen or cut off cannot withdraw its report. If the members cannot be queried, its Lease
/// also claims leadership until it expires.
pub(super) fn leader_standing<'a>(
    inputs: &'a StatusInputs,
    members: &[Member],
) -> Option<&'a TimelineStatus> {
    let leaders = members
        .iter()
        .filter(|it| it.role == Some(Role::Leader) && it.is_ready());
    let reports = leaders.filter_map(|it| {
        let lease = inputs.leases.get(&it.name)?;
        Some((lease.standing.as_ref()?, lease.renewed))
    });
    Some(
        reports
            .max_by_key(|(it, renewed)| (it.timeline, *renewed))?
            .0,
    )
}

fn conflict(standing: &TimelineStatus) -> Option<(&'static str, String)> {
    let conflict = standing.conflict.as_ref()?;
    let reason = match conflict {
        Conflict::TwoWriters { .. } => "TwoWriters",
        Conflict::BehindStore { .. } => "BehindStore",
    };
    Some((reason, conflict.to_string()))
}

fn recent_fork(standing: &TimelineStatus, timing: &mut Timing) -> Option<(&'static str, String)> {
    let TimelineStatus {
        timeline, reason, ..
    } = standing;
    let (parent, created) = (standing.parent?, standing.created?);
    let is_unplanned = matches!(
        reason,
        Reason::Diverged | Reason::Unrelated | Reason::SecondWriter
    );
    if !is_unplanned || timing.passed(later(created, RECENT_FORK)) {
        return None;
    }
    let shared = standing
        .fork_revision
        .map(|it| format!(" after revision {it}"));
    let message = format!(
        "etcd diverged from timeline {parent} of the backup store{} ({reason}), and has been backed up on timeline \
         {timeline} since {}; timeline {parent} may hold writes that this cluster lacks; compare the timelines with \
         `druid inspect`",
        shared.unwrap_or_default(),
        Time::seconds(created),
    );
    Some((RECENT_FORK_REASON, message))
}
