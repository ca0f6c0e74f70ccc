//! The cluster of the model, and how the engine sees it.

use std::collections::BTreeMap;

use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{
    Alarm, AlarmKind, Answer, Answered, ClusterState, DeepReads, ForcedSnapshots, Hashes,
    ImageCheck, Listed, Observation, PreflightReads, Process, SnapshotWork, Status, Switch,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;

use super::Releases;
use crate::key::Shared;

const REVISION: i64 = 10;

/// What a member is made from; smaller than a [`MemberTemplate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Kind {
    pub(crate) version: Version,
    pub(crate) template: u8,
}

impl Kind {
    /// The template of a pod whose image is not the one that it was created from.
    pub(crate) const REWRITTEN: u8 = u8::MAX;

    pub(crate) fn member_template(self) -> MemberTemplate {
        let template = match self.template {
            Self::REWRITTEN => TemplateHash::changed_by_hand(),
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
    /// It was stopped, and the platform has not created it again yet.
    Gone,
    /// It waits for its volume, or for kubelet to restart it in its pod.
    Waiting,
    Starting,
    Failing,
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) kind: Kind,
    pub(super) state: State,
    pub(super) incarnation: u64,
    /// What its data is written for.
    pub(super) format: Version,
    /// Its pod is patched, and the etcd of this release has not been stopped yet.
    pub(super) still_answers: Option<Version>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Snap {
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

/// What can be observed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    pub(super) template: Kind,
    pub(super) leader: Option<usize>,
    pub(super) agreed: Version,
    pub(super) releases: Releases,
    /// etcd's own downgrade job is under way.
    pub(super) job: bool,
    pub(super) snapshot_name: Shared<String>,
    pub(super) snapshot: Snap,
    pub(super) diverged: bool,
    pub(super) alarm: bool,
    pub(super) image: Image,
}

pub(super) fn name(member: usize) -> MemberName {
    MemberName(format!("m{member}"))
}

pub(super) fn number(name: &MemberName) -> usize {
    name.0[1..].parse().unwrap()
}

impl Cluster {
    pub(super) fn up(&self, member: usize) -> bool {
        self.members[member].state == State::Up
    }

    pub(super) fn ups(&self) -> usize {
        self.members
            .iter()
            .filter(|member| member.state == State::Up)
            .count()
    }

    pub(super) fn quorum(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// A leader that went away or lost its quorum leads no more.
    pub(super) fn depose(&mut self) {
        if self.ups() < self.quorum() || self.leader.is_some_and(|leader| !self.up(leader)) {
            self.leader = None;
        }
    }

    /// What the leader's version monitor would set: it asks every member.
    pub(super) fn agreement(&self) -> Version {
        if self.leader.is_none() || self.ups() < self.members.len() {
            return self.agreed;
        }
        if self.job {
            return self.releases.old;
        }
        self.members
            .iter()
            .map(|member| member.kind.version)
            .min()
            .unwrap()
    }

    /// Whether the data of a member is to be written in another format now. The old release has none.
    pub(super) fn writes_anew(&self, m: usize) -> bool {
        let Member { kind, format, .. } = self.members[m];
        self.releases.job
            && self.up(m)
            && kind.version == self.releases.new
            && format != self.agreed
    }

    pub(super) fn is_job_over(&self) -> bool {
        let old = self.releases.old;
        let all = self.members.iter().all(|it| it.kind.version == old);
        self.job && all && self.leader.is_some() && self.ups() == self.members.len()
    }

    /// Whether a member that is started as this release can read its data.
    pub(super) fn can_read(&self, m: usize, version: Version) -> bool {
        let Releases { new, job, .. } = self.releases;
        !job || version == new || self.agreed != new && self.members[m].format != new
    }

    fn status(&self, member: usize) -> Status {
        let Member {
            kind,
            format,
            still_answers,
            ..
        } = self.members[member];
        let version = still_answers.unwrap_or(kind.version);
        let tells = self.releases.job && version == self.releases.new;
        Status {
            id: MemberId(member as u64 + 1),
            version,
            cluster_version: Some(self.agreed.minor),
            leader: self
                .leader
                .map_or(MemberId::NOBODY, |leader| MemberId(leader as u64 + 1)),
            term: 1,
            raft_index: 100,
            raft_applied_index: 100,
            revision: REVISION,
            db_size: 1,
            db_size_in_use: 1,
            quota: Some(1000),
            storage_version: tells.then_some(format.minor),
            downgrade: (tells && self.job).then_some(self.releases.old.minor),
            learner: false,
            ready: Ok(()),
            errors: Vec::new(),
        }
    }

    fn process(member: &Member) -> Process {
        let (incarnation, member_template) = (member.incarnation, member.kind.member_template());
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
            Hashes::Equal {
                revision: REVISION,
                hash: 1,
            }
        }
    }

    fn observe_once(&self, needs: &Needs) -> DeepReads {
        let job = if self.job { Switch::On } else { Switch::Off };
        match needs {
            Needs::Nothing => DeepReads::Nothing,
            Needs::Preflight => DeepReads::Preflight(PreflightReads {
                hashes: self.hashes(),
                auth: Answered::Known(Switch::Off),
                downgrade: (0..self.members.len())
                    .map(|m| (name(m), Answered::Known(job)))
                    .collect(),
                terms: (1, 1),
                write: None,
                verifier: None,
                files: BTreeMap::new(),
                forced_snapshots: ForcedSnapshots::default(),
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
            Image::Checking if target == self.releases.new => {
                ImageCheck::Pending("a pull".to_owned())
            }
            Image::Rejected if target == self.releases.new => {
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
            if self.up(member) || self.members[member].still_answers.is_some() {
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
            Snap::Absent => SnapshotWork::Absent,
            Snap::Queued => SnapshotWork::Queued("a compaction".to_owned()),
            Snap::Taking => SnapshotWork::Taking,
            Snap::Taken => SnapshotWork::Taken,
            Snap::Verifying => SnapshotWork::Verifying,
            Snap::Verified => verified(REVISION),
            Snap::TooOld => verified(REVISION - 1),
            Snap::Failed => SnapshotWork::Failed("disk full".to_owned()),
            Snap::Damaged => SnapshotWork::Damaged("digest".to_owned()),
            Snap::Rejected => SnapshotWork::Rejected("busy".to_owned()),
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
            },
            snapshot_name,
            snapshot,
            deep_reads: self.observe_once(needs),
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
