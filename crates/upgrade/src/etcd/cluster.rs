//! An observation of a cluster. Decisions have no other access to the cluster's state.
//!
//! [`ClusterState`] holds the members' responses. [`Observation`] adds the state of the platform: Kubernetes, or the
//! processes of a rehearsal. [`DeepReads`] holds the checks that are slow or that write, which run only when a decision
//! requests them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::etcd::member::{MemberId, MemberName};
use crate::etcd::member_files::MemberFiles;
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::quorum::is_majority;
use crate::etcd::quorum::quorum;
use crate::etcd::version::{Minor, Version};

/// A cluster and the platform that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The template from which a member would be created now.
    pub template: MemberTemplate,
    /// The process of every expected member, including absent members.
    pub processes: BTreeMap<MemberName, Process>,
    /// `etcd.members` has the same keys as `processes`.
    pub etcd: ClusterState,
    /// The name of the snapshot that `snapshot` describes.
    pub snapshot_name: String,
    pub snapshot: SnapshotWork,
    /// The platform's current preparation for a faster restart. It ends without an action of the engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preparing: Option<String>,
    /// What the platform knows about the images of the target version.
    #[serde(default)]
    pub images: ImageCheck,
    /// The reads that a [`crate::Step::Observe`] requested.
    pub deep_reads: DeepReads,
    /// The members whose data is known to differ from the majority. They vote, but serve no client and yield leadership.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub diverged: BTreeSet<MemberName>,
}

impl Observation {
    /// Sets [`Self::diverged`]. Such a member is never ready, so only its leader and its lag show whether it votes.
    #[must_use]
    pub fn with_diverged(mut self, diverged: BTreeSet<MemberName>) -> Self {
        for name in &diverged {
            if let Some(Answer::Status(status)) = self.etcd.members.get_mut(name) {
                status.ready = Ok(());
            }
        }
        self.diverged = diverged;
        self
    }

    /// Returns [`Hashes::Equal`] if all other members are a majority with equal data, and otherwise `hashes`.
    pub(crate) fn ignoring_diverged(&self, hashes: &Hashes) -> Hashes {
        let Hashes::Different {
            revision,
            hashes: by_member,
        } = hashes
        else {
            return hashes.clone();
        };

        let members = self.processes.keys();
        let others: Vec<_> = members
            .filter(|name| !self.diverged.contains(*name))
            .map(|name| by_member.get(name))
            .collect();
        let agree = others
            .iter()
            .all(|hash| hash.is_some() && *hash == others[0]);

        if agree && is_majority(others.len(), self.processes.len()) {
            Hashes::Equal {
                revision: *revision,
            }
        } else {
            hashes.clone()
        }
    }
}

/// The state of the check that pulls and runs images before a member gets them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageCheck {
    /// The check has passed, is not needed, or could not be made.
    #[default]
    NoObjection,
    /// The check is running.
    Pending(String),
    /// An image has the wrong version, or cannot be pulled or run.
    Failed(String),
}

/// The platform's view of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Process {
    Absent,
    /// The process waits for a node, a volume or an image.
    NotStarted {
        incarnation: u64,
        member_template: MemberTemplate,
        why: String,
    },
    /// The process is running or terminating.
    Running {
        /// Identifies the process. It changes with every requested restart.
        incarnation: u64,
        member_template: MemberTemplate,
    },
    /// The process is crash-looping.
    Failing {
        incarnation: u64,
        member_template: MemberTemplate,
        /// The number of exits in this incarnation.
        exits: u32,
        /// The last output of the process.
        last_words: String,
    },
}

/// The responses of a cluster's members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// Every queried member by name, or by endpoint if its name is unknown.
    pub members: BTreeMap<MemberName, Answer>,
    /// Read after a linearizable read on the same member, because 3.4 serves the member list from local state (etcd
    /// #11198).
    pub membership: Answered<Vec<Listed>>,
    pub alarms: Answered<Vec<Alarm>>,
    /// Whether a DNS cache can still have the previous address of a member's pod; see [`crate::etcd::links`].
    #[serde(skip)]
    pub has_new_pod: bool,
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answered<T> {
    Known(T),
    /// Why the query failed.
    Unknown(String),
}

/// One member's response to a status request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The request failed, timed out or returned an invalid response.
    Silent(String),
    Status(Status),
}

/// `Maintenance.Status` and `/version` of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub id: MemberId,
    pub version: Version,
    /// `etcdcluster` in `/version`. `None` for `not_decided`, which a starting cluster reports.
    pub cluster_version: Option<Minor>,
    /// The leader according to this member.
    pub leader: MemberId,
    pub term: u64,
    /// The last raft entry that the member knows to be committed.
    pub raft_index: u64,
    /// The last raft entry that the member has applied.
    pub raft_applied_index: u64,
    pub revision: i64,
    /// The size of the database file in bytes.
    pub db_size: u64,
    /// The bytes of the database file that hold data.
    pub db_size_in_use: u64,
    /// The database quota in bytes, if the member reports it.
    pub quota: Option<u64>,
    /// The format of the database. Reported since 3.6.
    #[serde(default)]
    pub storage_version: Option<Minor>,
    /// The target of the downgrade job, if one is enabled. Reported since 3.6.
    #[serde(default)]
    pub downgrade: Option<Minor>,
    pub learner: bool,
    /// The result of `/readyz`.
    pub ready: Result<(), String>,
    /// The errors in the status response, such as alarms or a missing leader.
    pub errors: Vec<String>,
    /// The peers that the member is connected to; see [`crate::etcd::links`]. `None` if its metrics are unreadable, or if
    /// an earlier sidecar has relayed the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_peers: Option<BTreeSet<MemberId>>,
}

/// An entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub id: MemberId,
    /// Empty if the member was added but has never started.
    pub name: MemberName,
    pub learner: bool,
}

/// An active alarm. A cluster-wide alarm has the member [`MemberId::NONE`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alarm {
    pub member: MemberId,
    pub kind: AlarmKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    /// The quota is exceeded, so only reads and deletes succeed.
    #[serde(rename = "NOSPACE")]
    NoSpace,
    /// The members' data is inconsistent.
    #[serde(rename = "CORRUPT")]
    Corrupt,
    /// An alarm type that this version of druid does not recognize.
    #[serde(rename = "UNKNOWN")]
    Unknown,
}

impl std::fmt::Display for AlarmKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
            Self::Unknown => "UNKNOWN",
        })
    }
}

/// The results of on-demand checks, which take seconds or write to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeepReads {
    #[default]
    Nothing,
    /// The hash comparison, which all other variants need, is still running. Contains its progress.
    Comparing(String),
    Preflight(PreflightReads),
    /// Whether all members hold the same data.
    Data(Hashes),
    /// The verification of a restarted member.
    Member {
        name: MemberName,
        /// Whether a write through this member succeeded and could be read through another member.
        write: Answered<()>,
        hashes: Hashes,
    },
}

/// Preflight inputs that are read on demand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreflightReads {
    /// Whether the members hold the same data.
    pub hashes: Hashes,
    pub auth: Answered<Switch>,
    /// Whether etcd has users. Set only for a version change between 3.4 and 3.5.
    #[serde(default)]
    pub has_users: Option<Answered<bool>>,
    /// Whether any user can log in with a password. Set only for such a version change, with authentication enabled.
    #[serde(default)]
    pub has_passwords: Option<Answered<bool>>,
    /// Whether each member reports an enabled downgrade job. Members on 3.4, which has no such job, are omitted.
    pub downgrade: BTreeMap<MemberName, Answered<Switch>>,
    /// The raft terms of two readings, at least a second apart.
    pub terms: Answered<(u64, u64)>,
    /// The result of the probe write. Set only with `--probe-writes`.
    pub write: Option<Answered<()>>,
    /// Whether the leader's sidecar can verify a snapshot. Set only if the upgrade takes a snapshot.
    #[serde(default)]
    pub verifier: Option<Answered<Verifier>>,
    /// The contents of the data directories that were requested.
    #[serde(default)]
    pub files: BTreeMap<MemberName, Answered<MemberFiles>>,
    /// The raft snapshots that the engine has forced in this attempt.
    #[serde(default)]
    pub forced_snapshots: ForcedSnapshots,
    /// The members whose sidecar has found corruption in their database.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub corruption: BTreeMap<MemberName, Corruption>,
}

/// What a scan has found in the database of a running member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Corruption {
    pub findings: String,
    /// The versions of etcd that may fail to start on the database.
    pub failing_versions: Vec<Minor>,
}

/// The engine's tries to make every member save a raft snapshot. Losing this state only causes a retry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedSnapshots {
    pub tries: u32,
    /// Whether a try has succeeded.
    pub is_saved: bool,
}

impl ForcedSnapshots {
    /// Counts one try.
    pub fn count(&mut self, is_saved: bool) {
        self.tries += 1;
        self.is_saved |= is_saved;
    }
}

/// Whether a sidecar can verify a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verifier {
    Able,
    /// The sidecar is etcd-backup-restore, which has no such route.
    Foreign,
}

impl Verifier {
    /// Interprets the HTTP status of `/snapshot/verify` without a snapshot name. druid's sidecar rejects that request
    /// on leaders and followers alike; other sidecars do not have the route.
    pub fn of(status: u16) -> Answered<Self> {
        match status {
            400 => Answered::Known(Self::Able),
            404 => Answered::Known(Self::Foreign),
            other => Answered::Unknown(format!("/snapshot/verify returned HTTP status {other}")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Switch {
    On,
    Off,
}

/// The outcome of comparing HashKV over all voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hashes {
    /// All voters have the same data.
    Equal { revision: i64 },
    /// At least two voters hold different data.
    Different {
        revision: i64,
        hashes: BTreeMap<MemberName, u32>,
    },
    /// The hashes could not be compared. This must never be treated as equal.
    Unknown(String),
}

/// The progress of a full snapshot. The engine chooses the name, and repeated requests for one name refer to the same
/// snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotWork {
    /// The platform has no request with this name.
    #[default]
    Absent,
    /// The request waits for the described task.
    Queued(String),
    Taking,
    /// The request was rejected, for example because the cluster is not ready or another task is running.
    Rejected(String),
    Failed(String),
    /// The snapshot exists and has not been verified.
    Taken,
    Verifying,
    /// The snapshot is intact.
    Verified {
        /// The last revision in the snapshot.
        revision: i64,
        bytes: u64,
        /// In hexadecimal.
        sha256: String,
    },
    /// The snapshot is corrupt.
    Damaged(String),
}

/// The maximum number of committed raft entries that a healthy member has not applied.
pub const MAX_RAFT_LAG: u64 = 100;

impl Process {
    /// Returns whether the process crash-loops or has not started.
    pub fn is_down(&self) -> bool {
        matches!(self, Self::Failing { .. } | Self::NotStarted { .. })
    }

    pub fn member_template(&self) -> Option<&MemberTemplate> {
        match self {
            Self::Absent => None,
            Self::NotStarted {
                member_template, ..
            }
            | Self::Running {
                member_template, ..
            }
            | Self::Failing {
                member_template, ..
            } => Some(member_template),
        }
    }

    /// Returns the version in the template of the process.
    pub fn version(&self) -> Option<Version> {
        self.member_template()
            .map(|member_template| member_template.version)
    }
}

impl Answer {
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Silent(_) => None,
            Self::Status(status) => Some(status),
        }
    }
}

impl ClusterState {
    /// Returns the members that responded.
    pub fn answers(&self) -> impl Iterator<Item = (&MemberName, &Status)> {
        self.members
            .iter()
            .filter_map(|(name, answer)| Some((name, answer.status()?)))
    }

    /// Whether an alarm of this kind is known to be active.
    pub fn has_alarm(&self, kind: AlarmKind) -> bool {
        match &self.alarms {
            Answered::Known(alarms) => alarms.iter().any(|alarm| alarm.kind == kind),
            Answered::Unknown(_) => false,
        }
    }

    /// Returns the highest raft index that any member knows to be committed.
    pub fn committed(&self) -> u64 {
        self.answers()
            .map(|(_, status)| status.raft_index)
            .max()
            .unwrap_or(0)
    }

    /// Returns the highest revision of any member.
    pub fn revision(&self) -> i64 {
        self.answers()
            .map(|(_, status)| status.revision)
            .max()
            .unwrap_or(0)
    }

    /// Returns the leader that a majority of *all* members reports in the highest observed term.
    pub fn leader(&self) -> Option<&MemberName> {
        let term = self.answers().map(|(_, status)| status.term).max()?;
        let mut votes: BTreeMap<MemberId, usize> = BTreeMap::new();
        for (_, status) in self.answers().filter(|(_, status)| status.term == term) {
            *votes.entry(status.leader).or_default() += 1;
        }
        let (leader, votes) = votes.into_iter().max_by_key(|(_, votes)| *votes)?;
        let quorum = quorum(self.members.len());
        if leader == MemberId::NONE || votes < quorum {
            return None;
        }
        self.answers()
            .find(|(_, status)| status.id == leader)
            .map(|(name, _)| name)
    }
}
