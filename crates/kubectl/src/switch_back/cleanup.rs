//! `kubectl druid switch-back --clean-up`. Every step can be repeated.

use std::process::ExitCode;

use druid_api::EtcdOpsTask;
use druid_operator_core::etcds::state::config_map_name;
use druid_util::lines::Lines;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Patch, PatchParams};
use thiserror::Error;

use crate::api::MAX_CONCURRENT_REQUESTS;
use crate::args::SwitchBackArgs;
use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::switch_back::cleanup::{Cleanup, is_handed_back, is_leftover_task, status_patch};
use crate::logic::{StoredStates, Targets};
use crate::output::{eprint_line, show};

#[derive(Debug, Error)]
enum CleanupError {
    #[error(
        "etcd-druid has not reconciled this Etcd, so druid may still need its state; start etcd-druid, run kubectl \
         druid reconciliation trigger, and retry"
    )]
    NotHandedBack,
    #[error(
        "{0}; if etcd-druid's webhook denies this, first run kubectl druid component-protection remove"
    )]
    StateKept(KubectlError),
    #[error(transparent)]
    Request(#[from] KubectlError),
}

pub(super) async fn run(
    cluster: &Cluster,
    targets: &Targets,
    args: &SwitchBackArgs,
) -> Result<ExitCode, KubectlError> {
    let mut etcds = cluster.found(targets).await?;
    if let Some(error) = etcds.failed.pop() {
        return Err(error);
    }
    if etcds.found.is_empty() {
        eprint_line(targets.empty_message());
        return Ok(ExitCode::FAILURE);
    }

    let states = cluster.stored_states(targets).await?;
    let cleanups = etcds.found.iter().map(async |etcd| {
        let (namespace, name) = etcd.key();
        let result = clean_up(&cluster.at(&namespace), &name, &states).await;
        Cleanup {
            namespace,
            name,
            error: result.err().map(|error| error.to_string()),
        }
    });
    let results: Vec<_> = stream::iter(cleanups)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;

    show(&results, args.output, || text(&results));
    let has_failed = results.iter().any(|result| result.error.is_some());
    Ok(u8::from(has_failed).into())
}

async fn clean_up(
    cluster: &Cluster,
    name: &str,
    states: &StoredStates,
) -> Result<(), CleanupError> {
    let namespace = Some(cluster.namespace.as_str());
    let sets = cluster.of::<StatefulSet>(namespace);
    if !is_handed_back(
        &cluster
            .request("get the StatefulSet", sets.get(name))
            .await?,
    ) {
        return Err(CleanupError::NotHandedBack);
    }

    remove_status(cluster, name).await?;

    let params = DeleteParams::default();
    let tasks = cluster.of::<EtcdOpsTask>(namespace);
    for task in cluster.all_tasks(namespace).await? {
        if is_leftover_task(&task, name) {
            cluster
                .request(
                    "delete an EtcdOpsTask",
                    tasks.delete(&task.name_any(), &params),
                )
                .await?;
        }
    }

    // The plugin would otherwise fill in the removed status from this ConfigMap.
    if states.contains(&(cluster.namespace.clone(), name.to_owned())) {
        let config_maps = cluster.of::<ConfigMap>(namespace);
        cluster
            .request(
                "delete the state ConfigMap",
                config_maps.delete(&config_map_name(name), &params),
            )
            .await
            .map_err(CleanupError::StateKept)?;
    }
    Ok(())
}

/// Reads the Etcd again, because etcd-druid writes its status every few seconds.
async fn remove_status(cluster: &Cluster, name: &str) -> Result<(), KubectlError> {
    let etcd = cluster.readable(name).await?;
    let patch = Patch::Merge(status_patch(&etcd));
    let etcds = cluster.etcds(Some(&cluster.namespace));
    cluster
        .request(
            "patch the status",
            etcds.patch_status(name, &PatchParams::default(), &patch),
        )
        .await?;
    Ok(())
}

fn text(results: &[Cleanup]) -> Lines {
    let mut text = Lines::default();
    for Cleanup {
        namespace,
        name,
        error,
    } in results
    {
        match error {
            Some(error) => text.add(format_args!("{namespace}/{name}: error: {error}")),
            None => text.add(format_args!("{namespace}/{name}: cleaned up")),
        }
    }
    text
}
