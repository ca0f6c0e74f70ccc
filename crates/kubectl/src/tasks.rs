//! `kubectl druid tasks`.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use druid_common::clock;

use super::args::{Format, TasksArgs};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{INTERRUPTED, colours, document, eprint_line, say, show};
use crate::logic::{Documents, EtcdObject, Targets, TaskChanges, TaskRow, tasks};

/// Tasks take at least seconds, so polling is sufficient.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(cluster: &Cluster, args: &TasksArgs) -> Result<ExitCode, KubectlError> {
    let targets = args.etcds.given().to_read(&cluster.namespace);
    if !args.watch {
        let rows = rows(cluster, &targets).await?;
        show(&rows, args.output, || tasks(&rows, clock::now(), colours()));
        if rows.is_empty() {
            eprint_line("no EtcdOpsTasks; commands such as `kubectl druid snapshot` create them");
        }
        return Ok(ExitCode::SUCCESS);
    }
    tokio::select! {
        watched = watch(cluster, &targets, args.output) => watched.map(|()| ExitCode::SUCCESS),
        _ = tokio::signal::ctrl_c() => Ok(INTERRUPTED.into()),
    }
}

/// Returns the targets' tasks. For a whole namespace, this includes tasks whose Etcd does not exist.
async fn rows(cluster: &Cluster, targets: &Targets) -> Result<Vec<TaskRow>, KubectlError> {
    let mut found = Vec::new();
    for namespace in targets.namespaces() {
        found.extend(cluster.all_tasks(namespace.as_deref()).await?);
    }
    let rows = TaskRow::all(&found);
    let etcds = match targets {
        Targets::Named(keys) => keys.clone(),
        Targets::Found(scope) if scope.selector.is_none() => return Ok(rows),
        Targets::Found(_) => {
            let etcds = cluster.found(targets).await?;
            etcds.found.iter().map(EtcdObject::key).collect()
        }
    };
    Ok(TaskRow::about(rows, &etcds.into_iter().collect()))
}

/// Prints a line or a document for each change, until stdout is closed.
async fn watch(cluster: &Cluster, targets: &Targets, format: Format) -> Result<(), KubectlError> {
    let mut printed = PrintedTasks::default();
    let mut problem = String::new();
    loop {
        match rows(cluster, targets).await {
            Ok(rows) => {
                problem.clear();
                if printed.print_changes(rows, format).is_err() {
                    return Ok(());
                }
            }
            Err(error) if error.is_transient() => {
                let message = format!("warning: {error}; retrying");
                if message != problem {
                    eprint_line(&message);
                    problem = message;
                }
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[derive(Default)]
struct PrintedTasks {
    lines: TaskChanges,
    documents: Documents<TaskRow>,
}

impl PrintedTasks {
    fn print_changes(&mut self, rows: Vec<TaskRow>, format: Format) -> io::Result<()> {
        match format {
            Format::Text => self.lines.next(rows).into_iter().try_for_each(say),
            Format::Json | Format::Yaml => {
                let mut all = self.documents.next(&rows).into_iter();
                all.try_for_each(|it| document(&it, format))
            }
        }
    }
}
