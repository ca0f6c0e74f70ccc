//! The invariants that must hold at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use druid_rehearse::logic::demo::Account;

use super::observed::TaskResult;
use super::plan::{Fault, Nodes, Plan, Roll};
use super::write_probe::ClusterId;

/// A run of at least this many minutes must inject every planned kind of fault.
const EVERY_KIND: u32 = 10;
/// The same on three nodes, where there are more kinds.
const EVERY_MULTI_NODE_KIND: u32 = 15;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Finding {
    #[error("{0} acknowledged writes are lost")]
    Lost(u64),
    #[error("the history is not linearizable")]
    NotLinearizable,
    #[error("the linearizability check was inconclusive")]
    Undecided,
    #[error("the members' data differs or could not be compared")]
    Unequal,
    /// A violation reported by the load generator.
    #[error("{0}")]
    Load(String),
    /// The cluster did not recover.
    #[error("{seconds} s after the last fault: {what}")]
    NotWhole { seconds: u64, what: String },
    #[error("the task {name} is {state} and reports no reason")]
    NoReason { name: String, state: String },
    #[error("the task {name} is still {state}: {reason}")]
    Stuck {
        name: String,
        state: String,
        reason: String,
    },
    #[error("the task {name} is gone, and was {state} when it was last seen")]
    Gone { name: String, state: String },
    #[error("backup check failed: {0}")]
    Backups(String),
    /// The restored data differs from the acknowledged writes.
    #[error("restored from the backups: {0}")]
    Restored(String),
    #[error("a planned fault was never injected: {kind}{}", last(why.as_ref()))]
    NoFault {
        kind: String,
        /// Why the last attempt was skipped, or `None` if there was no attempt.
        why: Option<String>,
    },
    #[error("no upgrade or rollback was completed")]
    NoRoll,
    #[error("several clusters acknowledged writes, in this order: {}", .0.join(", "))]
    SeveralClusters(Vec<String>),
    #[error("the cluster ID is unknown, because no member acknowledged a probe write")]
    NoClusterId,
    #[error("a write was acknowledged at revision {0}, which was already in use")]
    ReusedRevision(i64),
    #[error("a step failed: {0}")]
    Step(String),
}

fn last(why: Option<&String>) -> String {
    why.map_or_else(String::new, |why| format!(" (last attempt: {why})"))
}

/// A fault that was injected or skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FaultResult {
    pub fault: Fault,
    /// Why the fault was skipped.
    pub skipped: Option<String>,
}

/// Every task observed during the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tasks(BTreeMap<String, TaskResult>);

impl Tasks {
    /// Records the tasks that currently exist.
    pub(crate) fn observe(&mut self, now: Vec<TaskResult>) {
        for task in self.0.values_mut() {
            task.gone = true;
        }
        self.0
            .extend(now.into_iter().map(|it| (it.name.clone(), it)));
    }

    /// Returns the last observed state of each task.
    pub(crate) fn all(&self) -> Vec<TaskResult> {
        self.0.values().cloned().collect()
    }
}

/// The observations that the verdict is based on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunResult {
    /// The load generator's results.
    pub account: Account,
    /// If the cluster did not recover: the seconds since the last fault, and the reason.
    pub not_whole: Option<(u64, String)>,
    pub tasks: Vec<TaskResult>,
    /// Why the final snapshot or backup verification failed.
    pub backups: Option<String>,
    /// Problems found in the restored data.
    pub restored: Vec<String>,
    pub faults: Vec<FaultResult>,
    /// The completed cluster changes.
    pub rolls: Vec<Roll>,
    /// The clusters that acknowledged writes, with one entry per change.
    pub cluster_ids: Vec<ClusterId>,
    /// The number of entries in `cluster_ids` when a quorum-loss recovery was requested.
    pub cluster_ids_before_recovery: Option<usize>,
    pub reused_revision: Option<i64>,
    /// Why the scenario or the fault injection ended early.
    pub failed_step: Option<String>,
    pub time_to_recover: Option<TimeToRecover>,
}

/// The time until all members were healthy, and all requested changes and tasks had finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimeToRecover {
    pub seconds_since_first_fault: u64,
    /// Counted from the end of the last fault.
    pub seconds_since_last_fault: u64,
}

/// Returns all violated invariants.
pub(crate) fn judge(plan: &Plan, result: &RunResult) -> Vec<Finding> {
    let account = &result.account;
    let mut findings = Vec::new();
    if account.writes.lost > 0 {
        findings.push(Finding::Lost(account.writes.lost));
    }
    match account.linearizable {
        Some(true) => {}
        Some(false) => findings.push(Finding::NotLinearizable),
        None => findings.push(Finding::Undecided),
    }
    if account.hash_kv.equal != Some(true) {
        findings.push(Finding::Unequal);
    }
    findings.extend(require_one_cluster(result));
    findings.extend(result.reused_revision.map(Finding::ReusedRevision));
    findings.extend(result.failed_step.clone().map(Finding::Step));
    findings.extend(account.broken.iter().cloned().map(Finding::Load));
    if let Some((seconds, what)) = result.not_whole.clone() {
        findings.push(Finding::NotWhole { seconds, what });
    }
    findings.extend(result.tasks.iter().filter_map(task));
    findings.extend(result.backups.clone().map(Finding::Backups));
    findings.extend(result.restored.iter().cloned().map(Finding::Restored));
    findings.extend(calm(plan, result));
    findings
}

/// Only a recovery may change the cluster ID, and the old cluster must never acknowledge a write afterwards.
fn require_one_cluster(result: &RunResult) -> Option<Finding> {
    match result.cluster_ids.as_slice() {
        [] => Some(Finding::NoClusterId),
        [_] => None,
        [_, _] if result.cluster_ids_before_recovery == Some(1) => None,
        all => Some(Finding::SeveralClusters(
            all.iter().map(ClusterId::to_string).collect(),
        )),
    }
}

/// Reports planned faults and changes that never happened.
fn calm(plan: &Plan, result: &RunResult) -> Vec<Finding> {
    let turns = || result.faults.iter().map(|it| (it.fault.kind(), it));
    let happened = turns().filter(|(_, it)| it.skipped.is_none());
    let happened: BTreeSet<_> = happened.map(|(kind, _)| kind).collect();
    let planned: BTreeSet<_> = plan.faults.iter().map(|it| it.what.kind()).collect();
    let missing = planned.difference(&happened).map(|kind| {
        let skipped = turns().rfind(|(it, _)| it == kind);
        Finding::NoFault {
            kind: (*kind).to_owned(),
            why: skipped.and_then(|(_, it)| it.skipped.clone()),
        }
    });
    let long = match plan.nodes {
        Nodes::One => plan.minutes >= EVERY_KIND,
        Nodes::Three => plan.minutes >= EVERY_MULTI_NODE_KIND,
    };
    let rolled = |it: &Roll| matches!(it, Roll::Upgrade | Roll::Rollback);
    let calm =
        (!plan.rolls.is_empty() && !result.rolls.iter().any(rolled)).then_some(Finding::NoRoll);
    missing.filter(|_| long).chain(calm).collect()
}

/// Checks that a task finished, and that it reports a reason unless it succeeded.
fn task(task: &TaskResult) -> Option<Finding> {
    let (name, state) = (task.name.clone(), task.state.clone());
    match (state.as_str(), task.reason.clone()) {
        ("Succeeded", _) | ("Failed" | "Rejected", Some(_)) => None,
        ("Failed" | "Rejected", None) => Some(Finding::NoReason { name, state }),
        _ if task.gone => Some(Finding::Gone { name, state }),
        (_, None) => Some(Finding::NoReason { name, state }),
        (_, Some(reason)) => Some(Finding::Stuck {
            name,
            state,
            reason,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use druid_rehearse::logic::report::HashKv;

    fn plan() -> Plan {
        Plan::new(1, EVERY_KIND, Nodes::One)
    }

    fn good() -> RunResult {
        let took_place = |fault| FaultResult {
            fault,
            skipped: None,
        };
        RunResult {
            faults: plan().faults.iter().map(|it| took_place(it.what)).collect(),
            rolls: vec![Roll::Upgrade],
            cluster_ids: vec![ClusterId(1)],
            account: Account {
                linearizable: Some(true),
                hash_kv: HashKv {
                    revision: Some(9),
                    equal: Some(true),
                },
                ..Account::default()
            },
            ..RunResult::default()
        }
    }

    fn seen(state: &str, reason: Option<&str>) -> TaskResult {
        TaskResult {
            name: "t".to_owned(),
            state: state.to_owned(),
            reason: reason.map(str::to_owned),
            gone: false,
        }
    }

    fn output_of(plan: &Plan, result: &RunResult) -> Vec<String> {
        judge(plan, result).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn expected_state_produces_no_finding() {
        let mut result = good();
        result.tasks = vec![
            seen("Succeeded", None),
            seen("Failed", Some("no quorum")),
            seen("Rejected", Some("not ready")),
        ];
        assert_eq!(judge(&plan(), &result), []);
    }

    #[test]
    fn each_thing_that_must_not_be_is_one() {
        type Break = fn(&mut RunResult);
        let table: &[(Break, &str)] = &[
            (
                |it| it.account.writes.lost = 2,
                "2 acknowledged writes are lost",
            ),
            (
                |it| it.account.linearizable = Some(false),
                "the history is not linearizable",
            ),
            (
                |it| it.account.linearizable = None,
                "the linearizability check was inconclusive",
            ),
            (
                |it| it.account.hash_kv.equal = None,
                "the members' data differs or could not be compared",
            ),
            (
                |it| it.reused_revision = Some(8),
                "a write was acknowledged at revision 8, which was already in use",
            ),
            (|it| it.account.broken.push("a gap".to_owned()), "a gap"),
            (
                |it| it.not_whole = Some((240, "main-1 is not ready".to_owned())),
                "240 s after the last fault: main-1 is not ready",
            ),
            (
                |it| it.tasks.push(seen("Failed", None)),
                "the task t is Failed and reports no reason",
            ),
            (
                |it| it.tasks.push(seen("Pending", None)),
                "the task t is Pending and reports no reason",
            ),
            (
                |it| it.tasks.push(seen("InProgress", Some("asks"))),
                "the task t is still InProgress: asks",
            ),
            (
                |it| it.backups = Some("a hole".to_owned()),
                "backup check failed: a hole",
            ),
            (
                |it| it.restored.push("lost: a".to_owned()),
                "restored from the backups: lost: a",
            ),
            (
                |it| it.rolls = vec![Roll::Scale(5)],
                "no upgrade or rollback was completed",
            ),
            (
                |it| it.faults.retain(|it| it.fault != Fault::KillOperator),
                "a planned fault was never injected: the operator is killed",
            ),
        ];
        for (damage, expected) in table {
            let mut result = good();
            damage(&mut result);
            assert_eq!(output_of(&plan(), &result), [*expected]);
        }
    }

    #[test]
    fn only_a_recovery_may_change_the_cluster_id_and_only_once() {
        let passes = |ids: &[u64], cluster_ids_before_recovery| {
            let cluster_ids = ids.iter().copied().map(ClusterId).collect();
            judge(
                &plan(),
                &RunResult {
                    cluster_ids,
                    cluster_ids_before_recovery,
                    ..good()
                },
            )
            .is_empty()
        };
        assert!(passes(&[1], Some(1)));
        assert!(passes(&[1, 2], Some(1)));
        assert!(!passes(&[], None));
        assert!(!passes(&[1, 2], None));
        assert!(!passes(&[1, 2], Some(2)));
        assert!(!passes(&[1, 2, 1], Some(1)));
    }

    #[test]
    fn a_scenario_needs_no_upgrade_but_must_complete_its_steps() {
        let result = RunResult {
            rolls: Vec::new(),
            failed_step: Some("no leader".to_owned()),
            ..good()
        };
        assert_eq!(
            output_of(&Plan::empty(1), &result),
            ["a step failed: no leader"]
        );
    }

    #[test]
    fn always_skipped_fault_is_reported_with_the_last_reason() {
        let mut result = good();
        for seen in &mut result.faults {
            if seen.fault == Fault::KillOperator {
                seen.skipped = Some("it has no pod".to_owned());
            }
        }
        let expected = "a planned fault was never injected: the operator is killed (last \
            attempt: it has no pod)";
        assert_eq!(output_of(&plan(), &result), [expected]);
        // A short run need not cover every kind.
        assert_eq!(
            output_of(&Plan::new(1, EVERY_KIND - 1, Nodes::One), &result),
            [""; 0]
        );
        // Once is enough.
        result.faults.push(FaultResult {
            fault: Fault::KillOperator,
            skipped: None,
        });
        assert_eq!(output_of(&plan(), &result), [""; 0]);
    }

    #[test]
    fn a_task_that_was_deleted_is_judged_as_it_was_seen_last() {
        let mut tasks = Tasks::default();
        let of = |name: &str, state, reason| TaskResult {
            name: name.to_owned(),
            ..seen(state, reason)
        };
        tasks.observe(vec![
            of("a", "Pending", None),
            of("b", "InProgress", Some("asks")),
        ]);
        tasks.observe(vec![of("a", "Succeeded", None)]);
        tasks.observe(Vec::new());
        let mut result = good();
        result.tasks = tasks.all();
        let expected = "the task b is gone, and was InProgress when it was last seen";
        assert_eq!(output_of(&plan(), &result), [expected]);
    }
}
