//! `kubectl druid switch-back`.

mod admission;
mod cleanup;

use std::process::ExitCode;

use druid_operator_core::ops_task::Task;
use futures_util::{StreamExt as _, stream};
use kube::ResourceExt as _;

use super::api::MAX_CONCURRENT_REQUESTS;
use super::args::SwitchBackArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{eprint_line, show};
use super::task::follow;
use crate::logic::switch_back::{EtcdCheck, SwitchBack};
use crate::logic::{SnapshotKind, Targets, snapshot_task};

pub(super) async fn run(
    cluster: &Cluster,
    args: &SwitchBackArgs,
) -> Result<ExitCode, KubectlError> {
    let targets = args.etcds.given().chosen(&cluster.namespace)?;
    if args.clean_up {
        return cleanup::run(cluster, &targets, args).await;
    }

    let mut report = SwitchBack::new(check(cluster, &targets, &[]).await?, &targets);
    if report.etcds.is_empty() {
        eprint_line(targets.empty_message());
        return Ok(ExitCode::FAILURE);
    }
    if args.dry_run {
        eprint_line("dry run: no snapshot is taken");
    } else if !report.is_blocked() {
        let snapshots = report
            .etcds
            .iter()
            .filter(|it| it.takes_snapshot)
            .map(async |it| (it, take_snapshot(cluster, it, args).await));
        let results: Vec<_> = stream::iter(snapshots)
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;
        let tasks: Vec<_> = results.iter().flat_map(|it| &it.1).cloned().collect();
        // The snapshots of many Etcds can take an hour.
        let mut etcds = check(cluster, &targets, &tasks).await?;
        for etcd in &mut etcds {
            let own = results
                .iter()
                .find(|(of, _)| of.namespace == etcd.namespace && of.name == etcd.name);
            if let Some((_, Err(error))) = own {
                etcd.blockers
                    .push(format!("the full snapshot failed: {error}"));
            }
        }
        report = SwitchBack::new(etcds, &targets);
    }
    show(&report, args.output, || report.text());
    Ok(u8::from(report.is_blocked()).into())
}

/// `own_tasks` has the UIDs of this command's tasks, whose finalizers may not be removed yet.
async fn check(
    cluster: &Cluster,
    targets: &Targets,
    own_tasks: &[String],
) -> Result<Vec<EtcdCheck>, KubectlError> {
    let mut etcds = cluster.found(targets).await?;
    if let Some(error) = etcds.failed.pop() {
        return Err(error);
    }
    etcds.found.retain(|it| {
        !it.etcd
            .as_ref()
            .is_ok_and(|it| it.metadata.deletion_timestamp.is_some())
    });
    // The state is required, because it may be the only record of the encryption settings.
    let states = cluster.stored_states(targets).await?;
    let (mut sets, mut tasks) = (Vec::new(), Vec::new());
    for namespace in targets.namespaces() {
        sets.extend(cluster.stateful_sets(namespace.as_deref()).await?);
        tasks.extend(
            cluster
                .all_tasks(namespace.as_deref())
                .await?
                .iter()
                .map(Task::of),
        );
    }
    tasks.retain(|it| !own_tasks.contains(&it.uid));

    let checks = etcds.found.into_iter().map(async |etcd| {
        let etcd = states.restore(etcd);
        let set = sets.iter().find(|set| {
            set.name_any() == etcd.name && set.namespace().as_ref() == Some(&etcd.namespace)
        });

        let mut check = EtcdCheck::of(&etcd, set, &tasks);
        check.check_admission(&admission::check(cluster, &etcd, set).await, targets);
        check
    });
    Ok(stream::iter(checks)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await)
}

/// Starts a new chain, because etcd-backup-restore cannot restore overlapping deltas. Returns the UID of the task.
async fn take_snapshot(
    cluster: &Cluster,
    etcd: &EtcdCheck,
    args: &SwitchBackArgs,
) -> Result<String, KubectlError> {
    let EtcdCheck {
        namespace, name, ..
    } = etcd;
    let cluster = cluster.at(namespace);
    let prefix = format!("{namespace}/{name}: ");
    let mut task = cluster
        .create(&snapshot_task(name, SnapshotKind::Full))
        .await?;
    follow(
        &cluster,
        &task.name_any(),
        args.timeout.0,
        &mut task,
        &prefix,
    )
    .await?;
    eprint_line(format_args!("{prefix}stored a full snapshot"));
    Ok(task.uid().unwrap_or_default())
}
