//! The checks that precede a change of the pod template. They read the observation, and cannot replace it.

use std::ops::ControlFlow::{self, Break, Continue};

use druid_api::names::SKIP_VOLUME_CHECK;
use druid_api::upgrade_settings::upgrade_annotation_error;
use druid_operator_core::etcds::image_check::{Verdict, combine};
use druid_operator_core::etcds::version::VersionCheck;
use druid_operator_core::etcds::{ready, registered_members};
use druid_operator_core::render::SpecError;
use druid_upgrade::etcd::cluster::ImageCheck;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;
use kube::ResourceExt as _;

use crate::etcds::Context;
use crate::etcds::act::images::run_image_check;
use crate::etcds::act::volume_check::{VolumeCheckResult, check_volumes};
use crate::etcds::cache::ImageChecks;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::images::{pins_with_template_image, replacement_check_job};
use crate::etcds::plan::progress::{Progress, SyncResult, refusal};
use crate::etcds::steps::join::prepare_join;
use crate::etcds::writer::{StateChange, StateWriter};
use crate::request::ApiError;

const READING_VOLUMES: &str = "reading the etcd version and the members from the existing PVCs";

pub(super) struct SyncChecks<'a> {
    pub(super) context: &'a Context,
    pub(super) desired: &'a DesiredEtcd,
    pub(super) observer: &'a Observer<'a>,
    pub(super) earlier: Progress<'a>,
}

impl SyncChecks<'_> {
    /// Returns the findings, and the version on which to apply the objects. Without a version, no object is applied.
    /// With failures, the StatefulSet is not applied.
    pub(super) async fn run(
        &self,
        writer: &mut StateWriter<'_>,
        image_checks: &mut ImageChecks,
        is_new: bool,
    ) -> Result<(SyncResult, Option<Version>), ReconcileError> {
        let key = writer.key();
        if let Break(result) = self.check_existing_volumes(writer).await? {
            return Ok((result, None));
        }

        let mut result = SyncResult::default();
        if !is_new && let Some(problem) = self.check_member_count(&self.view(writer)).await? {
            result.failures.push(refusal(key, problem.with_remedy()));
        }

        let progress = self.earlier.with_sync(&result);
        if let Some(why) =
            prepare_join(self.context, self.desired, self.observer, writer, progress).await?
        {
            result.failures.push(refusal(key, why));
        }

        let view = self.view(writer);
        match view.versions().check.clone() {
            VersionCheck::Passed => {}
            VersionCheck::RequestIgnored(problem) => result.spec_errors.push(problem),
            VersionCheck::Refused(problem) => {
                result.failures.push(refusal(key, problem.with_remedy()));
            }
            VersionCheck::Unknown(why) => result.failures.push(refusal(key, why)),
        }
        if let Some(cause) = upgrade_annotation_error(view.etcd) {
            result
                .spec_errors
                .push(SpecError::InvalidUpgradeAnnotation { cause });
        }

        let version = view.versions().template;
        if !self.earlier.with_sync(&result).is_blocked() {
            writer.stage(StateChange::PinnedImages(pins_with_template_image(
                &view, version,
            )));
            self.admit_replacement_image(writer, image_checks, version, &mut result)
                .await?;
        }

        // The sync waits for the image check, so that a spec change and the image reach the members with one restart.
        let may_apply = result.pending_check.is_none();
        Ok((result, may_apply.then_some(version)))
    }

    fn view<'v>(&'v self, writer: &'v StateWriter<'_>) -> EtcdView<'v> {
        writer.view(self.desired, self.observer)
    }

    /// Reads the existing PVCs of an Etcd without state. Breaks until a reconcile has selected the version with the
    /// stored result.
    async fn check_existing_volumes(
        &self,
        writer: &mut StateWriter<'_>,
    ) -> Result<ControlFlow<SyncResult>, ReconcileError> {
        if self.view(writer).pods().any(ready) {
            writer.stage(StateChange::Predecessor(None));
        }

        let view = self.view(writer);
        if view.stateful_set().is_some() || !view.revisions.is_empty() || self.earlier.is_blocked()
        {
            return Ok(Continue(()));
        }

        let apis = &self.context.apis;
        let mut result = SyncResult::default();
        match check_volumes(apis, &view).await? {
            VolumeCheckResult::NotNeeded => return Ok(Continue(())),
            VolumeCheckResult::PodsTerminating => {
                result.pending_check =
                    Some("the pods of an earlier Etcd are terminating".to_owned());
            }
            VolumeCheckResult::Running => result.pending_check = Some(READING_VOLUMES.to_owned()),
            VolumeCheckResult::Failed(failure) => result.failures.push(failure),
            VolumeCheckResult::Finished { predecessor, jobs } => {
                result.pending_check = Some(READING_VOLUMES.to_owned());
                writer.stage(StateChange::Predecessor(Some(predecessor)));
                writer
                    .write_status(self.desired, self.observer, self.earlier.with_sync(&result))
                    .await?;

                // Even a finished pod keeps its PVC from being deleted.
                for job in &jobs {
                    apis.delete_check(job, &self.desired.spec).await?;
                }
            }
        }
        Ok(Break(result))
    }

    /// Refuses to run fewer pods than the cluster has members, because they may have no quorum. Scaling from 3 to 0 and
    /// then to 1 can be detected only at the second step.
    async fn check_member_count(&self, view: &EtcdView<'_>) -> Result<Option<SpecError>, ApiError> {
        let spec = view.spec();
        let objects = &view.observed.objects;
        let starts_pods = objects.replicas() != spec.replicas || objects.pods.is_empty();
        // The member list has confirmed that the surplus members were removed.
        let scale_in = self.earlier.scale_in.status.as_ref();
        let has_scaled_in = scale_in.is_some_and(|scale_in| scale_in.waits.is_none());
        if !starts_pods || has_scaled_in || spec.running() == 0 {
            return Ok(None);
        }

        let members = registered_members(spec, &self.context.apis.leases(view.key).await?);
        if spec.replicas < members {
            return Ok(Some(SpecError::FewerThanMembers {
                replicas: spec.replicas,
                members,
            }));
        }

        if view.etcd.annotations().contains_key(SKIP_VOLUME_CHECK) {
            return Ok(None);
        }
        let predecessor = view.state.predecessor.as_ref();
        Ok(predecessor.and_then(|predecessor| predecessor.check_members(spec)))
    }

    /// Pins an image that is offered in place of the pinned one, once its check has passed.
    async fn admit_replacement_image(
        &self,
        writer: &mut StateWriter<'_>,
        image_checks: &mut ImageChecks,
        version: Version,
        result: &mut SyncResult,
    ) -> Result<(), ApiError> {
        let view = self.view(writer);
        let Some(job) = replacement_check_job(&view, version) else {
            return Ok(());
        };

        let verdict =
            run_image_check(&self.context.apis, &view, image_checks, &job, version).await?;
        if let Verdict::Unusable(why) | Verdict::Stalled(why) = verdict {
            let problem = SpecError::ImageUnusable { version, why };
            if view.catalog().custom.is_some() {
                result
                    .failures
                    .push(refusal(view.key, problem.with_remedy()));
            } else {
                result.spec_errors.push(problem);
            }
        } else if let ImageCheck::Pending(what) = combine([Some(&verdict)]) {
            result.pending_check = Some(what);
        } else if let Ok(image) = view.catalog().candidate(version) {
            writer.stage(StateChange::PinnedImage(version, image.to_owned()));
        }
        Ok(())
    }
}
