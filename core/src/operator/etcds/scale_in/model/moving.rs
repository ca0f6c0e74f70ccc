//! A cluster moves: the first members are those of an Etcd that joins, the others are its source. Pods of both die and
//! come back at any moment, and the source may be out of reach. A person then lets the source go, or goes back.

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Wish {
    Join,
    Finish,
    Back,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Move {
    world: World,
    /// How many members join.
    own: usize,
    wish: Wish,
}

impl Move {
    fn new(own: usize) -> Self {
        let mut world = World::new();
        world.members[..own].fill(Member {
            runs: false,
            disk: Disk::Empty,
            seat: Seat::None,
            told: false,
        });
        world.leader = Some(own);
        Self {
            world,
            own,
            wish: Wish::Join,
        }
    }

    fn leaves(&self, at: usize) -> bool {
        match self.wish {
            Wish::Join => false,
            Wish::Finish => at >= self.own,
            Wish::Back => at < self.own,
        }
    }

    /// `reached`: whether the member gets an answer from a cluster that serves.
    fn starts(mut self, at: usize, reached: bool, without: Without) -> Result<Self, Fault> {
        let mut inputs = self.world.inputs(at, true, without);
        if at < self.own {
            // The worst that it can find: nothing says that anybody ever ran.
            (inputs.ran, inputs.others) = (RunHistory::Never, PeerHistory::NeverRan);
            if without != Without::Origin {
                inputs.origin = start::Origin::Existing;
            }
        } else if without != Without::Strangers {
            inputs.stranger = (0..self.own)
                .find(|it| self.world.members[*it].seat != Seat::None)
                .map(name);
        }
        if !reached {
            inputs.cluster = Cluster::Silent;
        }
        if let Ok(Decision::Do(Action::Begin | Action::Restore)) = start::decide(&inputs) {
            return Err("a second cluster begins");
        }
        self.world = self.world.starts_with(at, &inputs);
        Ok(self)
    }

    fn operates(mut self, without: Without) -> Result<Self, Fault> {
        let named = |leaves| {
            (0..MEMBERS)
                .filter(|it| self.leaves(*it) == leaves)
                .map(name)
                .collect()
        };
        let step = decide(&ScaleInInputs {
            seen: &self.world.seen(without),
            stay: &named(false),
            leave: &named(true),
            suspended: false,
            task: None,
            rolling: false,
            snapshot: false,
        });
        let number = |of: &MemberName| (0..MEMBERS).find(|it| name(*it) == *of).unwrap();
        match step {
            Step::MoveLeader { to, .. } => self.world.leader = Some(number(&to)),
            Step::Remove(member) => {
                let at = number(&member.name);
                // The Leases of the source are out of the operator's reach.
                (self.world.members[at].seat, self.world.members[at].told) =
                    (Seat::None, at < self.own);
                if !self.world.serves() {
                    return Err("the quorum is lost");
                }
            }
            Step::Done | Step::Wait(_) | Step::TakeSnapshot | Step::Compare => {}
        }
        Ok(self)
    }

    /// What a member does by itself: it starts, is promoted, or ends because it was removed.
    fn goes_on(mut self, at: usize, without: Without) -> Result<Self, Fault> {
        let serves = self.world.serves();
        let member = &mut self.world.members[at];
        match (member.runs, member.seat) {
            (false, _) => return self.starts(at, true, without),
            (true, Seat::None) => member.runs = false,
            (true, Seat::Learner) if serves => member.seat = Seat::Voter,
            (true, Seat::Learner | Seat::Voter) => {}
        }
        Ok(self)
    }

    fn settle(mut self) -> Result<Self, Fault> {
        self.world = self.world.settle()?;
        Ok(self)
    }

    fn next(self, without: Without) -> Result<Vec<Self>, Fault> {
        let mut next = vec![self.operates(without)?];
        if self.wish == Wish::Join {
            next.extend([Wish::Finish, Wish::Back].map(|wish| Self { wish, ..self }));
        }
        for at in 0..MEMBERS {
            let mut dies = self;
            dies.world.members[at].runs = false;
            next.extend([
                dies,
                dies.starts(at, false, without)?,
                self.goes_on(at, without)?,
            ]);
        }
        next.into_iter().map(Self::settle).collect()
    }

    /// Nothing goes wrong any more: those that stay vote, and the others are gone for good.
    fn ends(mut self, without: Without) -> Result<(), Fault> {
        for _ in 0..12 {
            self = self.operates(without)?.settle()?;
            for at in (0..MEMBERS).flat_map(|at| [at, at]) {
                self = self.goes_on(at, without)?.settle()?;
            }
        }
        let seated = |at: usize| {
            self.world.members[at].seat
                == if self.leaves(at) {
                    Seat::None
                } else {
                    Seat::Voter
                }
        };
        (0..MEMBERS)
            .all(seated)
            .then_some(())
            .ok_or("it never ends")
    }
}

fn search(without: Without) -> Result<usize, Fault> {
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
fn a_cluster_moves_or_comes_back_and_is_always_one() {
    let states = search(Without::Nothing).unwrap();
    assert!(states > 300, "{states}");
    for (without, fault) in [
        (Without::Origin, "a second cluster begins"),
        (Without::Strangers, "it never ends"),
        (Without::Health, "the quorum is lost"),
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
    let mut source = World::new().seen(Without::Nothing).etcd;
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
