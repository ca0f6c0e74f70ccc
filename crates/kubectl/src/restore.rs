//! `kubectl druid restore`.

use druid_api::RestoreConfig;

use super::args::RestoreArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::{restore_task, unfinished_restore};

pub(super) async fn run(cluster: &Cluster, args: &RestoreArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    if !args.confirm {
        return Err(KubectlError::RestoreUnconfirmed {
            name: etcd.name,
            namespace: etcd.namespace,
        });
    }
    require_no_other_restore(&cluster, &etcd.name).await?;

    let config = RestoreConfig {
        revision: args.to_revision,
        time: args.to_time.map(|it| it.to_string()),
        timeline: args.timeline.map(|it| it.to_string()),
        restore_users: args.restore_users.then_some(true),
        timeouts: args.timeouts.config(),
    };
    let task = restore_task(&etcd.name, config, args.accept_loss);
    task::run(&cluster, &task, &args.waiting).await
}

/// An interrupted command leaves its task running, and the operator rejects the task of a repeated command. Without
/// `--wait`, that command would still exit with code 0.
async fn require_no_other_restore(cluster: &Cluster, etcd: &str) -> Result<(), KubectlError> {
    let tasks = match cluster.all_tasks(Some(&cluster.namespace)).await {
        Ok(tasks) => tasks,
        // A restore needs only the permissions to create and get its task.
        Err(KubectlError::Forbidden { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };

    match unfinished_restore(etcd, &tasks) {
        Some(task) => Err(KubectlError::RestoreInProgress {
            task: task.to_owned(),
            namespace: cluster.namespace.clone(),
        }),
        None => Ok(()),
    }
}
