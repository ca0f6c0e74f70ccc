//! Deletes Jobs.

use k8s_openapi::api::batch::v1::Job;
use kube::api::{Api, DeleteParams, Preconditions};

use super::request::{ApiError, ignore_not_found, with_timeout};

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
