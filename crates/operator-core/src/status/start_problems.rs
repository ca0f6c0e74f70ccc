//! Reports why members have not started, in the condition `AllMembersReady` and in an Event.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, find};
use druid_upgrade::problem::Diagnostic as _;

use super::StatusInputs;
use crate::arbiter::Activity;

/// The command that a sidecar recommends if it has found data lost.
const RECOVER_COMMAND: &str = "kubectl druid recover";

const REASON: &str = "NotAllMembersReady";
/// etcd-druid's message for [`REASON`]. druid appends [`SEPARATOR`] and the start problems.
const SUMMARY: &str = "At least one member is not ready";
const SEPARATOR: &str = ": ";

/// Returns why each member has not started. A blocked pod has no sidecar, so a report in its Lease is outdated.
pub(super) fn start_problems(inputs: &StatusInputs) -> Vec<(String, String)> {
    let problems = inputs.expected().filter_map(|(member, pod)| {
        let problem = match inputs.pod_blockers.get(&pod) {
            Some(blocker) => blocker.with_remedy(),
            None => inputs.leases.get(&member)?.start.clone()?,
        };
        Some((member.0, problem))
    });
    problems.collect()
}

/// Lists the start problems. Consecutive members with the same problem share an entry.
fn describe(inputs: &StatusInputs) -> Option<String> {
    let problems = start_problems(inputs);
    if problems.is_empty() {
        return None;
    }

    let mut entries = Vec::new();
    for group in problems.chunk_by(|(_, one), (_, next)| one == next) {
        let members: Vec<_> = group.iter().map(|(member, _)| member.as_str()).collect();
        let (_, problem) = group.first()?;
        entries.push(format!("{}: {problem}", members.join(", ")));
    }
    Some(with_recover_arguments(&entries.join("; "), inputs))
}

/// Completes the command that a sidecar recommends, because a sidecar does not know the name of its Etcd. This depends
/// only on the name of the command, which is API, and not on the wording around it.
fn with_recover_arguments(problems: &str, inputs: &StatusInputs) -> String {
    let StatusInputs {
        name, namespace, ..
    } = inputs;
    problems.replace(
        RECOVER_COMMAND,
        &format!("{RECOVER_COMMAND} {name} -n {namespace} --confirm --wait"),
    )
}

/// Returns whether a sidecar reports its data as lost or corrupt. Released sidecars send the report only as text, so this
/// too depends on the name of the command.
pub fn recommends_recovery(start_report: &str) -> bool {
    start_report.contains(RECOVER_COMMAND)
}

/// Returns the start problems as a suffix for the message of a condition.
pub(super) fn start_reports(inputs: &StatusInputs) -> String {
    describe(inputs).map_or_else(String::new, |problems| format!("{SEPARATOR}{problems}"))
}

/// Returns the condition `AllMembersReady` of a cluster with a member that is not ready.
pub(super) fn not_all_ready(inputs: &StatusInputs) -> Finding {
    let message = format!("{SUMMARY}{}", start_reports(inputs));
    Finding::new(Kind::AllMembersReady, Truth::False, REASON, message)
}

/// Returns the message of the Event `MemberNotStarted`, if `after` reports other start problems than the stored status.
pub fn start_warning(inputs: &StatusInputs, after: &EtcdStatus) -> Option<String> {
    let condition = find(after, Kind::AllMembersReady)?;
    let stored = find(&inputs.previous, Kind::AllMembersReady);
    let is_repeated = stored.is_some_and(|stored| stored.message == condition.message);

    // Such a task holds the members, and reports its own failures.
    let mut tasks = inputs.running_tasks.iter();
    let are_held =
        tasks.any(|task| matches!(task.activity, Activity::Restore | Activity::Recovery));
    if condition.reason != REASON || is_repeated || are_held {
        return None;
    }
    describe(inputs)
}

/// Returns the start problems, if there are any. The status has no field for them, and the summary before them is
/// etcd-druid's message, which is API.
pub fn not_started(status: &EtcdStatus) -> Option<&str> {
    let message = &find(status, Kind::AllMembersReady)?.message;
    message.strip_prefix(SUMMARY)?.strip_prefix(SEPARATOR)
}
