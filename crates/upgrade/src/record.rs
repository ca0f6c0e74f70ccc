//! The desired state of a cluster, and the record of its current attempt. Only the record survives an engine crash.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::step::{Act, Halt, MemberProblem, Needs};
use crate::etcd::member::MemberName;
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::{Direction, Version};

/// The target and the settings that the user has specified.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DesiredState {
    pub target: MemberTemplate,
    /// Whether an upgrade requires a full snapshot: the cluster has a backup store, and is not being hibernated or
    /// resumed.
    pub snapshot: bool,
    pub policy: Policy,
    /// The number of the attempt whose halt the user has acknowledged, or 0.
    pub acknowledged: u32,
    pub limits: Limits,
}

/// The points at which an attempt waits for the user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Policy {
    /// Start no new restart. A revert continues, and a member that cannot join still follows the cluster version.
    pub paused: bool,
    /// Pause once this many members run the target version. Same-version updates ignore it.
    pub pause_after: Option<usize>,
    /// Keep the last member on the old version. The cluster version then does not rise, and a rollback only exchanges
    /// binaries. Applies only to upgrades.
    pub hold_last: bool,
}

/// Timeouts and failure limits. `member` and `snapshot` are extended by the size of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Limits {
    /// The time that a restarted member has to become healthy before it is reverted or the attempt halts.
    pub member: SignedDuration,
    /// The timeout for taking and verifying one snapshot.
    pub snapshot: SignedDuration,
    /// The maximum age of the verified snapshot at the first restart.
    pub snapshot_age: SignedDuration,
    /// The maximum age of the passed preflight at the first restart.
    pub preflight_age: SignedDuration,
    /// The time after which any other wait is reported as overdue.
    pub wait: SignedDuration,
    /// The number of failed snapshots that halts the attempt.
    pub snapshot_failures: u32,
    /// The minimum time from the request of the first failed snapshot to the next request. It doubles with each
    /// further failure.
    pub snapshot_backoff: SignedDuration,
    /// The number of exits after which a restarted member has failed.
    pub exits: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            member: SignedDuration::from_mins(2),
            snapshot: SignedDuration::from_mins(30),
            snapshot_age: SignedDuration::from_mins(60),
            preflight_age: SignedDuration::from_mins(1),
            // The leader polls the members' versions every 4 s. etcd's own tests wait for 30 s.
            wait: SignedDuration::from_secs(30),
            snapshot_failures: 3,
            snapshot_backoff: SignedDuration::from_secs(15),
            exits: 2,
        }
    }
}

/// The progress of the current attempt. It is persisted before every action, so that the engine resumes after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Record {
    /// The number of this attempt in the cluster's lifetime, or 0 before the first attempt.
    pub attempt: u32,
    pub from: MemberTemplate,
    pub to: MemberTemplate,
    pub phase: Phase,
    pub started: Timestamp,
    /// The two versions on which an unfinished attempt may have left members. Later attempts inherit them until all
    /// members have reached the target.
    pub mixed: Option<(Version, Version)>,
    /// When the preflight last passed.
    pub cleared: Option<Timestamp>,
    pub snapshot: Snapshot,
    /// Whether the attempt has restarted a member or started the downgrade job.
    pub touched: bool,
    /// The restarts since a member last reached the target.
    #[serde(default)]
    pub restarts: Restarts,
    /// The member that is being replaced, until it has been verified.
    pub current: Option<MemberRestart>,
    /// The running snapshot or the process of the current member, and the start of its timeout. The operator does
    /// not persist it, so the timeout restarts with the operator.
    ///
    /// Between the decision to restart an unresponsive member and the request, it names that restart.
    #[serde(default)]
    pub begun: Option<(String, Timestamp)>,
    /// Like `begun`, the operator does not persist this.
    #[serde(default)]
    pub startup: Startup,
    /// The phase of each member that this attempt has restarted.
    pub members: BTreeMap<MemberName, MemberPhase>,
    /// The [`super::WaitReason::code`] and the start time of the current wait.
    pub waiting: Option<(String, Timestamp)>,
    /// The start of the limited wait for the links between the members, before the next restart. Like `begun`, the operator
    /// does not persist this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links_awaited: Option<Timestamp>,
    /// Set while the attempt requires manual intervention.
    pub halt: Option<Halt>,
}

/// What extends the start timeout of the current member.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Startup {
    /// The size of a single member's database before the restart. Otherwise the other members report the size.
    pub database_bytes: Option<u64>,
    /// The last raft entry that the member has applied while it was catching up.
    pub applied: Option<u64>,
}

/// Counts restarts, so that every restart loop is bounded.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Restarts {
    /// The number of processes whose restart was requested.
    pub count: u32,
    /// The incarnation that was counted last, so that a repeated request counts once. The operator does not store it.
    pub last: Option<u64>,
}

/// The phase of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Running the preflight checks.
    Preflight,
    /// Taking and verifying the snapshot.
    Snapshot,
    /// Replacing members.
    Rolling,
    /// All members run the target, and the cluster version has yet to follow.
    AwaitingClusterVersion,
    Done,
    /// Reverting a failed member.
    PuttingBack,
    /// Halted after a failed member was reverted.
    RolledBack,
    /// Halted for another reason.
    Blocked,
}

/// The progress of one member in an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberPhase {
    /// Being restarted on the target.
    Replacing,
    /// Verified on the target.
    Replaced,
    /// Reverted to its previous version.
    PutBack,
}

/// The earlier name of [`MemberRestart`].
pub type Replacement = MemberRestart;

/// The member that restarted last, until it is verified or reverted. It keeps its data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberRestart {
    pub member: MemberName,
    pub from: MemberTemplate,
    /// Only the version is binding. The rest of the template follows the current target.
    pub to: MemberTemplate,
    /// When the restart was last requested.
    pub since: Timestamp,
    /// Why the member is being reverted to the version of `from`, if it is.
    pub failed: Option<MemberProblem>,
}

/// The snapshot of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Snapshot {
    /// The number of snapshots requested in this attempt. It is part of the snapshot's name.
    pub tries: u32,
    /// The number of snapshots that could not be taken or verified. Rejected requests do not count.
    pub failures: u32,
    /// The state of the latest snapshot.
    pub state: SnapshotState,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    /// No snapshot was requested, or the latest request failed or was rejected.
    Missing,
    /// Requested, and not verified yet.
    Asked {
        /// The minimum revision of the snapshot: the cluster's revision before the request.
        floor: i64,
        at: Timestamp,
    },
    /// The snapshot is intact and recent enough.
    Verified {
        /// The last revision in the snapshot.
        revision: i64,
        /// In hexadecimal.
        sha256: String,
        at: Timestamp,
    },
}

impl Record {
    /// Returns the record of a cluster that has had no attempt, and whose members all have this template.
    pub fn new(member_template: MemberTemplate, now: Timestamp) -> Self {
        Self {
            attempt: 0,
            from: member_template.clone(),
            to: member_template,
            phase: Phase::Done,
            started: now,
            mixed: None,
            cleared: None,
            snapshot: Snapshot {
                tries: 0,
                failures: 0,
                state: SnapshotState::Missing,
            },
            touched: false,
            restarts: Restarts::default(),
            current: None,
            begun: None,
            startup: Startup::default(),
            members: BTreeMap::new(),
            waiting: None,
            links_awaited: None,
            halt: None,
        }
    }

    pub fn direction(&self) -> Direction {
        Direction::between(self.from.version, self.to.version)
    }

    /// Whether the engine may have selected another version for the template or for a member. Once a version change has
    /// passed its preflight, this holds until the attempt ends.
    pub fn is_switching_version(&self) -> bool {
        let may_have_begun = self.cleared.is_some() || self.touched;
        let current = self.current.as_ref();

        (self.is_unfinished_version_change() && may_have_begun)
            || current.is_some_and(MemberRestart::changes_version)
    }

    /// Returns the record after all members have reported `version`, or `None` if it is unchanged. The record may have the
    /// version that a mislabeled image declares. Applies only while the engine is not switching versions.
    pub fn with_reported_version(&self, version: Version) -> Option<Self> {
        let mut corrected = self.clone();

        // The direction decides whether a snapshot is required, and a revert returns to this version.
        if self.is_unfinished_version_change() && self.to.version != version {
            corrected.from.version = version;
        }

        // The engine would otherwise restart this member on the declared version, without a preflight.
        if let Some(restart) = &mut corrected.current {
            (restart.from.version, restart.to.version) = (version, version);
        }

        (corrected != *self).then_some(corrected)
    }

    /// Whether this attempt is an upgrade or a rollback that is not done.
    pub fn is_unfinished_version_change(&self) -> bool {
        self.phase != Phase::Done && self.direction() != Direction::Same
    }

    /// Whether this attempt stays within the two versions on which an unfinished attempt has left members.
    pub fn continues_unfinished_attempt(&self) -> bool {
        let versions = [self.from.version, self.to.version];
        self.mixed
            .is_some_and(|(one, other)| versions.iter().all(|it| [one, other].contains(it)))
    }

    /// Returns the name of the latest requested snapshot. The name is unique to the attempt and the try, so an earlier
    /// snapshot cannot be mistaken for it.
    pub fn snapshot_name(&self) -> String {
        format!("upgrade-{}-try-{}", self.attempt, self.snapshot.tries)
    }

    /// Records the decision to restart a running process that is already unhealthy. Until the restart is requested, a
    /// missing response does not mean that the member is shutting down.
    pub(super) fn note_due_restart(
        &mut self,
        member: &MemberName,
        incarnation: u64,
        now: Timestamp,
    ) {
        self.begun = Some((due_restart(member, incarnation), now));
    }

    /// Whether the restart of this process was decided while it was unhealthy, and not requested yet.
    pub(super) fn is_restart_due(&self, member: &MemberName, incarnation: u64) -> bool {
        let begun = self.begun.as_ref();
        begun.is_some_and(|(what, _)| *what == due_restart(member, incarnation))
    }

    /// Returns the record after the platform has executed `act`, or `None` if it is unchanged. The change need not
    /// survive a crash, because a repeated restart request names the same process.
    pub fn after_act(&self, act: &Act) -> Option<Self> {
        let Act::Restart {
            member,
            incarnation,
        } = act
        else {
            return None;
        };
        let mut after = self.clone();
        if self.is_restart_due(member, *incarnation) {
            after.begun = None;
        }
        if after.restarts.last.replace(*incarnation) != Some(*incarnation) {
            after.restarts.count += 1;
        }
        (after != *self).then_some(after)
    }

    /// Returns the reads for the second observation, which confirms an action that was decided with `needs`. The record
    /// keeps the result of all reads except a failed preflight.
    pub fn needs_to_confirm(&self, needs: &Needs) -> Needs {
        if *needs == Needs::Preflight && self.phase == Phase::Preflight {
            Needs::Preflight
        } else {
            Needs::Nothing
        }
    }

    /// Whether the attempt is halted, and `acknowledged` is its number.
    pub fn is_acknowledged(&self, acknowledged: u32) -> bool {
        self.halt.is_some() && acknowledged == self.attempt
    }

    /// Returns the record of the next attempt. It inherits the current member, because a restarted member must be
    /// verified even if the target has changed.
    #[must_use]
    pub(super) fn next_attempt(
        &self,
        from: MemberTemplate,
        to: MemberTemplate,
        now: Timestamp,
    ) -> Self {
        let mixed = if self.phase == Phase::Done {
            None
        } else if self.touched && self.direction() != Direction::Same {
            Some((self.from.version, self.to.version))
        } else {
            self.mixed
        };
        let current = self.current.clone().map(|restart| MemberRestart {
            since: now,
            ..restart
        });
        Self {
            attempt: self.attempt + 1,
            mixed,
            current,
            startup: self.startup,
            from,
            phase: Phase::Preflight,
            ..Self::new(to, now)
        }
    }
}

fn due_restart(member: &MemberName, incarnation: u64) -> String {
    format!("restart of {member} {incarnation}")
}
