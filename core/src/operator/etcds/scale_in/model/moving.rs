//! A state search of a cluster migration. The first members belong to the joining Etcd, and the others to its source.
//! Pods on both sides can crash and restart at any moment, and the source can be unreachable. The user then removes the
//! source's members, or rolls the migration back.

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MoveRequest {
    Join,
    Finish,
    Back,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Move {
    model: ModelState,
    /// How many members join.
    own: usize,
    request: MoveRequest,
}

impl Move {
    fn new(own: usize) -> Self {
        let mut model = ModelState::new();
        model.members[..own].fill(Member {
            runs: false,
            disk: Disk::Empty,
            role: MemberRole::None,
            is_leaving: false,
        });
        model.leader = Some(own);
        Self {
            model,
            own,
            request: MoveRequest::Join,
        }
    }

    fn leaves(&self, at: usize) -> bool {
        match self.request {
            MoveRequest::Join => false,
            MoveRequest::Finish => at >= self.own,
            MoveRequest::Back => at < self.own,
        }
    }

    /// Starts a member. `reached` is true if the member gets a response from a serving cluster.
    fn starts(mut self, at: usize, reached: bool, without: DisabledGuard) -> Result<Self, Fault> {
        let mut inputs = self.model.inputs(at, true, without);
        if at < self.own {
            // The worst case: no evidence that any member has ever run.
            (inputs.ran, inputs.others) = (RunHistory::Never, PeerHistory::NeverRan);
            if without != DisabledGuard::Origin {
                inputs.origin = start::Origin::Existing;
            }
        } else if without != DisabledGuard::UnknownMembers {
            inputs.unknown_member = (0..self.own)
                .find(|it| self.model.members[*it].role != MemberRole::None)
                .map(name);
        }
        if !reached {
            inputs.cluster = Cluster::Silent;
        }
        if let Ok(Decision::Do(Action::Begin | Action::Restore)) = start::decide(&inputs) {
            return Err("a second cluster begins");
        }
        self.model = self.model.starts_with(at, &inputs);
        Ok(self)
    }

    fn operates(mut self, without: DisabledGuard) -> Result<Self, Fault> {
        let named = |leaves| {
            (0..MEMBERS)
                .filter(|it| self.leaves(*it) == leaves)
                .map(name)
                .collect()
        };
        let step = decide(&ScaleInInputs {
            seen: &self.model.seen(without),
            stay: &named(false),
            leave: &named(true),
            suspended: false,
            task: None,
            rolling: false,
            snapshot: false,
        });
        let number = |of: &MemberName| (0..MEMBERS).find(|it| name(*it) == *of).unwrap();
        match step {
            Step::MoveLeader { to, .. } => self.model.leader = Some(number(&to)),
            Step::Remove(member) => {
                let at = number(&member.name);
                // The operator cannot access the Leases of the source cluster.
                (
                    self.model.members[at].role,
                    self.model.members[at].is_leaving,
                ) = (MemberRole::None, at < self.own);
                if !self.model.serves() {
                    return Err("the quorum is lost");
                }
            }
            Step::Done | Step::Wait(_) | Step::TakeSnapshot | Step::Compare => {}
        }
        Ok(self)
    }

    /// Applies a member's own transitions: it starts, is promoted, or exits after its removal.
    fn goes_on(mut self, at: usize, without: DisabledGuard) -> Result<Self, Fault> {
        let serves = self.model.serves();
        let member = &mut self.model.members[at];
        match (member.runs, member.role) {
            (false, _) => return self.starts(at, true, without),
            (true, MemberRole::None) => member.runs = false,
            (true, MemberRole::Learner) if serves => member.role = MemberRole::Voter,
            (true, MemberRole::Learner | MemberRole::Voter) => {}
        }
        Ok(self)
    }

    fn settle(mut self) -> Result<Self, Fault> {
        self.model = self.model.settle()?;
        Ok(self)
    }

    fn next(self, without: DisabledGuard) -> Result<Vec<Self>, Fault> {
        let mut next = vec![self.operates(without)?];
        if self.request == MoveRequest::Join {
            next.extend(
                [MoveRequest::Finish, MoveRequest::Back].map(|request| Self { request, ..self }),
            );
        }
        for at in 0..MEMBERS {
            let mut dies = self;
            dies.model.members[at].runs = false;
            next.extend([
                dies,
                dies.starts(at, false, without)?,
                self.goes_on(at, without)?,
            ]);
        }
        next.into_iter().map(Self::settle).collect()
    }

    /// Checks convergence: without further faults, the remaining members vote and all others stay removed.
    fn ends(mut self, without: DisabledGuard) -> Result<(), Fault> {
        for _ in 0..12 {
            self = self.operates(without)?.settle()?;
            for at in (0..MEMBERS).flat_map(|at| [at, at]) {
                self = self.goes_on(at, without)?.settle()?;
            }
        }
        let seated = |at: usize| {
            self.model.members[at].role
                == if self.leaves(at) {
                    MemberRole::None
                } else {
                    MemberRole::Voter
                }
        };
        (0..MEMBERS)
            .all(seated)
            .then_some(())
            .ok_or("it never ends")
    }
}

fn search(without: DisabledGuard) -> Result<usize, Fault> {
    let mut todo = vec![Move::new(1), Move::new(2)];
    let mut seen: HashSet<_> = todo.iter().copied().collect();
    while let Some(state) = todo.pop() {
        state.ends(without)?;
        todo.extend(
            state
                .next(without)?
                .into_iter()
                .filter(|it| seen.insert(*it)),
        );
    }
    Ok(seen.len())
}

#[test]
fn a_migration_or_its_rollback_never_splits_the_cluster() {
    let states = search(DisabledGuard::Nothing).unwrap();
    assert!(states > 300, "{states}");
    for (without, fault) in [
        (DisabledGuard::Origin, "a second cluster begins"),
        (DisabledGuard::UnknownMembers, "it never ends"),
        (DisabledGuard::Health, "the quorum is lost"),
    ] {
        assert_eq!(search(without), Err(fault), "{without:?}");
    }
}

#[test]
fn only_the_cluster_that_the_spec_describes_is_joined() {
    use crate::api::JoinedMember;
    use crate::operator::etcds::join::{Refusal, check};

    let member = |name: &str| JoinedMember {
        name: name.to_owned(),
        peer_urls: vec!["u".to_owned()],
    };
    let (one, two) = ([member("a")], [member("a"), member("b")]);
    let version = Version::new(3, 5, 27);
    let mut source = ModelState::new().seen(DisabledGuard::Nothing).etcd;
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
