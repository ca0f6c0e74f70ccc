//! Creates a task and optionally waits for it.

use std::time::Duration;

use druid_api::EtcdOpsTask;
use druid_util::lines::{Line, Lines};
use tokio::time::Instant;

use super::args::{Format, Waiting};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{eprint_line, say, show};
use crate::logic::{TaskRow, TaskSummary};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const UNPROCESSED_HINT_DELAY: Duration = Duration::from_secs(10);
const UNPROCESSED_HINT: &str =
    "no operator has processed the task yet; check that the operator is running";
/// The operator ignored the config in the annotation, so its success would not be that of the requested operation.
const PLACEHOLDER_ADMITTED: &str = "the running operator does not support this operation and takes a delta snapshot \
                                    instead; run the current version of druid as the operator";

pub(super) async fn run(
    cluster: &Cluster,
    task: &EtcdOpsTask,
    waiting: &Waiting,
) -> Result<(), KubectlError> {
    let mut now = cluster.create(task).await?;
    let name = now.metadata.name.clone().unwrap_or_default();
    let namespace = &cluster.namespace;
    let ended = if waiting.wait {
        eprint_line(format_args!("EtcdOpsTask {name} created"));
        follow(cluster, &name, waiting.timeout.0, &mut now, "").await
    } else {
        let message = format!(
            "EtcdOpsTask {name} created; to see the result: kubectl get eot {name} -n {namespace} -o yaml"
        );
        Ok(Line::new(message).into())
    };
    if waiting.output != Format::Text {
        show(&TaskRow::of(&now), waiting.output, Lines::default);
    }
    let message = ended?;
    if waiting.output == Format::Text {
        // If stdout is closed, the exit code still reports the result.
        let _ = say(message);
    }
    Ok(())
}

/// Polls until the task finishes, and returns its result. Keeps the last observed state in `seen`. `prefix`
/// starts each line of progress.
pub(super) async fn follow(
    cluster: &Cluster,
    task: &str,
    limit: Duration,
    seen: &mut EtcdOpsTask,
    prefix: &str,
) -> Result<Lines, KubectlError> {
    let began = Instant::now();
    let mut last_printed = String::new();
    let mut has_warned = false;
    let mut print_if_changed = |line: String| {
        if line != last_printed {
            eprint_line(format_args!("{prefix}{line}"));
            last_printed = line;
        }
    };
    loop {
        let message = match cluster.task(task).await {
            Ok(None) => {
                return Err(KubectlError::Task {
                    task: task.to_owned(),
                    message: "the task was deleted before it finished, but may have taken effect; before you run the \
                              command again, check kubectl druid status, and for a restore the Etcd's condition Restored"
                        .to_owned(),
                });
            }
            Ok(Some(now)) => {
                let is_snapshot = |it: &EtcdOpsTask| it.spec.config.on_demand_snapshot.is_some();
                if is_snapshot(&now) && !is_snapshot(seen) {
                    return Err(KubectlError::Task {
                        task: task.to_owned(),
                        message: PLACEHOLDER_ADMITTED.to_owned(),
                    });
                }
                *seen = now;
                match TaskSummary::of(seen) {
                    TaskSummary::Succeeded(text) => return Ok(text),
                    TaskSummary::Ended(message) => {
                        return Err(KubectlError::Task {
                            task: task.to_owned(),
                            message: message.into(),
                        });
                    }
                    TaskSummary::Going(line) => {
                        print_if_changed(line.to_string());
                        if !has_warned {
                            has_warned = print_restore_warning(seen, &line, prefix);
                        }
                        line.into()
                    }
                    TaskSummary::Unseen => {
                        if began.elapsed() > UNPROCESSED_HINT_DELAY {
                            print_if_changed(UNPROCESSED_HINT.to_owned());
                        }
                        "no operator has processed it".to_owned()
                    }
                }
            }
            Err(error) if error.is_transient() => {
                print_if_changed(format!("{error}; retrying"));
                error.to_string()
            }
            Err(error) => return Err(error),
        };
        if began.elapsed() >= limit {
            return Err(KubectlError::TaskDeadline {
                task: task.to_owned(),
                namespace: cluster.namespace.clone(),
                message,
                limit,
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether the task has a warning. The step that quotes it can pass between two polls, so it gets its own line.
fn print_restore_warning(task: &EtcdOpsTask, step: &Line, prefix: &str) -> bool {
    let Some(warning) = restore_warning(task) else {
        return false;
    };
    if !step.contains(warning) {
        eprint_line(format_args!("{prefix}warning: {warning}"));
    }
    true
}

fn restore_warning(task: &EtcdOpsTask) -> Option<&str> {
    let result = task.status.as_ref()?.result.as_ref()?;
    result.restore.as_ref()?.warning.as_deref()
}
