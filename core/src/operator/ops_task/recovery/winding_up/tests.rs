//! Everything that can happen to two members, an operator that may die between two writes, and a task that may
//! end at any moment, is searched: no member starts with its old data beside one that was made a cluster of
//! its own, and in the end nobody waits.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};

use super::super::{Backup, Next, Recovery, RecoveryInputs, RemovableObject};
use super::*;
use crate::etcd::cluster::{Answered, ClusterState, Listed};
use crate::etcd::member::MemberId;
use crate::sidecar::recovery::{InstructionAction, MemberData, Memory, Report};

const TASK: &str = "task";

/// What the etcd of a member runs with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Runs {
    /// The data of before.
    Old,
    /// That of a cluster of its own.
    Founded,
    /// That of the one that it has joined.
    Joined,
}

#[derive(Clone, Debug, Default)]
struct Member {
    instruction: Option<Instruction>,
    says: Option<Report>,
    /// What it has to report, and nobody has heard.
    unheard: Option<Report>,
    memory: Option<Memory>,
    pod: u8,
    runs: Option<Runs>,
    /// Its sidecar is carrying an order to found out.
    midway: bool,
}

#[derive(Clone, Debug)]
struct ModelState {
    members: [Member; 2],
    result: TaskResult,
    ended: bool,
    /// How often something may still go wrong.
    faults: u8,
    /// Up to where the backup restores.
    backup: i64,
}

#[derive(Clone, Copy, Debug)]
enum Move {
    /// The operator does a step, or only the first write of it, and another one takes over.
    Operates { whole: bool },
    /// The task is deleted, or late.
    Ends,
    /// A sidecar does the next thing; what it reports may be lost.
    Acts { member: usize, answered: bool },
    /// A pod is killed.
    Restarts { member: usize },
}

fn name(at: usize) -> MemberName {
    MemberName(format!("m-{at}"))
}

impl Member {
    /// It is said until it is heard, as long as it is an answer to what it is told.
    fn tells(&mut self) {
        let Some(report) = self.unheard.take() else {
            return;
        };
        let instruction = self
            .instruction
            .as_ref()
            .map(|it| it.report(report.course.clone()));
        if instruction.as_ref() == Some(&report) {
            self.says = instruction;
        }
    }
}

impl ModelState {
    fn new(backup: i64) -> Self {
        Self {
            members: Default::default(),
            result: TaskResult::default(),
            ended: false,
            faults: 2,
            backup,
        }
    }

    fn serves(&self, at: usize) -> bool {
        let old = self.members.iter().all(|it| it.runs == Some(Runs::Old));
        old || self.members[at].runs == Some(Runs::Founded)
    }

    fn resources(&self) -> BTreeMap<MemberName, MemberResources> {
        let objects = |member: &Member| MemberResources {
            pod: Some(RemovableObject {
                name: "pod".to_owned(),
                uid: format!("pod-{}", member.pod),
                leaves: false,
                ran: true,
                ready: false,
            }),
            claim: None,
            lost: None,
            instruction: member.instruction.clone(),
            says: member.says.clone(),
            version: None,
        };
        let all = self.members.iter().enumerate();
        all.map(|(at, it)| (name(at), objects(it))).collect()
    }

    fn etcd(&self) -> ClusterState {
        let listed = |at: usize| Listed {
            id: MemberId(1),
            name: name(at),
            learner: false,
        };
        let of = |runs: Runs| self.members.iter().position(|it| it.runs == Some(runs));
        ClusterState {
            members: BTreeMap::new(),
            membership: match of(Runs::Founded) {
                Some(at) => Answered::Known(
                    std::iter::once(at)
                        .chain(of(Runs::Joined))
                        .map(listed)
                        .collect(),
                ),
                None => Answered::Unknown("nobody answers".to_owned()),
            },
            alarms: Answered::Known(Vec::new()),
        }
    }

    /// What the operator does next; nothing if that is no step of this model.
    fn decided(&self) -> Option<WindUp> {
        let (resources, etcd) = (self.resources(), self.etcd());
        let all = (0..2).filter(|at| self.serves(*at));
        let serving = all.map(|at| (name(at), 7)).collect();
        let there = RecoveryCluster {
            task: TASK,
            result: &self.result,
            resources: &resources,
            etcd: &etcd,
            serving: &serving,
        };
        if self.ended {
            return Some(wind_up(&there, ClaimRemoval::Automatic));
        }
        let timeout = SignedDuration::from_secs(60);
        let wanted = Recovery {
            allow_data_loss: false,
            remove_volumes: false,
            claim_removal: ClaimRemoval::Automatic,
            stop: timeout,
            pod: timeout,
            whole: timeout,
        };
        let next = wanted.next(&RecoveryInputs {
            there,
            since: Timestamp::UNIX_EPOCH,
            now: Timestamp::UNIX_EPOCH,
            backup: &Backup::Restorable {
                revision: self.backup,
                written: None,
            },
            hashes: None,
        });
        match next.ok()? {
            Next::Instruct(all) => Some(WindUp::Instruct(all)),
            // Whatever happens may happen between two of them.
            Next::Delete(all) => all.into_iter().next().map(WindUp::Delete),
            Next::Record(result) => Some(WindUp::Record(result)),
            Next::Wait(what) => Some(WindUp::Wait(what)),
            Next::VerifyBackup | Next::Compare | Next::Finished => None,
        }
    }

    fn operates(&mut self, whole: bool) {
        match self.decided() {
            None => self.ended = true,
            Some(WindUp::Instruct(all)) => {
                let some = if whole { all.len() } else { 1 };
                for (name, instruction) in all.into_iter().take(some) {
                    let at = usize::from(name.0 == "m-1");
                    self.members[at].instruction = instruction;
                    self.members[at].says = None;
                }
            }
            Some(WindUp::Delete(Deletion::Pod(name, _))) => {
                self.restart(usize::from(name.0 == "m-1"));
            }
            Some(WindUp::Delete(Deletion::Claim(..))) => panic!("no volume goes"),
            Some(WindUp::Record(result)) => self.result = *result,
            Some(WindUp::Wait(_) | WindUp::Done) => {}
        }
    }

    fn restart(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.pod += 1;
        (member.runs, member.midway, member.unheard) = (None, false, None);
    }

    /// As `druid server` does it.
    fn acts(&mut self, at: usize, answered: bool) {
        let serves = self.members.iter().any(|it| it.runs == Some(Runs::Founded));
        let member = &mut self.members[at];
        if member.runs.is_some() {
            if answered {
                member.tells();
            }
            return;
        }
        let as_remembered = |memory: Option<&Memory>| match memory.map(|it| it.order) {
            Some(Order::Alone | Order::Restore) => Runs::Founded,
            Some(Order::Join) => Runs::Joined,
            Some(Order::Hold) | None => Runs::Old,
        };
        let instruction = member.instruction.clone();
        let follow = instruction
            .as_ref()
            .map(|it| it.follow(member.memory.as_ref()));
        let course = match follow {
            None => {
                let begun = member.memory.as_ref().is_some_and(|it| it.begun);
                assert!(!begun, "nobody says whether to end what was begun");
                member.runs = Some(as_remembered(member.memory.as_ref()));
                return;
            }
            Some(InstructionAction::Hold) => OrderProgress::Holds {
                data: MemberData::Data {
                    cluster: "c".to_owned(),
                    term: 1,
                    index: at.try_into().unwrap(),
                    revision: 7,
                    recovered_by: None,
                },
            },
            Some(InstructionAction::Done) => {
                member.runs = Some(as_remembered(member.memory.as_ref()));
                OrderProgress::Done
            }
            Some(InstructionAction::Obey(Order::Join) | InstructionAction::End(Order::Join))
                if !serves =>
            {
                return;
            }
            Some(InstructionAction::Obey(Order::Join) | InstructionAction::End(Order::Join)) => {
                let instruction = instruction.clone().unwrap();
                member.memory = Some(instruction.begin(Order::Join).done());
                member.runs = Some(Runs::Joined);
                OrderProgress::Done
            }
            Some(InstructionAction::Obey(order) | InstructionAction::End(order))
                if !member.midway =>
            {
                member.memory = Some(instruction.unwrap().begin(order));
                member.midway = true;
                return;
            }
            Some(InstructionAction::Obey(_) | InstructionAction::End(_)) => {
                member.memory = member.memory.take().map(Memory::done);
                member.midway = false;
                member.runs = Some(Runs::Founded);
                OrderProgress::Done
            }
        };
        member.unheard = instruction.map(|it| it.report(course));
        if answered {
            member.tells();
        }
    }

    fn after(&self, step: Move) -> Option<Self> {
        let mut model = self.clone();
        let goes_wrong = match step {
            Move::Operates { whole } => {
                model.operates(whole);
                !whole
            }
            Move::Ends => {
                model.ended = true;
                false
            }
            Move::Acts { member, answered } => {
                model.acts(member, answered);
                !answered
            }
            Move::Restarts { member } => {
                model.restart(member);
                true
            }
        };
        model.faults = model.faults.checked_sub(goes_wrong.into())?;
        Some(model)
    }

    #[track_caller]
    fn holds_together(&self) {
        for (at, member) in self.members.iter().enumerate() {
            let founds = member.memory.as_ref().is_some_and(|it| it.order.founds());
            let other = &self.members[1 - at];
            let beside = other.runs == Some(Runs::Old);
            assert!(!(founds && beside), "two clusters: {self:#?}");
            let both = other.memory.as_ref().is_some_and(|it| it.order.founds());
            assert!(!(founds && both), "two seeds: {self:#?}");
        }
    }

    /// If nothing more goes wrong.
    #[track_caller]
    fn winds_up(&self) {
        let mut model = self.clone();
        model.ended = true;
        for _ in 0..30 {
            model.operates(true);
            for at in 0..2 {
                model.acts(at, true);
                model.holds_together();
            }
        }
        assert_eq!(model.decided(), Some(WindUp::Done), "{self:#?} {model:#?}");
        let founded = model
            .members
            .iter()
            .any(|it| it.runs == Some(Runs::Founded));
        for member in &model.members {
            // Who was not heard to have joined is told so still.
            let instruction = member.instruction.as_ref().map(|it| it.order);
            assert!(
                matches!(instruction, None | Some(Order::Join)),
                "{model:#?}"
            );
            assert!(
                member.runs.is_some_and(|it| (it == Runs::Old) != founded),
                "{model:#?}"
            );
        }
        // It is told where it goes on from, even if the task had failed by then.
        assert_eq!(model.result.recovered_from.is_some(), founded, "{model:#?}");
    }
}

fn search(backup: i64) -> usize {
    let moves = || {
        let both = [true, false];
        let operates = both.map(|whole| Move::Operates { whole });
        let acts = both.map(|answered| [0, 1].map(|member| Move::Acts { member, answered }));
        let restarts = [0, 1].map(|member| Move::Restarts { member });
        let all = operates.into_iter().chain(acts.into_iter().flatten());
        all.chain(restarts).chain([Move::Ends])
    };
    let mut known = HashSet::new();
    let mut open = vec![ModelState::new(backup)];
    let mut founded = 0;
    while let Some(model) = open.pop() {
        if !known.insert(format!("{model:?}")) {
            continue;
        }
        model.holds_together();
        model.winds_up();
        founded += usize::from(model.result.recovered_from.is_some());
        open.extend(moves().filter_map(|it| model.after(it)));
    }
    assert!(founded > 100, "the model gets nowhere");
    known.len()
}

#[test]
fn no_member_starts_beside_a_seed_and_none_waits_for_ever() {
    // Behind the members, and ahead of them.
    for backup in [5, 100] {
        let states = search(backup);
        assert!(states > 1000, "{states}");
    }
}

#[test]
fn what_it_does_reads_well() {
    let name = || name(0);
    let pod = Deletion::Pod(name(), "p".to_owned());
    for (step, expected) in [
        (
            WindUp::Instruct(BTreeMap::from([(name(), None)])),
            "Tells m-0 that it is free",
        ),
        (WindUp::Delete(pod), "Replaces the pod of m-0"),
        (
            WindUp::Wait("m-0 to serve".to_owned()),
            "Waits for m-0 to serve",
        ),
        (WindUp::Done, "Nothing is left of it"),
    ] {
        assert_eq!(step.to_string(), expected);
    }
}

/// Two members, of which the first serves what it has begun.
fn begun() -> ModelState {
    let mut model = ModelState::new(5);
    model.ended = true;
    model.members[0].runs = Some(Runs::Founded);
    model.result.recovered_from = Some("m-0".to_owned());
    model
}

fn next(
    model: &ModelState,
    change: impl FnOnce(&mut BTreeMap<MemberName, MemberResources>),
) -> WindUp {
    let mut resources = model.resources();
    change(&mut resources);
    let serving = BTreeMap::from([(name(0), 7)]);
    wind_up(
        &RecoveryCluster {
            task: TASK,
            result: &model.result,
            resources: &resources,
            etcd: &model.etcd(),
            serving: &serving,
        },
        ClaimRemoval::Automatic,
    )
}

/// A vote that is lost with its volume would cost the quorum again.
#[test]
fn a_volume_that_goes_is_replaced_before_its_member_joins() {
    let mut model = begun();
    model.members[1].instruction = Some(Instruction {
        pod: Some("pod-0".to_owned()),
        volume: Some("claim".to_owned()),
        ..Instruction::new(TASK, Order::Hold)
    });
    let claim = |leaves| {
        Some(RemovableObject {
            name: "claim".to_owned(),
            uid: "claim".to_owned(),
            leaves,
            ran: false,
            ready: false,
        })
    };
    let at = |claim: Option<RemovableObject>, pod: &str, leaves| {
        next(&model, |resources| {
            let objects = resources.get_mut(&name(1)).unwrap();
            objects.claim = claim;
            let held = objects.pod.as_mut().unwrap();
            (held.uid, held.leaves) = (pod.to_owned(), leaves);
        })
    };
    let goes = |deletion| WindUp::Delete(deletion);
    let waits = WindUp::Wait("the volumes of m-1 to be replaced".to_owned());
    let joins = Instruction::new(TASK, Order::Join);
    let joins = WindUp::Instruct(BTreeMap::from([(name(1), Some(joins))]));
    for (claim, pod, leaves, expected) in [
        (
            claim(false),
            "pod-0",
            false,
            goes(Deletion::Claim(name(1), "claim".to_owned())),
        ),
        (
            claim(true),
            "pod-0",
            false,
            goes(Deletion::Pod(name(1), "pod-0".to_owned())),
        ),
        (claim(true), "pod-0", true, waits.clone()),
        (claim(true), "pod-1", false, waits),
        (None, "pod-1", false, joins),
    ] {
        assert_eq!(at(claim, pod, leaves), expected);
    }
}

#[test]
fn who_has_joined_is_told_nothing_any_more_and_who_has_not_joins_when_it_can() {
    let mut model = begun();
    let join = Instruction::new(TASK, Order::Join);
    model.members[1].instruction = Some(join.clone());
    assert_eq!(next(&model, |_| {}), WindUp::Done);
    let why = "x".to_owned();
    model.members[1].says = Some(join.report(OrderProgress::Failed { why }));
    assert_eq!(next(&model, |_| {}), WindUp::Done);
    model.members[1].says = Some(join.report(OrderProgress::Done));
    let free = WindUp::Instruct(BTreeMap::from([(name(1), None)]));
    assert_eq!(next(&model, |_| {}), free);
    // Another task's are none of ours.
    model.members[1].instruction = Some(Instruction::new("other", Order::Hold));
    assert_eq!(next(&model, |_| {}), WindUp::Done);
}

#[test]
fn what_the_seed_is_waited_for_is_told() {
    let mut model = ModelState::new(5);
    model.ended = true;
    let alone = Instruction::new(TASK, Order::Alone);
    let revoking = Instruction::revoking(TASK, Order::Alone, Some("pod-0".to_owned()));
    let failed = |instruction: &Instruction| {
        instruction.report(OrderProgress::Failed {
            why: "no space".to_owned(),
        })
    };
    let waits = |what: &str| WindUp::Wait(what.to_owned());
    model.members[0].instruction = Some(alone.clone());
    model.members[0].says = Some(alone.report(OrderProgress::Done));
    assert_eq!(next(&model, |_| {}), waits("m-0 to serve"));
    // Whether it is told to begin or has failed to: it is asked.
    model.members[0].says = Some(failed(&alone));
    let asked = WindUp::Instruct(BTreeMap::from([(name(0), Some(revoking.clone()))]));
    assert_eq!(next(&model, |_| {}), asked);
    model.members[0].instruction = Some(revoking.clone());
    let stops = next(&model, |resources| {
        resources
            .get_mut(&name(0))
            .unwrap()
            .pod
            .as_mut()
            .unwrap()
            .leaves = true;
    });
    assert_eq!(stops, waits("the pod of m-0 to stop"));
    model.members[0].pod = 1;
    model.members[0].says = Some(failed(&revoking));
    let message = waits("m-0, which cannot start: no space");
    assert_eq!(next(&model, |_| {}), message);
}
