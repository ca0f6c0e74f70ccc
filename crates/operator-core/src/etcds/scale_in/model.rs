//! A bounded state search of scaling in and out. At any moment a pod can crash or restart, a volume can be lost, a
//! sidecar can lose the API server, and the user can change the replica count. The model uses the real [`decide`] and
//! the sidecar's real start decision.

mod moving;

use std::collections::HashSet;

use druid_sidecar_core::history::PeerHistory;
use druid_sidecar_core::initialize::{self as start, Action, Decision, MembershipStatus, OnDemand};
use druid_sidecar_core::lease::RunHistory;
use druid_upgrade::etcd::cluster::{Answer, ClusterState, ImageCheck, Process, Status};
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;

use super::*;
use crate::etcds::scale_in::tests::hashes;

/// The guard to disable. The search must find a violation without any one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DisabledGuard {
    Nothing,
    /// Every member counts as healthy.
    Health,
    /// The leader is unknown.
    Leader,
    /// The Leases of removed members are not marked.
    Telling,
    /// An unreadable Lease counts as unmarked.
    Lease,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MemberRole {
    None,
    Learner,
    Voter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Disk {
    Empty,
    /// The data lacks the last write.
    Behind,
    Whole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    runs: bool,
    disk: Disk,
    role: MemberRole,
    /// Whether the member's Lease marks it as leaving.
    is_leaving: bool,
}

const MEMBERS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ModelState<const N: usize = MEMBERS> {
    members: [Member; N],
    leader: Option<usize>,
    /// The replica counts of the latest spec, the last applied spec and the StatefulSet.
    wanted: usize,
    followed: usize,
    pods: usize,
    /// Whether the condition has the reason `ScalingIn`, which forbids a scale-out.
    announced: bool,
    /// Whether the operator has observed all removals, and is about to delete the pods.
    left: bool,
    /// How many volumes may still be lost.
    losses: u8,
}

type Fault = &'static str;

fn name(member: usize) -> MemberName {
    MemberName(format!("m{member}"))
}

impl<const N: usize> ModelState<N> {
    fn new() -> Self {
        let member = Member {
            runs: true,
            disk: Disk::Whole,
            role: MemberRole::Voter,
            is_leaving: false,
        };
        Self {
            members: [member; N],
            leader: Some(0),
            wanted: N,
            followed: N,
            pods: N,
            announced: false,
            left: false,
            losses: 1,
        }
    }

    fn serves(&self) -> bool {
        let voters = self
            .members
            .iter()
            .filter(|it| it.role == MemberRole::Voter);
        let (all, running) = voters.fold((0, 0), |(all, running), it| {
            (all + 1, running + usize::from(it.runs))
        });
        running * 2 > all
    }

    /// Applies the transitions that need no operator.
    fn settle(mut self) -> Result<Self, Fault> {
        let votes = |it: &Member| it.runs && it.role == MemberRole::Voter;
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
            member.disk = match (member.runs && member.role != MemberRole::None, member.disk) {
                (true, _) => Disk::Whole,
                (false, Disk::Whole) => Disk::Behind,
                (false, disk) => disk,
            };
        }
        Ok(self)
    }

    fn seen(&self, without: DisabledGuard) -> Observation {
        let blind = without == DisabledGuard::Health;
        let runs = |it: usize| blind || self.members[it].runs;
        let version = Version::new(3, 5, 27);
        let member_template = || MemberTemplate::plain(version);
        let leader = self.leader.filter(|_| without != DisabledGuard::Leader);
        let answer = |it: usize| {
            let member = &self.members[it];
            if !runs(it) || member.role == MemberRole::None {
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
                active_peers: None,
                revision: 1,
                db_size: 1,
                db_size_in_use: 1,
                quota: None,
                storage_version: None,
                downgrade: None,
                learner: member.role == MemberRole::Learner,
                ready: Ok(()),
                errors: Vec::new(),
            })
        };
        let listed = (0..N).filter(|it| self.members[*it].role != MemberRole::None);
        let listed = listed.map(|it| Listed {
            id: MemberId(it as u64 + 1),
            name: name(it),
            learner: self.members[it].role == MemberRole::Learner,
        });
        let process = |it: usize| {
            if runs(it) {
                Process::Running {
                    incarnation: 1,
                    member_template: member_template(),
                }
            } else {
                Process::Absent
            }
        };
        let asked = 0..self.followed;
        Observation {
            preparing: None,
            images: ImageCheck::NoObjection,
            template: member_template(),
            processes: asked.clone().map(|it| (name(it), process(it))).collect(),
            etcd: ClusterState {
                members: asked.map(|it| (name(it), answer(it))).collect(),
                membership: if self.serves() {
                    Answered::Known(listed.collect())
                } else {
                    Answered::Unknown(String::new())
                },
                alarms: Answered::Known(Vec::new()),
                has_new_pod: false,
            },
            snapshot_name: String::new(),
            snapshot: SnapshotWork::Absent,
            deep_reads: hashes(true),
            diverged: BTreeSet::new(),
        }
    }

    /// Models a member's view before it starts. `api` is whether it can read its Lease.
    fn inputs(&self, at: usize, api: bool, without: DisabledGuard) -> start::StartInputs {
        let member = self.members[at];
        let unread = !api && without != DisabledGuard::Lease;
        start::StartInputs {
            volume: start::VolumeOwner::Ours,
            data: match member.disk {
                Disk::Empty => start::LocalData::Absent,
                Disk::Behind | Disk::Whole => start::LocalData::Readable {
                    database: druid_etcd_format::Revision::FIRST,
                    log: OnDemand::Found(druid_etcd_format::Revision::FIRST),
                    deep: OnDemand::Found(()),
                },
            },
            rebuilt_revision: OnDemand::Broken(String::new()),
            order_record: None,
            is_on_hold: false,
            run_history: if unread {
                RunHistory::Unknown(String::new())
            } else {
                RunHistory::Before
            },
            instruction: match (unread, api && member.is_leaving) {
                (true, _) => start::LeaseInstruction::Unknown(String::new()),
                (false, true) => start::LeaseInstruction::Leave,
                (false, false) => start::LeaseInstruction::Nothing,
            },
            store: start::StoreState::None,
            backup_history: OnDemand::NotYet,
            cluster: match (self.serves(), member.role) {
                (false, _) => MembershipStatus::Silent,
                (true, MemberRole::None) => MembershipStatus::NotListed,
                (true, MemberRole::Learner | MemberRole::Voter) => MembershipStatus::Listed,
            },
            peer_data: None,
            peer_history: PeerHistory::Ran(name(0)),
            is_multi_member: self.followed > 1,
            origin: start::Origin::New,
            unknown_member: None,
            unlisted_peer: None,
            sharing: druid_sidecar_core::shared::Sharing::default(),
            mode: start::ValidationMode::Full,
            accept_empty_store: false,
            inherited_data: None,
            data_policy: druid_sidecar_core::data_loss::DataPolicy::Protected,
        }
    }

    fn starts(self, at: usize, api: bool, without: DisabledGuard) -> Self {
        self.starts_with(at, &self.inputs(at, api, without))
    }

    fn starts_with(mut self, at: usize, inputs: &start::StartInputs) -> Self {
        match start::decide(inputs) {
            Ok(Decision::Do(Action::Keep)) => self.members[at].runs = true,
            Ok(Decision::Do(Action::Join | Action::Rejoin)) => {
                let member = &mut self.members[at];
                (member.runs, member.role, member.disk) = (true, MemberRole::Learner, Disk::Empty);
            }
            Ok(_) | Err(_) => {}
        }
        self
    }
}

impl ModelState {
    /// Applies the operator's next step.
    fn operates(mut self, without: DisabledGuard) -> Result<Self, Fault> {
        if self.left {
            if (self.wanted..MEMBERS).any(|it| self.members[it].role == MemberRole::Voter) {
                return Err("the pod of a voter goes");
            }
            (self.pods, self.followed, self.left) = (self.wanted, self.wanted, false);
            for gone in &mut self.members[self.wanted..] {
                gone.runs = false;
            }
            return Ok(self);
        }
        let is_leaving = self.members.iter().any(|it| it.is_leaving);
        if self.wanted >= self.followed && !is_leaving && !self.announced {
            (self.pods, self.followed) = (self.wanted, self.wanted);
            return Ok(self);
        }
        let (stay, leave) = (0..self.wanted, self.wanted..MEMBERS);
        let seen = self.seen(without);
        let step = decide(&ScaleInInputs {
            observed: &seen,
            stay: &stay.map(name).collect(),
            leave: &leave.map(name).collect(),
            suspended: false,
            blocker: None,
            requires_snapshot: false,
            required_health: RequiredHealth::All,
        });
        match step {
            ScaleInStep::Wait(_) => self.announced = false,
            ScaleInStep::Done if self.wanted < self.followed => {
                // If the scale-in was briefly reverted, a member may be about to rejoin.
                let leaving = &mut self.members[self.wanted..];
                self.left =
                    without == DisabledGuard::Telling || leaving.iter().all(|it| it.is_leaving);
                for member in leaving
                    .iter_mut()
                    .filter(|_| without != DisabledGuard::Telling)
                {
                    member.is_leaving = true;
                }
            }
            ScaleInStep::Done => {
                self.tidies();
                self.announced = self.members.iter().any(|it| it.is_leaving);
            }
            // The API server rejects a scale-out from here on.
            ScaleInStep::MoveLeader { .. } | ScaleInStep::Remove(_) if !self.announced => {
                self.announced = true;
            }
            ScaleInStep::MoveLeader { to, .. } => {
                self.leader = (0..MEMBERS).find(|it| name(*it) == to);
            }
            ScaleInStep::Remove(member) => {
                let at = (0..MEMBERS).find(|it| name(*it) == member.name);
                let at = at.ok_or("somebody else's member is removed")?;
                if !self.members[at].is_leaving && without != DisabledGuard::Telling {
                    self.members[at].is_leaving = true;
                    return Ok(self);
                }
                if self.leader == Some(at) {
                    return Err("the leader is removed");
                }
                let served = self.serves();
                self.members[at].role = MemberRole::None;
                if served && !self.serves() {
                    return Err("the quorum is lost");
                }
            }
            ScaleInStep::TakeSnapshot | ScaleInStep::Compare => {
                return Err("nobody asked for that");
            }
        }
        Ok(self)
    }

    /// Clears the marks of members that stay, or whose pods are gone.
    fn tidies(&mut self) {
        for (at, member) in self.members.iter_mut().enumerate() {
            let gone = at >= self.pods && !member.runs && member.role == MemberRole::None;
            if at < self.wanted.min(self.followed) || gone {
                member.is_leaving = false;
            }
        }
    }

    /// Returns all successor states.
    fn next(self, without: DisabledGuard) -> Result<Vec<Self>, Fault> {
        let mut next = vec![self.operates(without)?];
        for wanted in [1, MEMBERS] {
            // The replica changes that the API server accepts.
            if wanted <= self.wanted || !self.announced {
                next.push(Self { wanted, ..self });
            }
        }
        for at in 0..self.pods {
            let member = self.members[at];
            let with = |change: &dyn Fn(&mut Member)| {
                let mut model = self;
                change(&mut model.members[at]);
                model
            };
            if member.runs {
                next.push(with(&|it| it.runs = false));
                match member.role {
                    MemberRole::Learner if self.serves() => {
                        next.push(with(&|it| it.role = MemberRole::Voter));
                    }
                    MemberRole::Voter if self.serves() => next.push(Self {
                        leader: Some(at),
                        ..self
                    }),
                    MemberRole::None | MemberRole::Learner | MemberRole::Voter => {}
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
        let role = |at: usize| {
            if at < self.wanted {
                MemberRole::Voter
            } else {
                MemberRole::None
            }
        };
        let mut all = self.members.iter().enumerate();
        let seated = all.all(|(at, it)| it.role == role(at) && !it.is_leaving);
        seated && !self.announced && (self.pods, self.followed) == (self.wanted, self.wanted)
    }

    /// Checks convergence: without further faults or spec changes, the cluster reaches the desired size.
    fn ends(mut self, without: DisabledGuard) -> Result<(), Fault> {
        for _ in 0..30 {
            if self.is_done() {
                return Ok(());
            }
            for at in 0..self.pods {
                let member = &mut self.members[at];
                if member.runs && member.role == MemberRole::None {
                    member.runs = false;
                }
                if !member.runs {
                    self = self.starts(at, true, without);
                }
                self = self.settle()?;
                if self.serves()
                    && self.members[at].runs
                    && self.members[at].role == MemberRole::Learner
                {
                    self.members[at].role = MemberRole::Voter;
                }
            }
            self = self.operates(without)?.settle()?;
        }
        Err("it never ends")
    }
}

/// Explores all states. Returns their number, or the first violation.
fn search(without: DisabledGuard) -> Result<usize, String> {
    let start = ModelState::<MEMBERS>::new();
    let (mut seen, mut todo) = (HashSet::from([start]), vec![start]);
    while let Some(model) = todo.pop() {
        let fault = |why: Fault| format!("{why} after {model:?}");
        model.ends(without).map_err(fault)?;
        for next in model.next(without).map_err(fault)? {
            if seen.insert(next) {
                todo.push(next);
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn scaling_in_and_out_never_loses_quorum() {
    let states = search(DisabledGuard::Nothing).unwrap();
    println!("{states} states");
    assert!(states > 1000, "{states}");
}

#[test]
fn the_search_finds_a_violation_without_each_guard() {
    for (without, fault) in [
        (DisabledGuard::Health, "the quorum is lost"),
        (DisabledGuard::Leader, "the leader is removed"),
        (DisabledGuard::Telling, "it never ends"),
        (DisabledGuard::Lease, "the pod of a voter goes"),
    ] {
        let found = search(without).unwrap_err();
        assert!(found.starts_with(fault), "{without:?}: {found}");
    }
}
