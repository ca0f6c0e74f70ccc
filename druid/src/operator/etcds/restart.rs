//! How a member is restarted: by a patch of its pod's images where that was prepared, else by deleting the pod.

use std::collections::BTreeMap;

use druid_core::etcd::cluster::Answered;
use druid_core::etcd::member::MemberName;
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

use super::cache::Prepared;
use super::cluster_objects::revision;
use super::reconcile::Reconcile;
use crate::clock::now;
use crate::operator::request::ApiError;

/// For so long an image that was seen on a node is taken to be there.
const TRUSTED: SignedDuration = SignedDuration::from_mins(5);

impl Reconcile<'_> {
    /// The pods that serve, and are of another release than the template.
    pub(super) fn patchable(&self) -> impl Iterator<Item = &Pod> {
        self.serving_other_version(self.template.version)
            .filter(|_| !self.desired.spec.upgrade.replace_pods)
    }

    fn patchability(&self, pod: &Pod) -> Option<&Patchability> {
        let Prepared {
            generation,
            pods,
            since,
        } = &self.cache.prepared;
        let holds = *generation == self.observed.objects.set.as_ref()?.metadata.generation
            && now().duration_since(*since) < TRUSTED;
        pods.get(&incarnation(pod)).filter(|_| holds)
    }

    /// What is still to be found out before any member is restarted.
    pub(super) fn preparing(&self) -> Option<String> {
        self.patchable()
            .find_map(|pod| match self.patchability(pod) {
                None => Some("its pods are compared with their new template".to_owned()),
                Some(Patchability::Pending(what)) => Some(what.clone()),
                Some(Patchability::Ready | Patchability::Never(_)) => None,
            })
    }

    /// Takes the preparation of each pod a step further.
    pub(super) async fn prepare(&mut self) -> Result<(), ApiError> {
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
        let never = |it| refusal(it).map(Patchability::Never);
        let of_pod = self.check_pod(pod, mounted).await.or_else(never)?;
        let of_images = self
            .node_verdict(pod)
            .unwrap_or(&Verdict::Lost)
            .patchability();
        Ok(of_pod.with_images(of_images))
    }

    /// Compares it with its new template, and has kubelet mount the new configuration.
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

    fn pod_template(&self) -> Option<&PodTemplateSpec> {
        template_of(self.observed.objects.set.as_ref()?)
    }

    pub(super) fn pod_of(&self, member: &MemberName) -> Option<&Pod> {
        let ordinal =
            (0..self.desired.spec.replicas).find(|it| self.desired.spec.member(*it) == member.0)?;
        self.observed
            .objects
            .pods
            .get(&self.desired.spec.pod(ordinal))
    }

    /// Restarts a member, if its process is the one that was seen.
    pub(super) async fn restart(&self, member: &MemberName, seen: u64) -> Result<(), ApiError> {
        let Some(pod) = self.pod_of(member).filter(|it| incarnation(it) == seen) else {
            return Ok(());
        };
        let fallback = match self
            .patchability(pod)
            .filter(|_| ready(pod) && !self.desired.spec.upgrade.replace_pods)
        {
            Some(Patchability::Ready) => {
                self.patch(pod).await.or_else(|it| refusal(it).map(Some))?
            }
            Some(Patchability::Never(why)) => Some(why.clone()),
            Some(Patchability::Pending(_)) | None => {
                return self.context.apis.delete_pod(pod).await.map(drop);
            }
        };
        match fallback {
            Some(why) => self.replace(pod, &why).await,
            None => Ok(()),
        }
    }

    /// Patches its images, or says why not.
    async fn patch(&self, pod: &Pod) -> Result<Option<Fallback>, ApiError> {
        let Some((template, newest)) = self.pod_template().zip(self.observed.objects.newest())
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

    /// Replaces the pod of the member that is being replaced if kubelet does not get on with its patch.
    pub(super) async fn replace_overdue(&self, member: &MemberName) -> Result<(), ApiError> {
        match self
            .pod_of(member)
            .filter(|it| Patched::of(it).is_overdue(it, now()))
        {
            Some(pod) => self.replace(pod, &Fallback::NotRestarted).await,
            None => Ok(()),
        }
    }

    async fn replace(&self, pod: &Pod, why: &Fallback) -> Result<(), ApiError> {
        if self.context.apis.delete_pod(pod).await? {
            let (name, code, remedy) = (pod.name_any(), why.code(), why.remedy());
            let message =
                format!("{name} is not upgraded in place ({code}): {why}; for that, {remedy}");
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

/// A no of the API server that will stand. Any other error may pass, and stays one.
fn refusal(error: ApiError) -> Result<Fallback, ApiError> {
    if error.is_rejection() {
        Ok(Fallback::Refused(error.to_string()))
    } else {
        Err(error)
    }
}
