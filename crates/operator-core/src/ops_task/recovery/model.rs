//! Tests of the recovery decision and each of its blockers, against a model of the members.

mod faults;
mod histories;
pub(in crate::ops_task) mod two_etcds;

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{RecoverFromQuorumLoss, RecoveryTimeouts, TaskResult, names};
use druid_backup_core::point::Point;
use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::{REVISION_BUMP, TimelineId};
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::{
    Instruction, Lineage, MemberData, Order, OrderProgress, OrderRecord, SeedOutcome,
};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Hashes, Listed, Status};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::{Minor, Version};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde_json::json;

use super::*;
use crate::ops_task::Unsupported;

const TASK: &str = "task";
/// The start time of the current phase.
const BEGAN: Timestamp = Timestamp::UNIX_EPOCH;

pub(super) fn wanted(allow_data_loss: bool, remove_volumes: bool) -> Recovery {
    Recovery {
        allow_data_loss,
        annotated_loss: Loss::Refused,
        remove_volumes,
        abandon_other_etcd: false,
        pvc_removal: PvcRemoval::Automatic,
        stop_timeout: SignedDuration::from_secs(60),
        pod_timeout: SignedDuration::from_secs(180),
        join_timeout: SignedDuration::from_secs(300),
        restore: None,
    }
}

pub(super) fn restorable_to(revision: i64) -> Backup {
    Backup::Restorable {
        revision,
        written: Some(BEGAN),
        cluster: Some("c".to_owned()),
        version: None,
        loss: None,
    }
}

/// Returns the status of a member that leads.
pub(super) fn member_status(revision: i64) -> Status {
    Status {
        id: MemberId(1),
        version: Version::new(3, 5, 27),
        cluster_version: Some(Minor::new(3, 5)),
        leader: MemberId(1),
        term: 1,
        raft_index: 1,
        raft_applied_index: 1,
        active_peers: None,
        revision,
        db_size: 1,
        db_size_in_use: 1,
        quota: None,
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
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

/// Members that execute each instruction one step after receiving it.
#[derive(Clone, Debug)]
struct ModelState {
    resources: BTreeMap<MemberName, MemberResources>,
    holds: BTreeMap<MemberName, MemberData>,
    cluster: Vec<MemberName>,
    backup: Backup,
    other_backup: Backup,
    joined: Joined,
    ran: BTreeSet<MemberName>,
    /// The members whose disks are broken.
    broken: BTreeSet<MemberName>,
    result: TaskResult,
    hashes: Option<Hashes>,
    counter: u32,
    revision: i64,
    seconds: i64,
    /// `None` models older sidecars, which do not bump the revision.
    lineage: Option<Lineage>,
}

impl ModelState {
    fn of(holds: &[MemberData], backup: Backup) -> Self {
        let name = |at: usize| MemberName(format!("m-{at}"));
        let objects = |at: usize| MemberResources {
            stage: None,
            pod: Some(held(&format!("pod-{at}"), true)),
            pvc: Some(held(&format!("claim-{at}"), false)),
            lost: None,
            is_corrupt: false,
            is_diverged: false,
            accepted_loss: Loss::Refused,
            instruction: None,
            report: None,
            version: None,
        };
        Self {
            resources: (0..holds.len()).map(|at| (name(at), objects(at))).collect(),
            holds: (0..holds.len())
                .map(|at| (name(at), holds[at].clone()))
                .collect(),
            cluster: Vec::new(),
            result: TaskResult {
                backup_revision: backup.revision_to_record(),
                ..TaskResult::default()
            },
            backup,
            other_backup: Backup::None,
            joined: Joined::default(),
            ran: BTreeSet::new(),
            broken: BTreeSet::new(),
            hashes: None,
            counter: 0,
            revision: 0,
            seconds: 0,
            lineage: None,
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
            Answer::Status(member_status(self.revision))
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
            has_new_pod: false,
        }
    }

    /// `asked` is whether this process has run the test restore.
    fn next(&self, wanted: &Recovery, asked: bool) -> Result<RecoveryStep, RecoveryBlocker> {
        let serving = self.cluster.iter().map(|it| (it.clone(), self.revision));
        let (etcd, serving) = (self.etcd(), serving.collect());
        let cluster = RecoveryCluster {
            task: TASK,
            result: &self.result,
            resources: &self.resources,
            etcd: &etcd,
            serving: &serving,
            joined: &self.joined,
        };
        let initial = Backup::initial(self.backup != Backup::None, &cluster);
        let other = Backup::initial(self.other_backup != Backup::None, &cluster);
        wanted.next(&RecoveryInputs {
            cluster,
            since: BEGAN,
            now: BEGAN + SignedDuration::from_secs(self.seconds),
            backup: if asked { &self.backup } else { &initial },
            other_backup: if asked { &self.other_backup } else { &other },
            ran: &self.ran,
            hashes: self.hashes.as_ref(),
        })
    }

    fn wind_up(&self) -> WindUp {
        self.wind_up_with(PvcRemoval::Automatic)
    }

    fn wind_up_with(&self, removal: PvcRemoval) -> WindUp {
        let serving = self.cluster.iter().map(|it| (it.clone(), self.revision));
        wind_up(
            &RecoveryCluster {
                task: TASK,
                result: &self.result,
                resources: &self.resources,
                etcd: &self.etcd(),
                serving: &serving.collect(),
                joined: &self.joined,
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
                self.cluster.retain(|it| it != name);
                self.counter += 1;
                objects.pod = Some(held(&format!("new-pod-{}", self.counter), true));
                if objects.pvc.as_ref().is_some_and(|it| it.deleting) {
                    objects.pvc = Some(held(&format!("new-claim-{}", self.counter), false));
                    self.holds.insert(name.clone(), MemberData::Nothing);
                    self.broken.remove(name);
                    objects.report = None;
                }
            }
            Deletion::Pvc(name, uid) => {
                let pvc = self.resources.get_mut(name).unwrap().pvc.as_mut().unwrap();
                assert_eq!(pvc.uid, *uid);
                pvc.deleting = true;
            }
        }
    }

    fn act(&mut self, next: &RecoveryStep) {
        match next {
            RecoveryStep::Instruct(all) => self.instruct(all),
            RecoveryStep::Delete(all) => all.iter().for_each(|it| self.delete(it)),
            RecoveryStep::Record(result) => self.result = result.as_ref().clone(),
            RecoveryStep::Compare => {
                let revision = self.revision;
                self.hashes = Some(Hashes::Equal { revision });
            }
            RecoveryStep::VerifyBackup | RecoveryStep::Wait(_) | RecoveryStep::Finished => {}
        }
    }

    /// Lets one member execute its instruction, if it can.
    fn obey(&mut self) {
        self.seconds += 1;
        for (name, objects) in &mut self.resources {
            let Some(instruction) = objects
                .instruction
                .clone()
                .filter(|_| objects.pod.is_some())
            else {
                continue;
            };
            let new = objects
                .pod
                .as_ref()
                .is_some_and(|it| Some(&it.uid) != instruction.pod.as_ref());
            let mut report = match instruction.order {
                Order::Hold if new => instruction.report(OrderProgress::Holds {
                    data: self.holds[name].clone(),
                }),
                Order::Hold => continue,
                Order::Rewind => {
                    let revision = instruction.plan.unwrap().revision;
                    self.revision =
                        revision.map_or_else(|| present(&self.holds[name]).unwrap(), Revision::get);
                    instruction.report(OrderProgress::Done)
                }
                Order::Alone | Order::Fork => {
                    let MemberData::Data { revision, .. } = self.holds[name] else {
                        panic!("{name} has nothing to go on with");
                    };
                    self.revision = self.revision.max(revision);
                    instruction.report(OrderProgress::Done)
                }
                Order::Restore => {
                    let backup = match self.joined.side_of(name) {
                        Side::Own => &self.backup,
                        Side::Other => &self.other_backup,
                    };
                    self.revision = self.revision.max(backup.revision().unwrap());
                    instruction.report(OrderProgress::Done)
                }
                Order::Join if self.cluster.is_empty() || self.broken.contains(name) => continue,
                Order::Join => instruction.report(OrderProgress::Done),
            };
            report.disk = self.broken.contains(name).then(|| "read-only".to_owned());
            report.lineage.clone_from(&self.lineage);
            report.outcome = instruction
                .plan
                .filter(|_| self.lineage.is_some())
                .map(|plan| SeedOutcome {
                    source: Revision::new(self.revision).unwrap(),
                    bumped_to: Revision::new(plan.seen.get() + REVISION_BUMP).unwrap(),
                    timeline: None,
                    previous: present(&self.holds[name]).map(point),
                });
            if report.progress == OrderProgress::Done && !self.cluster.contains(name) {
                self.cluster.push(name.clone());
            }
            if objects.report.as_ref() != Some(&report) {
                objects.report = Some(report);
                return;
            }
        }
    }

    /// Runs the recovery to its end. The operator restarts before every `crash`th decision.
    fn run(&mut self, wanted: &Recovery, crash: usize) -> Vec<RecoveryStep> {
        let mut steps = Vec::new();
        let mut asked = false;
        for round in 0..200 {
            if crash > 0 && round % crash == 0 {
                (asked, self.hashes) = (false, None);
            }
            let mut next = self.next(wanted, asked).unwrap();
            if next == RecoveryStep::Finished {
                self.ends();
                return steps;
            }
            let dies = crash > 0 && (round + 1) % crash == 0;
            if let (RecoveryStep::Delete(all), true) = (&mut next, dies) {
                all.truncate(1);
            }
            self.act(&next);
            if next == RecoveryStep::VerifyBackup {
                asked = true;
                self.seconds += 60;
            }
            if matches!(next, RecoveryStep::Wait(_) | RecoveryStep::Record(_)) {
                self.obey();
            }
            if !matches!(next, RecoveryStep::Wait(_)) {
                steps.push(next);
            }
        }
        panic!("it does not end: {self:#?} {steps:#?}");
    }

    /// Cleans up the remaining instructions.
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

fn blocker(mut model: ModelState, wanted: &Recovery) -> RecoveryBlocker {
    let step = |_| {
        let next = model.next(wanted, true).map(|it| model.act(&it));
        model.obey();
        next.err()
    };
    (0..400).find_map(step).unwrap()
}

fn member(at: usize) -> MemberName {
    MemberName(format!("m-{at}"))
}

fn present(data: &MemberData) -> Option<i64> {
    match data {
        MemberData::Data { revision, .. } => Some(*revision),
        MemberData::Nothing | MemberData::Broken { .. } => None,
    }
}

pub(super) fn point(revision: i64) -> Point {
    Point {
        timeline: TimelineId::INITIAL,
        revision: Revision::new(revision).unwrap(),
        before: Some(BEGAN),
        after: None,
        before_is_late: false,
        after_is_late: false,
    }
}

pub(super) fn restore(config: serde_json::Value) -> Result<Recovery, Unsupported> {
    let config =
        serde_json::from_value(config).map_err(|it| Unsupported::Unreadable(it.to_string()))?;
    Recovery::from_restore_config(&config, "ns/m")
}

fn held(uid: &str, ran: bool) -> RemovableObject {
    RemovableObject {
        name: format!("name-of-{uid}"),
        uid: uid.to_owned(),
        deleting: false,
        ran,
        ready: false,
    }
}

fn deleted(step: &RecoveryStep) -> &[Deletion] {
    if let RecoveryStep::Delete(all) = step {
        all
    } else {
        &[]
    }
}

fn orders(steps: &[RecoveryStep]) -> Vec<(String, Order)> {
    let mut orders = Vec::new();
    for step in steps {
        if let RecoveryStep::Instruct(all) = step {
            let given = all
                .iter()
                .filter_map(|(name, it)| Some((name, it.as_ref()?)));
            orders.extend(given.map(|(name, it)| (name.0.clone(), it.order)));
        }
    }
    orders
}

fn seeds(steps: &[RecoveryStep]) -> Vec<(String, Order)> {
    let mut all = orders(steps);
    all.retain(|(_, order)| order.creates_cluster());
    all
}

#[test]
fn member_ahead_of_the_backup_becomes_the_seed() {
    let holds = [data(2, 9, 90), data(2, 11, 110), MemberData::Nothing];
    for crash in 0..6 {
        let mut model = ModelState::of(&holds, restorable_to(100));
        // An operator that restarts before every decision never sees the result of its test restore.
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
        // Each pod is replaced once, and no volume is replaced.
        let all: Vec<_> = steps.iter().flat_map(deleted).collect();
        assert!(matches!(
            all[..],
            [Deletion::Pod(..), Deletion::Pod(..), Deletion::Pod(..)]
        ));
    }
}

#[test]
fn backup_is_restored_if_all_members_are_behind_it() {
    let holds = [data(2, 9, 90), MemberData::Nothing, MemberData::Nothing];
    let mut model = ModelState::of(&holds, restorable_to(100));
    let steps = model.run(&wanted(false, false), 0);
    // The member without data restores the backup.
    assert_eq!(seeds(&steps), [("m-1".to_owned(), Order::Restore)]);
    let result = &model.result;
    assert_eq!(result.recovered_with.as_deref(), Some("Backup"));
    assert_eq!(result.recovered_revision, Some(100));
    assert_eq!(result.backup_revision, Some(100));
    let message = recovery_summary(result);
    assert!(
        message.starts_with("Recovered from m-1 with the backup, at revision 100"),
        "{message}"
    );
    assert!(message.contains("after revision 100"), "{message}");
    // A member at the backup's revision is recent enough.
    let mut model = ModelState::of(&[data(2, 9, 100), MemberData::Nothing], restorable_to(100));
    let steps = model.run(&wanted(false, false), 0);
    assert_eq!(seeds(&steps), [("m-0".to_owned(), Order::Alone)]);
}

#[test]
fn seed_is_selected_by_log_position_not_revision() {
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
fn remove_volumes_replaces_all_volumes_except_the_seeds() {
    let holds = [data(2, 9, 90), data(2, 11, 110), MemberData::Nothing];
    let mut model = ModelState::of(&holds, restorable_to(100));
    let steps = model.run(&wanted(false, true), 0);
    let pvcs: Vec<_> = steps
        .iter()
        .flat_map(deleted)
        .filter_map(|it| {
            if let Deletion::Pvc(name, uid) = it {
                return Some((name.0.as_str(), uid.as_str()));
            }
            None
        })
        .collect();
    assert_eq!(pvcs, [("m-0", "claim-0"), ("m-2", "claim-2")]);
    let recorded = steps.iter().position(
        |it| matches!(it, RecoveryStep::Record(result) if result.recovered_from.is_some()),
    );
    let pvc = Deletion::Pvc(MemberName("m-0".to_owned()), "claim-0".to_owned());
    let gone = steps.iter().position(|it| deleted(it).contains(&pvc));
    assert!(
        recorded.unwrap() < gone.unwrap(),
        "what they held is kept until the seed serves"
    );
    assert_eq!(model.cluster.len(), 3);
}

#[test]
fn admission_requires_quorum_loss_and_a_restorable_backup() {
    let mut model = ModelState::of(&[data(1, 1, 1), data(1, 1, 1)], restorable_to(1));
    model.cluster = vec![MemberName("m-1".to_owned())];
    let blocker = model.next(&wanted(true, false), true).unwrap_err();
    assert_eq!(
        blocker,
        RecoveryBlocker::QuorumNotLost(MemberName("m-1".to_owned()))
    );
    assert!(blocker.rejects());
    let of = |backup| ModelState::of(&[data(1, 1, 1), MemberData::Nothing], backup);
    let none = of(Backup::None).next(&wanted(false, false), true);
    assert_eq!(none, Err(RecoveryBlocker::NoBackup));
    let bad = of(Backup::Unverified("x".to_owned()));
    let refused = bad.next(&wanted(false, false), true);
    assert_eq!(refused, Err(RecoveryBlocker::Unverified("x".to_owned())));
    assert!(refused.unwrap_err().rejects());
    // `allowDataLoss` accepts the risk.
    for backup in [
        Backup::None,
        Backup::Unverified("x".to_owned()),
        Backup::Corrupt("x".to_owned()),
    ] {
        let mut model = of(backup);
        let steps = model.run(&wanted(true, false), 0);
        assert_eq!(seeds(&steps), [("m-0".to_owned(), Order::Alone)]);
    }
}

#[test]
fn regained_quorum_ends_the_recovery_before_seed_selection() {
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
    let cluster = model.next(&wanted(false, false), true).unwrap_err();
    assert_eq!(
        cluster,
        RecoveryBlocker::QuorumRegained(MemberName("m-1".to_owned()))
    );
    assert!(!cluster.rejects(), "pods were replaced");
}

/// The operator itself may be partitioned from the members.
#[test]
fn ready_pod_blocks_admission() {
    for allow in [false, true] {
        let mut model = ModelState::of(&[data(1, 1, 1), data(1, 1, 1)], restorable_to(1));
        model.resources_of(1).pod.as_mut().unwrap().ready = true;
        model.seconds = 59;
        let waits = model.next(&wanted(allow, false), true).unwrap().to_string();
        assert!(
            waits.starts_with("Waiting for the ready pods of m-1"),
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

/// A pod that cannot be stopped may still run etcd, which would cause a split brain.
#[test]
fn pod_that_does_not_stop_blocks_even_with_allow_data_loss() {
    for allow in [false, true] {
        let mut model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(1));
        let next = model.next(&wanted(allow, false), true).unwrap();
        model.act(&next);
        for at in 0..2 {
            model.resources_of(at).pod.as_mut().unwrap().deleting = true;
        }
        model.seconds = 59;
        let waits = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(
            waits,
            RecoveryStep::Wait("the pods of m-0, m-1 to stop".to_owned())
        );
        model.seconds = 60;
        let late = model.next(&wanted(allow, false), true).unwrap_err();
        assert_eq!(late, RecoveryBlocker::NotStopped("m-0, m-1".to_owned()));
        assert!(!late.rejects());
    }
}

/// All members except `m-1` report their data.
fn one_is_silent(allow: bool) -> ModelState {
    let mut model = ModelState::of(
        &[data(1, 5, 5), data(1, 6, 6), MemberData::Nothing],
        restorable_to(1),
    );
    model.resources_of(1).pod = Some(held("pending", false));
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
        model.resources_of(at).report =
            Some(instruction.report(OrderProgress::Holds { data: holds }));
    }
    model
}

#[test]
fn unreported_member_is_skipped_only_if_allowed_and_not_running() {
    for allow in [false, true] {
        let mut model = one_is_silent(allow);
        model.seconds = 239;
        let waits = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(
            waits,
            RecoveryStep::Wait("m-1 to report their data".to_owned())
        );
        model.seconds = 240;
        let late = model.next(&wanted(allow, false), true);
        if allow {
            assert_eq!(seeds(&[late.unwrap()]), [("m-0".to_owned(), Order::Alone)]);
        } else {
            assert_eq!(late, Err(RecoveryBlocker::NoDataReport("m-1".to_owned())));
        }
        // The member's etcd may be running.
        model.resources_of(1).pod = Some(held("new-1", true));
        let late = model.next(&wanted(allow, false), true);
        assert_eq!(late, Err(RecoveryBlocker::NoDataReport("m-1".to_owned())));
    }
}

#[test]
fn lost_volume_is_replaced_without_waiting_for_a_report() {
    let mut model = one_is_silent(false);
    model.resources_of(1).lost = Some("lost".to_owned());
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(seeds(&[next]), [("m-0".to_owned(), Order::Alone)]);
    let objects = model.resources_of(1).clone();
    model.result.recovered_from = Some("m-0".to_owned());
    let next = model.next(&wanted(false, false), true).unwrap();
    let RecoveryStep::Instruct(joins) = &next else {
        panic!("expected join instructions: {next:?}");
    };
    let instruction = joins[&MemberName("m-1".to_owned())].as_ref().unwrap();
    assert_eq!(instruction.order, Order::Hold, "the new volume comes first");
    assert_eq!(instruction.volume, objects.pvc.map(|it| it.uid));
    assert_eq!(instruction.pod.as_deref(), Some("new-1"));
    let other = Instruction::new(TASK, Order::Join);
    assert_eq!(joins[&MemberName("m-2".to_owned())].as_ref(), Some(&other));
    model.act(&next);
    let pvc = model.next(&wanted(false, false), true).unwrap();
    assert!(matches!(deleted(&pvc), [Deletion::Pvc(..)]), "{pvc:?}");
    model.act(&pvc);
    let pod = model.next(&wanted(false, false), true).unwrap();
    assert!(matches!(deleted(&pod), [Deletion::Pod(..)]), "{pod:?}");
    // The deletion is still pending.
    model.resources_of(1).pod.as_mut().unwrap().deleting = true;
    let waits = model.next(&wanted(false, false), true).unwrap().to_string();
    assert_eq!(waits, "Waiting for the volumes of m-1 to be replaced");
    model.act(&pod);
    model.resources_of(1).lost = None;
    let joins = model.next(&wanted(false, false), true).unwrap();
    let name = MemberName("m-1".to_owned());
    assert_eq!(
        joins,
        RecoveryStep::Instruct(BTreeMap::from([(name, Some(other))]))
    );
}

/// The pod may have read its Lease before the instruction was written.
#[test]
fn pod_that_raced_the_hold_instruction_is_replaced_once() {
    let deleting = RemovableObject {
        deleting: true,
        ..held("leaves", true)
    };
    for before in [None, Some(deleting)] {
        let mut model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(1));
        model.resources_of(1).pod.clone_from(&before);
        let next = model.next(&wanted(false, false), true).unwrap();
        model.act(&next);
        model.resources_of(0).pod = Some(held("new-0", true));
        model.resources_of(1).pod = Some(held("early", true));
        model.seconds = 59;
        assert!(matches!(
            model.next(&wanted(false, false), true),
            Ok(RecoveryStep::Wait(_))
        ));
        model.seconds = 60;
        let again = model.next(&wanted(false, false), true).unwrap();
        // The instruction of m-0 already names a pod, so it is not repeated.
        let instruction = Instruction {
            pod: Some("early".to_owned()),
            was_running: true,
            ..Instruction::new(TASK, Order::Hold)
        };
        let expected = BTreeMap::from([(MemberName("m-1".to_owned()), Some(instruction))]);
        assert_eq!(again, RecoveryStep::Instruct(expected), "{before:?}");
        model.act(&again);
        let name = MemberName("m-1".to_owned());
        let next = model.next(&wanted(false, false), true);
        let early = Deletion::Pod(name, "early".to_owned());
        assert_eq!(next, Ok(RecoveryStep::Delete(vec![early])));

        // The pod gets the whole stop timeout, but no more.
        assert!(again.restarts_timeouts(Phase::Holding));
        model.resources_of(1).pod.as_mut().unwrap().deleting = true;
        model.seconds = 59;
        let waiting = model.next(&wanted(false, false), true).unwrap();
        assert!(!waiting.restarts_timeouts(Phase::Holding), "{waiting}");
        model.seconds = 60;
        let late = model.next(&wanted(false, false), true);
        assert_eq!(late, Err(RecoveryBlocker::NotStopped("m-1".to_owned())));
    }
}

/// The pod's etcd may still be running.
#[test]
fn stuck_terminating_pod_counts_as_not_stopped() {
    for allow in [false, true] {
        let mut model = one_is_silent(allow);
        let name = MemberName("m-1".to_owned());
        model.resources_of(1).instruction = None;
        let pod = RemovableObject {
            deleting: true,
            ..held("leaves", true)
        };
        model.resources_of(1).pod = Some(pod);
        let next = model.next(&wanted(allow, false), true).unwrap();
        let instruction = Instruction::new(TASK, Order::Hold);
        assert_eq!(
            next,
            RecoveryStep::Instruct([(name, Some(instruction))].into())
        );
        model.act(&next);
        model.seconds = 59;
        let waits = model.next(&wanted(allow, false), true).unwrap();
        assert_eq!(
            waits,
            RecoveryStep::Wait("m-1 to report their data".to_owned())
        );
        model.seconds = 60;
        let again = model.next(&wanted(allow, false), true).unwrap();
        model.act(&again);
        let late = model.next(&wanted(allow, false), true);
        assert_eq!(late, Err(RecoveryBlocker::NotStopped("m-1".to_owned())));
    }
}

#[test]
fn unrecoverable_data_is_reported() {
    let held = |holds: &[MemberData], backup: Backup| {
        let mut model = ModelState::of(holds, backup);
        for (at, hold) in holds.iter().enumerate() {
            let instruction = Instruction::new(TASK, Order::Hold);
            model.resources_of(at).report =
                Some(instruction.report(OrderProgress::Holds { data: hold.clone() }));
            model.resources_of(at).instruction = Some(instruction);
        }
        model.next(&wanted(true, false), true)
    };
    let broken = MemberData::Broken {
        why: "x".to_owned(),
    };
    let nothing = held(&[MemberData::Nothing, broken.clone()], Backup::None);
    assert_eq!(nothing, Err(RecoveryBlocker::NoData));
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
    // Corrupt data is moved aside.
    let restore = held(&[broken.clone(), broken], restorable_to(1));
    assert_eq!(
        seeds(&[restore.unwrap()]),
        [("m-0".to_owned(), Order::Restore)]
    );
}

/// Returns a model in which the seed serves and the other members have their instructions.
fn joining() -> ModelState {
    let mut model = ModelState::of(&[data(1, 5, 5), MemberData::Nothing], restorable_to(1));
    let alone = Instruction::new(TASK, Order::Alone);
    model.resources_of(0).report = Some(alone.report(OrderProgress::Done));
    model.resources_of(1).instruction = Some(Instruction::new(TASK, Order::Join));
    model.result.recovered_from = Some("m-0".to_owned());
    model.cluster = vec![MemberName("m-0".to_owned())];
    model
}

/// Returns a model in which the seed has started a single-member cluster.
fn founded() -> ModelState {
    let mut model = joining();
    model.result.recovered_from = None;
    model.resources_of(0).instruction = Some(Instruction::new(TASK, Order::Alone));
    model.resources_of(1).instruction = Some(Instruction::new(TASK, Order::Hold));
    model
}

#[test]
fn seed_is_recorded_once_it_serves_alone() {
    let fresh = founded;
    let is_recorded = |model: &ModelState| {
        let next = model.next(&wanted(false, false), true).unwrap();
        matches!(next, RecoveryStep::Record(_))
    };
    assert!(is_recorded(&fresh()));
    let mut model = fresh();
    model.resources_of(0).report = None;
    assert!(!is_recorded(&model));
    let before = Instruction::new("before", Order::Alone);
    model.resources_of(0).report = Some(before.report(OrderProgress::Done));
    assert!(!is_recorded(&model), "a report of another task");
    let mut model = fresh();
    model.cluster.push(MemberName("m-1".to_owned()));
    assert!(!is_recorded(&model), "others are members of it");
    let mut model = fresh();
    model.cluster.clear();
    assert!(!is_recorded(&model));
    model.seconds = 30 * 60;
    assert!(!is_recorded(&model), "a slow seed has not failed");
    model.seconds = 0;
    let why = OrderProgress::Failed {
        why: "no space".to_owned(),
    };
    model.resources_of(0).report = Some(Instruction::new(TASK, Order::Alone).report(why));
    let waits = model.next(&wanted(false, false), true).unwrap();
    assert!(waits.to_string().contains("no space"), "{waits}");
    model.seconds = 360;
    let late = model.next(&wanted(false, false), true).unwrap_err();
    assert!(
        matches!(&late, RecoveryBlocker::SeedTimeout(why) if why.contains("no space")),
        "{late}"
    );
}

#[test]
fn finishes_when_all_members_vote_serve_and_match() {
    let mut model = joining();
    let next = |model: &ModelState| model.next(&wanted(false, false), true);
    let waits = next(&model).unwrap().to_string();
    assert_eq!(waits, "Waiting for m-1 to join as a voting member");
    model.seconds = 300;
    assert!(matches!(next(&model), Err(RecoveryBlocker::JoinTimeout(_))));
    model.cluster.push(MemberName("m-1".to_owned()));
    assert_eq!(next(&model), Ok(RecoveryStep::Compare));
    for (hashes, expected) in [
        (Hashes::Equal { revision: 5 }, Ok(RecoveryStep::Finished)),
        (
            Hashes::Different {
                revision: 5,
                hashes: BTreeMap::new(),
            },
            Err(RecoveryBlocker::HashMismatch(5)),
        ),
    ] {
        model.hashes = Some(hashes);
        assert_eq!(next(&model), expected);
    }
    model.hashes = Some(Hashes::Unknown("busy".to_owned()));
    model.seconds = 299;
    assert!(matches!(next(&model), Ok(RecoveryStep::Wait(_))));
    model.cluster.push(MemberName("x".to_owned()));
    assert!(
        matches!(next(&model), Ok(RecoveryStep::Wait(_))),
        "one too many"
    );
}

#[test]
fn lost_instructions_do_not_restart_the_recovery() {
    let mut model = joining();
    // The Leases are deleted and the volumes are replaced.
    model.resources_of(1).instruction = None;
    model
        .holds
        .insert(MemberName("m-0".to_owned()), MemberData::Nothing);
    let next = model.next(&wanted(true, true), true).unwrap();
    assert_eq!(
        orders(&[next]),
        [("m-1".to_owned(), Order::Join)],
        "a volume without a report is kept"
    );
    model.cluster.push(MemberName("m-1".to_owned()));
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(&[next]), [("m-1".to_owned(), Order::Join)]);
    // Instructions of another task are ignored.
    let mut model = founded();
    for at in 0..2 {
        let instruction = model.resources_of(at).instruction.as_mut().unwrap();
        instruction.task = "before".to_owned();
    }
    model.cluster.clear();
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(&[next]).len(), 2);
}

/// The seed would otherwise repeat its order on a later volume.
#[test]
fn seed_order_is_removed_before_members_join() {
    let mut model = founded();
    let RecoveryStep::Record(result) = model.next(&wanted(false, false), true).unwrap() else {
        panic!("it serves");
    };
    model.result = *result;
    let next = model.next(&wanted(false, false), true).unwrap();
    let seed = MemberName("m-0".to_owned());
    assert_eq!(next, RecoveryStep::Instruct(BTreeMap::from([(seed, None)])));
    assert_eq!(
        next.to_string(),
        "Instructing m-0 to resume normal operation"
    );
    model.act(&next);
    let next = model.next(&wanted(false, false), true).unwrap();
    assert_eq!(orders(&[next]), [("m-1".to_owned(), Order::Join)]);
}

#[test]
fn inconclusive_test_restore_is_retried() {
    let model = ModelState::of(&[data(1, 1, 1), MemberData::Nothing], restorable_to(1));
    let next = |tries, seconds, allow| {
        let mut model = model.clone();
        model.backup = Backup::Deferred {
            tries,
            why: "x".to_owned(),
        };
        model.seconds = seconds;
        model.next(&wanted(allow, false), true)
    };
    for (tries, seconds) in [(1, 0), (9, 179), (1, 2000)] {
        assert_eq!(next(tries, seconds, true), Ok(RecoveryStep::VerifyBackup));
    }
    assert_eq!(
        next(2, 180, false),
        Err(RecoveryBlocker::Unverified("x".to_owned()))
    );
    assert_eq!(orders(&[next(2, 180, true).unwrap()]).len(), 2);
    // A failed test restore is retried only if the recovery would otherwise fall back to the members' data.
    let mut bad = model.clone();
    bad.backup = Backup::Unverified("x".to_owned());
    let refused = Err(RecoveryBlocker::Unverified("x".to_owned()));
    assert_eq!(bad.next(&wanted(false, false), true), refused);
    bad.seconds = 179;
    assert_eq!(
        bad.next(&wanted(true, false), true),
        Ok(RecoveryStep::VerifyBackup)
    );
    bad.seconds = 180;
    assert_eq!(
        orders(&[bad.next(&wanted(true, false), true).unwrap()]).len(),
        2
    );
    // A corrupt backup is not retried.
    bad.backup = Backup::Corrupt("x".to_owned());
    bad.seconds = 0;
    assert_eq!(bad.next(&wanted(false, false), true), refused);
    assert_eq!(
        orders(&[bad.next(&wanted(true, false), true).unwrap()]).len(),
        2
    );
    let later = Backup::NotChecked.deferred("a".to_owned());
    let twice = later.deferred("b".to_owned());
    let expected = Backup::Deferred {
        tries: 2,
        why: "b".to_owned(),
    };
    assert_eq!(twice, expected);
}

/// An operator that takes over can report the source without repeating the test restore.
#[test]
fn backup_revision_is_recorded_before_any_instruction() {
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
        Ok(RecoveryStep::VerifyBackup)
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
fn only_a_completed_earlier_restore_supersedes_other_data() {
    let recovered_by = |order, begun| {
        Some(OrderRecord {
            task: "before".to_owned(),
            order,
            is_incomplete: begun,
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
            model.resources_of(at).report =
                Some(instruction.report(OrderProgress::Holds { data: hold.clone() }));
            model.resources_of(at).instruction = Some(instruction);
        }
        model
            .next(&wanted(true, false), true)
            .map(|it| seeds(&[it]))
    };
    let seed = |at: usize| Ok(vec![(format!("m-{at}"), Order::Alone)]);
    let old = of("c", 9, None);
    let restored = of("d", 8, recovered_by(Order::Restore, false));
    assert_eq!(source(&[old.clone(), restored.clone()]), seed(1));
    // A member that joined since belongs to the restored cluster.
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
    // A seed that used its own data keeps the previous history.
    let alone = of("d", 8, recovered_by(Order::Alone, false));
    let names = |at: usize| MemberName(format!("m-{at}"));
    let two = Err(RecoveryBlocker::TwoClusters(names(0), names(1)));
    assert_eq!(source(&[old, alone]), two);
    let again = of("e", 8, recovered_by(Order::Restore, false));
    assert_eq!(source(&[restored.clone(), again]), two);

    // A later recovery that raised no index may have skipped the seed.
    let continued = of("c", 7, recovered_by(Order::Alone, false));
    assert_eq!(source(&[restored.clone(), continued]), two);
    assert_eq!(source(&[restored, of("e", 1_000_000_009, None)]), two);

    // A later recovery has skipped the seed, and only a member that joined the later cluster is left.
    let started_at = |cluster: &str, seconds: u64, recovered_by| MemberData::Data {
        cluster: cluster.to_owned(),
        term: 2,
        index: seconds * 1_000_000,
        revision: 8,
        recovered_by,
    };
    let skipped = started_at("d", 1_800_000_000, recovered_by(Order::Fork, false));
    let later = started_at("e", 1_800_000_060, None);
    let earlier = started_at("c", 1_700_000_000, None);
    assert_eq!(source(&[skipped.clone(), later]), two);
    assert_eq!(source(&[earlier, skipped]), seed(1));
}

#[test]
fn seed_behind_the_backup_is_reported_as_loss() {
    for (order, expected) in [
        (Order::Alone, "revisions 6 to 8, which are in the backup"),
        (
            Order::Restore,
            "writes after revision 5: the test restore reached revision 8",
        ),
    ] {
        let mut model = founded();
        model.backup = restorable_to(8);
        model.result.backup_revision = Some(8);
        model.revision = 5;
        let instruction = Instruction::new(TASK, order);
        model.resources_of(0).report = Some(instruction.report(OrderProgress::Done));
        model.resources_of(0).instruction = Some(instruction);
        let RecoveryStep::Record(result) = model.next(&wanted(false, false), true).unwrap() else {
            panic!("it is recorded");
        };
        let loss = result.possible_loss.unwrap();
        assert!(loss.contains(expected), "{loss}");
    }
}

#[test]
fn member_resources_are_parsed_from_objects() {
    let pod = |state: serde_json::Value| -> Pod {
        serde_json::from_value(json!({
            "metadata": { "uid": "p", "deletionTimestamp": "2026-01-01T00:00:00Z" },
            "status": { "containerStatuses": [{ "name": "etcd", "image": "", "imageID": "",
                "ready": false, "restartCount": 0, "state": state }] },
        }))
        .unwrap()
    };
    let waits = pod(json!({ "waiting": {} }));
    let objects = MemberResources::from_objects(Some(&waits), None, None);
    let expected = RemovableObject {
        name: String::new(),
        uid: "p".to_owned(),
        deleting: true,
        ran: false,
        ready: false,
    };
    assert_eq!(objects.pod, Some(expected));
    assert_eq!(
        (
            objects.pvc,
            objects.instruction,
            objects.report,
            objects.lost
        ),
        (None, None, None, None)
    );
    for state in [
        json!({ "running": {} }),
        json!({ "terminated": { "exitCode": 1 } }),
    ] {
        assert!(MemberResources::from_objects(Some(&pod(state)), None, None).may_run_etcd());
    }
    let pvc = |phase: &str| -> PersistentVolumeClaim {
        serde_json::from_value(json!({ "metadata": { "uid": "c" }, "status": { "phase": phase } }))
            .unwrap()
    };
    assert!(
        MemberResources::from_objects(None, Some(&pvc("Lost")), None)
            .lost
            .is_some()
    );
    assert!(
        MemberResources::from_objects(None, Some(&pvc("Bound")), None)
            .lost
            .is_none()
    );
    let instruction = Instruction::new(TASK, Order::Hold);
    let report = instruction.report(OrderProgress::Done);
    let told = Instruction::patch(Some(&instruction), None);
    let mut lease = report.patch(&told).unwrap();
    let annotations = lease["metadata"]["annotations"].as_object_mut().unwrap();
    annotations.retain(|_, value| !value.is_null());
    annotations.insert(
        druid_sidecar_core::recovery::INSTRUCTION.to_owned(),
        instruction.to_text().into(),
    );
    let lease: Lease = serde_json::from_value(lease).unwrap();
    let objects = MemberResources::from_objects(None, None, Some(&lease));
    assert_eq!(
        (objects.instruction, objects.report),
        (Some(instruction), Some(report))
    );
}

#[test]
fn invalid_timeout_names_its_field() {
    let asked = |stop: &str| RecoverFromQuorumLoss {
        timeouts: RecoveryTimeouts {
            scale_down: stop.to_owned(),
            pod_ready: "3m".to_owned(),
            etcd_ready: "300s".to_owned(),
        },
        ..RecoverFromQuorumLoss::default()
    };
    assert_eq!(
        Recovery::from_config(&asked("60s")).unwrap(),
        wanted(false, false)
    );
    // The sum of the test restore with its retry, the three later phases, and the margin.
    let limit = 30 * 60 + 180 + 240 + (360 + 30 * 60) + 300 + 3 * 3600;
    assert_eq!(
        wanted(false, false).limit(),
        SignedDuration::from_secs(limit)
    );
    for bad in ["", "0s", "-1s", "soon"] {
        let message = Recovery::from_config(&asked(bad)).unwrap_err().to_string();
        assert!(
            message.contains("scaleDownTimeout") && message.contains("90s"),
            "{message}"
        );
    }
}

#[test]
fn all_pods_are_deleted_in_one_step() {
    let holds = vec![data(2, 9, 90); 5];
    let steps = ModelState::of(&holds, restorable_to(1)).run(&wanted(false, false), 0);
    let deleting = steps.iter().filter(|it| !deleted(it).is_empty());
    assert_eq!(
        deleting.map(RecoveryStep::to_string).collect::<Vec<_>>(),
        [
            "Replacing the pod of m-0, the pod of m-1, the pod of m-2, the pod of m-3, the pod of m-4"
        ]
    );
}

#[test]
fn without_permission_to_delete_pvcs_only_a_lost_volume_needs_manual_intervention() {
    let wanted = Recovery {
        pvc_removal: PvcRemoval::Manual,
        ..wanted(false, false)
    };
    let holds = [data(2, 9, 7), data(1, 5, 3), MemberData::Nothing];
    let mut model = ModelState::of(&holds, restorable_to(7));
    model.clone().run(&wanted, 0);

    model.resources_of(2).lost = Some("the PVC has lost its volume".to_owned());
    let mut next = RecoveryStep::Compare;
    for _ in 0..40 {
        next = model.next(&wanted, true).unwrap();
        let is_pvc = |it: &Deletion| matches!(it, Deletion::Pvc(..));
        assert!(!deleted(&next).iter().any(is_pvc), "{next}");
        model.act(&next);
        model.obey();
    }
    assert_eq!(model.cluster.len(), 2, "the other members have a quorum");
    let remedy = "`kubectl delete pvc name-of-claim-2`";
    assert!(next.to_string().contains(remedy), "{next}");
    let mut failed = model.clone();
    while let WindUp::Instruct(all) = failed.wind_up_with(PvcRemoval::Manual) {
        failed.instruct(&all);
    }
    let cleanup = failed.wind_up_with(PvcRemoval::Manual);
    assert!(cleanup.to_string().contains(remedy), "{cleanup}");

    let member = MemberName("m-2".to_owned());
    model.delete(&Deletion::Pvc(member, "claim-2".to_owned()));
    model.run(&wanted, 0);
    assert_eq!(model.cluster.len(), 3);
}
