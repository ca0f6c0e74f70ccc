//! Selects the images to check, and pins the etcd images that the check accepts. No other image enters the pod template
//! of an Etcd that has started.

use druid_common::clock::now;
use druid_operator_core::etcds::image_check::{Verdict, combine};
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::{NoImage, PinnedImages, ready, selected_image};
use druid_operator_core::render::{self, image_check_job};
use druid_upgrade::etcd::cluster::ImageCheck;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::render::render_inputs;
use crate::etcds::cache::ImageChecks;
use crate::etcds::observe::view::EtcdView;

/// Returns the pins, including the image that the StatefulSet already has if `version` has no pin.
pub(crate) fn pins_with_template_image(view: &EtcdView<'_>, version: Version) -> PinnedImages {
    let has_no_started_pod =
        view.desired.evidence.is_bootstrapping_again || !view.spec().has_pods();
    if has_no_started_pod && view.catalog().offered(version).is_some() {
        return PinnedImages::default();
    }

    let mut pinned = view.state.pinned_images.clone();
    if pinned.get(version).is_none()
        && let Some(image) = view.stateful_set().and_then(selected_image)
    {
        pinned.pin(version, image.to_owned());
    }
    pinned
}

/// Returns the check of an image that is offered in place of the pinned one, for the same version.
pub(crate) fn replacement_check_job(view: &EtcdView<'_>, version: Version) -> Option<Job> {
    let catalog = view.catalog();
    if catalog.candidate(version) == catalog.image(version) || view.spec().running() == 0 {
        return None;
    }

    // One node is enough to learn the version, and a new image vector affects all Etcds at once.
    let member = view.pods().find(|pod| ready(pod));
    check_jobs(view, version, 0, [member]).pop()
}

/// Returns the image to pin for a version that the engine has selected. A revert has no image check, so it keeps the
/// image that the members ran.
pub(crate) fn image_to_pin(
    view: &EtcdView<'_>,
    checks: &ImageChecks,
    version: Version,
) -> Result<String, NoImage> {
    let jobs = upgrade_check_jobs(view, version);
    let is_accepted = |job| cached_verdict(checks, job).is_some_and(Verdict::accepts);

    let image = if !jobs.is_empty() && jobs.iter().all(is_accepted) {
        view.catalog().candidate(version)
    } else {
        view.catalog().image(version)
    };
    image.map(str::to_owned)
}

/// Returns the cached result for the images of `version` on the nodes that still need them.
pub(crate) fn image_check(
    view: &EtcdView<'_>,
    checks: &ImageChecks,
    version: Version,
) -> ImageCheck {
    let jobs = upgrade_check_jobs(view, version);
    combine(jobs.iter().map(|it| cached_verdict(checks, it)))
}

/// Returns why the check of `version` could not be made, while a member still has to start on those images.
pub(crate) fn unverified_images<'a>(
    view: &EtcdView<'_>,
    checks: &'a ImageChecks,
    version: Version,
) -> Option<&'a str> {
    upgrade_check_jobs(view, version).iter().find_map(|job| {
        let (Verdict::Unverified(why) | Verdict::NotRun(why)) = cached_verdict(checks, job)? else {
            return None;
        };
        Some(why.as_str())
    })
}

/// Returns the verdict on the template's images for the node of this pod.
pub(crate) fn node_verdict<'a>(
    view: &EtcdView<'_>,
    checks: &'a ImageChecks,
    pod: &Pod,
) -> Option<&'a Verdict> {
    let jobs = check_jobs(view, view.template.version, view.attempt(), [Some(pod)]);
    cached_verdict(checks, jobs.first()?)
}

pub(crate) fn upgrade_check_jobs(view: &EtcdView<'_>, version: Version) -> Vec<Job> {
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

pub(crate) fn cached_verdict<'a>(checks: &'a ImageChecks, job: &Job) -> Option<&'a Verdict> {
    let (verdict, at) = checks.get(&job.name_any())?;
    Some(verdict).filter(|it| !it.is_expired(now().duration_since(*at)))
}
