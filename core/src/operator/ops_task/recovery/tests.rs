//! The decision against a small model of members that do as they are told, and each reason not to go on.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde_json::json;

use super::*;
use crate::etcd::cluster::{Listed, Status};
use crate::etcd::member::MemberId;
use crate::etcd::version::{Minor, Version};
use crate::sidecar::recovery::{MemberData, Memory};

const TASK: &str = "task";
/// When the phase began that it is in.
const BEGAN: Timestamp = Timestamp::UNIX_EPOCH;

fn wanted(allow_data_loss: bool, remove_volumes: bool) -> Recovery {
    Recovery {
        allow_data_loss,
        remove_volumes,
        claim_removal: ClaimRemoval::Automatic,
        stop: SignedDuration::from_secs(60),
        pod: SignedDuration::from_secs(180),
        whole: SignedDuration::from_secs(300),
    }
}

fn restorable_to(revision: i64) -> Backup {
    Backup::Restorable {
        revision,
        written: Some(BEGAN),
    }
}

fn data(term: u64, index: u64, revision: i64) -> MemberData {
    MemberData::Data {
        cluster: "c".to_owned(),
        term,
        index,
        revision,
        recovered_by: None,
    }
}

/// Members that do as they are told, a step after they were.
#[derive(Clone, Debug)]
struct ModelState {
    resources: BTreeMap<MemberName, MemberResources>,
    holds: BTreeMap<MemberName, MemberData>,
    cluster: Vec<MemberName>,
    backup: Backup,
    result: TaskResult,
    hashes: Option<Hashes>,
    counter: u32,
    revision: i64,
    seconds: i64,
}

impl ModelState {
    fn of(holds: &[MemberData], backup: Backup) -> Self {
        let name = |at: usize| MemberName(format!("m-{at}"));
        let objects = |at: usize| MemberResources {
            pod: Some(held(&format!("pod-{at}"), true)),
            claim: Some(held(&format!("claim-{at}"), false)),
            lost: None,
            instruction: None,
            says: None,
            version: None,
        };
        Self {
            resources: (0..holds.len()).map(|at| (name(at), objects(at))).collect(),
            holds: (0..holds.len())
                .map(|at| (name(at), holds[at].clone()))
                .collect(),
            cluster: Vec::new(),
            result: TaskResult {
                backup_revision: match &backup {
                    Backup::Restorable { revision, .. } => Some(*revision),
                    Backup::NotAsked
                    | Backup::None
                    | Backup::Later { .. }
                    | Backup::Unverified(_)
                    | Backup::Damaged(_) => None,
                },
                ..TaskResult::default()
            },
            backup,
            hashes: None,
            counter: 0,
            revision: 0,
            seconds: 0,
        }
    }

    fn resources_of(&mut self, at: usize) -> &mut MemberResources {
        self.resources
            .get_mut(&MemberName(format!("m-{at}")))
            .unwrap()
    }

    fn etcd(&self) -> ClusterState {
        let status = |name: &MemberName| {
            if !self.cluster.contains(name) {
                return Answer::Silent("it does not run".to_owned());
            }
            Answer::Status(Status {
                id: MemberId(1),
                version: Version::new(3, 5, 27),
                cluster_version: Some(Minor::new(3, 5)),
                leader: MemberId(1),
                term: 1,
                raft_index: 1,
                raft_applied_index: 1,
                revision: self.revision,
                db_size: 1,
                db_size_in_use: 1,
                quota: None,
                storage_version: None,
                downgrade: None,
                learner: false,
                ready: Ok(()),
                errors: Vec::new(),
            })
        };
        let listed = |name: &MemberName| Listed {
            id: MemberId(1),
            name: name.clone(),
            learner: false,
        };
        ClusterState {
            members: self
                .resources
                .keys()
                .map(|it| (it.clone(), status(it)))
                .collect(),
            membership: if self.cluster.is_empty() {
                Answered::Unknown("no member answers".to_owned())
            } else {
                Answered::Known(self.cluster.iter().map(listed).collect())
            },
            alarms: Answered::Known(Vec::new()),
        }
    }

    /// `asked`: whether this process has had the backup restored on trial.
    fn next(&self, wanted: &Recovery, asked: bool) -> Result<Next, RecoveryBlocker> {
        let serving = self.cluster.iter().map(|it| (it.clone(), self.revision));
        let (etcd, serving) = (self.etcd(), serving.collect());
        let there = RecoveryCluster {
            task: TASK,
            result: &self.result,
            resources: &self.resources,
            etcd: &etcd,
            serving: &serving,
        };
        let at_first = Backup::at_first(self.backup != Backup::None, &there);
        wanted.next(&RecoveryInputs {
            there,
            since: BEGAN,
            now: BEGAN + SignedDuration::from_secs(self.seconds),
            backup: if asked { &self.backup } else { &at_first },
            hashes: self.hashes.as_ref(),
        })
    }

    fn wind_up(&self) -> WindUp {
        self.wind_up_with(ClaimRemoval::Automatic)
    }

    fn wind_up_with(&self, removal: ClaimRemoval) -> WindUp {
        let serving = self.cluster.iter().map(|it| (it.clone(), self.revision));
        wind_up(
            &RecoveryCluster {
                task: TASK,
                result: &self.result,
                resources: &self.resources,
                etcd: &self.etcd(),
                serving: &serving.collect(),
            },
            removal,
        )
    }

    fn instruct(&mut self, all: &BTreeMap<MemberName, Option<Instruction>>) {
        for (name, instruction) in all {
            self.resources
                .get_mut(name)
                .unwrap()
                .instruction
                .clone_from(instruction);
        }
    }

    fn delete(&mut self, deletion: &Deletion) {
        match deletion {
            Deletion::Pod(name, uid) => {
                let objects = self.resources.get_mut(name).unwrap();
                assert_eq!(objects.pod.as_ref().map(|it| &it.uid), Some(uid));
                self.counter += 1;
                objects.pod = Some(held(&format!("new-pod-{}", self.counter), true));
                if objects.claim.as_ref().is_some_and(|it| it.leaves) {
                    objects.claim = Some(held(&format!("new-claim-{}", self.counter), false));
                    self.holds.insert(name.clone(), MemberData::Nothing);
                }
            }
            Deletion::Claim(name, uid) => {
                let claim = self
                    .resources
                    .get_mut(name)
                    .unwrap()
                    .claim
                    .as_mut()
                    .unwrap();
                assert_eq!(claim.uid, *uid);
                claim.leaves = true;
            }
        }
    }

    fn act(&mut self, next: &Next) {
        match next {
            Next::Instruct(all) => self.instruct(all),
            Next::Delete(all) => all.iter().for_each(|it| self.delete(it)),
            Next::Record(result) => self.result = result.as_ref().clone(),
            Next::Compare => {
                let (revision, hash) = (self.revision, 1);
                self.hashes = Some(Hashes::Equal { revision, hash });
            }
            Next::VerifyBackup | Next::Wait(_) | Next::Finished => {}
        }
    }

    /// One member does what it is told, if it can.
    fn obey(&mut self) {
        self.seconds += 1;
        for (name, objects) in &mut self.resources {
            let Some(instruction) = objects.instruction.clone() else {
                continue;
            };
            let new = objects
                .pod
                .as_ref()
                .is_some_and(|it| Some(&it.uid) != instruction.pod.as_ref());
            let report = match instruction.order {
                Order::Hold if new => instruction.report(OrderProgress::Holds {
                    data: self.holds[name].clone(),
                }),
                Order::Hold => continue,
                Order::Alone => {
                    let MemberData::Data { revision, .. } = self.holds[name] else {
                        panic!("{name} has nothing to go on with");
                    };
                    self.revision = self.revision.max(revision);
                    instruction.report(OrderProgress::Done)
                }
                Order::Restore => {
                    let Backup::Restorable { revision, .. } = self.backup else {
                        panic!("there is nothing to restore");
                    };
                    self.revision = self.revision.max(revision);
                    instruction.report(OrderProgress::Done)
                }
                Order::Join if self.cluster.is_empty() => continue,
                Order::Join => instruction.report(OrderProgress::Done),
            };
            if report.course == OrderProgress::Done && !self.cluster.contains(name) {
                self.cluster.push(name.clone());
            }
            if objects.says.as_ref() != Some(&report) {
                objects.says = Some(report);
                return;
            }
        }
    }

    /// Until the end; the process that decides is a new one before every `crash`th decision.
    fn run(&mut self, wanted: &Recovery, crash: usize) -> Vec<Next> {
        let mut steps = Vec::new();
        let mut asked = false;
        for round in 0..200 {
            if crash > 0 && round % crash == 0 {
                (asked, self.hashes) = (false, None);
            }
            let mut next = self.next(wanted, asked).unwrap();
            if next == Next::Finished {
                self.ends();
                return steps;
            }
            let dies = crash > 0 && (round + 1) % crash == 0;
            if let (Next::Delete(all), true) = (&mut next, dies) {
                all.truncate(1);
            }
            self.act(&next);
            if next == Next::VerifyBackup {
                asked = true;
                self.seconds += 60;
            }
            if matches!(next, Next::Wait(_) | Next::Record(_)) {
                self.obey();
            }
            if !matches!(next, Next::Wait(_)) {
                steps.push(next);
            }
        }
        panic!("it does not end: {self:#?} {steps:#?}");
    }

    /// What is left is taken away.
    fn ends(&mut self) {
        for _ in 0..5 {
            match self.wind_up() {
                WindUp::Instruct(all) => self.instruct(&all),
                WindUp::Done => return,
                step @ (WindUp::Delete(_) | WindUp::Record(_) | WindUp::Wait(_)) => {
                    panic!("{step} after its end")
                }
            }
        }
    }
}

fn held(uid: &str, ran: bool) -> RemovableObject {
    RemovableObject {
        name: format!("name-of-{uid}"),
        uid: uid.to_owned(),
        leaves: false,
        ran,
        ready: false,
    }
}

fn deleted(step: &Next) -> &[Deletion] {
    if let Next::Delete(all) = step {
        all
    } else {
        &[]
    }
}

fn orders(steps: &[Next]) -> Vec<(String, Order)> {
    let mut orders = Vec::new();
    for step in steps {
        if let Next::Instruct(all) = step {
            let given = all
                .iter()
                .filter_map(|(name, it)| Some((name, it.as_ref()?)));
            orders.extend(given.map(|(name, it)| (name.0.clone(), it.order)));
        }
    }
    orders
}

fn seeds(steps: &[Next]) -> Vec<(String, Order)> {
    let mut all = orders(steps);
    all.retain(|(_, order)| matches!(order, Order::Alone | Order::Restore));
    all
}

#[test]
fn whoever_is_ahead_of_the_backup_is_the_seed_and_the_others_join_it() {
    let holds = [data(2, 9, 90), data(2, 11, 110), MemberData::Nothing];
    for crash in 0..6 {
        let mut model = ModelState::of(&holds, restorable_to(100));
        // One that crashes at each decision never has the answer of a trial that it asked for.
        if crash == 1 {
            continue;
        }
        let steps = model.run(&wanted(false, false), crash);
        assert_eq!(seeds(&steps), [("m-1".to_owned(), Order::Alone)], "{crash}");
        let expected: Vec<_> = [
            ("m-0", Order::Hold),
            ("m-1", Order::Hold),
            ("m-2", Order::Hold),
            ("m-1", Order::Alone),
            ("m-0", Order::Join),
            ("m-2", Order::Join),
        ]
        .map(|(name, order)| (name.to_owned(), order))
        .into();
        assert_eq!(orders(&steps), expected);
        assert_eq!(model.cluster.len(), 3);
        let result = &model.result;
        assert_eq!(result.recovered_from.as_deref(), Some("m-1"));
        assert_eq!(result.recovered_with.as_deref(), Some("Member"));
        assert_eq!(result.recovered_revision, Some(110));
        assert!(model.resources.values().all(|it| it.instruction.is_none()));
        // Each pod once, and no volume.
        let all: Vec<_> = steps.iter().flat_map(deleted).collect();
        assert!(matches!(
            all[..],
            [Deletion::Pod(..), Deletion::Pod(..), Deletion::Pod(..)]
        ));
    }
}

#[test]
fn the_backup_is_restored_if_no_member_reaches_it() {
    let holds = [data(2, 9, 90), MemberData::Nothing, MemberData::Nothing];
    let mut model = ModelState::of(&holds, restorable_to(100));
    let steps = model.run(&wanted(false, false), 0);
    // By one that has nothing to put aside.
    assert_eq!(seeds(&steps), [("m-1".to_owned(), Order::Restore)]);
    let result = &model.result;
    assert_eq!(result.recovered_with.as_deref(), Some("Backup"));
    assert_eq!(result.recovered_revision, Some(100));
    assert_eq!(result.backup_revision, Some(100));
    let message = result.recovered();
    assert!(
        message.starts_with("Recovered from m-1 with the backup, at revision 100"),
        "{message}"
    );
    assert!(message.contains("after revision 100"), "{message}");
    // As new as the backup is enough.
    let mut model = ModelState::of(&[data(2, 9, 100), MemberData::Nothing], restorable_to(100));
    let steps = model.run(&wanted(false, false), 0);
    assert_eq!(seeds(&steps), [("m-0".to_owned(), Order::Alone)]);
}

#[test]
fn the_log_and_not_the_revision_says_who_is_up_to_date() {
    for (holds, seed) in [
        ([data(3, 5, 50), data(2, 9, 90)], "m-0"),
        ([data(2, 8, 90), data(2, 9, 80)], "m-1"),
        ([data(2, 9, 90), data(2, 9, 90)], "m-0"),
    ] {
        let mut model = ModelState::of(&holds, restorable_to(10));
        let steps = model.run(&wanted(false, false), 0);
        assert_eq!(seeds(&steps), [(seed.to_owned(), Order::Alone)]);
    }
}

#[test]
fn volumes_are_replaced_if_asked_for_and_never_that_of_the_seed() {
    let holds = [data(2, 9, 90), data(2, 11, 110), MemberData::Nothing];
    let mut model = ModelState::of(&holds, restorable_to(100));
    let steps = model.run(&wanted(false, true), 0);
    let claims: Vec<_> = steps
        .iter()
        .flat_map(deleted)
        .filter_map(|it| {
            if let Deletion::Claim(name, uid) = it {
                return Some((name.0.as_str(), uid.as_str()));
            }
            None
        })
        .collect();
    assert_eq!(claims, [("m-0", "claim-0"), ("m-2", "claim-2")]);
    let recorded = steps
        .iter()
        .position(|it| matches!(it, Next::Record(result) if result.recovered_from.is_some()));
    let claim = Deletion::Claim(MemberName("m-0".to_owned()), "claim-0".to_owned());
    let gone = steps.iter().position(|it| deleted(it).contains(&claim));
    assert!(
        recorded.unwrap() < gone.unwrap(),
        "what they held is kept until the seed serves"
    );
    assert_eq!(model.cluster.len(), 3);
}

#[test]
fn nothing_is_changed_while_quorum_is_there_or_the_backup_is_not_good() {
    let mut model = ModelState::of(&[data(1, 1, 1), data(1, 1, 1)], restorable_to(1));
    model.cluster = vec![MemberName("m-1".to_owned())];
    let blocker = model.next(&wanted(true, false), true).unwrap_err();
    assert_eq!(
        blocker,
        RecoveryBlocker::QuorumThere(MemberName("m-1".to_owned()))
    );
    assert!(blocker.rejects());
    let of = |backup| ModelState::of(&[data(1, 1, 1), MemberData::Nothing], backup);
    let none = of(Backup::None).next(&wanted(false, false), true);
    assert_eq!(none, Err(RecoveryBlocker::NoBackup));
    let bad = of(Backup::Unverified("x".to_owned()));
    let refused = bad.next(&wanted(false, false), true);
    assert_eq!(refused, Err(RecoveryBlocker::Unverified("x".to_owned())));
    assert!(refused.unwrap_err().rejects());
    // Somebody accepts that.
    for backup in [
        Backup::None,
        Backup::Unverified("x".to_owned()),
        Backup::Damaged("x".to_owned()),
    ] {
        let mut model = of(backup);
        let steps = model.run(&wanted(true, false), 0);
        assert_eq!(seeds(&steps), [("m-0".to_owned(), Order::Alone)]);
    }
}

#[test]
fn a_quorum_that_comes_back_ends_it_as_long_as_there_is_no_seed() {
    let mut model = ModelState::of(
        &[data(1, 1, 1), data(1, 1, 1), data(1, 1, 1)],
        restorable_to(1),
    );
    let next = model.next(&wanted(false, false), true).unwrap();
    model.act(&next);
    model.cluster = vec![MemberName("m-1".to_owned())];
    let deletion = model.next(&wanted(false, false), true).unwrap();
    assert!(
        matches!(deleted(&deletion), [Deletion::Pod(..), ..]),
        "{deletion:?}"
    );
    for at in 0..3 {
        model.resources_of(at).pod = Some(held(&format!("new-{at}"), true));
    }
    let there = model.next(&wanted(false, false), true).unwrap_err();
    assert_eq!(
        there,
        RecoveryBlocker::QuorumBack(MemberName("m-1".to_owned()))
    );
    assert!(!there.rejects(), "pods were replaced");
}

/// The operator may be what is cut off.
#[test]
fn nothing_is_changed_while_a_kubelet_calls_a_pod_ready() {
    for allow in [false, true] {
        let mut model = ModelState::of(&[data(1, 1, 1), data(1, 1, 1)], restorable_to(1));
        model.resources_of(1).pod.as_mut().unwrap().ready = true;
        model.seconds = 59;
        let waits = model.next(&wanted(allow, false), true).unwrap().to_string();
        assert!(
            waits.starts_with("Waits for the pods of m-1, which are ready"),
            "{waits}"
        );
        model.seconds = 60;
        let late = model.next(&wanted(allow, false), true).unwrap_err();
        assert_eq!(late, RecoveryBlocker::Unreached("m-1".to_owned()));
        assert!(late.rejects());
        model.resources_of(1).pod.as_mut().unwrap().ready = false;
        let next = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(orders(&[next]).len(), 2);
    }
}

/// A pod that cannot be stopped may run an etcd: two clusters would come of it.
#[test]
fn a_pod_that_does_not_stop_is_waited_for_whatever_may_be_lost() {
    for allow in [false, true] {
        let mut model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(1));
        let next = model.next(&wanted(allow, false), true).unwrap();
        model.act(&next);
        for at in 0..2 {
            model.resources_of(at).pod.as_mut().unwrap().leaves = true;
        }
        model.seconds = 59;
        let waits = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(waits, Next::Wait("the pods of m-0, m-1 to stop".to_owned()));
        model.seconds = 60;
        let late = model.next(&wanted(allow, false), true).unwrap_err();
        assert_eq!(late, RecoveryBlocker::NotStopped("m-0, m-1".to_owned()));
        assert!(!late.rejects());
    }
}

/// All but `m-1` say what they hold.
fn one_is_silent(allow: bool) -> ModelState {
    let mut model = ModelState::of(
        &[data(1, 5, 5), data(1, 6, 6), MemberData::Nothing],
        restorable_to(1),
    );
    let next = model.next(&wanted(allow, false), true).unwrap();
    model.act(&next);
    for at in 0..3 {
        model.resources_of(at).pod = Some(held(&format!("new-{at}"), at != 1));
    }
    model.holds.remove(&MemberName("m-1".to_owned()));
    for at in [0, 2] {
        let name = MemberName(format!("m-{at}"));
        let holds = model.holds[&name].clone();
        let instruction = model.resources_of(at).instruction.clone().unwrap();
        model.resources_of(at).says =
            Some(instruction.report(OrderProgress::Holds { data: holds }));
    }
    model
}

#[test]
fn who_does_not_say_what_it_holds_counts_as_lost_only_if_that_is_allowed_and_it_cannot_run() {
    for allow in [false, true] {
        let mut model = one_is_silent(allow);
        model.seconds = 239;
        let waits = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(waits, Next::Wait("m-1 to say what they hold".to_owned()));
        model.seconds = 240;
        let late = model.next(&wanted(allow, false), true);
        if allow {
            let instruction = Instruction::new(TASK, Order::Alone);
            let expected = BTreeMap::from([(MemberName("m-0".to_owned()), Some(instruction))]);
            assert_eq!(late, Ok(Next::Instruct(expected)));
        } else {
            assert_eq!(late, Err(RecoveryBlocker::Unheard("m-1".to_owned())));
        }
        // Its etcd may run.
        model.resources_of(1).pod = Some(held("new-1", true));
        let late = model.next(&wanted(allow, false), true);
        assert_eq!(late, Err(RecoveryBlocker::Unheard("m-1".to_owned())));
    }
}

#[test]
fn a_member_whose_volume_is_lost_is_not_waited_for_and_gets_a_new_one() {
    let mut model = one_is_silent(false);
    model.resources_of(1).lost = Some("lost".to_owned());
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(seeds(&[next]), [("m-0".to_owned(), Order::Alone)]);
    let objects = model.resources_of(1).clone();
    model.result.recovered_from = Some("m-0".to_owned());
    let next = model.next(&wanted(false, false), true).unwrap();
    let Next::Instruct(joins) = &next else {
        panic!("they are told to join: {next:?}");
    };
    let instruction = joins[&MemberName("m-1".to_owned())].as_ref().unwrap();
    assert_eq!(instruction.order, Order::Hold, "the new volume comes first");
    assert_eq!(instruction.volume, objects.claim.map(|it| it.uid));
    assert_eq!(instruction.pod.as_deref(), Some("new-1"));
    let other = Instruction::new(TASK, Order::Join);
    assert_eq!(joins[&MemberName("m-2".to_owned())].as_ref(), Some(&other));
    model.act(&next);
    let claim = model.next(&wanted(false, false), true).unwrap();
    assert!(
        matches!(deleted(&claim), [Deletion::Claim(..)]),
        "{claim:?}"
    );
    model.act(&claim);
    let pod = model.next(&wanted(false, false), true).unwrap();
    assert!(matches!(deleted(&pod), [Deletion::Pod(..)]), "{pod:?}");
    // It does not go yet.
    model.resources_of(1).pod.as_mut().unwrap().leaves = true;
    let waits = model.next(&wanted(false, false), true).unwrap().to_string();
    assert_eq!(waits, "Waits for the volumes of m-1 to be replaced");
    model.act(&pod);
    model.resources_of(1).lost = None;
    let joins = model.next(&wanted(false, false), true).unwrap();
    let name = MemberName("m-1".to_owned());
    assert_eq!(joins, Next::Instruct(BTreeMap::from([(name, Some(other))])));
}

/// It may have read its lease before it was told.
#[test]
fn a_pod_that_came_while_it_was_told_is_replaced_once() {
    let leaves = RemovableObject {
        leaves: true,
        ..held("leaves", true)
    };
    for before in [None, Some(leaves)] {
        let mut model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(1));
        model.resources_of(1).pod.clone_from(&before);
        let next = model.next(&wanted(false, false), true).unwrap();
        model.act(&next);
        model.resources_of(0).pod = Some(held("new-0", true));
        model.resources_of(1).pod = Some(held("early", true));
        model.seconds = 59;
        assert!(matches!(
            model.next(&wanted(false, false), true),
            Ok(Next::Wait(_))
        ));
        model.seconds = 60;
        let again = model.next(&wanted(false, false), true).unwrap();
        // m-0 had one before: it is not told again.
        let instruction = Instruction {
            pod: Some("early".to_owned()),
            ..Instruction::new(TASK, Order::Hold)
        };
        let expected = BTreeMap::from([(MemberName("m-1".to_owned()), Some(instruction))]);
        assert_eq!(again, Next::Instruct(expected), "{before:?}");
        model.act(&again);
        let name = MemberName("m-1".to_owned());
        let next = model.next(&wanted(false, false), true);
        let early = Deletion::Pod(name, "early".to_owned());
        assert_eq!(next, Ok(Next::Delete(vec![early])));
    }
}

/// Its etcd may run: it is waited for as one that does not stop.
#[test]
fn a_pod_that_leaves_and_never_goes_is_one_that_does_not_stop() {
    for allow in [false, true] {
        let mut model = one_is_silent(allow);
        let name = MemberName("m-1".to_owned());
        model.resources_of(1).instruction = None;
        let pod = RemovableObject {
            leaves: true,
            ..held("leaves", true)
        };
        model.resources_of(1).pod = Some(pod);
        let next = model.next(&wanted(allow, false), true).unwrap();
        let instruction = Instruction::new(TASK, Order::Hold);
        assert_eq!(
            next,
            Next::Instruct([(name.clone(), Some(instruction))].into())
        );
        model.act(&next);
        model.seconds = 59;
        let waits = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(waits, Next::Wait("m-1 to say what they hold".to_owned()));
        model.seconds = 60;
        let again = model.next(&wanted(allow, false), true).unwrap();
        model.act(&again);
        let late = model.next(&wanted(allow, false), true);
        assert_eq!(late, Err(RecoveryBlocker::NotStopped("m-1".to_owned())));
    }
}

#[test]
fn what_cannot_be_recovered_from_is_told() {
    let held = |holds: &[MemberData], backup: Backup| {
        let mut model = ModelState::of(holds, backup);
        for (at, hold) in holds.iter().enumerate() {
            let instruction = Instruction::new(TASK, Order::Hold);
            model.resources_of(at).says =
                Some(instruction.report(OrderProgress::Holds { data: hold.clone() }));
            model.resources_of(at).instruction = Some(instruction);
        }
        model.next(&wanted(true, false), true)
    };
    let broken = MemberData::Broken {
        why: "x".to_owned(),
    };
    let nothing = held(&[MemberData::Nothing, broken.clone()], Backup::None);
    assert_eq!(nothing, Err(RecoveryBlocker::NothingLeft));
    let other = MemberData::Data {
        cluster: "d".to_owned(),
        term: 9,
        index: 9,
        revision: 9,
        recovered_by: None,
    };
    let two = held(
        &[data(1, 1, 1), MemberData::Nothing, other],
        restorable_to(1),
    );
    let names = |at: usize| MemberName(format!("m-{at}"));
    assert_eq!(two, Err(RecoveryBlocker::TwoClusters(names(0), names(2))));
    // Broken data is put aside.
    let instruction = Instruction::new(TASK, Order::Restore);
    let restore = held(&[broken.clone(), broken], restorable_to(1));
    assert_eq!(
        restore,
        Ok(Next::Instruct(BTreeMap::from([(
            names(0),
            Some(instruction)
        )])))
    );
}

/// A seed that serves, and others that were told.
fn joining() -> ModelState {
    let mut model = ModelState::of(&[data(1, 5, 5), MemberData::Nothing], restorable_to(1));
    let alone = Instruction::new(TASK, Order::Alone);
    model.resources_of(0).says = Some(alone.report(OrderProgress::Done));
    model.resources_of(1).instruction = Some(Instruction::new(TASK, Order::Join));
    model.result.recovered_from = Some("m-0".to_owned());
    model.cluster = vec![MemberName("m-0".to_owned())];
    model
}

/// One that was told to begin alone and has.
fn founded() -> ModelState {
    let mut model = joining();
    model.result.recovered_from = None;
    model.resources_of(0).instruction = Some(Instruction::new(TASK, Order::Alone));
    model.resources_of(1).instruction = Some(Instruction::new(TASK, Order::Hold));
    model
}

#[test]
fn the_seed_counts_once_it_has_done_as_it_was_told_and_serves_alone() {
    let fresh = founded;
    let is_recorded = |model: &ModelState| {
        let next = model.next(&wanted(false, false), true).unwrap();
        matches!(next, Next::Record(_))
    };
    assert!(is_recorded(&fresh()));
    let mut model = fresh();
    model.resources_of(0).says = None;
    assert!(!is_recorded(&model));
    let before = Instruction::new("before", Order::Alone);
    model.resources_of(0).says = Some(before.report(OrderProgress::Done));
    assert!(!is_recorded(&model), "a report of another task");
    let mut model = fresh();
    model.cluster.push(MemberName("m-1".to_owned()));
    assert!(!is_recorded(&model), "others are members of it");
    let mut model = fresh();
    model.cluster.clear();
    assert!(!is_recorded(&model));
    let why = OrderProgress::Failed {
        why: "no space".to_owned(),
    };
    model.resources_of(0).says = Some(Instruction::new(TASK, Order::Alone).report(why));
    let waits = model.next(&wanted(false, false), true).unwrap();
    assert!(waits.to_string().contains("no space"), "{waits}");
    model.seconds = 360;
    let late = model.next(&wanted(false, false), true).unwrap_err();
    assert!(
        matches!(&late, RecoveryBlocker::NoSeed(why) if why.contains("no space")),
        "{late}"
    );
}

#[test]
fn it_is_done_once_all_vote_serve_and_hold_the_same() {
    let mut model = joining();
    let next = |model: &ModelState| model.next(&wanted(false, false), true);
    let waits = next(&model).unwrap().to_string();
    assert_eq!(waits, "Waits for m-1 to join and to vote");
    model.seconds = 300;
    assert!(matches!(next(&model), Err(RecoveryBlocker::NotWhole(_))));
    model.cluster.push(MemberName("m-1".to_owned()));
    assert_eq!(next(&model), Ok(Next::Compare));
    for (hashes, expected) in [
        (
            Hashes::Equal {
                revision: 5,
                hash: 1,
            },
            Ok(Next::Finished),
        ),
        (
            Hashes::Different {
                revision: 5,
                hashes: BTreeMap::new(),
            },
            Err(RecoveryBlocker::Differ(5)),
        ),
    ] {
        model.hashes = Some(hashes);
        assert_eq!(next(&model), expected);
    }
    model.hashes = Some(Hashes::Unknown("busy".to_owned()));
    model.seconds = 299;
    assert!(matches!(next(&model), Ok(Next::Wait(_))));
    model.cluster.push(MemberName("x".to_owned()));
    assert!(matches!(next(&model), Ok(Next::Wait(_))), "one too many");
}

#[test]
fn what_was_begun_is_not_begun_again_whoever_lost_its_order() {
    let mut model = joining();
    // Leases are deleted, volumes are new.
    model.resources_of(1).instruction = None;
    model
        .holds
        .insert(MemberName("m-0".to_owned()), MemberData::Nothing);
    let next = model.next(&wanted(true, true), true).unwrap();
    assert_eq!(
        orders(&[next]),
        [("m-1".to_owned(), Order::Hold)],
        "a new volume first"
    );
    model.cluster.push(MemberName("m-1".to_owned()));
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(&[next]), [("m-1".to_owned(), Order::Join)]);
    // Instructions of another task are none of ours.
    let mut model = founded();
    for at in 0..2 {
        let instruction = model.resources_of(at).instruction.as_mut().unwrap();
        instruction.task = "before".to_owned();
    }
    model.cluster.clear();
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(&[next]).len(), 2);
}

/// A volume that it gets later would follow it.
#[test]
fn the_order_of_the_seed_goes_before_anybody_joins() {
    let mut model = founded();
    let Next::Record(result) = model.next(&wanted(false, false), true).unwrap() else {
        panic!("it serves");
    };
    model.result = *result;
    let next = model.next(&wanted(false, false), true).unwrap();
    let seed = MemberName("m-0".to_owned());
    assert_eq!(next, Next::Instruct(BTreeMap::from([(seed, None)])));
    assert_eq!(next.to_string(), "Tells m-0 that it is free");
    model.act(&next);
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(&[next]), [("m-1".to_owned(), Order::Join)]);
}

#[test]
fn the_backup_is_asked_for_again_while_nobody_can_say() {
    let model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(1));
    let next = |tries, seconds, allow| {
        let mut model = model.clone();
        model.backup = Backup::Later {
            tries,
            why: "x".to_owned(),
        };
        model.seconds = seconds;
        model.next(&wanted(allow, false), true)
    };
    for (tries, seconds) in [(1, 0), (9, 179), (1, 2000)] {
        assert_eq!(next(tries, seconds, true), Ok(Next::VerifyBackup));
    }
    assert_eq!(
        next(2, 180, false),
        Err(RecoveryBlocker::Unverified("x".to_owned()))
    );
    assert_eq!(orders(&[next(2, 180, true).unwrap()]).len(), 2);
    // One that cannot be restored is tried once, unless the members' data would do for it.
    let mut bad = model.clone();
    bad.backup = Backup::Unverified("x".to_owned());
    let refused = Err(RecoveryBlocker::Unverified("x".to_owned()));
    assert_eq!(bad.next(&wanted(false, false), true), refused);
    bad.seconds = 179;
    assert_eq!(bad.next(&wanted(true, false), true), Ok(Next::VerifyBackup));
    bad.seconds = 180;
    assert_eq!(
        orders(&[bad.next(&wanted(true, false), true).unwrap()]).len(),
        2
    );
    // What is damaged does not mend itself.
    bad.backup = Backup::Damaged("x".to_owned());
    bad.seconds = 0;
    assert_eq!(bad.next(&wanted(false, false), true), refused);
    assert_eq!(
        orders(&[bad.next(&wanted(true, false), true).unwrap()]).len(),
        2
    );
    let later = Backup::NotAsked.later("a".to_owned());
    let twice = later.later("b".to_owned());
    let expected = Backup::Later {
        tries: 2,
        why: "b".to_owned(),
    };
    assert_eq!(twice, expected);
}

/// Whoever takes over need not restore it on trial again, and tells where it was begun from all the same.
#[test]
fn what_the_backup_reaches_is_written_down_before_anybody_is_told_anything() {
    let mut model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(7));
    model.result = TaskResult::default();
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(
        next.to_string(),
        "The backup can be restored up to revision 7"
    );
    model.act(&next);
    assert_eq!(
        model.next(&wanted(false, false), false),
        Ok(Next::VerifyBackup)
    );
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(std::slice::from_ref(&next)).len(), 2);
    model.act(&next);
    for at in 0..2 {
        model.resources_of(at).pod = None;
    }
    for _ in 0..2 {
        model.obey();
    }
    model.resources_of(0).pod = Some(held("new-0", true));
    model.resources_of(1).pod = Some(held("new-1", true));
    for _ in 0..2 {
        model.obey();
    }
    let seed = model.next(&wanted(false, false), false).unwrap();
    assert_eq!(orders(&[seed]), [("m-1".to_owned(), Order::Restore)]);
}

#[test]
fn what_an_earlier_recovery_restored_counts_and_what_it_only_began_to_does_not() {
    let recovered_by = |order, begun| {
        Some(Memory {
            task: "before".to_owned(),
            order,
            begun,
        })
    };
    let of = |cluster: &str, revision, recovered_by| MemberData::Data {
        cluster: cluster.to_owned(),
        term: 1,
        index: 1,
        revision,
        recovered_by,
    };
    let source = |holds: &[MemberData]| {
        let mut model = ModelState::of(holds, Backup::None);
        for (at, hold) in holds.iter().enumerate() {
            let instruction = Instruction::new(TASK, Order::Hold);
            model.resources_of(at).says =
                Some(instruction.report(OrderProgress::Holds { data: hold.clone() }));
            model.resources_of(at).instruction = Some(instruction);
        }
        model.next(&wanted(true, false), true)
    };
    let seed = |at: usize| {
        let instruction = Instruction::new(TASK, Order::Alone);
        let name = MemberName(format!("m-{at}"));
        Ok(Next::Instruct(BTreeMap::from([(name, Some(instruction))])))
    };
    let old = of("c", 9, None);
    let restored = of("d", 8, recovered_by(Order::Restore, false));
    assert_eq!(source(&[old.clone(), restored.clone()]), seed(1));
    // Whoever has joined it since is of its history.
    let joined = MemberData::Data {
        cluster: "d".to_owned(),
        term: 2,
        index: 5,
        revision: 12,
        recovered_by: None,
    };
    assert_eq!(source(&[old.clone(), restored.clone(), joined]), seed(2));
    let begun = of("d", 8, recovered_by(Order::Restore, true));
    assert_eq!(source(&[begun.clone(), old.clone()]), seed(1));
    assert_eq!(source(&[MemberData::Nothing, begun]), seed(1));
    // Alone it is of the same history as before.
    let alone = of("d", 8, recovered_by(Order::Alone, false));
    let names = |at: usize| MemberName(format!("m-{at}"));
    let two = Err(RecoveryBlocker::TwoClusters(names(0), names(1)));
    assert_eq!(source(&[old, alone]), two);
    let again = of("e", 8, recovered_by(Order::Restore, false));
    assert_eq!(source(&[restored, again]), two);
}

#[test]
fn a_seed_that_turns_out_to_be_behind_the_backup_is_told_of() {
    for (order, expected) in [
        (Order::Alone, "revisions 6 to 8: the backup has them"),
        (
            Order::Restore,
            "what was written after revision 5: on trial the backup was restored up to 8",
        ),
    ] {
        let mut model = founded();
        model.backup = restorable_to(8);
        model.result.backup_revision = Some(8);
        model.revision = 5;
        let instruction = Instruction::new(TASK, order);
        model.resources_of(0).says = Some(instruction.report(OrderProgress::Done));
        model.resources_of(0).instruction = Some(instruction);
        let Next::Record(result) = model.next(&wanted(false, false), true).unwrap() else {
            panic!("it is recorded");
        };
        let loss = result.possible_loss.unwrap();
        assert!(loss.starts_with(expected), "{loss}");
    }
}

#[test]
fn a_place_is_read_from_its_objects() {
    let pod = |state: serde_json::Value| -> Pod {
        serde_json::from_value(json!({
            "metadata": { "uid": "p", "deletionTimestamp": "2026-01-01T00:00:00Z" },
            "status": { "containerStatuses": [{ "name": "etcd", "image": "", "imageID": "",
                "ready": false, "restartCount": 0, "state": state }] },
        }))
        .unwrap()
    };
    let waits = pod(json!({ "waiting": {} }));
    let objects = MemberResources::of(Some(&waits), None, None);
    let expected = RemovableObject {
        name: String::new(),
        uid: "p".to_owned(),
        leaves: true,
        ran: false,
        ready: false,
    };
    assert_eq!(objects.pod, Some(expected));
    assert_eq!(
        (
            objects.claim,
            objects.instruction,
            objects.says,
            objects.lost
        ),
        (None, None, None, None)
    );
    for state in [
        json!({ "running": {} }),
        json!({ "terminated": { "exitCode": 1 } }),
    ] {
        assert!(MemberResources::of(Some(&pod(state)), None, None).runs());
    }
    let claim = |phase: &str| -> PersistentVolumeClaim {
        serde_json::from_value(json!({ "metadata": { "uid": "c" }, "status": { "phase": phase } }))
            .unwrap()
    };
    assert!(
        MemberResources::of(None, Some(&claim("Lost")), None)
            .lost
            .is_some()
    );
    assert!(
        MemberResources::of(None, Some(&claim("Bound")), None)
            .lost
            .is_none()
    );
    let instruction = Instruction::new(TASK, Order::Hold);
    let report = instruction.report(OrderProgress::Done);
    let told = Instruction::patch(Some(&instruction), None);
    let mut lease = report.patch(&told).unwrap();
    lease["metadata"]["annotations"][crate::sidecar::recovery::INSTRUCTION] =
        instruction.to_text().into();
    let lease: Lease = serde_json::from_value(lease).unwrap();
    let objects = MemberResources::of(None, None, Some(&lease));
    assert_eq!(
        (objects.instruction, objects.says),
        (Some(instruction), Some(report))
    );
}

#[test]
fn how_long_it_may_take_is_read_with_the_field_that_is_wrong() {
    let asked = |stop: &str| RecoverFromQuorumLoss {
        scale_down_timeout: stop.to_owned(),
        pod_ready_timeout: "3m".to_owned(),
        etcd_ready_timeout: "300s".to_owned(),
        ..RecoverFromQuorumLoss::default()
    };
    assert_eq!(Recovery::of(&asked("60s")).unwrap(), wanted(false, false));
    // The trial and its repetition, to hold, to begin, to be whole, and some more.
    let limit = 30 * 60 + 180 + 240 + 360 + 300 + 60;
    assert_eq!(
        wanted(false, false).limit(),
        SignedDuration::from_secs(limit)
    );
    for bad in ["", "0s", "-1s", "soon"] {
        let message = Recovery::of(&asked(bad)).unwrap_err().to_string();
        assert!(
            message.contains("scaleDownTimeout") && message.contains("90s"),
            "{message}"
        );
    }
}

#[test]
fn all_pods_are_replaced_after_one_look_so_that_the_last_has_as_long_to_stop_as_the_first() {
    let holds = vec![data(2, 9, 90); 5];
    let steps = ModelState::of(&holds, restorable_to(1)).run(&wanted(false, false), 0);
    let deleting = steps.iter().filter(|it| !deleted(it).is_empty());
    assert_eq!(
        deleting.map(Next::to_string).collect::<Vec<_>>(),
        ["Replaces the pod of m-0, the pod of m-1, the pod of m-2, the pod of m-3, the pod of m-4"]
    );
}

#[test]
fn without_permission_to_delete_pvcs_only_a_lost_volume_needs_manual_intervention() {
    let wanted = Recovery {
        claim_removal: ClaimRemoval::Manual,
        ..wanted(false, false)
    };
    let holds = [data(2, 9, 7), data(1, 5, 3), MemberData::Nothing];
    let mut model = ModelState::of(&holds, restorable_to(7));
    model.clone().run(&wanted, 0);

    model.resources_of(2).lost = Some("its claim has lost its volume".to_owned());
    let mut next = Next::Compare;
    for _ in 0..40 {
        next = model.next(&wanted, true).unwrap();
        let is_claim = |it: &Deletion| matches!(it, Deletion::Claim(..));
        assert!(!deleted(&next).iter().any(is_claim), "{next}");
        model.act(&next);
        model.obey();
    }
    assert_eq!(model.cluster.len(), 2, "the other members have a quorum");
    let remedy = "`kubectl delete pvc name-of-claim-2`";
    assert!(next.to_string().contains(remedy), "{next}");
    let mut failed = model.clone();
    while let WindUp::Instruct(all) = failed.wind_up_with(ClaimRemoval::Manual) {
        failed.instruct(&all);
    }
    let cleanup = failed.wind_up_with(ClaimRemoval::Manual);
    assert!(cleanup.to_string().contains(remedy), "{cleanup}");

    let member = MemberName("m-2".to_owned());
    model.delete(&Deletion::Claim(member, "claim-2".to_owned()));
    model.run(&wanted, 0);
    assert_eq!(model.cluster.len(), 3);
}
