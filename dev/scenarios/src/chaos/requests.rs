//! The two lanes of user requests: cluster changes and tasks.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use druid_api::names::ACKNOWLEDGE_HALT;
use serde_json::{Value, json};
use testbed::image::RELEASES;

use super::RunLog;
use super::environment::Environment;
use super::observed::{ETCD, NAMESPACE, ObservedObjects, is_over, text};
use super::plan::{Plan, Roll, Task, Turn};

/// The task TTL, long enough to outlast the run.
const TASK_TTL_SECONDS: u32 = 24 * 3600;
/// The next task is created after this time even if the previous task has not finished.
const TIMEOUT: Duration = Duration::from_mins(4);

enum State<T> {
    Resting(Instant),
    Asking(T),
    Asked(T, Instant),
}

fn after<T>(turns: &VecDeque<Turn<T>>) -> Instant {
    let rest = turns.front().map_or(60, |it| it.rest);
    Instant::now() + Duration::from_secs(rest.into())
}

/// The lane of upgrades, rollbacks and scaling.
pub(super) struct Rolls {
    turns: VecDeque<Turn<Roll>>,
    state: State<Roll>,
    /// The upgrade attempt whose halt was acknowledged last.
    acknowledged: String,
    shown: String,
    pub(super) done: Vec<Roll>,
}

impl Rolls {
    pub(super) fn new(plan: &Plan) -> Self {
        let turns: VecDeque<_> = plan.rolls.iter().copied().collect();
        Self {
            state: State::Resting(after(&turns)),
            turns,
            acknowledged: String::new(),
            shown: String::new(),
            done: Vec::new(),
        }
    }

    /// Requests a change that is not in the plan.
    pub(super) fn request(&mut self, roll: Roll) {
        self.state = State::Asking(roll);
    }

    /// Advances the lane. Requests a new change only if `more` is true.
    pub(super) fn go_on(
        &mut self,
        more: bool,
        environment: &Environment,
        seen: &ObservedObjects,
        log: &mut RunLog,
    ) {
        self.show(seen, log);
        self.acknowledge(environment, seen, log);
        match &self.state {
            State::Resting(until) if *until <= Instant::now() && more => {
                match self.turns.pop_front() {
                    Some(turn) => self.state = State::Asking(turn.what),
                    None => self.state = State::Resting(after(&self.turns)),
                }
            }
            State::Resting(_) => {}
            State::Asking(roll) => {
                let roll = *roll;
                if environment.patch(&upgrade_spec(roll)).is_ok() {
                    log.say(&format!("requested: {roll}"));
                    self.state = State::Asked(roll, Instant::now());
                }
            }
            State::Asked(roll, since) => {
                let (roll, since) = (*roll, *since);
                if is_done(roll, seen) {
                    let took = since.elapsed().as_secs();
                    log.say(&format!("done after {took} s: {roll}"));
                    self.done.push(roll);
                    self.state = State::Resting(after(&self.turns));
                }
            }
        }
    }

    /// Returns why the requested change is unfinished, if there is one.
    pub(super) fn missing(&self, seen: &ObservedObjects) -> Option<String> {
        let upgrade = &seen.etcd["status"]["upgrade"];
        let (phase, message) = (text(&upgrade["phase"]), text(&upgrade["message"]));
        let change = match &self.state {
            State::Asked(roll, _) | State::Asking(roll) => roll.to_string(),
            State::Resting(_) if matches!(phase, "" | "Succeeded") => return None,
            State::Resting(_) => "a revert".to_owned(),
        };
        Some(format!("{change} is not done: {phase}: {message}"))
    }

    /// Acknowledges a halted upgrade, as an administrator would.
    fn acknowledge(&mut self, environment: &Environment, seen: &ObservedObjects, log: &mut RunLog) {
        let upgrade = &seen.etcd["status"]["upgrade"];
        let halted = ["Blocked", "RolledBack"].contains(&text(&upgrade["phase"]));
        let attempt = upgrade["record"]["attempt"].to_string();
        if !halted || attempt == self.acknowledged {
            return;
        }
        let annotations = json!({ ACKNOWLEDGE_HALT: attempt });
        if environment
            .patch(&json!({ "metadata": { "annotations": annotations } }))
            .is_ok()
        {
            log.say(&format!("acknowledged: the halt of attempt {attempt}"));
            self.acknowledged = attempt;
        }
    }

    /// Logs the status of the upgrade if it has changed.
    pub(super) fn show(&mut self, seen: &ObservedObjects, log: &mut RunLog) {
        let upgrade = &seen.etcd["status"]["upgrade"];
        let (phase, message) = (text(&upgrade["phase"]), text(&upgrade["message"]));
        let shown = format!("  upgrade {phase}: {message}");
        if !phase.is_empty() && shown != self.shown {
            log.say(&shown);
            self.shown = shown;
        }
    }
}

fn upgrade_spec(roll: Roll) -> Value {
    match roll {
        Roll::Upgrade => json!({ "spec": { "upgrade": { "enabled": true } } }),
        Roll::Rollback => json!({ "spec": { "upgrade": { "enabled": false } } }),
        Roll::Scale(members) => json!({ "spec": { "replicas": members } }),
    }
}

fn is_done(roll: Roll, seen: &ObservedObjects) -> bool {
    let [old, new] = RELEASES;
    let runs = |release: &str| {
        let upgrade = &seen.etcd["status"]["upgrade"];
        upgrade["to"] == release && upgrade["phase"] == "Succeeded"
    };
    match roll {
        Roll::Upgrade => runs(new),
        Roll::Rollback => runs(old),
        Roll::Scale(members) => seen.replicas() == members && seen.missing().is_none(),
    }
}

/// The lane of tasks.
pub(super) struct Tasks {
    turns: VecDeque<Turn<Task>>,
    state: State<(Task, String)>,
    created: u32,
}

impl Tasks {
    pub(super) fn new(plan: &Plan) -> Self {
        let turns: VecDeque<_> = plan.tasks.iter().copied().collect();
        Self {
            state: State::Resting(after(&turns)),
            turns,
            created: 0,
        }
    }

    /// Advances the lane. Creates a new task only if `more` is true.
    pub(super) fn go_on(
        &mut self,
        more: bool,
        environment: &Environment,
        seen: &ObservedObjects,
        log: &mut RunLog,
    ) {
        match &self.state {
            State::Resting(until) if *until <= Instant::now() && more => {
                if let Some(turn) = self.turns.pop_front() {
                    self.created += 1;
                    let name = format!("task-{}", self.created);
                    self.state = State::Asking((turn.what, name));
                }
            }
            State::Resting(_) => {}
            State::Asking((task, name)) => {
                // The task may already exist if an earlier response was lost.
                if environment.apply(&[object(*task, name)]).is_ok() {
                    log.say(&format!("created: {name}, a {task}"));
                    // Tasks come in pairs, so that they overlap.
                    self.state = if self.created % 2 == 1 {
                        State::Resting(Instant::now())
                    } else {
                        State::Asked((*task, name.clone()), Instant::now())
                    };
                }
            }
            State::Asked((task, name), since) => {
                let state = seen.state(name).unwrap_or_default();
                let took = since.elapsed().as_secs();
                if is_over(state) {
                    let reason = seen.reason(name);
                    log.say(&format!(
                        "{state} after {took} s: {name}, a {task}: {reason}"
                    ));
                    self.state = State::Resting(after(&self.turns));
                } else if since.elapsed() > TIMEOUT {
                    log.say(&format!("`{state}` after {took} s: {name}, a {task}"));
                    self.state = State::Resting(after(&self.turns));
                }
            }
        }
    }
}

/// Builds the `EtcdOpsTask` manifest.
pub(super) fn object(task: Task, name: &str) -> Value {
    let config = match task {
        Task::FullSnapshot => json!({ "onDemandSnapshot": { "type": "full" } }),
        Task::DeltaSnapshot => json!({ "onDemandSnapshot": { "type": "delta" } }),
        Task::Defragment => json!({ "onDemandMaintenance": { "etcdDefragmentation": true } }),
        Task::CompactAndDefragment => json!({ "onDemandMaintenance": {
            "etcdCompaction": true, "compactionAge": "30s", "etcdDefragmentation": true,
        } }),
        Task::RestoreTest => json!({ "verifyBackup": {} }),
        Task::CompactSnapshots => json!({ "onDemandSnapshotCompaction": {} }),
    };
    task_with_config(name, &config)
}

pub(super) fn task_with_config(name: &str, config: &Value) -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": { "name": name, "namespace": NAMESPACE },
        "spec": { "etcdName": ETCD, "ttlSecondsAfterFinished": TASK_TTL_SECONDS, "config": config },
    })
}
