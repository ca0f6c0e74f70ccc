//! Reads and deletes Jobs.

use std::time::Duration;

use druid_common::clock::now;
use druid_operator_core::jobs::ObservedJob;
use druid_operator_core::pod_blocker::PodBlocker;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use kube::{Client, ResourceExt as _};

use super::events::events_about;
use super::request::{ApiError, ignore_not_found, with_timeout};

/// How often a controller reads a running Job. The watch of Jobs reports neither a blocked pod nor a container's exit.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Reads a Job with its pod. Returns `None` if the Job does not exist.
pub(super) async fn observe(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Option<Box<ObservedJob>>, ApiError> {
    let jobs = Api::<Job>::namespaced(client.clone(), namespace);
    let Some(job) = with_timeout("get the Job", jobs.get_opt(name)).await? else {
        return Ok(None);
    };
    let mut observed = Box::new(ObservedJob::from(job));

    let uid = observed.job.uid().unwrap_or_default();
    let of_job = ListParams::default().labels(&format!("batch.kubernetes.io/controller-uid={uid}"));
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let pods = with_timeout("list the pods", pods.list(&of_job)).await?;
    observed.pod = pods.into_iter().max_by_key(Pod::creation_timestamp);

    observed.blocker = match &observed.pod {
        Some(pod) => PodBlocker::from_pod(pod, now()),
        None => PodBlocker::from_events(&events_about(client, &observed.job.metadata).await),
    };
    Ok(Some(observed))
}

/// Deletes a Job and its pods. The UID protects a newer Job of the same name.
pub(super) async fn delete(jobs: &Api<Job>, name: &str, uid: &str) -> Result<(), ApiError> {
    let only = Preconditions {
        uid: Some(uid.to_owned()),
        resource_version: None,
    };
    let params = DeleteParams::foreground().preconditions(only);
    let deleted = with_timeout("delete the Job", jobs.delete(name, &params)).await;
    ignore_not_found(deleted.map(drop))
}
