//! Executes the attempts of tasks, and checks that a disruptive attempt has the members to itself.
//!
//! An attempt only takes time, and waits for what the real operation waits for. The models of the decisions check
//! the steps of each operation.

use druid_api::names;
use druid_operator_core::arbiter::Activity;
use druid_operator_core::ops_task::{Attempt, Snapshot, TaskFailure, TaskOutput};
use jiff::Timestamp;
use serde_json::json;

use super::{FakeCluster, millis};
use crate::ops_task::simulation::Completion;

pub(in super::super) struct RunningAttempt {
    attempt: Attempt,
    completion: Completion,
    pub(super) due: Timestamp,
}

impl FakeCluster {
    /// Creates a task as a user, and returns its name.
    pub(in super::super) fn create_task(&mut self, etcd: &str, activity: Activity) -> String {
        let config = match activity {
            Activity::Recovery => json!({ "recoverFromQuorumLoss": {} }),
            Activity::Replacement => json!({ "replaceMember": { "member": format!("{etcd}-0") } }),
            Activity::Restore => json!({ "restore": { "revision": 1 } }),
            Activity::Maintenance => {
                json!({ "onDemandMaintenance": { "etcdDefragmentation": true } })
            }
            Activity::Snapshot => json!({ "onDemandSnapshot": { "type": "full" } }),
            Activity::SnapshotCompaction => json!({ "onDemandSnapshotCompaction": {} }),
            Activity::RestoreTest => json!({ "verifyBackup": {} }),
            Activity::CaRotation => json!({ "rotateCA": {} }),
            Activity::Update
            | Activity::ScaleIn
            | Activity::ScaleOut
            | Activity::Hibernation
            | Activity::StoppedUpdate => panic!("{activity:?} is no task"),
        };
        let task = json!({
            "apiVersion": names::API_VERSION, "kind": "EtcdOpsTask",
            "metadata": { "annotations": { names::CONFIRM_RECOVERY: "true", names::CONFIRM_RESTORE: "true" } },
            "spec": { "etcdName": etcd, "config": config },
        });
        let name = format!("{etcd}-a-task-{}", self.server.version);
        self.server
            .put(("etcdopstasks".to_owned(), name.clone()), task, self.now);
        name
    }

    pub(in super::super) fn start_attempt(&mut self, attempt: Attempt, completion: Completion) {
        let claim = attempt.grant.claim();
        if claim.activity.is_disruptive() {
            self.check_exclusive(&attempt.sidecar.etcd, &format!("{claim} starts"));
        }
        self.disturb_members(&attempt.sidecar.etcd, claim.activity);
        let due = self.now
            + millis(if claim.activity == Activity::Snapshot {
                400
            } else {
                8000
            });
        // The operator's own snapshots are only delayed by the queue.
        let due = if claim.is_urgent {
            due
        } else {
            due.max(self.tasks_from)
        };
        self.attempts.push(RunningAttempt {
            attempt,
            completion,
            due,
        });
    }

    /// Called before a voluntary disruption of the Etcd.
    pub(in super::super) fn check_exclusive(&mut self, etcd: &str, what: &str) {
        let running = self
            .attempts
            .iter()
            .filter(|it| it.attempt.sidecar.etcd == etcd && !it.completion.is_closed());
        let mut claims = running.map(|it| it.attempt.grant.claim());
        if let Some(other) = claims
            .find(|it| it.activity.is_disruptive())
            .filter(|_| !self.is_former_leader_acting)
        {
            self.breaks(format!("{what} during {:?} {other}", other.activity));
        }
    }

    pub(super) fn finish_attempts(&mut self) {
        let now = self.now;
        self.attempts.retain(|it| !it.completion.is_closed());
        let due: Vec<_> = self.attempts.extract_if(.., |it| it.due <= now).collect();
        for mut running in due {
            if let Some(result) = self.result_of(&running.attempt) {
                drop(running.completion.send(result));
            } else {
                running.due = now + millis(5000);
                self.attempts.push(running);
            }
        }
    }

    /// Returns `None` while the attempt waits for a member.
    fn result_of(&self, attempt: &Attempt) -> Option<Result<TaskOutput, TaskFailure>> {
        let activity = attempt.grant.claim().activity;
        let mut pods = self
            .members
            .iter()
            .filter(|it| it.1.etcd == attempt.sidecar.etcd);
        let needs_all = matches!(activity, Activity::Maintenance | Activity::CaRotation);
        Some(if self.now >= attempt.deadline {
            Err(TaskFailure::TimedOut(attempt.limit))
        } else if needs_all && !pods.all(|it| self.up(it.0)) {
            return None;
        } else if activity != Activity::Snapshot {
            Ok(TaskOutput::Done("Done".to_owned(), Box::default()))
        } else if self.any_sidecar_has("--store-prefix=broken") {
            Err(TaskFailure::Request("the store is broken".to_owned()))
        } else {
            Ok(TaskOutput::Taken(Snapshot {
                name: format!("Full-{}", attempt.owner.name),
                revision: self.revision(),
                size: None,
                sha256: None,
            }))
        })
    }
}
