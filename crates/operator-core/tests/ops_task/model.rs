//! A model of the task decision's environment: an API server, an operator that can crash, a sidecar whose responses can
//! be lost, and a clock.

use std::sync::LazyLock;

use druid_api::{
    Etcd, EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskSpec, EtcdOpsTaskStatus, Int32,
    OnDemandSnapshot,
};
use druid_operator_core::arbiter::Claim;
use druid_operator_core::ops_task::{
    Act, Attempt, Cluster, Decision, EtcdLookup, Progress, Snapshot, State, Task, TaskFailure,
    TaskInputs, TaskOutput, Work, decide,
};
use druid_util::backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time as MetaTime;
use serde_json::json;

/// The start time, in Unix seconds.
const START: i64 = 1_795_000_000;
/// The timeout of each task, in seconds.
pub(crate) const LIMIT: i64 = 20;

const BACKOFF: Backoff = Backoff::from_millis(2_000, 4_000);

/// Returns an Etcd with the given readiness.
fn cluster(ready: bool) -> &'static EtcdLookup {
    static BOTH: LazyLock<[EtcdLookup; 2]> = LazyLock::new(|| {
        ["False", "True"].map(|ready| {
            let object = json!({
                "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
                "metadata": { "name": "e", "namespace": "n" },
                "spec": {
                    "labels": {}, "etcd": {}, "replicas": 3,
                    "backup": { "store": { "prefix": "p" } },
                },
                "status": { "conditions": [{
                    "type": "Ready", "status": ready, "reason": "", "message": "",
                    "lastTransitionTime": "", "lastUpdateTime": "",
                }] },
            });
            EtcdLookup::Found(Cluster::of(
                &serde_json::from_value::<Etcd>(object).unwrap(),
            ))
        })
    });
    &BOTH[usize::from(ready)]
}

/// The complete state of the model.
#[derive(Clone, Debug)]
pub(crate) struct ModelState {
    /// Milliseconds since the start.
    pub(crate) now: i64,
    pub(crate) objects: Vec<Object>,
    pub(crate) works: Vec<Activity>,
    pub(crate) ready: bool,
    /// The creation time of each full snapshot in the backup store.
    pub(crate) snapshots: Vec<i64>,
    /// The number of faults that may still occur.
    pub(crate) faults: u32,
    /// The number of spontaneous clock advances that may still occur.
    pub(crate) waits: u32,
    /// Whether etcd-druid's CRD is installed, which prunes druid's additional fields.
    pub(crate) prunes: bool,
    /// The number of snapshots whose response was lost.
    pub(crate) unreported: usize,
}

/// A task in the API server.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) there: bool,
    finalizer: bool,
    pub(crate) deleting: bool,
    pub(crate) status: Option<EtcdOpsTaskStatus>,
}

/// The operator's in-memory state of a task.
#[derive(Clone, Debug)]
pub(crate) enum Activity {
    Nothing,
    Tries(Box<Attempt>),
    Has(u32, Result<TaskOutput, TaskFailure>),
    HasFailed(u32, i64),
}

impl Activity {
    /// The deadline, in milliseconds.
    pub(crate) fn deadline(&self) -> Option<i64> {
        match self {
            Self::Tries(attempt) => {
                Some(attempt.deadline.as_millisecond() - at(0).as_millisecond())
            }
            Self::Nothing | Self::Has(..) | Self::HasFailed(..) => None,
        }
    }
}

/// The point at which a reconcile is interrupted, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReconcileFault {
    Well,
    /// The operator crashes after the write.
    DiesWritten,
    /// The operator crashes after the action.
    DiesActed,
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptFault {
    /// The sidecar takes the snapshot and responds.
    Does,
    /// The sidecar takes the snapshot, but the response is lost.
    DoesUnheard,
    /// The sidecar is unreachable.
    Nobody,
    /// The sidecar returns status 500.
    SaysNo,
}

pub(crate) fn at(milliseconds: i64) -> Timestamp {
    Timestamp::from_millisecond(START * 1000 + milliseconds).unwrap()
}

impl ModelState {
    pub(crate) fn new(tasks: usize, faults: u32, waits: u32) -> Self {
        let object = Object {
            there: true,
            finalizer: false,
            deleting: false,
            status: None,
        };
        Self {
            now: 300,
            objects: vec![object; tasks],
            works: vec![Activity::Nothing; tasks],
            ready: true,
            snapshots: Vec::new(),
            faults,
            waits,
            prunes: false,
            unreported: 0,
        }
    }

    pub(crate) fn task(&self, index: usize) -> Task {
        let object = &self.objects[index];
        let snapshot = OnDemandSnapshot {
            kind: "full".to_owned(),
            timeout_seconds_full: Int32(LIMIT),
            ..OnDemandSnapshot::default()
        };
        let spec = EtcdOpsTaskSpec {
            config: EtcdOpsTaskConfig {
                on_demand_snapshot: Some(snapshot),
                ..EtcdOpsTaskConfig::default()
            },
            ttl_seconds_after_finished: Int32(3600),
            etcd_name: Some("e".to_owned()),
        };
        let mut read = EtcdOpsTask::new(&format!("t{index}"), spec);
        let result = MetaTime(at(0));
        read.metadata.uid = Some(format!("u{index}"));
        read.metadata.creation_timestamp = Some(result.clone());
        read.metadata.deletion_timestamp = object.deleting.then_some(result);
        let ours = "druid.gardener.cloud/etcd-ops-task".to_owned();
        read.metadata.finalizers = object.finalizer.then(|| vec![ours]);
        read.status.clone_from(&object.status);
        Task::of(&read)
    }

    pub(crate) fn state(&self, index: usize) -> Option<State> {
        State::parse(self.objects[index].status.as_ref()?.state.as_deref()?)
    }

    pub(crate) fn is_over(&self, index: usize) -> bool {
        !self.objects[index].there || self.state(index).is_some_and(State::is_end)
    }

    fn work(&self, index: usize) -> Work {
        match &self.works[index] {
            Activity::Nothing => Work::None,
            Activity::Tries(_) => Work::Running,
            Activity::HasFailed(attempt, when) => Work::Failed {
                attempt: *attempt,
                at: at(*when),
            },
            Activity::Has(attempt, result) => Work::Completed {
                attempt: *attempt,
                result: result.clone(),
            },
        }
    }

    fn others(&self, index: usize) -> Vec<Claim> {
        (0..self.objects.len())
            .filter(|other| *other != index && self.objects[*other].there)
            .filter_map(|other| {
                let held = !matches!(self.works[other], Activity::Nothing);
                self.task(other).claim(held)
            })
            .collect()
    }

    /// Returns the state that determines a run without further faults.
    pub(crate) fn without_allowances(&self) -> String {
        let mut model = self.clone();
        (model.faults, model.waits) = (0, 0);
        format!("{model:?}")
    }

    /// Returns the current decision.
    pub(crate) fn decided(&self, index: usize) -> Decision {
        let (task, others, work) = (self.task(index), self.others(index), self.work(index));
        let mut seen = TaskInputs {
            task: &task,
            etcd: None,
            others: &others,
            work: &work,
            progress: &Progress::default(),
            // Snapshot tasks write no member instructions.
            wound_up: true,
        };
        let first = decide(&seen, &BACKOFF, at(self.now));
        if first.act != Some(Act::FetchEtcd) {
            return first;
        }
        assert_eq!(first.status, None);
        seen.etcd = Some(cluster(self.ready));
        decide(&seen, &BACKOFF, at(self.now))
    }

    /// Reconciles a task, and returns its requeue time.
    pub(crate) fn reconcile(&mut self, index: usize, how: ReconcileFault) -> Option<Timestamp> {
        self.carry_out(index, self.decided(index), how)
    }

    /// Executes a given decision.
    pub(crate) fn carry_out(
        &mut self,
        index: usize,
        decision: Decision,
        how: ReconcileFault,
    ) -> Option<Timestamp> {
        if let Some(mut status) = decision.status {
            if self.prunes {
                status.failed_attempts = None;
                status.result = None;
            }
            self.objects[index].status = Some(status);
            let settled = self.decided(index).status;
            // No time has passed, so repeating the decision must not write the status again.
            if !matches!(
                decision.act,
                Some(Act::Start(_) | Act::MarkRecorded | Act::Release)
            ) {
                assert_eq!(settled, None, "it writes twice: {self:?}");
            }
        }
        if how == ReconcileFault::DiesWritten {
            self.die(false);
            return None;
        }
        let object = &mut self.objects[index];
        match decision.act {
            None => {}
            Some(Act::FetchEtcd) => panic!("it was there"),
            Some(Act::WindUp) => panic!("there is nothing to take back"),
            Some(Act::AddFinalizer) => object.finalizer = true,
            Some(Act::RemoveFinalizer) => {
                let state = object
                    .status
                    .as_ref()
                    .and_then(|it| State::parse(it.state.as_deref()?));
                assert!(object.deleting || state.is_some_and(State::is_end));
                object.finalizer = false;
                object.there = !object.deleting;
            }
            Some(Act::Delete) => self.delete(index),
            Some(Act::Start(attempt)) => {
                let others = self.others(index);
                let busy = others.iter().find(|it| it.is_running);
                assert_eq!(busy, None, "two at once: {self:?}");
                self.works[index] = Activity::Tries(attempt);
            }
            Some(Act::MarkRecorded) => {
                let Activity::Has(attempt, Err(_)) = self.works[index] else {
                    panic!("nothing has failed: {self:?}");
                };
                // Second precision, as in the status. More precision would only add equivalent states.
                self.works[index] = Activity::HasFailed(attempt, self.now / 1000 * 1000);
            }
            Some(Act::Release) => self.works[index] = Activity::Nothing,
        }
        if how == ReconcileFault::DiesActed {
            self.die(false);
        }
        decision.requeue_at
    }

    /// Deletes a task as the API server would: immediately, unless it has a finalizer.
    pub(crate) fn delete(&mut self, index: usize) {
        let object = &mut self.objects[index];
        object.deleting = true;
        if !object.finalizer {
            object.there = false;
            // The watch reports the deletion.
            self.works[index] = Activity::Nothing;
        }
    }

    /// Crashes the operator. `served` is whether the sidecar still completes the pending request.
    pub(crate) fn die(&mut self, served: bool) {
        for index in 0..self.works.len() {
            let work = std::mem::replace(&mut self.works[index], Activity::Nothing);
            match work {
                Activity::Tries(_) if served => {
                    self.serve();
                    self.unreported += 1;
                }
                // The response arrived, but is lost with the process.
                Activity::Has(_, Ok(TaskOutput::Taken(_))) if !self.is_over(index) => {
                    self.unreported += 1;
                }
                Activity::Nothing
                | Activity::Tries(_)
                | Activity::Has(..)
                | Activity::HasFailed(..) => {}
            }
        }
    }

    fn serve(&mut self) -> Snapshot {
        self.snapshots.push(self.now);
        Snapshot {
            name: format!("Full-{}", self.now),
            revision: self.snapshots.len().try_into().unwrap(),
            size: None,
            sha256: None,
        }
    }

    /// Completes the running attempt with the given outcome.
    pub(crate) fn meet(&mut self, index: usize, meets: AttemptFault) {
        let Activity::Tries(attempt) = self.works[index].clone() else {
            panic!("nothing is tried");
        };
        let lost = || TaskFailure::Unreached("lost".to_owned());
        let result = match meets {
            AttemptFault::Does => Ok(TaskOutput::Taken(self.serve())),
            AttemptFault::DoesUnheard => {
                self.serve();
                self.unreported += 1;
                Err(lost())
            }
            AttemptFault::SaysNo => Err(TaskFailure::NotTaken {
                status: 500,
                text: String::new(),
            }),
            AttemptFault::Nobody => Err(lost()),
        };
        self.works[index] = Activity::Has(attempt.number, result);
    }
}
