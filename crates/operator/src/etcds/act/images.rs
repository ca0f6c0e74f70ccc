//! Runs the image check, and pins the etcd images that it accepts. No other image enters the pod template of an Etcd
//! that has started.

use std::ops::ControlFlow::{self, Break, Continue};

use druid_common::clock::now;
use druid_operator_core::etcds::image_check::{Verdict, combine};
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::{NoImage, PinnedImages, ready, selected_image};
use druid_operator_core::render::{self, SpecError, image_check_job};
use druid_upgrade::etcd::cluster::ImageCheck;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::render::render_inputs;
use crate::request::ApiError;

/// Pins the image that the StatefulSet already has, if its version has no pin.
pub(crate) fn pin_template_image(view: &mut EtcdView<'_>, version: Version) {
    let offered = view.catalog().offered(version).is_some();
    let pinned = &mut view.state.current.pinned_images;
    if offered && (view.is_bootstrapping_again || !view.desired.spec.has_pods()) {
        *pinned = PinnedImages::default();
    } else if pinned.get(version).is_none()
        && let Some(set) = &view.observed.objects.set
        && let Some(image) = selected_image(set)
    {
        pinned.pin(version, image.to_owned());
    }
}

/// Checks an image that is offered in place of the pinned one, for the same version. Breaks while the check runs,
/// so that a spec change and the image reach the members with one restart.
pub(crate) async fn admit_replacement_image(
    view: &mut EtcdView<'_>,
    version: Version,
    progress: &mut Progress,
) -> Result<ControlFlow<()>, ApiError> {
    let catalog = view.catalog();
    if catalog.candidate(version) == catalog.image(version) || view.spec().running() == 0 {
        return Ok(Continue(()));
    }
    let is_custom = catalog.custom.is_some();
    // One node is enough to learn the version, and a new image vector affects all Etcds at once.
    let member = view.pods().find(|it| ready(it));
    let Some(job) = check_jobs(view, version, 0, [member]).pop() else {
        return Ok(Continue(()));
    };
    let verdict = Box::pin(run_check(view, &job, version)).await?;
    if let Verdict::Unusable(why) | Verdict::Stalled(why) = verdict {
        let problem = SpecError::ImageUnusable { version, why };
        if is_custom {
            progress.refuse(view.key, [problem.with_remedy()]);
        } else {
            progress.spec_errors.push(problem);
        }
    } else if let ImageCheck::Pending(what) = combine([Some(&verdict)]) {
        progress.pending_check = Some(what);
        return Ok(Break(()));
    } else if let Ok(image) = view.catalog().candidate(version).map(str::to_owned) {
        view.state.current.pinned_images.pin(version, image);
    }
    Ok(Continue(()))
}

/// Pins the image of a version that the engine has selected. A revert has no image check, so it keeps the image
/// that the members ran.
pub(crate) fn pin_selected_image(view: &mut EtcdView<'_>, version: Version) -> Result<(), NoImage> {
    let jobs = upgrade_check_jobs(view, version);
    let is_accepted = |job| cached_verdict(view, job).is_some_and(Verdict::accepts);
    let image = if !jobs.is_empty() && jobs.iter().all(is_accepted) {
        view.catalog().candidate(version)
    } else {
        view.catalog().image(version)
    };
    let image = image?.to_owned();
    view.state.current.pinned_images.pin(version, image);
    Ok(())
}

/// Returns the cached result for the images of `version` on the nodes that still need them.
pub(crate) fn image_check(view: &EtcdView<'_>, version: Version) -> ImageCheck {
    let jobs = upgrade_check_jobs(view, version);
    combine(jobs.iter().map(|it| cached_verdict(view, it)))
}

/// Returns why the check of `version` could not be made, while a member still has to start on those images.
pub(crate) fn unverified_images<'a>(view: &'a EtcdView<'_>, version: Version) -> Option<&'a str> {
    upgrade_check_jobs(view, version).iter().find_map(|job| {
        let (Verdict::Unverified(why) | Verdict::NotRun(why)) = cached_verdict(view, job)? else {
            return None;
        };
        Some(why.as_str())
    })
}

/// Starts or polls the image checks for `version`.
pub(crate) async fn advance_image_check(
    view: &mut EtcdView<'_>,
    version: Version,
) -> Result<(), ApiError> {
    for job in upgrade_check_jobs(view, version) {
        Box::pin(run_check(view, &job, version)).await?;
    }
    Ok(())
}

/// Returns the verdict on the template's images for the node of this pod.
pub(crate) fn node_verdict<'a>(view: &'a EtcdView<'_>, pod: &Pod) -> Option<&'a Verdict> {
    let jobs = check_jobs(view, view.template.version, view.attempt(), [Some(pod)]);
    cached_verdict(view, jobs.first()?)
}

fn upgrade_check_jobs(view: &EtcdView<'_>, version: Version) -> Vec<Job> {
    let members: Vec<_> = view.serving_other_version(version).map(Some).collect();
    if members.is_empty() {
        return Vec::new();
    }
    check_jobs(view, version, view.attempt(), members)
}

/// Returns one Job per node, or none if the template cannot be rendered, which also fails any write of the
/// template.
fn check_jobs<'a>(
    view: &EtcdView<'_>,
    version: Version,
    attempt: u32,
    members: impl IntoIterator<Item = Option<&'a Pod>>,
) -> Vec<Job> {
    let set = view.catalog().candidate(version).ok().and_then(|image| {
        let spec = view.spec().with_etcd_image(image);
        render::stateful_set(&spec, &render_inputs(view, version)).ok()
    });
    let Some(template) = set.as_ref().and_then(template_of) else {
        return Vec::new();
    };
    let job = |member| image_check_job(&view.spec().identity, attempt, member, template);
    let mut jobs: Vec<_> = members.into_iter().map(job).collect();
    jobs.dedup_by_key(|it| it.name_any());
    jobs
}

fn cached_verdict<'a>(view: &'a EtcdView<'_>, job: &Job) -> Option<&'a Verdict> {
    let (verdict, at) = view.cache.image_checks.get(&job.name_any())?;
    Some(verdict).filter(|it| !it.is_expired(now().duration_since(*at)))
}

async fn run_check(
    view: &mut EtcdView<'_>,
    job: &Job,
    version: Version,
) -> Result<Verdict, ApiError> {
    let (apis, previous) = (view.apis, cached_verdict(view, job));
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
    view.cache.image_checks.insert(job.name_any(), entry);
    Ok(verdict)
}
