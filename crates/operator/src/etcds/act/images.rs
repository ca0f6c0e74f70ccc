//! Runs the image check, and pins the etcd images that it accepts. No other image enters the pod template of an Etcd
//! that has started.

use std::ops::ControlFlow::{self, Break, Continue};

use druid_common::clock::now;
use druid_core::etcd::cluster::ImageCheck;
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::image_check::{Verdict, combine};
use druid_core::operator::etcds::in_place::template_of;
use druid_core::operator::etcds::{
    NoImage, PinnedImages, ready, registered_members, stranded, template_image,
};
use druid_core::operator::render::{self, SpecError, image_check_job};
use druid_core::problem::Diagnostic as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::etcds::progress::Progress;
use crate::etcds::reconcile::Reconcile;
use crate::request::ApiError;

impl Reconcile<'_> {
    /// Starts over like a new Etcd if no member ever ran, because the image cannot be pulled, and its version is no
    /// longer offered. The engine cannot correct such a mistyped tag: its preflight needs running members.
    pub(crate) async fn detect_failed_bootstrap(&mut self) -> Result<(), ApiError> {
        let pods = &self.observed.objects.pods;
        let is_stuck = pods.values().any(stranded)
            && !pods.values().any(ready)
            && self.stored_record().is_none()
            && self.catalog().offered(self.template_version()).is_none();
        // The source store may need another etcd version than the one that was first specified.
        let is_restoring = self.desired.spec.bootstrap.is_some() && !pods.values().any(ready);
        if is_stuck || is_restoring {
            let leases = self.context.apis.leases(self.key).await?;
            self.is_bootstrapping_again = registered_members(&self.desired.spec, &leases) == 0;
        }
        Ok(())
    }

    /// Pins the image that the StatefulSet already has, if its version has no pin.
    pub(crate) fn pin_template_image(&mut self, version: Version) {
        let offered = self.catalog().offered(version).is_some();
        let pinned = &mut self.state.current.pinned_images;
        if offered && (self.is_bootstrapping_again || !self.desired.spec.has_pods()) {
            *pinned = PinnedImages::default();
        } else if pinned.get(version).is_none()
            && let Some(set) = &self.observed.objects.set
            && let Some(image) = template_image(set, "etcd")
        {
            pinned.pin(version, image.to_owned());
        }
    }

    /// Checks an image that is offered in place of the pinned one, for the same version. Breaks while the check runs,
    /// so that a spec change and the image reach the members with one restart.
    pub(crate) async fn admit_replacement_image(
        &mut self,
        version: Version,
        progress: &mut Progress,
    ) -> Result<ControlFlow<()>, ApiError> {
        let catalog = self.catalog();
        if catalog.candidate(version) == catalog.image(version) || self.desired.spec.running() == 0
        {
            return Ok(Continue(()));
        }
        let is_custom = catalog.custom.is_some();
        // One node is enough to learn the version, and a new image vector affects all Etcds at once.
        let member = self.observed.objects.pods.values().find(|it| ready(it));
        let Some(job) = self.check_jobs(version, 0, [member]).pop() else {
            return Ok(Continue(()));
        };
        let verdict = Box::pin(self.run_check(&job, version)).await?;
        if let Verdict::Unusable(why) | Verdict::Stalled(why) = verdict {
            let problem = SpecError::ImageUnusable { version, why };
            if is_custom {
                progress.refuse(self.key, [problem.with_remedy()]);
            } else {
                progress.spec_errors.push(problem);
            }
        } else if let ImageCheck::Pending(what) = combine([Some(&verdict)]) {
            progress.image_check = Some(what);
            return Ok(Break(()));
        } else if let Ok(image) = self.catalog().candidate(version).map(str::to_owned) {
            self.state.current.pinned_images.pin(version, image);
        }
        Ok(Continue(()))
    }

    /// Pins the image of a version that the engine has selected. A revert has no image check, so it keeps the image
    /// that the members ran.
    pub(crate) fn pin_selected_image(&mut self, version: Version) -> Result<(), NoImage> {
        let jobs = self.upgrade_check_jobs(version);
        let is_accepted = |job| self.verdict(job).is_some_and(Verdict::accepts);
        let image = if !jobs.is_empty() && jobs.iter().all(is_accepted) {
            self.catalog().candidate(version)
        } else {
            self.catalog().image(version)
        };
        let image = image?.to_owned();
        self.state.current.pinned_images.pin(version, image);
        Ok(())
    }

    /// Returns the cached result for the images of `version` on the nodes that still need them.
    pub(crate) fn image_check(&self, version: Version) -> ImageCheck {
        let jobs = self.upgrade_check_jobs(version);
        combine(jobs.iter().map(|it| self.verdict(it)))
    }

    /// Starts or polls the image checks for `version`.
    pub(crate) async fn advance_image_check(&mut self, version: Version) -> Result<(), ApiError> {
        for job in self.upgrade_check_jobs(version) {
            Box::pin(self.run_check(&job, version)).await?;
        }
        Ok(())
    }

    /// Returns the verdict on the template's images for the node of this pod.
    pub(crate) fn node_verdict(&self, pod: &Pod) -> Option<&Verdict> {
        let jobs = self.check_jobs(self.template.version, self.attempt(), [Some(pod)]);
        self.verdict(jobs.first()?)
    }

    /// Returns the ready pods that were created on another version.
    pub(crate) fn serving_other_version(&self, version: Version) -> impl Iterator<Item = &Pod> {
        let objects = &self.observed.objects;
        objects.pods.values().filter(move |pod| {
            let created_from =
                objects.revision_template(pod, &self.revisions, &self.template, None);
            ready(pod) && created_from.version != version
        })
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.current_record().map_or(0, |it| it.attempt)
    }

    fn upgrade_check_jobs(&self, version: Version) -> Vec<Job> {
        let members: Vec<_> = self.serving_other_version(version).map(Some).collect();
        if members.is_empty() {
            return Vec::new();
        }
        self.check_jobs(version, self.attempt(), members)
    }

    /// Returns one Job per node, or none if the template cannot be rendered, which also fails any write of the
    /// template.
    fn check_jobs<'a>(
        &self,
        version: Version,
        attempt: u32,
        members: impl IntoIterator<Item = Option<&'a Pod>>,
    ) -> Vec<Job> {
        let set = self.catalog().candidate(version).ok().and_then(|image| {
            let spec = self.desired.spec.with_etcd_image(image);
            render::stateful_set(&spec, &self.render_inputs(version)).ok()
        });
        let Some(template) = set.as_ref().and_then(template_of) else {
            return Vec::new();
        };
        let job = |member| image_check_job(&self.desired.spec.identity, attempt, member, template);
        let mut jobs: Vec<_> = members.into_iter().map(job).collect();
        jobs.dedup_by_key(|it| it.name_any());
        jobs
    }

    fn verdict(&self, job: &Job) -> Option<&Verdict> {
        let (verdict, at) = self.cache.image_checks.get(&job.name_any())?;
        Some(verdict).filter(|it| !it.is_expired(now().duration_since(*at)))
    }

    async fn run_check(&mut self, job: &Job, version: Version) -> Result<Verdict, ApiError> {
        let (apis, previous) = (&self.context.apis, self.verdict(job));
        // A Job that has not run may still do so, and produce evidence.
        let is_final = |it: &&Verdict| it.accepts() && !matches!(it, Verdict::NotRun(_));
        if let Some(verdict) = previous.filter(is_final) {
            return Ok(verdict.clone());
        }
        let verdict = match apis.run_job(job).await {
            Ok((job, pod)) => {
                let verdict = Verdict::of(&job, pod.as_ref(), version, now());
                // A slow pull keeps its Job, because a new Job would wait for the same pull.
                let is_pulling = matches!(verdict, Verdict::Stalled(_));
                let verdict = verdict.after(previous);
                if verdict.needs_retry(&job, now()) && !is_pulling {
                    apis.delete(&job).await?;
                }
                verdict
            }
            Err(error) if error.is_rejection() => {
                Verdict::NotRun(error.to_string()).after(previous)
            }
            Err(error) => return Err(error),
        };
        let entry = (verdict.clone(), now());
        self.cache.image_checks.insert(job.name_any(), entry);
        Ok(verdict)
    }
}
