//! A state search of a move. The first members belong to the source, and the others to the target.
//!
//! At any moment a pod can crash, be evicted or start without reaching its peers, and one volume can be lost. The user
//! can finish the move, delete the target in the foreground, abandon and recreate it, or stop the source. GitOps always
//! restores the source's replicas, and can recreate the source. The decisions about roles, budgets, removals, member
//! start and recovery are the real ones. A recovery is one step here; its own tests interleave its phases.
//!
//! The operator can be killed between the writes of a reconcile, and one search runs with unreachable backup stores.

use std::collections::VecDeque;
use std::ops::Range;

use druid_api::JoinedMember;
use druid_etcd_format::Revision;
use druid_sidecar_core::shared::Shared;

use super::*;
use crate::etcds::budget::min_available;
use crate::etcds::join::{Refusal, check};
use crate::etcds::sharing::{OwnMembers, Role, SharingInputs, Stop, TargetState};
use crate::ops_task::{Joined, recovery_seed};
use crate::render::Source;

/// A protection that the search disables. It must then find a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Guard {
    /// The target's members are configured to join an existing cluster.
    Origin,
    /// A removed member does not join a cluster that has unknown members.
    UnknownMembers,
    Health,
    /// The source's sidecars read the announcement, and not only what their heartbeats have observed.
    Announcement,
    /// The target's pods wait until the source has its role.
    PreparedSource,
    Budgets,
    /// The target's objects have no owner references.
    Detachment,
    /// The source's hibernation and deletion wait.
    SourceStop,
    /// A recreated target starts from its PVCs.
    Resuming,
    /// One dead member does not block the end of the move.
    Majority,
    /// A recovery of the source includes the target's members.
    JointRecovery,
    Retirement,
    /// The Leases of a retired source outlive it.
    RetiredLeases,
}

/// The state of the target Etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// It has no pods yet, or it was abandoned and recreated.
    Created,
    Joining,
    Finishing,
    Finished,
    Leaving,
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Move<const N: usize> {
    model: ModelState<N>,
    /// How many members the source has.
    sources: usize,
    without: Option<Guard>,
    phase: Phase,
    /// The source's condition, and the marks on its Leases.
    role: Role,
    is_announced: bool,
    is_observed: bool,
    is_retired: bool,
    stores: Stores,
}

/// Whether the sidecars reach their backup stores. A recovery tests the stores, so it always waits for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stores {
    Reachable,
    Unreachable,
}

impl<const N: usize> Move<N> {
    fn new(sources: usize, without: Option<Guard>) -> Self {
        let mut model = ModelState::<N>::new();
        model.members[sources..].fill(Member {
            runs: false,
            disk: Disk::Empty,
            role: MemberRole::None,
            is_leaving: false,
        });
        Self {
            model,
            sources,
            without,
            phase: Phase::Created,
            role: Role::Alone,
            is_announced: false,
            is_observed: false,
            is_retired: false,
            stores: Stores::Reachable,
        }
    }

    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn source(&self) -> Range<usize> {
        0..self.sources
    }

    fn target(&self) -> Range<usize> {
        self.sources..N
    }

    fn count(&self, side: Range<usize>, matches: impl Fn(&Member) -> bool) -> usize {
        self.model.members[side]
            .iter()
            .filter(|it| matches(it))
            .count()
    }

    fn voters(&self, side: Range<usize>) -> usize {
        self.count(side, |it| it.role == MemberRole::Voter)
    }

    fn healthy(&self, side: Range<usize>) -> usize {
        self.count(side, |it| it.runs && it.role == MemberRole::Voter)
    }

    /// Returns the members that stay, and those that leave.
    fn sides(&self) -> (Range<usize>, Range<usize>) {
        match self.phase {
            Phase::Created | Phase::Joining => (0..N, 0..0),
            Phase::Finishing | Phase::Finished => (self.target(), self.source()),
            Phase::Leaving | Phase::Deleted => (self.source(), self.target()),
        }
    }

    fn has_pod(&self, at: usize) -> bool {
        if at < self.sources {
            self.role != Role::Retired
        } else {
            !matches!(self.phase, Phase::Created | Phase::Deleted)
        }
    }

    fn stop(mut self, side: Range<usize>) -> Self {
        for member in &mut self.model.members[side] {
            member.runs = false;
        }
        self
    }

    fn settle(mut self) -> Result<Self, Fault> {
        self.model = self.model.settle()?;
        Ok(self)
    }

    /// Starts a member. `reached` is true if the member gets a response from a serving cluster.
    fn start(mut self, at: usize, reached: bool) -> Result<Self, Fault> {
        let mut inputs = self.model.inputs(at, true, DisabledGuard::Nothing);
        if at < self.sources {
            (inputs.store, inputs.is_multi_member) =
                (start::StoreState::Holds(Revision::FIRST), self.sources > 1);
            let is_marked = self.is_observed || self.is_announced && self.has(Guard::Announcement);
            (inputs.sharing.shared, inputs.sharing.is_retired) =
                (is_marked.then(Shared::default), self.is_retired);
            let unknown = self
                .target()
                .find(|it| self.model.members[*it].role != MemberRole::None);
            inputs.unlisted_peer = (0..self.sources)
                .find(|it| *it != at && self.model.members[*it].role == MemberRole::None)
                .map(name);
            inputs.unknown_member = unknown
                .filter(|_| self.has(Guard::UnknownMembers))
                .map(name);
        } else {
            // The worst case: no evidence that any member has ever run.
            (inputs.run_history, inputs.peer_history) = (RunHistory::Never, PeerHistory::NeverRan);
            if self.has(Guard::Origin) {
                inputs.origin = start::Origin::Existing;
            }
        }
        if !reached {
            inputs.cluster = MembershipStatus::Silent;
        }
        if self.stores == Stores::Unreachable {
            // The snapshot Leases stand in for the store where the decision accepts them.
            inputs.store = start::StoreState::Recorded(Revision::FIRST);
            if start::decide(&inputs) == Err(start::Probe::Store) {
                inputs.store = start::StoreState::Unknown(String::new());
            }
        }
        let decision = start::decide(&inputs).map_err(|_| "the model lacks an input")?;
        if let Decision::Do(Action::Begin | Action::Restore) = decision {
            return Err("a second cluster begins");
        }
        self.model = self.model.starts_with(at, &inputs);
        Ok(self)
    }

    /// Applies a member's own transitions: it starts, is promoted, renews its Lease, or exits after its removal.
    fn advance(mut self, at: usize) -> Result<Self, Fault> {
        let (serves, member) = (self.model.serves(), self.model.members[at]);
        match (member.runs, member.role) {
            (false, _) if self.has_pod(at) => return self.start(at, true),
            (true, MemberRole::None) => self.model.members[at].runs = false,
            (true, MemberRole::Learner) if serves => {
                self.model.members[at].role = MemberRole::Voter;
            }
            (true, MemberRole::Voter) if serves && at < self.sources => {
                self.is_observed = self.voters(self.target()) > 0;
            }
            (_, _) => {}
        }
        Ok(self)
    }

    fn reconcile_source(mut self) -> Self {
        let names = |exists: bool| {
            exists
                .then(|| "target".to_owned())
                .into_iter()
                .collect::<Vec<_>>()
        };
        let own = match self.healthy(self.source()) {
            0 => OwnMembers::Stopped,
            _ if self.model.serves() => OwnMembers::Serving,
            _ => OwnMembers::WithoutQuorum,
        };
        let inputs = SharingInputs {
            before: self.role,
            source: &Source::default(),
            own,
            listed: (own == OwnMembers::Serving).then(|| names(self.voters(self.target()) > 0)),
            reported: names(self.is_observed),
            announced: names(self.is_announced),
            target: match self.phase {
                _ if !self.is_announced => TargetState::Absent,
                Phase::Finished if self.has(Guard::Retirement) => TargetState::Finished,
                Phase::Finished | Phase::Deleted => TargetState::Absent,
                Phase::Created | Phase::Joining | Phase::Finishing | Phase::Leaving => {
                    TargetState::Joining
                }
            },
            is_marked_retired: self.is_retired,
        };
        self.role = inputs.assess().role;
        self.is_announced &= self.role != Role::Alone;
        self.is_retired |= self.role == Role::Retired;
        if self.is_retired {
            self.stop(self.source())
        } else {
            self
        }
    }

    fn reconcile_target(mut self) -> Result<Self, Fault> {
        match self.phase {
            Phase::Created => {
                let resumes = self.has(Guard::Resuming)
                    && self.count(self.target(), |it| {
                        it.disk != Disk::Empty || it.role != MemberRole::None
                    }) > 0
                    && Refusal::Unreachable(String::new()).allows_resuming(Some(self.role));
                if self.model.serves() || resumes {
                    self.is_announced = true;
                    if self.role == Role::Source || !self.has(Guard::PreparedSource) {
                        self.phase = Phase::Joining;
                    }
                }
                Ok(self)
            }
            Phase::Finishing | Phase::Leaving => self.scale_in(),
            Phase::Joining | Phase::Finished | Phase::Deleted => Ok(self),
        }
    }

    fn scale_in(mut self) -> Result<Self, Fault> {
        let (stay, leave) = self.sides();
        let step = decide(&ScaleInInputs {
            observed: &self.model.seen(if self.has(Guard::Health) {
                DisabledGuard::Nothing
            } else {
                DisabledGuard::Health
            }),
            stay: &stay.map(name).collect(),
            leave: &leave.map(name).collect(),
            suspended: false,
            blocker: None,
            requires_snapshot: false,
            required_health: if self.has(Guard::Majority) {
                RequiredHealth::Majority
            } else {
                RequiredHealth::All
            },
        });
        let number = |of: &MemberName| (0..N).find(|it| name(*it) == *of).unwrap();
        match step {
            ScaleInStep::MoveLeader { to, .. } => self.model.leader = Some(number(&to)),
            ScaleInStep::Remove(member) => {
                let at = number(&member.name);
                let member = &mut self.model.members[at];
                // The target marks only its own Leases as leaving.
                (member.role, member.is_leaving) = (MemberRole::None, at >= self.sources);
                if !self.model.serves() {
                    return Err("a removal costs the quorum");
                }
            }
            ScaleInStep::Done if self.phase == Phase::Finishing => self.phase = Phase::Finished,
            ScaleInStep::Done => {
                return Ok(Self {
                    phase: Phase::Deleted,
                    ..self.stop(self.target())
                });
            }
            ScaleInStep::Wait(_) | ScaleInStep::TakeSnapshot | ScaleInStep::Compare => {}
        }
        Ok(self)
    }

    /// Returns the states in which a killed operator has written the Leases, but nothing that follows them.
    fn interrupted_reconciles(self) -> Result<[Self; 2], Fault> {
        let (source, target) = (self.reconcile_source(), self.reconcile_target()?);
        let without_role = Self {
            is_announced: source.is_announced,
            is_retired: source.is_retired,
            ..self
        };
        let mut without_removal = Self {
            is_announced: target.is_announced,
            ..self
        };
        for at in self.target() {
            without_removal.model.members[at].is_leaving = target.model.members[at].is_leaving;
        }
        Ok([without_role, without_removal])
    }

    /// Runs a recovery of the source, if too few voters have data for a quorum.
    fn recover(mut self) -> Result<Self, Fault> {
        let intact = self.count(0..N, |it| {
            it.role == MemberRole::Voter && it.disk != Disk::Empty
        });
        if intact * 2 > self.voters(0..N) || self.phase == Phase::Created {
            return Ok(self);
        }
        let scope = if self.has(Guard::JointRecovery) {
            0..N
        } else {
            self.source()
        };
        let held: Vec<_> = scope
            .filter(|it| self.model.members[*it].role != MemberRole::None)
            .collect();
        let revision = |at: usize| match self.model.members[at].disk {
            Disk::Empty => None,
            Disk::Behind => Some(10),
            Disk::Whole => Some(20),
        };
        let volumes = held.iter().map(|it| (name(*it), revision(*it))).collect();
        let joined = Joined {
            members: self
                .target()
                .filter(|it| held.contains(it))
                .map(name)
                .collect(),
            ..Joined::default()
        };
        let (_, recovered) = recovery_seed(&volumes, &joined, [Some(5), None])
            .map_err(|_| "the recovery is refused")?;
        if recovered < 20 {
            return Err("the recovery loses a write");
        }
        for at in held {
            let member = &mut self.model.members[at];
            (member.runs, member.role, member.disk) = (true, MemberRole::Voter, Disk::Whole);
        }
        Ok(self)
    }

    /// Returns the states after an action of the user or of GitOps.
    fn requests(self) -> Result<Vec<Self>, Fault> {
        let mut next = Vec::new();
        if self.phase == Phase::Joining {
            let source = Source {
                kept: vec![JoinedMember::default()],
                ..Source::default()
            };
            let is_detached = Role::Target.is_shared() && self.has(Guard::Detachment);
            let stopped = self.stop(self.target());
            if is_detached && Role::Target.stop(&source) == Stop::AfterLeaving {
                next.push(Self {
                    phase: Phase::Leaving,
                    ..self
                });
            } else if self.model.serves() && !stopped.model.serves() {
                return Err("deleting the target costs the quorum");
            }
            next.extend([
                Self {
                    phase: Phase::Finishing,
                    ..self
                },
                Self {
                    phase: Phase::Created,
                    ..stopped
                },
            ]);
        }
        if self.role.stop(&Source::default()) == Stop::Now || !self.has(Guard::SourceStop) {
            let mut stopped = self.stop(self.source());
            if self.voters(self.target()) > 0 && self.model.serves() && !stopped.model.serves() {
                return Err("stopping the source costs the quorum");
            }
            if self.phase == Phase::Finished {
                // The source is deleted with its PVCs, and recreated.
                (stopped.role, stopped.is_announced, stopped.is_observed) =
                    (Role::Alone, false, false);
                stopped.is_retired &= self.has(Guard::RetiredLeases);
                for member in &mut stopped.model.members[self.source()] {
                    member.disk = Disk::Empty;
                }
                next.push(stopped);
            }
        }
        Ok(next)
    }

    /// Checks a drain that uses up both budgets at once.
    fn check_evictions(&self) -> Result<(), Fault> {
        let remaining = |side: Range<usize>, role| {
            let replicas = u16::try_from(side.len()).unwrap();
            let role = if self.has(Guard::Budgets) {
                role
            } else {
                Role::Alone
            };
            self.healthy(side)
                .min(min_available(role, replicas, replicas).into())
        };
        let remaining =
            remaining(self.source(), self.role) + remaining(self.target(), Role::Target);
        let is_lost = self.voters(self.target()) > 0
            && self.model.serves()
            && remaining * 2 <= self.voters(0..N);
        if is_lost {
            Err("evictions cost the quorum")
        } else {
            Ok(())
        }
    }

    /// Checks that the move ends even if the members that are down never return.
    fn check_ends_without_repair(mut self) -> Result<(), Fault> {
        let stay = self.sides().0;
        if !self.model.serves()
            || self.healthy(stay.clone()) * 2 <= stay.len()
            || !self.has(Guard::Health)
        {
            return Ok(());
        }
        for _ in 0..N + 2 {
            if !matches!(self.phase, Phase::Finishing | Phase::Leaving) {
                return Ok(());
            }
            self = self.scale_in()?.settle()?;
        }
        Err("a dead member blocks the move")
    }

    fn next(self) -> Result<Vec<Self>, Fault> {
        self.check_evictions()?;
        self.check_ends_without_repair()?;
        let mut next = self.requests()?;
        next.extend(self.interrupted_reconciles()?);
        next.extend([
            self.reconcile_source(),
            self.reconcile_target()?,
            self.recover()?,
        ]);
        for at in (0..N).filter(|it| self.has_pod(*it)) {
            let mut failed = self;
            failed.model.members[at].runs = false;
            next.extend([failed, failed.start(at, false)?, self.advance(at)?]);
            // No decision can make up for the loss of the only copy.
            (failed.model.members[at].disk, failed.model.losses) = (Disk::Empty, 0);
            if self.model.losses > 0 && failed.count(0..N, |it| it.disk == Disk::Whole) > 0 {
                next.push(failed);
            }
        }
        next.into_iter().map(Self::settle).collect()
    }

    fn is_done(&self) -> bool {
        let (stay, leave) = self.sides();
        let is_settled = match self.phase {
            Phase::Joining => self.role == Role::Source,
            Phase::Finished => self.role == Role::Retired || !self.has(Guard::Retirement),
            Phase::Deleted => self.role == Role::Alone && !self.is_announced && !self.is_observed,
            Phase::Created | Phase::Finishing | Phase::Leaving => false,
        };
        is_settled
            && self.healthy(stay.clone()) == stay.len()
            && self.count(leave, |it| it.role != MemberRole::None) == 0
    }

    /// Checks convergence without further faults. `converging` holds the states that have passed this check.
    fn check_converges(mut self, converging: &mut HashSet<Self>) -> Result<(), Fault> {
        let mut path = HashSet::new();
        while !self.is_done() && !converging.contains(&self) {
            if !path.insert(self) {
                return Err("it never ends");
            }
            self = self
                .recover()?
                .settle()?
                .reconcile_source()
                .reconcile_target()?
                .settle()?;
            for at in (0..N).flat_map(|at| [at, at]) {
                self = self.advance(at)?.settle()?;
            }
        }
        converging.extend(path);
        Ok(())
    }
}

/// Explores all states. Returns their number, or the first violation.
fn search<const N: usize>(sources: usize, without: Option<Guard>) -> Result<usize, String> {
    search_from(Move::<N>::new(sources, without))
}

fn search_from<const N: usize>(start: Move<N>) -> Result<usize, String> {
    let (mut seen, mut todo, mut converging) = (
        HashSet::from([start]),
        VecDeque::from([start]),
        HashSet::new(),
    );
    while let Some(state) = todo.pop_front() {
        let fault = |why: Fault| format!("{why} after {state:?}");
        todo.extend(
            state
                .next()
                .map_err(fault)?
                .into_iter()
                .filter(|it| seen.insert(*it)),
        );
        state.check_converges(&mut converging).map_err(fault)?;
    }
    Ok(seen.len())
}

#[test]
fn a_move_keeps_one_cluster_with_all_writes_and_always_ends() {
    let states = [
        search::<2>(1, None),
        search::<4>(1, None),
        search::<4>(3, None),
    ];
    println!("{states:#?}");
    assert!(states.into_iter().all(|it| it.unwrap() > 100));
}

#[test]
#[ignore = "slow: searches the states of a move without backup stores, which CI's search never reaches"]
fn a_move_ends_while_the_backup_stores_are_unreachable() {
    for sources in [1, 3] {
        let start = Move::<4> {
            stores: Stores::Unreachable,
            ..Move::new(sources, None)
        };
        assert!(search_from(start).unwrap() > 100);
    }
}

#[test]
#[ignore = "slow: searches a move with three members on each side, where CI has one on at least one side"]
fn a_move_of_three_members_keeps_one_cluster_with_all_writes_and_always_ends() {
    println!("{} states", search::<6>(3, None).unwrap());
}

#[test]
fn the_search_finds_a_violation_without_each_guard() {
    let expected = [
        (Guard::Origin, 1, "a second cluster begins"),
        (Guard::UnknownMembers, 3, "it never ends"),
        (Guard::Health, 3, "a removal costs the quorum"),
        (Guard::Announcement, 1, "a second cluster begins"),
        (Guard::PreparedSource, 1, "evictions cost the quorum"),
        (Guard::Budgets, 3, "evictions cost the quorum"),
        (Guard::Detachment, 1, "deleting the target costs the quorum"),
        (Guard::SourceStop, 3, "stopping the source costs the quorum"),
        (Guard::Resuming, 1, "it never ends"),
        (Guard::Majority, 3, "a dead member blocks the move"),
        (Guard::JointRecovery, 1, "the recovery loses a write"),
        (Guard::Retirement, 1, "a second cluster begins"),
        (Guard::RetiredLeases, 1, "a second cluster begins"),
    ];
    let missed = expected.into_iter().filter_map(|(guard, sources, fault)| {
        let found = search::<4>(sources, Some(guard));
        (!found.as_ref().is_err_and(|it| it.starts_with(fault))).then_some((guard, found))
    });
    assert_eq!(missed.collect::<Vec<_>>(), []);
}

#[test]
fn only_the_cluster_that_the_spec_describes_is_joined() {
    let member = |name: &str| JoinedMember {
        name: name.to_owned(),
        peer_urls: vec!["u".to_owned()],
    };
    let (one, two) = ([member("a")], [member("a"), member("b")]);
    let version = Version::new(3, 5, 27);
    let mut source = ModelState::<MEMBERS>::new()
        .seen(DisabledGuard::Nothing)
        .etcd;
    assert_eq!(check(&one, &source, &one, |_| true), Err(Refusal::Changes));
    for answer in source.members.values_mut() {
        if let Answer::Status(status) = answer {
            status.cluster_version = Some(version.minor);
        }
    }
    assert_eq!(check(&one, &source, &one, |_| true), Ok(version));
    assert_eq!(
        check(&one, &source, &one, |_| false),
        Err(Refusal::Version(version.minor))
    );
    assert_eq!(
        check(&one, &source, &two, |_| true),
        Err(Refusal::Differs("b=u".to_owned()))
    );
    source.members = [(name(0), Answer::Silent("unknown issuer".to_owned()))].into();
    assert_eq!(
        check(&one, &source, &one, |_| true),
        Err(Refusal::Unreachable("unknown issuer".to_owned()))
    );
}
