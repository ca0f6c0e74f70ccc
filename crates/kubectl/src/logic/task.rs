//! Builds an `EtcdOpsTask` and summarizes its status.

use std::fmt::Write as _;

use druid_api::{
    EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskSpec, Int32, RestoreResult, TaskMember, TaskResult,
    TaskSnapshot,
};
use druid_operator_core::ops_task::State;
use druid_operator_core::status::operation::error_cause;
use druid_util::lines::{Line, Lines};

use super::colour::Colours;
use super::table::{Cell, lines};

/// Builds a task whose generated name starts with `etcd` and `about`.
pub(super) fn task(etcd: &str, about: &str, config: EtcdOpsTaskConfig) -> EtcdOpsTask {
    let spec = EtcdOpsTaskSpec {
        config,
        ttl_seconds_after_finished: Int32(3600),
        etcd_name: Some(etcd.to_owned()),
    };
    let mut task = EtcdOpsTask::new("", spec);
    task.metadata.name = None;
    task.metadata.generate_name = Some(format!("{etcd}-{about}-"));
    task
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskSummary {
    /// No operator has processed the task yet.
    Unseen,
    /// Pending or in progress.
    Going(Line),
    Succeeded(Lines),
    /// Failed or rejected.
    Ended(Line),
}

impl TaskSummary {
    pub fn of(task: &EtcdOpsTask) -> Self {
        let Some(status) = &task.status else {
            return Self::Unseen;
        };
        let Some(word) = status.state.as_deref() else {
            return Self::Unseen;
        };
        let operation = status.last_operation.as_ref();
        let message = operation.map_or("", |it| it.description.as_str());
        let mut line = format!("{word}: {message}");
        match State::parse(word) {
            None | Some(State::Pending | State::InProgress) => Self::Going(Line::new(line)),
            Some(State::Succeeded) => {
                let result = status.result.clone().unwrap_or_default();
                if let Some(restore) = &result.restore {
                    return Self::Succeeded(restored(restore, &result));
                }
                if let Some(verification) = &result.verification {
                    return Self::Succeeded(verification.lines().into_iter().collect());
                }
                if result.replacement.is_some() {
                    return Self::Succeeded(Line::new(message).into());
                }
                Self::Succeeded(match (&result.snapshot, &result.members) {
                    (Some(snapshot), _) => taken(snapshot),
                    (None, Some(members)) => {
                        let mut text = Lines::from_iter([Line::new(message), Line::default()]);
                        text.append(&defragmented(members));
                        text
                    }
                    (None, None) => Line::new(message).into(),
                })
            }
            Some(State::Failed | State::Rejected) => {
                let errors = status.last_errors.as_deref().unwrap_or_default();
                if let Some(last) = errors.last() {
                    let _ = write!(line, " ({}): {}", last.code, error_cause(&last.description));
                }
                Self::Ended(Line::new(line))
            }
        }
    }
}

/// Returns whether the task has reached a final state. A state that this version does not know is not final.
pub(super) fn is_finished(task: &EtcdOpsTask) -> bool {
    let state = task.status.as_ref().and_then(|it| it.state.as_deref());
    state.and_then(State::parse).is_some_and(State::is_end)
}

fn taken(snapshot: &TaskSnapshot) -> Lines {
    let size = snapshot.size.map(|it| format!("{it} bytes"));
    let revision = snapshot.revision.to_string();
    let all = [
        ("snapshot", Some(snapshot.name.as_str())),
        ("revision", Some(revision.as_str())),
        ("size", size.as_deref()),
        ("sha256", snapshot.sha256.as_deref()),
    ];
    let line = |(name, it): (_, Option<&str>)| {
        Line::new(format_args!("{name:<11}{}", it.unwrap_or("unknown")))
    };
    all.into_iter().map(line).collect()
}

fn restored(restore: &RestoreResult, result: &TaskResult) -> Lines {
    let all = [
        ("restored revision", Some(restore.revision.to_string())),
        ("from timeline", Some(restore.timeline.clone())),
        ("last restored write", restore.describe_last_write()),
        dropped(restore),
        (
            "new revision",
            result.recovered_revision.map(|it| it.to_string()),
        ),
        ("new timeline", result.timeline.clone()),
        ("undo", restore.undo.clone()),
    ];
    let line = |(name, it): (_, Option<String>)| {
        Line::new(format_args!("{name:<22}{}", it.as_deref().unwrap_or("-")))
    };
    let warnings = [
        ("warning", restore.warning.clone()),
        ("possibly lost", result.possible_loss.clone()),
    ];
    let warnings = warnings.into_iter().filter(|(_, text)| text.is_some());
    all.into_iter().chain(warnings).map(line).collect()
}

/// A restore to the end of another timeline, such as an undo, drops the writes of the timeline that it leaves.
fn dropped(restore: &RestoreResult) -> (&'static str, Option<String>) {
    match (&restore.previous_timeline, restore.previous_revision) {
        (Some(timeline), Some(revision)) if *timeline != restore.timeline => {
            let range = format!("timeline {timeline}, up to revision {revision}");
            ("abandoned", Some(range))
        }
        _ => ("first dropped write", restore.describe_next_write()),
    }
}

fn defragmented(members: &[TaskMember]) -> Lines {
    let row = |member: &TaskMember| {
        let (before, after) = (member.bytes_before, member.bytes_after);
        let numbers = [before, after, before - after].map(|it| Cell::plain(&it.to_string()));
        let [before, after, reclaimed] = numbers;
        [Cell::plain(&member.name), before, after, reclaimed]
    };
    let rows: Vec<_> = members.iter().map(row).collect();
    let header = ["MEMBER", "BYTES BEFORE", "AFTER", "RECLAIMED"];
    lines(header, &rows, Colours::Off).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_prints_a_possible_loss_only_if_there_is_one() {
        let printed = |possible_loss: Option<&str>| {
            let result = TaskResult {
                possible_loss: possible_loss.map(str::to_owned),
                ..TaskResult::default()
            };
            restored(&RestoreResult::default(), &result).to_string()
        };

        assert!(printed(Some("writes")).contains("possibly lost         writes"));
        assert!(!printed(None).contains("possibly lost"));
    }

    #[test]
    fn time_of_a_late_write_is_marked() {
        let restore = RestoreResult {
            last_write: Some("06:10".to_owned()),
            last_write_late: Some(true),
            next_write: Some("06:11".to_owned()),
            ..RestoreResult::default()
        };

        let text = restored(&restore, &TaskResult::default());
        assert!(text.contains("06:10 or earlier (backed up late)"), "{text}");
        assert!(text.contains("06:11\n"), "{text}");
    }

    #[test]
    fn undo_names_the_abandoned_timeline() {
        let restore = |timeline: &str| RestoreResult {
            timeline: timeline.to_owned(),
            next_write: Some("06:10".to_owned()),
            previous_timeline: Some("2-0000000a".to_owned()),
            previous_revision: Some(90),
            ..RestoreResult::default()
        };

        let first_write = Some("06:10".to_owned());
        let within_timeline = dropped(&restore("2-0000000a"));
        assert_eq!(within_timeline, ("first dropped write", first_write));

        let range = Some("timeline 2-0000000a, up to revision 90".to_owned());
        assert_eq!(dropped(&restore("1")), ("abandoned", range));
    }
}
