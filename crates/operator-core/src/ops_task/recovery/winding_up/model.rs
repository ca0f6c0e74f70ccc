//! Exhaustive search of recovery and cleanup with two members, an operator that can crash between writes, and a task
//! that can end at any time. No member may start with its old data next to a seed, and no member may stay on hold.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use druid_backup_core::restorable::Loss;
use druid_sidecar_core::recovery::{InstructionAction, MemberData, OrderRecord, OrderReport};
use druid_upgrade::etcd::cluster::{Answered, ClusterState, Listed};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use jiff::Timestamp;

use super::super::model::{point, restorable_to, restore, wanted};
use super::super::{
    Backup, Joined, MemberResources, RecoveryInputs, RecoveryStep, RemovableObject,
};
use super::*;

const TASK: &str = "task";

/// The data with which a member's etcd runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Running {
    /// The data from before the recovery.
    Old,
    /// The data of a new single-member cluster.
    Founded,
    /// The data of the cluster that the member has joined.
    Joined,
}

#[derive(Clone, Debug, Default)]
struct Member {
    instruction: Option<Instruction>,
    report: Option<OrderReport>,
    /// A report that has not reached the Lease yet.
    unheard: Option<OrderReport>,
    memory: Option<OrderRecord>,
    pod: u8,
    runs: Option<Running>,
    /// The sidecar is executing a seed order.
    midway: bool,
}

#[derive(Clone, Debug)]
struct ModelState {
    members: [Member; 2],
    result: TaskResult,
    ended: bool,
    /// The number of faults that may still occur.
    faults: u8,
    /// The revision of the backup.
    backup: i64,
    /// Whether the task restores that revision into a running cluster.
    restores: bool,
    /// Whether the first member and the backup belong to another Etcd.
    is_joined: bool,
}

#[derive(Clone, Copy, Debug)]
enum Move {
    /// The operator executes a step, or crashes after the step's first write.
    Operates { whole: bool },
    /// The task is deleted or times out.
    Ends,
    /// A sidecar takes its next step. Its report may be lost.
    Acts { member: usize, answered: bool },
    /// A pod is killed.
    Restarts { member: usize },
    /// A restore fails before it has replaced the data.
    Fails { member: usize },
}

fn name(at: usize) -> MemberName {
    MemberName(format!("m-{at}"))
}

impl Member {
    /// A report is retried until it is delivered, as long as it matches the current instruction.
    fn tells(&mut self) {
        let Some(report) = self.unheard.take() else {
            return;
        };
        let instruction = self
            .instruction
            .as_ref()
            .map(|it| it.report(report.progress.clone()));
        if instruction.as_ref() == Some(&report) {
            self.report = instruction;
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
            restores: false,
            is_joined: false,
        }
    }

    fn serves(&self, at: usize) -> bool {
        let old = self.members.iter().all(|it| it.runs == Some(Running::Old));
        old || self.members[at].runs == Some(Running::Founded)
    }

    fn resources(&self) -> BTreeMap<MemberName, MemberResources> {
        let objects = |member: &Member| MemberResources {
            stage: None,
            pod: Some(RemovableObject {
                name: "pod".to_owned(),
                uid: format!("pod-{}", member.pod),
                deleting: false,
                ran: true,
                ready: false,
            }),
            pvc: None,
            lost: None,
            is_corrupt: false,
            is_diverged: false,
            accepted_loss: Loss::Refused,
            instruction: member.instruction.clone(),
            report: member.report.clone(),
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
        let of = |runs: Running| self.members.iter().position(|it| it.runs == Some(runs));
        ClusterState {
            members: BTreeMap::new(),
            membership: match of(Running::Founded) {
                Some(at) => Answered::Known(
                    std::iter::once(at)
                        .chain(of(Running::Joined))
                        .map(listed)
                        .collect(),
                ),
                None => Answered::Unknown("nobody answers".to_owned()),
            },
            alarms: Answered::Known(Vec::new()),
            has_new_pod: false,
        }
    }

    /// Returns the operator's next step, or `None` if this model does not cover it.
    fn decided(&self) -> Option<WindUp> {
        let (mut resources, etcd) = (self.resources(), self.etcd());
        let mut joined = Joined::default();
        if self.is_joined {
            (joined.etcd, joined.members) = (Some("ns/other".to_owned()), [name(0)].into());
            // The cleanup finds the other Etcd only through the status.
            if self.ended && self.result.joined_etcd.is_none() {
                resources.remove(&name(0));
            }
        }
        let all = (0..2).filter(|at| self.serves(*at));
        let serving = all.map(|at| (name(at), 7)).collect();
        let cluster = RecoveryCluster {
            task: TASK,
            result: &self.result,
            resources: &resources,
            etcd: &etcd,
            serving: &serving,
            joined: &joined,
        };
        if self.ended {
            return Some(wind_up(&cluster, PvcRemoval::Automatic));
        }
        let (wanted, backup) = if self.restores {
            (
                restore(serde_json::json!({"revision": self.backup})).unwrap(),
                Backup::Tested(point(self.backup), None),
            )
        } else {
            (wanted(false, false), restorable_to(self.backup))
        };
        let (backup, other_backup) = if self.is_joined {
            (restorable_to(1), backup)
        } else {
            (backup, Backup::None)
        };
        let next = wanted.next(&RecoveryInputs {
            cluster,
            since: Timestamp::UNIX_EPOCH,
            now: Timestamp::UNIX_EPOCH,
            backup: &backup,
            other_backup: &other_backup,
            ran: &BTreeSet::new(),
            hashes: None,
        });
        match next.ok()? {
            RecoveryStep::Instruct(all) => Some(WindUp::Instruct(all)),
            // Any event can occur between two deletions.
            RecoveryStep::Delete(all) => all.into_iter().next().map(WindUp::Delete),
            RecoveryStep::Record(result) => Some(WindUp::Record(result)),
            RecoveryStep::Wait(what) => Some(WindUp::Wait(what)),
            RecoveryStep::VerifyBackup | RecoveryStep::Compare | RecoveryStep::Finished => None,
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
                    self.members[at].report = None;
                }
            }
            Some(WindUp::Delete(Deletion::Pod(name, _))) => {
                self.restart(usize::from(name.0 == "m-1"));
            }
            Some(WindUp::Delete(Deletion::Pvc(..))) => panic!("no volume goes"),
            Some(WindUp::Record(result)) => self.result = *result,
            Some(WindUp::Wait(_) | WindUp::Done) => {}
        }
    }

    fn restart(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.pod += 1;
        (member.runs, member.midway, member.unheard) = (None, false, None);
    }

    /// Mirrors the behavior of `druid server`.
    fn acts(&mut self, at: usize, answered: bool) {
        let serves = self
            .members
            .iter()
            .any(|it| it.runs == Some(Running::Founded));
        let member = &mut self.members[at];
        if member.runs.is_some() {
            if answered {
                member.tells();
            }
            return;
        }
        let as_remembered = |memory: Option<&OrderRecord>| match memory.map(|it| it.order) {
            Some(Order::Alone | Order::Restore | Order::Fork | Order::Rewind) => Running::Founded,
            Some(Order::Join) => Running::Joined,
            Some(Order::Hold) | None => Running::Old,
        };
        let instruction = member.instruction.clone();
        let follow = instruction
            .as_ref()
            .map(|it| it.follow(member.memory.as_ref()));
        let course = match follow {
            None => {
                let begun = member.memory.as_ref().is_some_and(|it| it.is_incomplete);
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
            Some(
                InstructionAction::Execute(Order::Join) | InstructionAction::Resume(Order::Join),
            ) => {
                if !serves {
                    return;
                }
                let instruction = instruction.clone().unwrap();
                member.memory = Some(instruction.begin(Order::Join).done());
                member.runs = Some(Running::Joined);
                OrderProgress::Done
            }
            Some(InstructionAction::Execute(order) | InstructionAction::Resume(order))
                if !member.midway =>
            {
                member.memory = Some(instruction.unwrap().begin(order));
                member.midway = true;
                return;
            }
            Some(InstructionAction::Execute(_) | InstructionAction::Resume(_)) => {
                member.memory = member.memory.take().map(OrderRecord::done);
                member.midway = false;
                member.runs = Some(Running::Founded);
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
            Move::Fails { member } => {
                let member =
                    Some(&mut model.members[member]).filter(|it| self.restores && it.midway)?;
                (member.memory, member.midway) = (None, false);
                true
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
            let founds = member
                .memory
                .as_ref()
                .is_some_and(|it| it.order.creates_cluster());
            if self.restores && member.midway {
                let plan = member.instruction.as_ref().and_then(|it| it.plan);
                assert_eq!(plan.unwrap().revision, Some(point(self.backup).revision));
            }
            let other = &self.members[1 - at];
            let beside = other.runs == Some(Running::Old);
            assert!(!(founds && beside), "two clusters: {self:#?}");
            let both = other
                .memory
                .as_ref()
                .is_some_and(|it| it.order.creates_cluster());
            assert!(!(founds && both), "two seeds: {self:#?}");
        }
    }

    /// Runs without further faults.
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
            .any(|it| it.runs == Some(Running::Founded));
        for member in &model.members {
            // A member whose join was not reported keeps its instruction.
            let instruction = member.instruction.as_ref().map(|it| it.order);
            assert!(
                matches!(instruction, None | Some(Order::Join)),
                "{model:#?}"
            );
            assert!(
                member
                    .runs
                    .is_some_and(|it| (it == Running::Old) != founded),
                "{model:#?}"
            );
        }
        // The seed is recorded even if the task has already failed.
        assert_eq!(model.result.recovered_from.is_some(), founded, "{model:#?}");
    }
}

fn search(initial: ModelState) -> usize {
    let moves = || {
        let both = [true, false];
        let operates = both.map(|whole| Move::Operates { whole });
        let acts = both.map(|answered| [0, 1].map(|member| Move::Acts { member, answered }));
        let restarts = [0, 1].map(|member| Move::Restarts { member });
        let all = operates.into_iter().chain(acts.into_iter().flatten());
        let fails = [0, 1].map(|member| Move::Fails { member });
        all.chain(restarts).chain(fails).chain([Move::Ends])
    };
    let mut known = HashSet::new();
    let mut open = vec![initial];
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
fn no_split_brain_and_no_member_stays_on_hold() {
    // The backup is either behind or ahead of the members.
    for backup in [5, 100] {
        let states = search(ModelState::new(backup));
        assert!(states > 1000, "{states}");
    }
}

#[test]
fn seed_of_the_other_etcd_causes_no_split_brain_and_leaves_no_hold() {
    assert!(
        search(ModelState {
            is_joined: true,
            ..ModelState::new(100)
        }) > 1000
    );
}

#[test]
fn restore_of_a_running_cluster_completes_or_leaves_it_unchanged() {
    let mut initial = ModelState {
        restores: true,
        ..ModelState::new(5)
    };
    for member in &mut initial.members {
        member.runs = Some(Running::Old);
    }
    assert!(search(initial) > 1000);
}

#[test]
fn every_step_has_a_description() {
    let name = || name(0);
    let pod = Deletion::Pod(name(), "p".to_owned());
    for (step, expected) in [
        (
            WindUp::Instruct(BTreeMap::from([(name(), None)])),
            "Instructing m-0 to resume normal operation",
        ),
        (WindUp::Delete(pod), "Replacing the pod of m-0"),
        (
            WindUp::Wait("m-0 to serve".to_owned()),
            "Waiting for m-0 to serve",
        ),
        (WindUp::Done, "Cleanup finished"),
    ] {
        assert_eq!(step.to_string(), expected);
    }
}

/// Returns two members, of which the first is a serving seed.
fn begun() -> ModelState {
    let mut model = ModelState::new(5);
    model.ended = true;
    model.members[0].runs = Some(Running::Founded);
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
            joined: &Joined::default(),
        },
        PvcRemoval::Automatic,
    )
}

/// Deleting a voter's volume could lose quorum again.
#[test]
fn volume_is_replaced_before_its_member_joins() {
    let mut model = begun();
    model.members[1].instruction = Some(Instruction {
        pod: Some("pod-0".to_owned()),
        volume: Some("claim".to_owned()),
        ..Instruction::new(TASK, Order::Hold)
    });
    let pvc = |deleting| {
        Some(RemovableObject {
            name: "claim".to_owned(),
            uid: "claim".to_owned(),
            deleting,
            ran: false,
            ready: false,
        })
    };
    let at = |pvc: Option<RemovableObject>, pod: &str, deleting| {
        next(&model, |resources| {
            let objects = resources.get_mut(&name(1)).unwrap();
            objects.pvc = pvc;
            let held = objects.pod.as_mut().unwrap();
            (held.uid, held.deleting) = (pod.to_owned(), deleting);
        })
    };
    let goes = |deletion| WindUp::Delete(deletion);
    let waits = WindUp::Wait("the volumes of m-1 to be replaced".to_owned());
    let joins = Instruction::new(TASK, Order::Join);
    let joins = WindUp::Instruct(BTreeMap::from([(name(1), Some(joins))]));
    for (pvc, pod, deleting, expected) in [
        (
            pvc(false),
            "pod-0",
            false,
            goes(Deletion::Pvc(name(1), "claim".to_owned())),
        ),
        (
            pvc(true),
            "pod-0",
            false,
            goes(Deletion::Pod(name(1), "pod-0".to_owned())),
        ),
        (pvc(true), "pod-0", true, waits.clone()),
        (pvc(true), "pod-1", false, waits),
        (None, "pod-1", false, joins),
    ] {
        assert_eq!(at(pvc, pod, deleting), expected);
    }
}

#[test]
fn only_completed_join_instructions_are_removed() {
    let mut model = begun();
    let join = Instruction::new(TASK, Order::Join);
    model.members[1].instruction = Some(join.clone());
    assert_eq!(next(&model, |_| {}), WindUp::Done);
    let why = "x".to_owned();
    model.members[1].report = Some(join.report(OrderProgress::Failed { why }));
    assert_eq!(next(&model, |_| {}), WindUp::Done);
    model.members[1].report = Some(join.report(OrderProgress::Done));
    let free = WindUp::Instruct(BTreeMap::from([(name(1), None)]));
    assert_eq!(next(&model, |_| {}), free);
    // Instructions of another task are ignored.
    model.members[1].instruction = Some(Instruction::new("other", Order::Hold));
    assert_eq!(next(&model, |_| {}), WindUp::Done);
}

#[test]
fn waits_for_the_seed_are_reported() {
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
    model.members[0].report = Some(alone.report(OrderProgress::Done));
    assert_eq!(next(&model, |_| {}), waits("m-0 to serve"));
    // The order is revoked whether it is pending or has failed.
    model.members[0].report = Some(failed(&alone));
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
            .deleting = true;
    });
    assert_eq!(stops, waits("the pod of m-0 to stop"));
    model.members[0].pod = 1;
    model.members[0].report = Some(failed(&revoking));
    let message = waits("m-0, which cannot start: no space");
    assert_eq!(next(&model, |_| {}), message);
}
