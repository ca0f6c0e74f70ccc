//! On-demand maintenance of a running cluster: compacts the key history, then defragments the members one at a time,
//! and finally clears NOSPACE alarms. Every step requires all members to be healthy.
//!
//! The leader is defragmented last.

use std::fmt;

use druid_api::{OnDemandMaintenance, TaskMember, TaskResult};
use druid_sidecar_core::defragment::{self, DefragmentBlocker, DefragmentScope, Round};
use druid_sidecar_core::maintenance::has_headroom;
use druid_upgrade::etcd::cluster::{AlarmKind, Answered, ClusterState};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_util::duration::GoDuration;
use jiff::{SignedDuration, Timestamp};

use super::answer::Covered;
use super::failure::{TaskFailure, capitalized};
use super::policy::{Policy, Requirement, Timed, seconds};
use super::unsupported::Unsupported;
use crate::arbiter::Activity;

pub(super) const POLICY: Policy = Policy {
    activity: Activity::Maintenance,
    requires: &[Requirement::Pods, Requirement::Started],
};

pub(super) fn parse(config: &OnDemandMaintenance) -> Result<Timed<Maintenance>, Unsupported> {
    let limit = seconds(config.timeout_seconds, 900);
    Ok((Maintenance::of(config)?, limit))
}

/// A validated `onDemandMaintenance` config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// `None` skips the compaction.
    pub compact: Option<CompactionTarget>,
    pub defragment: bool,
}

/// The revision up to which the history is compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionTarget {
    /// The newest backed-up revision, or the current revision if backups are disabled.
    Covered,
    Revision(i64),
    /// The newest revision that was backed up at least this long ago.
    Age(SignedDuration),
}

/// The revisions that a cluster's backups cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backups {
    /// The Etcd has no backup store.
    None,
    /// The store fails during a NOSPACE alarm.
    Failing,
    /// The last revision of each snapshot in the latest chain.
    Covering(Vec<Covered>),
}

impl Backups {
    /// Evaluates the listing after the attempts to back up the cluster, which was observed `before` and `after` them.
    /// Under NOSPACE, a failing store must not prolong the outage. The compaction then discards only old values, and the
    /// sidecar continues with a full snapshot.
    pub fn after_snapshots(
        listed: Result<Vec<Covered>, TaskFailure>,
        before: &ClusterState,
        after: &ClusterState,
    ) -> Result<Self, TaskFailure> {
        let newest = listed.iter().flatten().map(|it| it.revision).max();
        if !after.has_alarm(AlarmKind::NoSpace) || newest >= Some(before.revision()) {
            listed.map(Self::Covering)
        } else if before.leader() == after.leader() {
            Ok(Self::Failing)
        } else {
            Err(TaskFailure::LeaderUnknown(
                "the leader changed during the snapshot".to_owned(),
            ))
        }
    }
}

/// The next maintenance step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Compact up to this revision.
    Compact(i64),
    /// Transfer leadership, so that the leader is defragmented as a follower.
    HandOver {
        from: MemberName,
        to: MemberName,
    },
    Defragment(MemberName),
    /// Clear the NOSPACE alarm of these members, because enough space is free again.
    ClearNoSpace(Vec<MemberId>),
    Finished,
}

impl Maintenance {
    pub(super) fn of(config: &OnDemandMaintenance) -> Result<Self, Unsupported> {
        let compact = config.etcd_compaction.unwrap_or(false);
        let defragment = config.etcd_defragmentation.unwrap_or(false);
        let target = match (config.compaction_revision, &config.compaction_age) {
            (None, None) => CompactionTarget::Covered,
            (Some(_), Some(_)) => return Err(Unsupported::TwoTargets),
            (Some(_), None) if !compact => {
                return Err(Unsupported::NoCompaction("compactionRevision"));
            }
            (None, Some(_)) if !compact => return Err(Unsupported::NoCompaction("compactionAge")),
            (Some(revision), None) if revision > 0 => CompactionTarget::Revision(revision),
            (Some(revision), None) => {
                return Err(Unsupported::Target {
                    field: "compactionRevision",
                    text: revision.to_string(),
                    remedy: "create a task with a revision of at least 1",
                });
            }
            (None, Some(age)) => CompactionTarget::Age(parse_age(age)?),
        };
        if !compact && !defragment {
            return Err(Unsupported::NoMaintenance);
        }
        Ok(Self {
            compact: compact.then_some(target),
            defragment,
        })
    }

    /// Returns whether a delta snapshot would let the compaction reach its target. The writes that the user wants to
    /// reclaim are usually the most recent ones.
    pub fn needs_delta(&self, cluster: &ClusterState, listed: &[Covered]) -> bool {
        let target = match self.compact {
            Some(CompactionTarget::Covered) => cluster.revision(),
            Some(CompactionTarget::Revision(revision)) => revision,
            Some(CompactionTarget::Age(_)) | None => return false,
        };
        listed.iter().all(|snapshot| snapshot.revision < target)
    }

    /// Explains why the compaction has stopped short of the cluster's revision from `before` the snapshots.
    pub fn shortfall(&self, before: &ClusterState, backups: &Backups) -> Option<String> {
        let Backups::Covering(listed) = backups else {
            return None;
        };
        self.needs_delta(before, listed).then(|| {
            "later revisions were kept, because no snapshot has backed them up; check the condition BackupReady".to_owned()
        })
    }

    /// Returns the revision that the backups should reach even if that takes a full snapshot. If space is short, the
    /// history since the last snapshot may be what fills the database.
    pub fn revision_to_back_up(&self, cluster: &ClusterState) -> Option<i64> {
        let is_short = cluster.has_alarm(AlarmKind::NoSpace) || !has_quota_headroom(cluster);
        (is_short && self.compact == Some(CompactionTarget::Covered)).then(|| cluster.revision())
    }

    /// Returns the next step. `result` records the completed steps, so a restarted operator does not repeat them.
    ///
    /// # Errors
    /// Fails if a member is unhealthy or the compaction target is not allowed. [`TaskFailure::is_transient`] returns
    /// whether a retry can help.
    pub fn next(
        &self,
        result: &TaskResult,
        cluster: &ClusterState,
        backups: &Backups,
        now: Timestamp,
    ) -> Result<Next, TaskFailure> {
        defragment::require_healthy(cluster)?;
        if let Some(target) = self.compact
            && result.compacted_revision.is_none()
        {
            return compaction_revision(target, cluster.revision(), backups, now)
                .map(Next::Compact);
        }
        if !self.defragment {
            return Ok(Next::Finished);
        }
        let scope = match self.compact {
            Some(_) => DefragmentScope::All,
            None => DefragmentScope::Worthwhile,
        };
        let mut round = Round::new(scope);
        let done = result.members.as_deref().unwrap_or_default();
        for (name, status) in cluster.answers() {
            if done.iter().any(|it| it.name == name.0) {
                round.done(status.id);
            }
        }
        let statuses = defragment::Answered::all(cluster);
        let name_of = |id: MemberId| {
            let mut all = cluster.answers();
            let found = all.find(|(_, status)| status.id == id);
            found.map_or_else(|| MemberName(id.to_string()), |(name, _)| name.clone())
        };
        let next = round.next(&statuses);
        // Under NOSPACE, the upgrade cannot finish, and no writes can make a member lag and need a raft snapshot.
        if next != defragment::Next::Finished && !cluster.has_alarm(AlarmKind::NoSpace) {
            let has_begun = *result != TaskResult::default();
            defragment::require_same_version(cluster)
                .map_err(|_| TaskFailure::MixedVersions { has_begun })?;
            defragment::require_links(cluster)?;
        }
        Ok(match next {
            defragment::Next::TransferLeadership { from, to } => Next::HandOver {
                from: name_of(from),
                to: name_of(to),
            },
            defragment::Next::Defragment(id) => Next::Defragment(name_of(id)),
            defragment::Next::Finished => match members_with_nospace_alarm(cluster) {
                full if full.is_empty() || !has_quota_headroom(cluster) => Next::Finished,
                full => Next::ClearNoSpace(full),
            },
        })
    }
}

fn parse_age(age: &str) -> Result<SignedDuration, Unsupported> {
    let parsed = age.parse().ok().and_then(|GoDuration(duration)| {
        let duration = SignedDuration::try_from(duration).ok()?;
        duration.is_positive().then_some(duration)
    });
    parsed.ok_or_else(|| Unsupported::Target {
        field: "compactionAge",
        text: age.to_owned(),
        remedy: "create a task with a duration such as 30m or 1h30m",
    })
}

/// Resolves the target to a revision. Revisions that the backups do not cover are never compacted, because the next
/// delta snapshot needs them.
fn compaction_revision(
    target: CompactionTarget,
    present: i64,
    backups: &Backups,
    now: Timestamp,
) -> Result<i64, TaskFailure> {
    let covered = match backups {
        Backups::None | Backups::Failing => None,
        Backups::Covering(all) => Some(all.as_slice()),
    };
    let newest = covered.map(|all| all.iter().map(|it| it.revision).max());
    if let Some(Some(covered)) = newest
        && covered > present
    {
        return Err(TaskFailure::OtherHistory { covered, present });
    }
    match (target, newest) {
        (CompactionTarget::Revision(wanted), _) if wanted > present => {
            Err(TaskFailure::Ahead { wanted, present })
        }
        (CompactionTarget::Covered | CompactionTarget::Revision(_), Some(None)) => {
            Err(TaskFailure::NothingCovered)
        }
        (CompactionTarget::Covered, None) => Ok(present),
        (CompactionTarget::Covered, Some(Some(newest))) => Ok(newest),
        (CompactionTarget::Revision(wanted), Some(Some(covered))) if wanted > covered => {
            Err(TaskFailure::Uncovered { wanted, covered })
        }
        (CompactionTarget::Revision(wanted), _) => Ok(wanted),
        (CompactionTarget::Age(_), None) => Err(TaskFailure::AgeWithoutBackups),
        (CompactionTarget::Age(age), Some(_)) => {
            let cutoff = now.saturating_sub(age).unwrap_or(Timestamp::MIN);
            let old = covered.unwrap_or_default().iter();
            old.filter(|it| it.at <= cutoff)
                .map(|it| it.revision)
                .max()
                .ok_or(TaskFailure::NothingThatOld(age))
        }
    }
}

fn members_with_nospace_alarm(cluster: &ClusterState) -> Vec<MemberId> {
    let alarms = match &cluster.alarms {
        Answered::Known(alarms) => alarms.as_slice(),
        Answered::Unknown(_) => &[],
    };
    let full = alarms.iter().filter(|it| it.kind == AlarmKind::NoSpace);
    full.map(|it| it.member).collect()
}

fn has_quota_headroom(cluster: &ClusterState) -> bool {
    cluster
        .answers()
        .all(|(_, it)| has_headroom(it.db_size, it.quota.unwrap_or_default()))
}

/// Records what the compaction up to `revision` discards. The record precedes the request, whose response can be
/// lost, and a retry keeps it.
pub fn begin_compaction(result: &mut TaskResult, revision: i64, backups: &Backups) {
    if *backups == Backups::Failing {
        result.possible_loss = Some(format!(
            "point-in-time restores between the last snapshot and revision {revision}, because the backup \
             store failed"
        ));
    }
}

/// Records a compaction up to `revision`.
pub fn record_compaction(result: &mut TaskResult, revision: i64) {
    result.compacted_revision = Some(revision);
}

/// Records a member's defragmentation, with its database sizes in bytes.
pub fn record_defragmentation(result: &mut TaskResult, name: &MemberName, before: u64, after: u64) {
    let number = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let member = TaskMember {
        name: name.0.clone(),
        bytes_before: number(before),
        bytes_after: number(after),
    };
    let members = result.members.get_or_insert_default();
    members.push(member);
    let reclaimed = members.iter().map(|it| it.bytes_before - it.bytes_after);
    result.reclaimed_bytes = Some(reclaimed.sum());
}

pub fn record_cleared_no_space(result: &mut TaskResult) {
    result.cleared_alarms = Some(vec![AlarmKind::NoSpace.to_string()]);
}

/// Summarizes a maintenance result in one sentence.
pub fn maintenance_summary(result: &TaskResult) -> String {
    let mut parts = Vec::new();
    if let Some(revision) = result.compacted_revision {
        parts.push(format!("compacted up to revision {revision}"));
    }
    if let Some(members) = &result.members {
        let count = members.len();
        let members = if count == 1 { "member" } else { "members" };
        let bytes = result.reclaimed_bytes.unwrap_or_default();
        parts.push(format!(
            "{count} {members} defragmented, {bytes} bytes reclaimed"
        ));
    }
    if result.cleared_alarms.is_some() {
        parts.push("alarm NOSPACE cleared".to_owned());
    }
    if let Some(loss) = &result.possible_loss {
        parts.push(format!("possibly lost: {loss}"));
    }
    if parts.is_empty() {
        return "No member has enough free pages to need defragmentation".to_owned();
    }
    capitalized(&parts.join(", "))
}

impl From<DefragmentBlocker> for TaskFailure {
    fn from(blocker: DefragmentBlocker) -> Self {
        match blocker {
            DefragmentBlocker::Corrupt => Self::Corrupt,
            DefragmentBlocker::Because(why) => Self::Unhealthy(why),
        }
    }
}

impl fmt::Display for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compact(revision) => {
                write!(f, "Compacting the history up to revision {revision}")
            }
            Self::HandOver { from, to } => {
                write!(f, "Transferring leadership from {from} to {to}")
            }
            Self::Defragment(member) => write!(f, "Defragmenting member {member}"),
            Self::ClearNoSpace(_) => f.write_str("Clearing the NOSPACE alarm"),
            Self::Finished => f.write_str("Finished"),
        }
    }
}

#[cfg(test)]
mod tests;
