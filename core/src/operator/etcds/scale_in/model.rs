//! The life of the members of a cluster that is to have fewer, and more again, within small bounds: pods die and
//! come back at any moment, a volume is lost, a sidecar does not reach the API server, and people change their
//! minds. The operator decides by [`decide`], and each member before it starts by the rules of the sidecar.

mod moving;

use std::collections::HashSet;

use super::*;
use crate::etcd::cluster::{Answer, ClusterState, Process, Status};
use crate::etcd::member_template::MemberTemplate;
use crate::etcd::version::Version;
use crate::operator::etcds::scale_in::tests::hashes;
use crate::sidecar::history::PeerHistory;
use crate::sidecar::initialize::{self as start, Action, Cluster, Decision, OnDemand};
use crate::sidecar::lease::RunHistory;

/// What is relied on. Without any of them the search has to find a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Without {
    Nothing,
    /// Every member passes for well.
    Health,
    /// It is not known who leads.
    Leader,
    /// Members are not told that they have left.
    Telling,
    /// A member whose Lease cannot be read passes for one that was told nothing.
    Lease,
    /// Members that join are configured as those of a new cluster.
    Origin,
    /// Members join whoever else is in the cluster.
    Strangers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Seat {
    None,
    Learner,
    Voter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Disk {
    Empty,
    /// It lacks the last write.
    Behind,
    Whole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    runs: bool,
    disk: Disk,
    seat: Seat,
    /// Whether its Lease says that it has left.
    told: bool,
}

const MEMBERS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World {
    members: [Member; MEMBERS],
    leader: Option<usize>,
    /// How many members people want, how many the last spec that was followed had, and how many pods there are
    /// to be.
    wanted: usize,
    followed: usize,
    pods: usize,
    /// Whether the condition says `ScalingIn`: then nobody may ask for more.
    said: bool,
    /// Whether the operator has seen that all have left, and is about to let their pods go.
    left: bool,
    /// How many volumes may still be lost.
    losses: u8,
}

type Fault = &'static str;

fn name(member: usize) -> MemberName {
    MemberName(format!("m{member}"))
}

impl World {
    fn new() -> Self {
        let member = Member {
            runs: true,
            disk: Disk::Whole,
            seat: Seat::Voter,
            told: false,
        };
        Self {
            members: [member; MEMBERS],
            leader: Some(0),
            wanted: MEMBERS,
            followed: MEMBERS,
            pods: MEMBERS,
            said: false,
            left: false,
            losses: 1,
        }
    }

    fn serves(&self) -> bool {
        let voters = self.members.iter().filter(|it| it.seat == Seat::Voter);
        let (all, running) = voters.fold((0, 0), |(all, running), it| {
            (all + 1, running + usize::from(it.runs))
        });
        running * 2 > all
    }

    /// What the cluster does by itself.
    fn settle(mut self) -> Result<Self, Fault> {
        let votes = |it: &Member| it.runs && it.seat == Seat::Voter;
        if !self.serves() {
            self.leader = None;
            return Ok(self);
        }
        if !self
            .members
            .iter()
            .any(|it| votes(it) && it.disk == Disk::Whole)
        {
            return Err("a write is lost");
        }
        if self.leader.is_none_or(|it| !votes(&self.members[it])) {
            self.leader = self.members.iter().position(votes);
        }
        for member in &mut self.members {
            member.disk = match (member.runs && member.seat != Seat::None, member.disk) {
                (true, _) => Disk::Whole,
                (false, Disk::Whole) => Disk::Behind,
                (false, disk) => disk,
            };
        }
        Ok(self)
    }

    fn seen(&self, without: Without) -> Observation {
        let blind = without == Without::Health;
        let runs = |it: usize| blind || self.members[it].runs;
        let version = Version::new(3, 5, 27);
        let make = || MemberTemplate::plain(version);
        let leader = self.leader.filter(|_| without != Without::Leader);
        let answer = |it: usize| {
            let member = &self.members[it];
            if !runs(it) || member.seat == Seat::None {
                return Answer::Silent(String::new());
            }
            Answer::Status(Status {
                id: MemberId(it as u64 + 1),
                version,
                cluster_version: None,
                leader: MemberId(leader.map_or(9, |it| it as u64 + 1)),
                term: 1,
                raft_index: 1,
                raft_applied_index: 1,
                revision: 1,
                db_size: 1,
                db_size_in_use: 1,
                quota: None,
                storage_version: None,
                downgrade: None,
                learner: member.seat == Seat::Learner,
                ready: Ok(()),
                errors: Vec::new(),
            })
        };
        let listed = (0..MEMBERS).filter(|it| self.members[*it].seat != Seat::None);
        let listed = listed.map(|it| Listed {
            id: MemberId(it as u64 + 1),
            name: name(it),
            learner: self.members[it].seat == Seat::Learner,
        });
        let process = |it: usize| {
            if runs(it) {
                Process::Running {
                    incarnation: 1,
                    make: make(),
                }
            } else {
                Process::Absent
            }
        };
        let asked = 0..self.followed;
        Observation {
            preparing: None,
            template: make(),
            processes: asked.clone().map(|it| (name(it), process(it))).collect(),
            etcd: ClusterState {
                members: asked.map(|it| (name(it), answer(it))).collect(),
                membership: if self.serves() {
                    Answered::Known(listed.collect())
                } else {
                    Answered::Unknown(String::new())
                },
                alarms: Answered::Known(Vec::new()),
            },
            snapshot_name: String::new(),
            snapshot: SnapshotWork::Absent,
            looked: hashes(true),
        }
    }

    /// The next thing that the operator does.
    fn operates(mut self, without: Without) -> Result<Self, Fault> {
        if self.left {
            if (self.wanted..MEMBERS).any(|it| self.members[it].seat == Seat::Voter) {
                return Err("the pod of a voter goes");
            }
            (self.pods, self.followed, self.left) = (self.wanted, self.wanted, false);
            for gone in &mut self.members[self.wanted..] {
                gone.runs = false;
            }
            return Ok(self);
        }
        let told = self.members.iter().any(|it| it.told);
        if self.wanted >= self.followed && !told && !self.said {
            (self.pods, self.followed) = (self.wanted, self.wanted);
            return Ok(self);
        }
        let (stay, leave) = (0..self.wanted, self.wanted..MEMBERS);
        let seen = self.seen(without);
        let step = decide(&ScaleInInputs {
            seen: &seen,
            stay: &stay.map(name).collect(),
            leave: &leave.map(name).collect(),
            suspended: false,
            task: None,
            rolling: false,
            snapshot: false,
        });
        match step {
            Step::Wait(_) => self.said = false,
            Step::Done if self.wanted < self.followed => {
                // One that was wanted back for a moment may be about to join.
                let leaving = &mut self.members[self.wanted..];
                self.left = without == Without::Telling || leaving.iter().all(|it| it.told);
                for member in leaving.iter_mut().filter(|_| without != Without::Telling) {
                    member.told = true;
                }
            }
            Step::Done => {
                self.tidies();
                self.said = self.members.iter().any(|it| it.told);
            }
            // Nobody may ask for more from here on.
            Step::MoveLeader { .. } | Step::Remove(_) if !self.said => self.said = true,
            Step::MoveLeader { to, .. } => {
                self.leader = (0..MEMBERS).find(|it| name(*it) == to);
            }
            Step::Remove(member) => {
                let at = (0..MEMBERS).find(|it| name(*it) == member.name);
                let at = at.ok_or("somebody else's member is removed")?;
                if !self.members[at].told && without != Without::Telling {
                    self.members[at].told = true;
                    return Ok(self);
                }
                if self.leader == Some(at) {
                    return Err("the leader is removed");
                }
                let served = self.serves();
                self.members[at].seat = Seat::None;
                if served && !self.serves() {
                    return Err("the quorum is lost");
                }
            }
            Step::TakeSnapshot | Step::Compare => return Err("nobody asked for that"),
        }
        Ok(self)
    }

    /// Takes back what members are told that stay, or whose pods are gone.
    fn tidies(&mut self) {
        for (at, member) in self.members.iter_mut().enumerate() {
            let gone = at >= self.pods && !member.runs && member.seat == Seat::None;
            if at < self.wanted.min(self.followed) || gone {
                member.told = false;
            }
        }
    }

    /// What a member finds before it starts. `api`: whether it can read its Lease.
    fn inputs(&self, at: usize, api: bool, without: Without) -> start::StartInputs {
        let member = self.members[at];
        let unread = !api && without != Without::Lease;
        start::StartInputs {
            volume: start::Volume::Ours,
            data: match member.disk {
                Disk::Empty => start::Data::Absent,
                Disk::Behind | Disk::Whole => start::Data::Readable {
                    database: crate::etcd::Revision::FIRST,
                    log: OnDemand::Found(crate::etcd::Revision::FIRST),
                    deep: OnDemand::Found(()),
                },
            },
            rebuilt: OnDemand::Broken(String::new()),
            memory: None,
            held: false,
            ran: if unread {
                RunHistory::Unknown(String::new())
            } else {
                RunHistory::Before
            },
            told: match (unread, api && member.told) {
                (true, _) => start::LeaseInstruction::Unknown(String::new()),
                (false, true) => start::LeaseInstruction::Leave,
                (false, false) => start::LeaseInstruction::Nothing,
            },
            store: start::Store::None,
            continued: OnDemand::NotYet,
            cluster: match (self.serves(), member.seat) {
                (false, _) => Cluster::Silent,
                (true, Seat::None) => Cluster::NotListed,
                (true, Seat::Learner | Seat::Voter) => Cluster::Listed,
            },
            others: PeerHistory::Ran(name(0)),
            several: self.followed > 1,
            origin: start::Origin::New,
            stranger: None,
            mode: start::Mode::Full,
            accept_empty_store: false,
        }
    }

    fn starts(self, at: usize, api: bool, without: Without) -> Self {
        self.starts_with(at, &self.inputs(at, api, without))
    }

    fn starts_with(mut self, at: usize, inputs: &start::StartInputs) -> Self {
        match start::decide(inputs) {
            Ok(Decision::Do(Action::Keep)) => self.members[at].runs = true,
            Ok(Decision::Do(Action::Join | Action::Rejoin)) => {
                let member = &mut self.members[at];
                (member.runs, member.seat, member.disk) = (true, Seat::Learner, Disk::Empty);
            }
            Ok(_) | Err(_) => {}
        }
        self
    }

    /// Everything that can happen next.
    fn next(self, without: Without) -> Result<Vec<Self>, Fault> {
        let mut next = vec![self.operates(without)?];
        for wanted in [1, MEMBERS] {
            // What the API server lets people ask for.
            if wanted <= self.wanted || !self.said {
                next.push(Self { wanted, ..self });
            }
        }
        for at in 0..self.pods {
            let member = self.members[at];
            let with = |change: &dyn Fn(&mut Member)| {
                let mut world = self;
                change(&mut world.members[at]);
                world
            };
            if member.runs {
                next.push(with(&|it| it.runs = false));
                match member.seat {
                    Seat::Learner if self.serves() => next.push(with(&|it| it.seat = Seat::Voter)),
                    Seat::Voter if self.serves() => next.push(Self {
                        leader: Some(at),
                        ..self
                    }),
                    Seat::None | Seat::Learner | Seat::Voter => {}
                }
                continue;
            }
            next.extend([true, false].map(|api| self.starts(at, api, without)));
            if self.losses > 0 && self.serves() {
                next.push(Self {
                    losses: self.losses - 1,
                    ..with(&|it| it.disk = Disk::Empty)
                });
            }
        }
        next.into_iter().map(Self::settle).collect()
    }

    fn is_done(&self) -> bool {
        let seat = |at: usize| {
            if at < self.wanted {
                Seat::Voter
            } else {
                Seat::None
            }
        };
        let mut all = self.members.iter().enumerate();
        let seated = all.all(|(at, it)| it.seat == seat(at) && !it.told);
        seated && !self.said && (self.pods, self.followed) == (self.wanted, self.wanted)
    }

    /// Nothing goes wrong any more, and nobody changes his mind: the members are as many as are asked for.
    fn ends(mut self, without: Without) -> Result<(), Fault> {
        for _ in 0..30 {
            if self.is_done() {
                return Ok(());
            }
            for at in 0..self.pods {
                let member = &mut self.members[at];
                if member.runs && member.seat == Seat::None {
                    member.runs = false;
                }
                if !member.runs {
                    self = self.starts(at, true, without);
                }
                self = self.settle()?;
                if self.serves() && self.members[at].runs && self.members[at].seat == Seat::Learner
                {
                    self.members[at].seat = Seat::Voter;
                }
            }
            self = self.operates(without)?.settle()?;
        }
        Err("it never ends")
    }
}

/// Goes everywhere. `Err`: the first fault; else how many states there are.
fn search(without: Without) -> Result<usize, String> {
    let start = World::new();
    let (mut seen, mut todo) = (HashSet::from([start]), vec![start]);
    while let Some(world) = todo.pop() {
        let fault = |why: Fault| format!("{why} after {world:?}");
        world.ends(without).map_err(fault)?;
        for next in world.next(without).map_err(fault)? {
            if seen.insert(next) {
                todo.push(next);
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn members_leave_and_come_back_and_those_that_are_left_always_have_a_quorum() {
    let states = search(Without::Nothing).unwrap();
    println!("{states} states");
    assert!(states > 1000, "{states}");
}

#[test]
fn the_search_finds_what_each_guard_is_for() {
    for (without, fault) in [
        (Without::Health, "the quorum is lost"),
        (Without::Leader, "the leader is removed"),
        (Without::Telling, "it never ends"),
        (Without::Lease, "the pod of a voter goes"),
    ] {
        let found = search(without).unwrap_err();
        assert!(found.starts_with(fault), "{without:?}: {found}");
    }
}
