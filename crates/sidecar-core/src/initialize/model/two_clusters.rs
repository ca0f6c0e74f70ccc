//! The state search over a rightful and an outdated cluster. A starting member gets responses from any two members, and
//! may be unable to read its Lease. Members crash, also during a join, and one volume is lost.

use std::collections::HashSet;

use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_upgrade::etcd::member::MemberId;

use super::super::{
    Action, Decision, LeaseInstruction, LocalData, MembershipStatus, OnDemand, StartInputs,
    StoreState, decide, tests,
};
use super::name;
use crate::discovery::{LastRun, Responder, Response, Search};
use crate::membership::{Listed, PeerState, member_status};
use crate::recovery::{Instruction, Order};
use crate::shared::{Shared, Sharing};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Scenario {
    /// Member 0 is the seed of a recovery, and the other four return with an order to join.
    Recovery { keeps_id: bool },
    /// The same with a new cluster ID, during a move. Members 0 and 1 belong to one Etcd, and the others to another, so
    /// they cannot read each other's Leases. Only a member that has yet to join loses its volume.
    JointRecovery,
    /// Member 0 is the source of a move to three members. The move may finish without marking the source as retired.
    Move,
    /// The source has an old sidecar, which has restored its backup during the move.
    RestoredSource,
}

/// A safeguard to disable. The search must find a violation without each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Without {
    Nothing,
    ClusterId,
    ResponderLease,
    OwnLease,
    Mark,
    UnknownMember,
    RejoinRecord,
    LeasedId,
}

const RIGHTFUL: usize = 0;
const OUTDATED: usize = 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    /// The cluster and the member ID of the data.
    disk: Option<(usize, u64)>,
    /// The member's ID in each cluster's list.
    listed: [Option<u64>; 2],
    runs: bool,
    must_join: bool,
    is_rejoining: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    members: Vec<Member>,
    may_lose_volume: bool,
    is_finished: bool,
    scenario: Scenario,
    without: Without,
}

type Violation = &'static str;

impl State {
    fn new(scenario: Scenario, without: Without) -> Self {
        let member = |cluster: usize, id| {
            let mut member = Member {
                disk: Some((cluster, id)),
                ..Member::default()
            };
            member.listed[cluster] = Some(id);
            member
        };
        let mut members: Vec<_> = (0..4).map(|id| member(RIGHTFUL, id)).collect();
        match scenario {
            Scenario::Recovery { .. } | Scenario::JointRecovery => {
                members.truncate(1);
                members[0].listed[OUTDATED] = Some(0);
                members.extend((1..5).map(|id| Member {
                    must_join: true,
                    ..member(OUTDATED, id)
                }));
            }
            Scenario::Move => {}
            Scenario::RestoredSource => {
                members[0] = Member {
                    listed: [Some(0), Some(9)],
                    ..member(OUTDATED, 9)
                }
            }
        }
        let may_lose_volume = scenario != Scenario::RestoredSource;
        Self {
            members,
            may_lose_volume,
            is_finished: false,
            scenario,
            without,
        }
    }

    fn id(&self, cluster: usize) -> ClusterId {
        let is_same = self.scenario == Scenario::Recovery { keeps_id: true }
            || self.without == Without::ClusterId;
        ClusterId(if is_same { 0 } else { cluster as u64 })
    }

    fn response(&self, from: usize, to: usize, search: &Search) -> Option<(usize, Response)> {
        let member = self.members[from];
        let (cluster, _) = member.disk.filter(|_| member.runs)?;
        let entry = |(at, it): (usize, &Member)| {
            let id = MemberId(it.listed[cluster]?);
            Some(Listed {
                id,
                name: name(at),
                peer_urls: Vec::new(),
                learner: false,
                client_urls: vec![String::new()],
            })
        };
        let mut members: Vec<_> = self.members.iter().enumerate().filter_map(entry).collect();
        let votes = |it: &&Member| it.runs && it.disk == it.listed[cluster].map(|id| (cluster, id));
        if self.members.iter().filter(votes).count() * 2 <= members.len() {
            members.clear();
        }
        let responder = if !search.checks_leases
            || members.is_empty()
            || self.scenario == Scenario::JointRecovery && (from < 2) != (to < 2)
            || self.without == Without::ResponderLease
        {
            Responder::Unchecked
        } else if member.must_join {
            Responder::Untrusted
        } else {
            Responder::Current
        };
        Some((
            cluster,
            Response {
                cluster: self.id(cluster),
                members,
                responder,
            },
        ))
    }

    fn inputs(&self, at: usize, api: bool) -> StartInputs {
        let member = self.members[at];
        let is_source = at == 0 && self.scenario == Scenario::Move;
        let is_marked =
            is_source && (api || member.disk.is_some()) && self.without != Without::Mark;
        StartInputs {
            data: member
                .disk
                .map_or(LocalData::Absent, |_| LocalData::Readable {
                    database: Revision::FIRST,
                    log: OnDemand::Found(Revision::FIRST),
                    deep: OnDemand::Found(()),
                }),
            instruction: match (api, member.must_join) {
                (false, _) => LeaseInstruction::Unknown(String::new()),
                (true, true) => LeaseInstruction::Order(Instruction::new("t", Order::Join)),
                (true, false) => LeaseInstruction::Nothing,
            },
            store: StoreState::Holds(Revision::FIRST),
            cluster: MembershipStatus::Silent,
            is_multi_member: !is_source,
            sharing: Sharing {
                shared: is_marked.then(Shared::default),
                is_retired: false,
                is_rejoining: member.is_rejoining && self.without != Without::RejoinRecord,
                unknown: (!api && self.without != Without::OwnLease).then(String::new),
            },
            unknown_member: (is_source && self.without != Without::UnknownMember).then(|| name(1)),
            ..tests::inputs()
        }
    }

    /// Returns the member's states after each step of its start.
    fn start(
        &self,
        at: usize,
        api: bool,
        responders: [usize; 2],
    ) -> Result<Vec<Member>, Violation> {
        let (mut member, mut inputs) = (self.members[at], self.inputs(at, api));
        let owner = member
            .disk
            .map(|(cluster, id)| (MemberId(id), self.id(cluster)));
        let leased = LastRun {
            cluster: None,
            replaced_id: member.listed[OUTDATED]
                .filter(|_| member.must_join && self.without != Without::LeasedId)
                .map(MemberId),
        };
        let search = Search::new(&inputs, owner, leased);
        let responses: Vec<_> = responders
            .iter()
            .filter_map(|it| self.response(*it, at, &search))
            .collect();
        let has_quorum = responses
            .iter()
            .any(|(cluster, it)| *cluster == RIGHTFUL && !it.members.is_empty());
        let is_needed = responses.iter().any(|it| it.0 == RIGHTFUL)
            && matches!(member.disk, Some((RIGHTFUL, _)));
        let chosen = search.choose(responses);
        if let Some((_, response)) = &chosen {
            let list = PeerState::List(response.members.clone());
            let status = member_status(&list, &name(at), &[], false, owner.map(|it| it.0));
            inputs.cluster = owner.map_or(status, |it| response.status_of_data(status, it));
        }
        let is_excluded =
            at == 0 && (self.is_finished || self.scenario == Scenario::RestoredSource);
        let decision = decide(&inputs).map_err(|_| "the model lacks an input")?;
        let (Decision::Do(action) | Decision::Obey(_, action)) = decision else {
            let must_start = api && (has_quorum || is_needed) && !is_excluded;
            return if must_start {
                Err("a member stays out of its cluster")
            } else {
                Ok(Vec::new())
            };
        };
        match (action, chosen) {
            (Action::Keep, _) => {
                return Ok(vec![Member {
                    runs: true,
                    ..member
                }]);
            }
            (Action::Join | Action::Rejoin, Some((RIGHTFUL, _))) => {}
            (Action::Join | Action::Rejoin, _) => {
                return Err("a member joins the outdated cluster");
            }
            (_, _) => return Err("a second cluster starts"),
        }
        if at == 0 && self.is_finished {
            return Err("a retired member rejoins");
        }
        (member.disk, member.listed[RIGHTFUL]) = (None, None);
        let interrupted = Member {
            is_rejoining: self.scenario == Scenario::Move,
            ..member
        };
        let id = 10 + at as u64;
        (member.disk, member.listed[RIGHTFUL]) = (Some((RIGHTFUL, id)), Some(id));
        Ok(vec![
            interrupted,
            Member {
                runs: true,
                must_join: false,
                is_rejoining: false,
                ..member
            },
        ])
    }

    fn next(&self) -> Result<Vec<Self>, Violation> {
        let mut next = Vec::new();
        let with = |at: usize, member| {
            let mut state = self.clone();
            state.members[at] = member;
            state
        };
        if self.scenario == Scenario::Move && self.members[0].listed[RIGHTFUL].is_some() {
            let removed = Member {
                listed: [None; 2],
                runs: false,
                ..self.members[0]
            };
            next.push(Self {
                is_finished: true,
                ..with(0, removed)
            });
        }
        for (at, member) in self.members.iter().copied().enumerate() {
            if member.runs {
                next.push(with(
                    at,
                    Member {
                        runs: false,
                        ..member
                    },
                ));
                continue;
            }
            // The members after the second are symmetric to it.
            let is_exempt = self.scenario == Scenario::JointRecovery && !member.must_join;
            if self.may_lose_volume && at < 2 && !is_exempt {
                next.push(Self {
                    may_lose_volume: false,
                    ..with(
                        at,
                        Member {
                            disk: None,
                            ..member
                        },
                    )
                });
            }
            // The stopped member itself stands for an endpoint that does not respond.
            let endpoints =
                || (0..self.members.len()).filter(|it| *it == at || self.members[*it].runs);
            for first in endpoints() {
                for second in endpoints().filter(|it| *it >= first) {
                    for api in [true, false] {
                        next.extend(
                            self.start(at, api, [first, second])?
                                .into_iter()
                                .map(|it| with(at, it)),
                        );
                    }
                }
            }
        }
        Ok(next)
    }
}

/// Visits every reachable state. Returns their number, or the first violation.
fn search(scenario: Scenario, without: Without) -> Result<usize, String> {
    let mut seen = HashSet::new();
    let mut todo = vec![State::new(scenario, without)];
    while let Some(state) = todo.pop() {
        let next = state
            .next()
            .map_err(|why| format!("{why} after {state:?}"))?;
        todo.extend(next.into_iter().filter(|it| seen.insert(it.clone())));
    }
    Ok(seen.len())
}

#[test]
fn members_join_exactly_the_rightful_cluster() {
    let recovery = |keeps_id| Scenario::Recovery { keeps_id };
    for scenario in [
        recovery(true),
        recovery(false),
        Scenario::JointRecovery,
        Scenario::Move,
        Scenario::RestoredSource,
    ] {
        println!(
            "{scenario:?}: {} states",
            search(scenario, Without::Nothing).unwrap()
        );
    }
}

#[test]
fn disabling_a_guard_causes_a_violation() {
    let recovery = Scenario::Recovery { keeps_id: true };
    for (without, scenario, fault) in [
        (
            Without::ClusterId,
            Scenario::RestoredSource,
            "a member joins the outdated",
        ),
        (
            Without::ResponderLease,
            recovery,
            "a member joins the outdated",
        ),
        (Without::OwnLease, recovery, "a member joins the outdated"),
        (
            Without::LeasedId,
            Scenario::JointRecovery,
            "a member joins the outdated",
        ),
        (Without::OwnLease, Scenario::Move, "a second cluster"),
        (Without::Mark, Scenario::Move, "a second cluster"),
        (Without::UnknownMember, Scenario::Move, "a retired member"),
        (Without::RejoinRecord, Scenario::Move, "a member stays out"),
    ] {
        let found = search(scenario, without).unwrap_err();
        assert!(found.starts_with(fault), "{without:?}: {found}");
    }
}
