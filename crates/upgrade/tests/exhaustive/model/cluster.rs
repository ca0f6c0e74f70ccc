//! The modeled cluster, and its conversion to an observation.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{
    Alarm, AlarmKind, Answer, Answered, ClusterState, DeepReads, ForcedSnapshots, Hashes,
    ImageCheck, Listed, Observation, PreflightReads, Process, SnapshotWork, Status, Switch,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;

use super::Versions;
use crate::key::Shared;

const REVISION: i64 = 10;

/// A compact form of [`MemberTemplate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PodTemplate {
    pub(crate) version: Version,
    pub(crate) template: u8,
}

impl PodTemplate {
    /// The template of a pod whose image is not the one that it was created from.
    pub(crate) const REWRITTEN: u8 = u8::MAX;

    pub(crate) fn member_template(self) -> MemberTemplate {
        let template = match self.template {
            Self::REWRITTEN => TemplateHash::manually_changed(),
            number => TemplateHash(number.to_string()),
        };
        MemberTemplate {
            version: self.version,
            template,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum State {
    Up,
    /// Stopped, and not recreated yet.
    Gone,
    /// Waiting for a volume, or for kubelet's in-place restart.
    Waiting,
    Starting,
    Failing,
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) pod: PodTemplate,
    pub(super) state: State,
    pub(super) incarnation: u64,
    /// The storage version of the member's data.
    pub(super) format: Version,
    /// The version of the old process that still responds after the pod was patched.
    pub(super) lingering_version: Option<Version>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SnapshotPhase {
    Absent,
    Queued,
    Taking,
    Taken,
    Verifying,
    Verified,
    TooOld,
    Failed,
    Damaged,
    Rejected,
}

/// The state of the check of the new version's image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Image {
    Accepted,
    Checking,
    Rejected,
}

/// The part of the model that the engine can observe.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    pub(super) template: PodTemplate,
    pub(super) leader: Option<usize>,
    pub(super) version: Version,
    pub(super) versions: Versions,
    /// Whether etcd's downgrade job is enabled.
    pub(super) job: bool,
    pub(super) snapshot_name: Shared<String>,
    pub(super) snapshot: SnapshotPhase,
    pub(super) diverged: bool,
    pub(super) alarm: bool,
    pub(super) image: Image,
    /// Two members that cannot reach each other.
    pub(super) broken_link: Option<[usize; 2]>,
}

pub(super) fn name(member: usize) -> MemberName {
    MemberName(format!("m{member}"))
}

pub(super) fn number(name: &MemberName) -> usize {
    name.0[1..].parse().unwrap()
}

impl Cluster {
    pub(super) fn is_up(&self, member: usize) -> bool {
        self.members[member].state == State::Up
    }

    pub(super) fn up_count(&self) -> usize {
        self.members
            .iter()
            .filter(|member| member.state == State::Up)
            .count()
    }

    pub(super) fn can_reach(&self, one: usize, other: usize) -> bool {
        self.broken_link != Some([one.min(other), one.max(other)])
    }

    /// Returns the ends of the broken link, if both are up.
    pub(super) fn disconnected_members(&self) -> Option<[usize; 2]> {
        self.broken_link
            .filter(|ends| ends.iter().all(|end| self.is_up(*end)))
    }

    pub(super) fn quorum(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// Clears the leader if it is down or has lost quorum.
    pub(super) fn drop_lost_leader(&mut self) {
        if self.up_count() < self.quorum() || self.leader.is_some_and(|leader| !self.is_up(leader))
        {
            self.leader = None;
        }
    }

    /// Returns the cluster version that the leader would set. A change requires a response from every member.
    pub(super) fn next_version(&self) -> Version {
        if self.leader.is_none() || self.up_count() < self.members.len() {
            return self.version;
        }
        if self.job {
            return self.versions.old;
        }
        self.members
            .iter()
            .map(|member| member.pod.version)
            .min()
            .unwrap()
    }

    /// Whether the member's storage version differs from the cluster version. Only the new version migrates data.
    pub(super) fn needs_migration(&self, m: usize) -> bool {
        let Member { pod, format, .. } = self.members[m];
        self.versions.job
            && self.is_up(m)
            && pod.version == self.versions.new
            && format != self.version
    }

    pub(super) fn is_job_over(&self) -> bool {
        let old = self.versions.old;
        let all = self.members.iter().all(|it| it.pod.version == old);
        self.job && all && self.leader.is_some() && self.up_count() == self.members.len()
    }

    /// Whether this version can read the member's data.
    pub(super) fn can_read(&self, m: usize, version: Version) -> bool {
        let Versions { new, job, .. } = self.versions;
        !job || version == new || self.version != new && self.members[m].format != new
    }

    fn status(&self, member: usize) -> Status {
        let Member {
            pod,
            format,
            lingering_version,
            ..
        } = self.members[member];
        let version = lingering_version.unwrap_or(pod.version);
        let reports_storage = self.versions.job && version == self.versions.new;
        let peers = (0..self.members.len()).filter(|peer| self.can_reach(member, *peer));
        Status {
            id: MemberId(member as u64 + 1),
            version,
            cluster_version: Some(self.version.minor),
            leader: self
                .leader
                .map_or(MemberId::NONE, |leader| MemberId(leader as u64 + 1)),
            term: 1,
            raft_index: 100,
            raft_applied_index: 100,
            revision: REVISION,
            db_size: 1,
            db_size_in_use: 1,
            quota: Some(1000),
            storage_version: reports_storage.then_some(format.minor),
            downgrade: (reports_storage && self.job).then_some(self.versions.old.minor),
            learner: false,
            ready: Ok(()),
            errors: Vec::new(),
            active_peers: Some(peers.map(|peer| MemberId(peer as u64 + 1)).collect()),
        }
    }

    fn process(member: &Member) -> Process {
        let (incarnation, member_template) = (member.incarnation, member.pod.member_template());
        match member.state {
            State::Gone => Process::Absent,
            State::Waiting => Process::NotStarted {
                incarnation,
                member_template,
                why: "no volume".to_owned(),
            },
            State::Up | State::Starting | State::Down => Process::Running {
                incarnation,
                member_template,
            },
            State::Failing => Process::Failing {
                incarnation,
                member_template,
                exits: 2,
                last_words: "fatal".to_owned(),
            },
        }
    }

    fn hashes(&self) -> Hashes {
        if self.diverged {
            let hashes = BTreeMap::from([(name(0), 1), (name(1), 2)]);
            Hashes::Different {
                revision: REVISION,
                hashes,
            }
        } else {
            Hashes::Equal { revision: REVISION }
        }
    }

    fn deep_reads(&self, needs: &Needs) -> DeepReads {
        let job = if self.job { Switch::On } else { Switch::Off };
        match needs {
            Needs::Nothing => DeepReads::Nothing,
            Needs::Preflight => DeepReads::Preflight(PreflightReads {
                hashes: self.hashes(),
                auth: Answered::Known(Switch::Off),
                downgrade: (0..self.members.len())
                    .map(|m| (name(m), Answered::Known(job)))
                    .collect(),
                terms: Answered::Known((1, 1)),
                write: None,
                has_users: None,
                has_passwords: None,
                verifier: None,
                files: BTreeMap::new(),
                forced_snapshots: ForcedSnapshots::default(),
                corruption: BTreeMap::new(),
            }),
            Needs::Data => DeepReads::Data(self.hashes()),
            Needs::Member(member) => DeepReads::Member {
                name: member.clone(),
                write: if self.alarm {
                    Answered::Unknown("no space".to_owned())
                } else {
                    Answered::Known(())
                },
                hashes: self.hashes(),
            },
        }
    }

    fn alarms(&self) -> Vec<Alarm> {
        let alarm = Alarm {
            member: MemberId(1),
            kind: AlarmKind::NoSpace,
        };
        self.alarm.then_some(alarm).into_iter().collect()
    }

    fn image_check(&self, target: Version) -> ImageCheck {
        match self.image {
            Image::Checking if target == self.versions.new => {
                ImageCheck::Pending("a pull".to_owned())
            }
            Image::Rejected if target == self.versions.new => {
                ImageCheck::Failed("wrong version".to_owned())
            }
            Image::Accepted | Image::Checking | Image::Rejected => ImageCheck::NoObjection,
        }
    }

    pub(super) fn observe(
        &self,
        target: Version,
        snapshot_name: String,
        needs: &Needs,
    ) -> Observation {
        let answer = |member: usize| {
            if self.is_up(member) || self.members[member].lingering_version.is_some() {
                Answer::Status(self.status(member))
            } else {
                Answer::Silent("no answer".to_owned())
            }
        };
        let all = || 0..self.members.len();
        let listed = |member: usize| Listed {
            id: MemberId(member as u64 + 1),
            name: name(member),
            learner: false,
        };
        let linearizable = self.leader.is_some();
        let snapshot = match self.snapshot {
            _ if snapshot_name != *self.snapshot_name => SnapshotWork::Absent,
            SnapshotPhase::Absent => SnapshotWork::Absent,
            SnapshotPhase::Queued => SnapshotWork::Queued("a compaction".to_owned()),
            SnapshotPhase::Taking => SnapshotWork::Taking,
            SnapshotPhase::Taken => SnapshotWork::Taken,
            SnapshotPhase::Verifying => SnapshotWork::Verifying,
            SnapshotPhase::Verified => verified(REVISION),
            SnapshotPhase::TooOld => verified(REVISION - 1),
            SnapshotPhase::Failed => SnapshotWork::Failed("disk full".to_owned()),
            SnapshotPhase::Damaged => SnapshotWork::Damaged("digest".to_owned()),
            SnapshotPhase::Rejected => SnapshotWork::Rejected("busy".to_owned()),
        };
        Observation {
            preparing: None,
            images: self.image_check(target),
            template: self.template.member_template(),
            processes: all()
                .map(|m| (name(m), Self::process(&self.members[m])))
                .collect(),
            etcd: ClusterState {
                members: all().map(|m| (name(m), answer(m))).collect(),
                membership: if linearizable {
                    Answered::Known(all().map(listed).collect())
                } else {
                    Answered::Unknown("no leader".to_owned())
                },
                alarms: Answered::Known(self.alarms()),
                has_new_pod: false,
            },
            snapshot_name,
            snapshot,
            deep_reads: self.deep_reads(needs),
            diverged: BTreeSet::new(),
        }
    }
}

fn verified(revision: i64) -> SnapshotWork {
    SnapshotWork::Verified {
        revision,
        bytes: 1,
        sha256: "00".to_owned(),
    }
}
