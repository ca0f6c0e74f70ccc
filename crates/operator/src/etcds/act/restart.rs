//! Restarts a member: in place by patching its pod's images if that was prepared, and otherwise by deleting the pod.

use std::collections::BTreeMap;

use druid_common::clock::now;
use druid_core::etcd::cluster::Answered;
use druid_core::etcd::member::MemberName;
use druid_core::operator::arbiter::Grant;
use druid_core::operator::etcds::image_check::Verdict;
use druid_core::operator::etcds::in_place::{
    self, Fallback, Patchability, Patched, config, template_of,
};
use druid_core::operator::etcds::{incarnation, ready};
use druid_core::problem::Diagnostic as _;
use druid_core::upgrade::Event;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use kube::ResourceExt as _;
use kube::api::PatchParams;

use crate::etcds::cache::Prepared;
use crate::etcds::observe::objects::revision;
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::etcds::state::StoredGrant;
use crate::request::ApiError;

/// How long a checked image is assumed to stay on its node.
const PREPARATION_TTL: SignedDuration = SignedDuration::from_mins(5);

impl Reconcile<'_> {
    /// Returns the candidates for an in-place restart: the ready pods whose version differs from the template's.
    pub(crate) fn patchable(&self) -> impl Iterator<Item = &Pod> {
        self.serving_other_version(self.template.version)
            .filter(|_| !self.desired.spec.upgrade.replace_pods)
    }

    fn patchability(&self, pod: &Pod) -> Option<&Patchability> {
        let Prepared {
            generation,
            pods,
            since,
        } = &self.cache.prepared;
        let is_valid = *generation == self.observed.objects.set.as_ref()?.metadata.generation
            && now().duration_since(*since) < PREPARATION_TTL;
        pods.get(&incarnation(pod)).filter(|_| is_valid)
    }

    /// Returns the check that must finish before any member restarts.
    pub(crate) fn preparing(&self) -> Option<String> {
        self.patchable()
            .find_map(|pod| match self.patchability(pod) {
                None => Some("comparing the pods with the new pod template".to_owned()),
                Some(Patchability::Pending(what)) => Some(what.clone()),
                Some(Patchability::Ready | Patchability::Never(_)) => None,
            })
    }

    /// Advances each pod's preparation for an in-place restart.
    pub(crate) async fn prepare(&mut self) -> Result<(), ApiError> {
        let pods: Vec<_> = self.patchable().collect();
        let names: Vec<_> = pods.iter().map(|it| it.name_any()).collect();
        let files = self
            .context
            .network
            .mounted_configs(&self.sidecars(), &names)
            .await;
        let mut found = BTreeMap::new();
        for (pod, file) in pods.into_iter().zip(files) {
            let patchability = match self.patchability(pod) {
                Some(never @ Patchability::Never(_)) => never.clone(),
                Some(_) | None => self.prepare_pod(pod, &file).await?,
            };
            found.insert(incarnation(pod), patchability);
        }
        self.cache.prepared = Prepared {
            generation: self
                .observed
                .objects
                .set
                .as_ref()
                .and_then(|it| it.metadata.generation),
            pods: found,
            since: now(),
        };
        Ok(())
    }

    async fn prepare_pod(
        &self,
        pod: &Pod,
        mounted: &Answered<String>,
    ) -> Result<Patchability, ApiError> {
        let never = |it| fallback_if_rejected(it).map(Patchability::Never);
        let of_pod = self.check_pod(pod, mounted).await.or_else(never)?;
        let of_images = self
            .node_verdict(pod)
            .unwrap_or(&Verdict::Lost)
            .patchability();
        Ok(of_pod.with_images(of_images))
    }

    /// Compares the pod with its new template, and makes kubelet mount the new configuration.
    async fn check_pod(
        &self,
        pod: &Pod,
        mounted: &Answered<String>,
    ) -> Result<Patchability, ApiError> {
        let Some((set, template)) = self.observed.objects.set.as_ref().zip(self.pod_template())
        else {
            return Ok(Patchability::Never(Fallback::TemplateDiffers));
        };
        let apis = &self.context.apis;
        let old = apis
            .revision(&self.key.namespace, revision(pod).unwrap_or_default())
            .await?;
        if let Err(why) = in_place::check(pod, &old, set) {
            return Ok(Patchability::Never(why));
        }
        let (config, refresh) = config::judge(pod, mounted, template, now());
        if let Some(patch) = refresh {
            apis.patch_pod(pod, &patch, PatchParams::default()).await?;
        }
        Ok(config)
    }

    pub(crate) fn pod_template(&self) -> Option<&PodTemplateSpec> {
        template_of(self.observed.objects.set.as_ref()?)
    }

    pub(crate) fn pod_of(&self, member: &MemberName) -> Option<&Pod> {
        let ordinal =
            (0..self.desired.spec.replicas).find(|it| self.desired.spec.member(*it) == member.0)?;
        self.observed
            .objects
            .pods
            .get(&self.desired.spec.pod(ordinal))
    }

    /// Restarts a member, provided that it still has the observed incarnation.
    pub(crate) async fn restart(
        &self,
        member: &MemberName,
        seen: u64,
        grant: &StoredGrant,
    ) -> Result<(), ApiError> {
        let Some(pod) = self.pod_of(member).filter(|it| incarnation(it) == seen) else {
            return Ok(());
        };
        let fallback = match self
            .patchability(pod)
            .filter(|_| ready(pod) && !self.desired.spec.upgrade.replace_pods)
        {
            Some(Patchability::Ready) => self
                .patch(pod)
                .await
                .or_else(|it| fallback_if_rejected(it).map(Some))?,
            Some(Patchability::Never(why)) => Some(why.clone()),
            Some(Patchability::Pending(_)) | None => {
                return grant.delete_pod(&self.context.apis, pod).await.map(drop);
            }
        };
        match fallback {
            Some(why) => self.replace(pod, &why, grant).await,
            None => Ok(()),
        }
    }

    /// Patches the pod's images, or returns why the pod must be replaced instead.
    async fn patch(&self, pod: &Pod) -> Result<Option<Fallback>, ApiError> {
        let Some((template, newest)) = self
            .pod_template()
            .zip(self.observed.objects.update_revision())
        else {
            return Ok(Some(Fallback::TemplateDiffers));
        };
        let (apis, patch) = (
            &self.context.apis,
            in_place::patch(pod, template, newest, now()),
        );
        let admitted = apis
            .patch_pod(pod, &patch, PatchParams::default().dry_run())
            .await?;
        if !in_place::has_images(&admitted, template) {
            return Ok(Some(Fallback::ImagesRewritten));
        }
        self.tighten_budget().await?;
        apis.patch_pod(pod, &patch, PatchParams::default()).await?;
        Ok(None)
    }

    /// Replaces the member's pod if kubelet has not acted on the patch in time.
    pub(crate) async fn replace_overdue(
        &mut self,
        member: &MemberName,
        grant: &Grant,
    ) -> Result<(), ReconcileError> {
        let overdue = self
            .pod_of(member)
            .filter(|it| Patched::of(it).is_overdue(it, now()));
        if let Some(pod) = overdue.cloned() {
            let grant = self.store_grant(grant).await?;
            self.replace(&pod, &Fallback::NotRestarted, &grant).await?;
        }
        Ok(())
    }

    async fn replace(
        &self,
        pod: &Pod,
        why: &Fallback,
        grant: &StoredGrant,
    ) -> Result<(), ApiError> {
        if grant.delete_pod(&self.context.apis, pod).await? {
            let (name, code, remedy) = (pod.name_any(), why.code(), why.remedy());
            let message = format!(
                "{name} is not upgraded in place ({code}): {why}; to upgrade in place, {remedy}"
            );
            tracing::info!(
                namespace = self.key.namespace,
                name = self.key.name,
                "{message}"
            );
            let event = Event {
                warning: false,
                reason: "PodReplaced".to_owned(),
                message,
            };
            self.context
                .apis
                .publish_event(&self.desired.etcd, &event)
                .await;
        }
        Ok(())
    }
}

/// Converts a permanent rejection by the API server into a fallback. Transient errors remain errors.
fn fallback_if_rejected(error: ApiError) -> Result<Fallback, ApiError> {
    if error.is_rejection() {
        Ok(Fallback::Refused(error.to_string()))
    } else {
        Err(error)
    }
}
