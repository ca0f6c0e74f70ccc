//! The state search over histories. Members write, crash, lose their volumes and return from volume snapshots, while a
//! second cluster may use the same store. Listings, timelines and comparisons are the real ones.

use std::collections::HashSet;
use std::rc::Rc;

use druid_backup_core::history::{History, object_covering};
use druid_backup_core::listing::Listing;
use druid_backup_core::writer::locate::{self, Evidence, Located};
use druid_etcd_format::Revision;

use super::super::{
    Action, Decision, LeaseInstruction, LocalData, MembershipStatus, OnDemand, Probe, StartInputs,
    StoreState, decide, tests,
};
use crate::continuity::tests::{Bucket, Disk, OWN, SECOND, fingerprint};
use crate::continuity::{LocalHistory, TaskHold};
use crate::lease::RunHistory;
use crate::set_back::PeerData;

/// A safeguard to disable. The search must find a violation without each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Without {
    Nothing,
    Bump,
    /// Both clusters record the same writer.
    Writer,
    /// Only the database is compared with a fork revision.
    Wal,
    /// The writes in the WAL are counted, but not compared.
    WalContent,
    /// The data is compared with the first snapshot that has its revision.
    Chain,
    /// A member with peers ignores the store.
    StoreCheck,
    /// A member that is behind the store does not query its peers.
    Peers,
    /// The panic of etcd is not recorded.
    PanicMarker,
    /// A member whose store is unreachable ignores the snapshot Leases.
    SnapshotLeases,
    /// A member forgets the hold of a failed task when it starts.
    EndedHold,
    /// An ended hold also explains later snapshots.
    HoldExpiry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    /// A single member loses its volume or is set back.
    Single,
    /// As before, and another Etcd restores from the same prefix and writes to it.
    SecondWriter,
    /// The second writer knows no timelines, like etcd-backup-restore.
    LegacyWriter,
    /// One of three members is set back while the others run, or all are set back together.
    Three,
    /// A restore task stops three members, and fails after it has stored its snapshot. They may be set back later.
    FailedRestore,
}

impl Scenario {
    fn members(self) -> usize {
        match self {
            Self::Single | Self::SecondWriter | Self::LegacyWriter => 1,
            Self::Three | Self::FailedRestore => 3,
        }
    }
}

const FOREIGN_WRITE: u8 = b'x';

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Member {
    disk: Option<Disk>,
    runs: bool,
    /// Whether the current leader knows of entries that the volume has lost.
    forgot: bool,
    panicked: bool,
    hold: Option<TaskHold>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Life {
    members: Vec<Member>,
    /// The content of a volume snapshot that has not been used yet.
    snapshot: Option<Disk>,
    was_set_back: bool,
    /// The data of the second cluster.
    second: Option<Disk>,
    /// The highest revision that a client has seen.
    seen: Revision,
    writes_left: u8,
    may_lose_volume: bool,
    /// The store revision at which the user chose to keep the volumes.
    kept: Option<Revision>,
}

#[derive(Clone, Debug)]
struct State {
    life: Life,
    bucket: Rc<Bucket>,
    scenario: Scenario,
    without: Without,
}

type Violation = &'static str;

fn has_all(disk: &Disk, of: &Disk) -> bool {
    of.writes
        .iter()
        .all(|(at, write)| disk.writes.get(at) == Some(write))
}

fn has_foreign_write(disk: &Disk) -> bool {
    disk.writes.values().any(|it| *it == FOREIGN_WRITE)
}

/// Backs up a running cluster on the timeline that the snapshotter would choose.
fn back_up(bucket: &mut Rc<Bucket>, disk: &Disk, writer: &str) {
    let cluster = locate::Cluster {
        revision: disk.revision,
        raft_index: u64::MAX,
        has_quorum: true,
        author: bucket.author(disk, writer),
        takes_deltas: true,
        disputed: None,
    };
    let mut evidence = Evidence::default();
    let timeline = loop {
        match locate::locate(&bucket.listing, &cluster, &evidence) {
            Ok(Located::Continue(id, _)) => break bucket.listing.on(id).timeline().clone(),
            Ok(Located::Adopt(timeline, _) | Located::Start(timeline)) => break timeline,
            Err(probe) => {
                let at = probe.at.unwrap_or(probe.object.key.name.last());
                let stored = fingerprint(&bucket.objects[&probe.object.key.to_string()], at);
                let found = stored.map(|it| it.compare(fingerprint(&disk.writes, at)));
                evidence.0.insert(probe, found.unwrap_or(History::Unknown));
            }
        }
    };
    let last = timeline.last();
    if last < Some(disk.revision) {
        Rc::make_mut(bucket).put(timeline, disk, last);
    }
}

impl State {
    fn new(scenario: Scenario, without: Without) -> Self {
        let disk = Disk::empty().with(b"a");
        let mut bucket = Rc::default();
        back_up(&mut bucket, &disk, OWN);
        let seen = disk.revision;
        let member = Member {
            disk: Some(disk),
            runs: true,
            forgot: false,
            panicked: false,
            hold: None,
        };
        let life = Life {
            members: vec![member; scenario.members()],
            snapshot: None,
            was_set_back: false,
            second: None,
            seen,
            writes_left: if matches!(scenario, Scenario::SecondWriter | Scenario::FailedRestore) {
                1
            } else {
                2
            },
            may_lose_volume: matches!(scenario, Scenario::Single | Scenario::SecondWriter),
            kept: None,
        };
        let mut state = Self {
            life,
            bucket,
            scenario,
            without,
        };
        if scenario == Scenario::FailedRestore {
            state.fail_restore();
        }
        state
    }

    fn fail_restore(&mut self) {
        for member in &mut self.life.members {
            member.runs = false;
            member.hold = Some(TaskHold::Current);
        }
        Rc::make_mut(&mut self.bucket).fail_restore(OWN);
    }

    /// Returns the leader's data if a quorum runs.
    fn served(&self) -> Option<Disk> {
        let running = || self.life.members.iter().filter(|it| it.runs);
        let newest = running()
            .filter_map(|it| it.disk.as_ref())
            .max_by_key(|it| it.revision);
        newest
            .filter(|_| running().count() * 2 > self.life.members.len())
            .cloned()
    }

    fn replicate(&mut self, disk: &Disk) {
        self.life.seen = self.life.seen.max(disk.revision);
        for member in self.life.members.iter_mut().filter(|it| it.runs) {
            member.disk = Some(disk.clone());
        }
    }

    fn compare(
        &self,
        listing: &Listing,
        mut local: LocalHistory,
        hold: Option<TaskHold>,
    ) -> History {
        if self.without == Without::Wal {
            local.reached = local.database;
        }
        if matches!(self.without, Without::Wal | Without::WalContent) {
            local.pending = None;
        }
        if self.without != Without::Chain {
            return self.bucket.compare_after(hold, listing, &local);
        }
        let first = object_covering(listing, local.database);
        let stored = first
            .and_then(|it| fingerprint(&self.bucket.objects[&it.key.to_string()], local.database));
        stored.map_or(History::Unknown, |it| it.compare(local.fingerprint))
    }

    /// The sidecar of member `down` does not respond.
    fn peers(&self, at: usize, down: usize, newest: Revision) -> Vec<PeerData> {
        let peers = self.life.members.iter().enumerate().filter(|it| it.0 != at);
        let data = |(peer, member): (usize, &Member)| match &member.disk {
            _ if peer == down || self.without == Without::Peers => PeerData::Unknown,
            Some(disk) if disk.revision >= newest => PeerData::Current,
            Some(_) | None => PeerData::Behind,
        };
        peers.map(data).collect()
    }

    fn decide(&self, at: usize, down: usize, crashed: bool) -> Decision {
        let member = &self.life.members[at];
        let local = member.disk.as_ref().map(|it| it.local(crashed));
        let timelines = self.bucket.listing.timelines();
        let own = timelines.default_for(Some(OWN)).ok();
        let mut inputs = StartInputs {
            data: local.map_or(LocalData::Absent, |it| LocalData::Readable {
                database: it.database,
                log: OnDemand::Found(it.reached),
                deep: OnDemand::Found(()),
            }),
            run_history: RunHistory::Before,
            instruction: self
                .life
                .kept
                .map_or(LeaseInstruction::Nothing, LeaseInstruction::KeepVolumes),
            store: match own.and_then(|it| timelines.get(it)?.last()) {
                _ if self.without == Without::StoreCheck => StoreState::None,
                Some(last) => StoreState::Holds(last),
                None => StoreState::Contested(String::new()),
            },
            backup_history: OnDemand::NotYet,
            cluster: match self.served() {
                Some(_) if member.panicked && self.without != Without::PanicMarker => {
                    MembershipStatus::SetBack
                }
                Some(_) => MembershipStatus::Listed,
                None => MembershipStatus::Silent,
            },
            peer_data: None,
            is_multi_member: self.life.members.len() > 1,
            ..tests::inputs()
        };
        // The first listing times out, and the snapshot Leases are current.
        let listed = inputs.store.clone();
        if let StoreState::Holds(last) = &listed
            && (self.scenario == Scenario::Single || self.scenario == Scenario::Three && crashed)
        {
            inputs.store = StoreState::Recorded(if self.without == Without::SnapshotLeases {
                Revision::FIRST
            } else {
                *last
            });
        }
        loop {
            match decide(&inputs) {
                Err(Probe::Store) => inputs.store = listed.clone(),
                Ok(decision) => return decision,
                Err(Probe::PeerData(newest)) => {
                    inputs.peer_data = Some(self.peers(at, down, newest));
                }
                Err(Probe::History(_)) => {
                    let listing = self.bucket.listing.on(own.unwrap());
                    inputs.backup_history =
                        OnDemand::Found(self.compare(&listing, local.unwrap(), member.hold));
                }
                Err(probe) => panic!("{probe:?}"),
            }
        }
    }

    fn restore(&mut self, at: usize) -> Result<(), Violation> {
        let restored = if self.without == Without::Bump {
            self.bucket.replay(&self.bucket.listing)
        } else {
            Rc::make_mut(&mut self.bucket).fork(OWN)
        };
        if restored.revision < self.life.seen {
            return Err("a revision is reused");
        }
        if let Some(old) = &self.life.members[at].disk {
            if !has_all(&restored, old) {
                return Err("intact data loses a write");
            }
            // Without records, a second writer that extends the data cannot be told from the cluster itself.
            if self.scenario == Scenario::SecondWriter
                && has_foreign_write(&restored)
                && !has_foreign_write(old)
            {
                return Err("another cluster replaces intact data");
            }
        }
        self.life.members[at].disk = Some(restored);
        Ok(())
    }

    fn start(mut self, at: usize, down: usize, crashed: bool) -> Result<Self, Violation> {
        let Decision::Do(action) = self.decide(at, down, crashed) else {
            return Ok(self);
        };
        if action == Action::Restore {
            self.restore(at)?;
        }
        if action == Action::Rejoin && self.served().is_none() {
            return Err("a member that quorum needs is removed");
        }
        let member = &mut self.life.members[at];
        if member.hold == Some(TaskHold::Current) && self.without != Without::HoldExpiry {
            let ended = TaskHold::Ended(self.bucket.now());
            member.hold = (self.without != Without::EndedHold).then_some(ended);
        }
        member.forgot &= action == Action::Keep;
        if member.forgot && member.panicked {
            return Err("a member crash-loops");
        }
        (member.panicked, member.runs) = (member.forgot, !member.forgot);
        if let Some(served) = self.served() {
            if self.life.second.is_none() && self.life.kept.is_none() {
                let stored = self.bucket.replay(&self.bucket.listing);
                if !has_all(&served, &stored) {
                    return Err("backed-up writes are dropped without a choice");
                }
            }
            self.replicate(&served);
        }
        Ok(self)
    }

    /// Any two members must resume from hibernation without the third.
    fn require_resumable(&self) -> Result<(), Violation> {
        for down in 0..3 {
            let mut state = self.clone();
            for at in [1, 2, 1].map(|it| (down + it) % 3) {
                state = state.start(at, down, false)?;
            }
            state
                .served()
                .ok_or("a quorum of intact members does not start")?;
        }
        Ok(())
    }

    /// The second cluster first restores, and later backs up two writes.
    fn advance_second_writer(&mut self) {
        let writer = if self.without == Without::Writer {
            OWN
        } else {
            SECOND
        };
        let is_legacy = self.scenario == Scenario::LegacyWriter;
        self.life.second = match self.life.second.take() {
            None if self.bucket.listing.require_unambiguous().is_err() => None,
            None if is_legacy => Some(self.bucket.replay(&self.bucket.listing)),
            None => Some(Rc::make_mut(&mut self.bucket).fork(writer)),
            Some(disk) if has_foreign_write(&disk) => Some(disk),
            Some(before) => {
                let disk = before.with(&[FOREIGN_WRITE; 2]);
                if is_legacy {
                    Rc::make_mut(&mut self.bucket).put_shared(&disk, Some(before.revision));
                } else {
                    back_up(&mut self.bucket, &disk, writer);
                }
                Some(disk)
            }
        };
    }

    fn set_back_stopped_members(&mut self) {
        let (snapshot, has_leader) = (self.life.snapshot.take(), self.served().is_some());
        self.life.was_set_back = true;
        for member in self.life.members.iter_mut().filter(|it| !it.runs) {
            member.forgot = has_leader && member.disk != snapshot;
            member.disk.clone_from(&snapshot);
        }
    }

    fn stop(&mut self, at: usize) {
        self.life.members[at].runs = false;
        if self.served().is_none() {
            // The next leader starts without knowledge of its followers.
            for member in &mut self.life.members {
                member.forgot = false;
            }
        }
    }

    fn next(&self) -> Result<Vec<Self>, Violation> {
        let (life, mut next) = (&self.life, Vec::new());
        let mut when = |possible: bool, change: &dyn Fn(&mut Self)| {
            if possible {
                let mut state = self.clone();
                change(&mut state);
                next.push(state);
            }
        };
        let (is_three, is_legacy) = (
            self.scenario.members() == 3,
            self.scenario == Scenario::LegacyWriter,
        );
        let is_stopped = life.members.iter().all(|it| !it.runs);
        if let Some(served) = self.served() {
            when(life.writes_left > 0, &|it| {
                it.replicate(&served.with(&[life.writes_left]));
                it.life.writes_left -= 1;
            });
            when(true, &|it| back_up(&mut it.bucket, &served, OWN));
            when(!life.was_set_back && !is_legacy, &|it| {
                it.life.snapshot = Some(served.clone());
            });
        }
        let may_set_back = is_stopped || (self.served().is_some() && !life.members[0].runs);
        when(
            life.snapshot.is_some() && may_set_back,
            &Self::set_back_stopped_members,
        );
        when(is_stopped && life.may_lose_volume, &|it| {
            (it.life.members[0].disk, it.life.may_lose_volume) = (None, false);
        });
        let waits =
            is_stopped && life.was_set_back && !matches!(self.decide(0, 0, false), Decision::Do(_));
        when(waits, &|it| {
            it.life.kept = it.bucket.listing.timeline().last();
        });
        when(
            is_legacy || self.scenario == Scenario::SecondWriter,
            &Self::advance_second_writer,
        );
        for (at, member) in life.members.iter().enumerate() {
            when(member.runs, &|it| it.stop(at));
        }
        for at in (0..life.members.len()).filter(|it| !life.members[*it].runs) {
            for down in 0..life.members.len() {
                next.push(self.clone().start(at, down, false)?);
            }
            next.push(self.clone().start(at, at, true)?);
        }
        if is_three && is_stopped && !life.was_set_back {
            self.require_resumable()?;
        }
        Ok(next)
    }
}

/// Visits every reachable state. Returns their number, or the first violation.
fn search(scenario: Scenario, without: Without) -> Result<usize, String> {
    let mut seen = HashSet::new();
    let mut todo = vec![State::new(scenario, without)];
    while let Some(state) = todo.pop() {
        for state in state
            .next()
            .map_err(|why| format!("{why} after {state:?}"))?
        {
            let timelines = state.bucket.listing.timelines().all().iter();
            let writers: Vec<_> = timelines
                .map(|it| (it.parent(), it.writer() == Some(OWN)))
                .collect();
            if seen.insert((state.life.clone(), state.bucket.objects.clone(), writers)) {
                todo.push(state);
            }
        }
        assert!(seen.len() < 200_000, "the search does not end: {state:?}");
    }
    Ok(seen.len())
}

#[test]
fn no_history_replaces_or_hides_another() {
    for scenario in [
        Scenario::Single,
        Scenario::SecondWriter,
        Scenario::LegacyWriter,
        Scenario::Three,
        Scenario::FailedRestore,
    ] {
        let states = search(scenario, Without::Nothing).unwrap();
        println!("{scenario:?}: {states} states");
    }
}

#[test]
fn disabling_a_guard_causes_a_violation() {
    for (without, scenario, fault) in [
        (Without::Bump, Scenario::Single, "a revision is reused"),
        (
            Without::EndedHold,
            Scenario::FailedRestore,
            "a quorum of intact members",
        ),
        (
            Without::HoldExpiry,
            Scenario::FailedRestore,
            "backed-up writes are dropped",
        ),
        (
            Without::SnapshotLeases,
            Scenario::Single,
            "backed-up writes are dropped",
        ),
        (
            Without::SnapshotLeases,
            Scenario::Three,
            "backed-up writes are dropped",
        ),
        (
            Without::WalContent,
            Scenario::LegacyWriter,
            "intact data loses a write",
        ),
        (Without::Wal, Scenario::Single, "intact data loses a write"),
        (
            Without::Writer,
            Scenario::SecondWriter,
            "another cluster replaces",
        ),
        (
            Without::Chain,
            Scenario::LegacyWriter,
            "intact data loses a write",
        ),
        (
            Without::StoreCheck,
            Scenario::Three,
            "backed-up writes are dropped",
        ),
        (
            Without::Peers,
            Scenario::Three,
            "a quorum of intact members",
        ),
        (
            Without::PanicMarker,
            Scenario::Three,
            "a member crash-loops",
        ),
    ] {
        let found = search(scenario, without).unwrap_err();
        assert!(found.starts_with(fault), "{without:?}: {found}");
    }
}
