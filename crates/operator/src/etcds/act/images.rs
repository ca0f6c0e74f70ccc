//! Runs the Jobs of the image check.

use druid_common::clock::now;
use druid_operator_core::etcds::image_check::Verdict;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;

use crate::etcds::apis::Apis;
use crate::etcds::cache::ImageChecks;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::images::{cached_verdict, upgrade_check_jobs};
use crate::request::ApiError;

/// Starts or polls the image checks for `version`.
pub(crate) async fn advance_image_check(
    apis: &Apis,
    view: &EtcdView<'_>,
    checks: &mut ImageChecks,
    version: Version,
) -> Result<(), ApiError> {
    for job in upgrade_check_jobs(view, version) {
        run_image_check(apis, view, checks, &job, version).await?;
    }
    Ok(())
}

/// Starts or polls one check, and caches its verdict.
pub(crate) async fn run_image_check(
    apis: &Apis,
    view: &EtcdView<'_>,
    checks: &mut ImageChecks,
    job: &Job,
    version: Version,
) -> Result<Verdict, ApiError> {
    let previous = cached_verdict(checks, job);
    // A Job that has not run may still do so, and produce evidence.
    let is_final = |it: &&Verdict| it.accepts() && !matches!(it, Verdict::NotRun(_));
    if let Some(verdict) = previous.filter(is_final) {
        return Ok(verdict.clone());
    }
    let verdict = match apis.run_check(job, view.spec()).await {
        Ok(observed) => {
            let verdict = Verdict::of(&observed, version, now());
            // A slow pull keeps its Job, because a new Job would wait for the same pull.
            let is_pulling = matches!(verdict, Verdict::Stalled(_));
            let verdict = verdict.after(previous);
            if verdict.needs_retry(&observed.job, now()) && !is_pulling {
                apis.delete(&observed.job).await?;
            }
            verdict
        }
        Err(error) if error.is_rejection() => Verdict::NotRun(error.to_string()).after(previous),
        Err(error) => return Err(error),
    };
    let entry = (verdict.clone(), now());
    checks.insert(job.name_any(), entry);
    Ok(verdict)
}
