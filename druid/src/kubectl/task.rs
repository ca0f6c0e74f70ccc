//! Makes a task and follows it.

use std::time::Duration;

use druid_core::api::EtcdOpsTask;
use druid_core::kubectl::{TaskRow, TaskSummary};
use druid_core::lines::{Line, Lines};
use tokio::time::Instant;

use super::args::{Format, Waiting};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{eprint_line, say, show};

/// How often the task is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long no operator may look at it until somebody is told.
const UNSEEN: Duration = Duration::from_secs(10);
/// What is said then.
const NOBODY: &str = "no operator has looked at it yet; does druid operator run?";
/// The operator ignored the config in the annotation, so its success would not be that of the requested operation.
const PLACEHOLDER_ADMITTED: &str = "the running operator does not support this operation and takes a delta snapshot \
                                    instead; run the current version of druid as the operator";

/// Makes it, and follows it if that is wanted.
pub(super) async fn run(
    cluster: &Cluster,
    task: &EtcdOpsTask,
    waiting: &Waiting,
) -> Result<(), KubectlError> {
    let mut now = cluster.create(task).await?;
    let name = now.metadata.name.clone().unwrap_or_default();
    let namespace = &cluster.namespace;
    let ended = if waiting.wait {
        eprint_line(format_args!("EtcdOpsTask {name} is created"));
        follow(cluster, &name, waiting.timeout.0, &mut now).await
    } else {
        let message = format!(
            "EtcdOpsTask {name} is created; to see what came of it: kubectl get eot {name} -n {namespace} -o yaml"
        );
        Ok(Line::new(message).into())
    };
    if waiting.output != Format::Text {
        show(&TaskRow::of(&now), waiting.output, Lines::default);
    }
    let message = ended?;
    if waiting.output == Format::Text {
        // Nobody reads it: the exit code still tells.
        let _ = say(message);
    }
    Ok(())
}

/// Until the task is over; what came of it. `seen`: the task as it was seen last.
async fn follow(
    cluster: &Cluster,
    task: &str,
    limit: Duration,
    seen: &mut EtcdOpsTask,
) -> Result<Lines, KubectlError> {
    let began = Instant::now();
    let mut last_printed = String::new();
    let mut news = |line: String| {
        if line != last_printed {
            eprint_line(&line);
            last_printed = line;
        }
    };
    loop {
        let message = match cluster.task(task).await {
            Ok(None) => {
                return Err(KubectlError::Task {
                    task: task.to_owned(),
                    message: "it was deleted before it was over; ask for another".to_owned(),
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
                        news(line.to_string());
                        line.into()
                    }
                    TaskSummary::Unseen => {
                        if began.elapsed() > UNSEEN {
                            news(NOBODY.to_owned());
                        }
                        "no operator has looked at it".to_owned()
                    }
                }
            }
            Err(error) if error.may_pass() => {
                news(format!("{error}; trying again"));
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
