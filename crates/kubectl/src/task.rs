//! Creates a task and optionally waits for it.

use std::time::Duration;

use druid_api::EtcdOpsTask;
use druid_util::lines::{Line, Lines};

use super::args::{Format, Waiting};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{eprint_line, say, show};
use super::wait::{Polled, Waited, until};
use crate::logic::{TaskRow, TaskSummary};

const DELETED: &str = "the task was deleted before it finished, but may have taken effect; before you run the command \
                       again, check kubectl druid status, and for a restore the Etcd's condition Restored";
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
    let mut has_warned = false;
    let waited = until(limit, prefix, async |elapsed| {
        *seen = read_again(cluster, task, seen).await?;
        match TaskSummary::of(seen) {
            TaskSummary::Succeeded(text) => Ok(Polled::Ended(text)),
            TaskSummary::Ended(message) => Err(failed(task, &message)),
            TaskSummary::Going(line) => {
                if !has_warned {
                    has_warned = print_restore_warning(seen, &line, prefix);
                }
                Ok(Polled::Waiting(line.into()))
            }
            TaskSummary::Unseen if elapsed > UNPROCESSED_HINT_DELAY => {
                Ok(Polled::Waiting(UNPROCESSED_HINT.to_owned()))
            }
            TaskSummary::Unseen => Ok(Polled::Waiting("waiting for the operator".to_owned())),
        }
    });

    match Box::pin(waited).await? {
        Waited::Ended(text) => Ok(text),
        Waited::TimedOut(message) => Err(KubectlError::TaskDeadline {
            task: task.to_owned(),
            namespace: cluster.namespace.clone(),
            message,
            limit,
        }),
    }
}

/// Fails if the task is gone, or is no longer the operation that `before` requests.
async fn read_again(
    cluster: &Cluster,
    task: &str,
    before: &EtcdOpsTask,
) -> Result<EtcdOpsTask, KubectlError> {
    let Some(now) = cluster.task(task).await? else {
        return Err(failed(task, DELETED));
    };

    let is_snapshot = |task: &EtcdOpsTask| task.spec.config.on_demand_snapshot.is_some();
    if is_snapshot(&now) && !is_snapshot(before) {
        return Err(failed(task, PLACEHOLDER_ADMITTED));
    }
    Ok(now)
}

fn failed(task: &str, message: &str) -> KubectlError {
    KubectlError::Task {
        task: task.to_owned(),
        message: message.to_owned(),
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
