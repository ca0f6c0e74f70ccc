//! Test fixtures: observations and records of a three-member cluster. The tests of `druid-operator-core` use them too.
#![allow(
    clippy::panic,
    clippy::missing_panics_doc,
    clippy::return_self_not_must_use,
    reason = "a misused fixture fails its test"
)]

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use crate::etcd::cluster::{
    Alarm, AlarmKind, Answer, Answered, ClusterState, DeepReads, ForcedSnapshots, Hashes,
    ImageCheck, Listed, Observation, PreflightReads, Process, SnapshotWork, Status, Switch,
};
use crate::etcd::member::{MemberId, MemberName};
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::Version;
use crate::{
    DesiredState, Limits, MemberPhase, MemberRestart, Phase, Policy, Record, Snapshot,
    SnapshotState,
};

pub const OLD: Version = Version::new(3, 4, 34);
pub const NEW: Version = Version::new(3, 5, 27);
pub const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

pub fn after(seconds: i64) -> Timestamp {
    NOW + SignedDuration::from_secs(seconds)
}

pub fn name(number: u64) -> MemberName {
    MemberName(format!("m{number}"))
}

fn status(number: u64, version: Version) -> Status {
    Status {
        id: MemberId(number),
        version,
        cluster_version: Some(version.minor),
        leader: MemberId(1),
        term: 2,
        raft_index: 1000,
        raft_applied_index: 1000,
        revision: 50,
        db_size: 100,
        db_size_in_use: 50,
        quota: Some(1000),
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
        active_peers: Some((1..=3).map(MemberId).collect()),
    }
}

/// Returns three healthy members with `m1` as the leader.
pub fn seen(version: Version) -> Observation {
    let members = 1..=3;
    let process = Process::Running {
        incarnation: 1,
        member_template: MemberTemplate::plain(version),
    };
    let listed = |number| Listed {
        id: MemberId(number),
        name: name(number),
        learner: false,
    };
    Observation {
        preparing: None,
        images: ImageCheck::NoObjection,
        template: MemberTemplate::plain(version),
        processes: members
            .clone()
            .map(|number| (name(number), process.clone()))
            .collect(),
        etcd: ClusterState {
            members: members
                .clone()
                .map(|number| (name(number), Answer::Status(status(number, version))))
                .collect(),
            membership: Answered::Known(members.map(listed).collect()),
            alarms: Answered::Known(Vec::new()),
            has_new_pod: false,
        },
        snapshot_name: String::new(),
        snapshot: SnapshotWork::Absent,
        deep_reads: DeepReads::Nothing,
        diverged: BTreeSet::new(),
    }
}

/// Modifies a fixture.
pub trait Changed {
    fn status(&mut self, number: u64) -> &mut Status;
    fn runs(&mut self, number: u64, version: Version, incarnation: u64);
    fn silent(&mut self, number: u64);
    /// Makes one member report a peer as inactive.
    fn deactivate(&mut self, number: u64, peer: u64);
    /// Breaks the link between two members.
    fn cut(&mut self, one: u64, other: u64);
    fn alarm(&mut self, kind: AlarmKind);
    fn with_preflight(self) -> Self;
    fn with_deep_reads_of(self, number: u64, write: Answered<()>, hashes: Hashes) -> Self;
}

impl Changed for Observation {
    fn status(&mut self, number: u64) -> &mut Status {
        match self.etcd.members.get_mut(&name(number)) {
            Some(Answer::Status(status)) => status,
            other => panic!("m{number}: {other:?}"),
        }
    }

    fn runs(&mut self, number: u64, version: Version, incarnation: u64) {
        self.processes.insert(
            name(number),
            Process::Running {
                incarnation,
                member_template: MemberTemplate::plain(version),
            },
        );
        if self.etcd.members[&name(number)].status().is_some() {
            self.status(number).version = version;
        }
    }

    fn silent(&mut self, number: u64) {
        self.etcd
            .members
            .insert(name(number), Answer::Silent("refused".to_owned()));
    }

    fn deactivate(&mut self, number: u64, peer: u64) {
        if let Some(peers) = &mut self.status(number).active_peers {
            peers.remove(&MemberId(peer));
        }
    }

    fn cut(&mut self, one: u64, other: u64) {
        self.deactivate(one, other);
        self.deactivate(other, one);
    }

    fn alarm(&mut self, kind: AlarmKind) {
        self.etcd.alarms = Answered::Known(vec![Alarm {
            member: MemberId(1),
            kind,
        }]);
    }

    fn with_preflight(mut self) -> Self {
        self.deep_reads = DeepReads::Preflight(PreflightReads {
            hashes: Hashes::Equal { revision: 50 },
            auth: Answered::Known(Switch::Off),
            downgrade: (1..=3)
                .map(|n| (name(n), Answered::Known(Switch::Off)))
                .collect(),
            terms: Answered::Known((2, 2)),
            write: None,
            has_users: None,
            has_passwords: None,
            verifier: None,
            files: [].into(),
            forced_snapshots: ForcedSnapshots::default(),
            corruption: [].into(),
        });
        self
    }

    fn with_deep_reads_of(mut self, number: u64, write: Answered<()>, hashes: Hashes) -> Self {
        self.deep_reads = DeepReads::Member {
            name: name(number),
            write,
            hashes,
        };
        self
    }
}

pub const EQUAL: Hashes = Hashes::Equal { revision: 50 };

pub fn want(target: Version) -> DesiredState {
    DesiredState {
        target: MemberTemplate::plain(target),
        snapshot: true,
        policy: Policy::default(),
        acknowledged: 0,
        limits: Limits::default(),
    }
}

/// Returns an attempt that has passed preflight and taken its snapshot.
pub fn ready(from: Version, to: Version) -> Record {
    Record {
        attempt: 1,
        from: MemberTemplate::plain(from),
        to: MemberTemplate::plain(to),
        phase: Phase::Rolling,
        cleared: Some(NOW),
        snapshot: Snapshot {
            tries: 1,
            failures: 0,
            state: SnapshotState::Verified {
                revision: 50,
                sha256: "00".to_owned(),
                at: NOW,
            },
        },
        ..Record::new(MemberTemplate::plain(to), NOW)
    }
}

/// Returns an attempt that has restarted `m3`.
pub fn replacing(from: Version, to: Version) -> (Record, Observation) {
    let mut record = ready(from, to);
    record.touched = true;
    record.members.insert(name(3), MemberPhase::Replacing);
    record.current = Some(MemberRestart {
        member: name(3),
        from: MemberTemplate::plain(from),
        to: MemberTemplate::plain(to),
        since: NOW,
        failed: None,
    });
    record.begun = Some(("m3 2".to_owned(), NOW));
    let mut seen = seen(from);
    seen.template = MemberTemplate::plain(to);
    seen.runs(3, to, 2);
    for number in 1..=3 {
        seen.status(number).cluster_version = Some(OLD.minor);
    }
    (record, seen)
}
