//! The results of a decision (actions, waits and halts), with their codes, messages and remedies.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::etcd::cluster::AlarmKind;
use crate::etcd::links::{LINK_REMEDY, Link, SETTLE_TIME};
use crate::etcd::member::MemberName;
use crate::etcd::version::{Minor, Version};
use crate::problem::{Diagnostic, Severity};
use crate::refusal::Refusal;

/// What the engine does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The cluster has reached the target.
    Done,
    /// Observe again with these additional reads.
    Observe(Needs),
    /// Execute the action, then observe again.
    Act(Act),
    Wait(Wait),
    /// The attempt has blockers. Every decision evaluates them again.
    Refuse(Vec<Refusal>),
    /// The attempt requires manual intervention: an acknowledgment or another target.
    Halt(Halt),
}

/// Which of [`crate::etcd::cluster::DeepReads`] the next decision needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Needs {
    #[default]
    Nothing,
    Preflight,
    /// The probe write and the hash comparison for a restarted member.
    Member(MemberName),
    /// A comparison of all members' data.
    Data,
}

/// A change to the cluster. Every action is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// Take a full snapshot under this name.
    TakeSnapshot(String),
    /// Verify the snapshot of this name.
    VerifySnapshot(String),
    /// Create members on this version from now on. The rest of the template comes from the current spec.
    SetTemplate(Version),
    /// Start etcd's downgrade job, which migrates the data to the storage version of this minor version.
    StartDowngradeJob(Minor),
    /// Cancel the downgrade job. The cluster keeps its current version.
    CancelDowngradeJob,
    /// Commit raft entries that change no key until every member has saved a raft snapshot.
    ForceRaftSnapshot,
    MoveLeader {
        from: MemberName,
        to: MemberName,
    },
    /// Stop the member and recreate it from the template, unless its incarnation has changed.
    Restart {
        member: MemberName,
        /// The incarnation of the observed [`crate::etcd::cluster::Process`].
        incarnation: u64,
    },
}

impl Act {
    /// Whether the action is unsafe on a stale observation. The engine executes such an action only if a second, live
    /// observation yields the same step.
    pub fn needs_live_observation(&self) -> bool {
        match self {
            Self::VerifySnapshot(_) | Self::ForceRaftSnapshot => false,
            // A member that is down can be recreated from the template at any moment.
            Self::SetTemplate(_)
            | Self::TakeSnapshot(_)
            | Self::StartDowngradeJob(_)
            | Self::CancelDowngradeJob
            | Self::MoveLeader { .. }
            | Self::Restart { .. } => true,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    pub why: WaitReason,
    pub since: Timestamp,
    /// `None` if the wait is for the user or for another task.
    pub deadline: Option<Timestamp>,
    pub overdue: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WaitReason {
    #[error("paused")]
    Paused,
    /// See [`crate::Policy::pause_after`].
    #[error("paused after {replaced} of {members} members, as requested")]
    PausedAfter { replaced: usize, members: usize },
    /// See [`crate::Policy::hold_last`].
    #[error(
        "the last member, {member}, is held on the old version, so a rollback requires only restarts"
    )]
    HeldLast { member: MemberName },
    #[error("preflight could not check: {}", .0.join("; "))]
    PreflightUnknown(Vec<String>),
    /// The snapshot waits for another task.
    #[error("snapshot {name} is queued: {what}")]
    SnapshotQueued { name: String, what: String },
    #[error("snapshot {0} is being taken")]
    SnapshotTaking(String),
    #[error("snapshot {0} is being verified")]
    SnapshotVerifying(String),
    /// A rejected request does not count as a failed snapshot.
    #[error("snapshot {name} was rejected ({why}) and will be retried")]
    SnapshotRejected { name: String, why: String },
    /// The next snapshot waits, so that a short outage does not use up all tries.
    #[error("snapshot {name} failed ({why}) and will be retried")]
    SnapshotBackoff { name: String, why: String },
    /// The restart was requested, and the old process still exists.
    #[error("{member} is being restarted")]
    GoingDown { member: MemberName },
    /// The restarted member is not healthy yet.
    #[error("{member} is starting on {version}: it {problem}")]
    ComingUp {
        member: MemberName,
        version: Version,
        problem: MemberProblem,
    },
    /// The restarted member waits for a node, a volume or an image.
    #[error("{member} has not started: {what}")]
    NotStarted { member: MemberName, what: String },
    /// A member is unhealthy for a reason other than a requested restart.
    #[error("{member} {problem}")]
    Unhealthy {
        member: MemberName,
        problem: MemberProblem,
    },
    #[error("the members' data is being compared: {0}")]
    Comparing(String),
    #[error("the members' data could not be compared: {0}")]
    NotComparable(String),
    #[error("the member list could not be read: {0}")]
    MembershipUnknown(String),
    /// The member list does not match the platform's processes.
    #[error("the cluster has {listed} members, expected {expected}")]
    MembershipDiffers { listed: usize, expected: usize },
    #[error("the alarms could not be read: {0}")]
    AlarmsUnknown(String),
    #[error("alarm {0} is active")]
    AlarmActive(AlarmKind),
    #[error("no leader is reported by a majority of the members")]
    NoLeader,
    #[error("no updated member is available for the leadership transfer")]
    NoSuccessor,
    /// The next restart or leadership transfer could cost the quorum.
    #[error("{0}; {LINK_REMEDY}")]
    LinkDown(Link),
    /// The wait ends by itself, even if the link does not come up.
    #[error("{0}; the update continues after at most {seconds} s", seconds = SETTLE_TIME.as_secs())]
    LinkSettling(Link),
    /// The platform is not ready for a quick restart.
    #[error("the restart is being prepared: {0}")]
    Preparing(String),
    /// The downgrade job has not migrated this member's data yet.
    #[error("{member} is migrating its data to storage version {expected}")]
    DataNotReady { member: MemberName, expected: Minor },
    /// All members run the target, and the cluster version has yet to follow.
    #[error("all members run the target; {member} reports cluster version {}, expected {expected}",
        found.map_or("none".to_owned(), |found| found.to_string()))]
    ClusterVersion {
        member: MemberName,
        found: Option<Minor>,
        expected: Minor,
    },
}

impl WaitReason {
    /// Returns the stable, machine-readable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Paused => "Paused",
            Self::PausedAfter { .. } => "PausedAfter",
            Self::HeldLast { .. } => "HeldLast",
            Self::PreflightUnknown(_) => "PreflightUnknown",
            Self::SnapshotQueued { .. } => "SnapshotQueued",
            Self::SnapshotTaking(_) => "SnapshotTaking",
            Self::SnapshotVerifying(_) => "SnapshotVerifying",
            Self::SnapshotRejected { .. } => "SnapshotRejected",
            Self::SnapshotBackoff { .. } => "SnapshotBackoff",
            Self::GoingDown { .. } => "GoingDown",
            Self::NotStarted { .. } => "NotStarted",
            Self::ComingUp { .. } => "ComingUp",
            Self::Unhealthy { .. } => "Unhealthy",
            Self::Comparing(_) => "Comparing",
            Self::NotComparable(_) => "NotComparable",
            Self::MembershipUnknown(_) => "MembershipUnknown",
            Self::MembershipDiffers { .. } => "MembershipDiffers",
            Self::AlarmsUnknown(_) => "AlarmsUnknown",
            Self::AlarmActive(_) => "AlarmActive",
            Self::NoLeader => "NoLeader",
            Self::NoSuccessor => "NoSuccessor",
            Self::LinkDown(_) => "LinkDown",
            Self::LinkSettling(_) => "LinkSettling",
            Self::Preparing(_) => "Preparing",
            Self::DataNotReady { .. } => "DataNotReady",
            Self::ClusterVersion { .. } => "ClusterVersion",
        }
    }

    /// Whether the wait is a requested pause or hold.
    pub fn is_requested_pause(&self) -> bool {
        match self {
            Self::Paused | Self::PausedAfter { .. } | Self::HeldLast { .. } => true,
            Self::PreflightUnknown(_)
            | Self::SnapshotQueued { .. }
            | Self::SnapshotTaking(_)
            | Self::SnapshotVerifying(_)
            | Self::SnapshotRejected { .. }
            | Self::SnapshotBackoff { .. }
            | Self::GoingDown { .. }
            | Self::NotStarted { .. }
            | Self::ComingUp { .. }
            | Self::Unhealthy { .. }
            | Self::Comparing(_)
            | Self::NotComparable(_)
            | Self::MembershipUnknown(_)
            | Self::MembershipDiffers { .. }
            | Self::AlarmsUnknown(_)
            | Self::AlarmActive(_)
            | Self::NoLeader
            | Self::NoSuccessor
            | Self::LinkDown(_)
            | Self::LinkSettling(_)
            | Self::Preparing(_)
            | Self::DataNotReady { .. }
            | Self::ClusterVersion { .. } => false,
        }
    }
}

/// Why a member is unhealthy. Each message continues a sentence whose subject is the member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberProblem {
    #[error("is not running")]
    Absent,
    /// The member waits for a node, a volume or an image.
    #[error("has not started: {0}")]
    NotStarted(String),
    #[error("has failed {exits} times: {last_words}")]
    Failing {
        exits: u32,
        /// The last output of the process.
        last_words: String,
    },
    #[error("does not respond: {0}")]
    Silent(String),
    #[error("is a learner")]
    Learner,
    #[error("is not in the member list")]
    NotListed,
    /// The member's readiness check fails.
    #[error("is not ready: {0}")]
    NotReady(String),
    #[error("has no leader")]
    NoLeader,
    #[error("is {0} raft entries behind")]
    Behind(u64),
    /// The member runs another version than its template specifies.
    #[error("reports the unexpected version {0}")]
    OtherVersion(Version),
    /// The probe write through this member failed.
    #[error("does not accept writes: {0}")]
    NoWrites(String),
    /// The member has no fault, but is reverted because the target is its previous version again.
    #[error("was restarting when the target changed")]
    TargetChanged,
}

/// Why an attempt requires manual intervention.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Halt {
    #[error("{last}; {failures} snapshots failed, and no member was restarted")]
    SnapshotFailed { failures: u32, last: String },
    /// The member failed on `version`, and is healthy again on `back`.
    #[error("{member} failed on {version} and was reverted to {back}: it {problem}")]
    PutBack {
        member: MemberName,
        version: Version,
        back: Version,
        problem: MemberProblem,
    },
    /// The member fails to start and cannot be reverted.
    #[error(
        "{member} fails to start with the current spec: it {problem}; no other member is restarted"
    )]
    StaysDown {
        member: MemberName,
        problem: MemberProblem,
    },
    /// The member starts on neither version.
    #[error("{member} was reverted to {version} and still fails to start: it {problem}")]
    PutBackFailed {
        member: MemberName,
        version: Version,
        problem: MemberProblem,
    },
    /// Restarts make no progress.
    #[error("{member} has not reached the target after {restarts} restarts")]
    RestartLimit { member: MemberName, restarts: u32 },
    /// The members hold different data.
    #[error("HashKV at revision {revision} differs: {hashes}")]
    HashMismatch {
        revision: i64,
        /// Each member's hash, as text.
        hashes: String,
    },
    /// etcd's corruption check has failed.
    #[error("alarm CORRUPT is active")]
    Corrupt,
}

impl Halt {
    /// Whether a spec change ends the halt, because the member that is down may start with another template.
    pub(super) fn ends_on_spec_change(&self) -> bool {
        match self {
            Self::StaysDown { .. } | Self::PutBackFailed { .. } | Self::RestartLimit { .. } => true,
            Self::SnapshotFailed { .. }
            | Self::PutBack { .. }
            | Self::HashMismatch { .. }
            | Self::Corrupt => false,
        }
    }
}

impl Diagnostic for Halt {
    fn code(&self) -> &'static str {
        match self {
            Self::SnapshotFailed { .. } => "SnapshotFailed",
            Self::PutBack { .. } => "PutBack",
            Self::StaysDown { .. } => "StaysDown",
            Self::PutBackFailed { .. } => "PutBackFailed",
            Self::RestartLimit { .. } => "RestartLimit",
            Self::HashMismatch { .. } => "HashMismatch",
            Self::Corrupt => "Corrupt",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::SnapshotFailed { .. } => {
                "fix the backup store or the corrupt member, then acknowledge the halt to retry"
                    .to_owned()
            }
            Self::PutBack {
                member, version, ..
            } => format!(
                "check the logs of {member} on {version}; acknowledge the halt to retry, or request the \
                 previous version to roll back the other members"
            ),
            Self::StaysDown { member, .. } => format!(
                "check the logs of {member} and correct the spec, which restarts {member} first. \
                 If the spec is not the cause, fix the cause, then acknowledge the halt"
            ),
            Self::PutBackFailed { member, .. } => format!(
                "check the logs of {member}. If the spec is the cause, correct it, which restarts {member}. \
                 Otherwise, provided that the other members have quorum, replace the member (remove it, empty \
                 its data directory, add it again), then acknowledge the halt"
            ),
            Self::RestartLimit { member, .. } => format!(
                "compare the pod of {member} with the StatefulSet's template, and stop the webhook \
                 or controller that changes its image; then acknowledge the halt"
            ),
            Self::HashMismatch { .. } | Self::Corrupt => {
                "do not restart any member: find the member whose data differs and replace it (remove it, empty \
                 its data directory, add it again), clear any CORRUPT alarm with `etcdctl alarm \
                 disarm`, then acknowledge the halt"
                    .to_owned()
            }
        }
    }

    fn severity(&self) -> Severity {
        match self {
            Self::HashMismatch { .. } | Self::Corrupt => Severity::Critical,
            Self::SnapshotFailed { .. }
            | Self::PutBack { .. }
            | Self::StaysDown { .. }
            | Self::RestartLimit { .. }
            | Self::PutBackFailed { .. } => Severity::Warning,
        }
    }
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeSnapshot(name) => write!(f, "take full snapshot {name}"),
            Self::VerifySnapshot(name) => write!(f, "verify snapshot {name}"),
            Self::SetTemplate(version) => write!(f, "set the member template to {version}"),
            Self::StartDowngradeJob(to) => write!(f, "start etcd's downgrade job to {to}"),
            Self::CancelDowngradeJob => f.write_str("cancel etcd's downgrade job"),
            Self::ForceRaftSnapshot => f.write_str("force a raft snapshot on every member"),
            Self::MoveLeader { from, to } => write!(f, "transfer leadership from {from} to {to}"),
            Self::Restart { member, .. } => write!(f, "restart {member}"),
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.why)?;
        if self.overdue {
            f.write_str(" (overdue)")
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Observe(Needs::Nothing) => f.write_str("observe again"),
            Self::Observe(Needs::Preflight) => f.write_str("run the preflight checks"),
            Self::Observe(Needs::Data) => f.write_str("compare the data of all members"),
            Self::Observe(Needs::Member(name)) => write!(f, "check writes and data of {name}"),
            Self::Act(act) => act.fmt(f),
            Self::Wait(wait) => write!(f, "wait: {wait}"),
            Self::Refuse(refusals) => {
                let all: Vec<_> = refusals.iter().map(ToString::to_string).collect();
                write!(f, "refused: {}", all.join("; "))
            }
            Self::Halt(halt) => write!(f, "halted: {halt}"),
        }
    }
}
