//! Carries out the rolling update of members that can be reached neither directly nor through their sidecars.
//! [`druid_core::operator::etcds::readiness_step`] decides.

use druid_common::clock::now;
use druid_core::operator::etcds::{
    MemberObjects, ReadinessStep, ReadinessUpdate, process, readiness_step,
};
use kube::ResourceExt as _;

use crate::etcds::progress::{Progress, WaitingFor};
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::etcds::warning;

const SUMMARY: &str =
    "the members are unreachable, so they are updated on pod readiness and member Leases";

impl Reconcile<'_> {
    /// Takes the next step of the update, if it applies.
    pub(crate) async fn update_on_readiness(
        &mut self,
        progress: &mut Progress,
    ) -> Result<ReadinessUpdate, ReconcileError> {
        if !self.observed.is_unreachable() || self.is_update_unfinished() {
            return Ok(ReadinessUpdate::NotApplicable);
        }
        let leases = self.context.apis.leases(self.key).await?;
        let (spec, objects) = (&self.desired.spec, &self.observed.objects);
        let members = (0..spec.replicas).map(|ordinal| {
            let (name, pod) = (spec.member(ordinal), objects.pods.get(&spec.pod(ordinal)));
            let created_from = pod.map_or_else(
                || self.template.clone(),
                |it| objects.revision_template(it, &self.revisions, &self.template, None),
            );
            MemberObjects {
                lease: leases.iter().find(|it| it.name_any() == name),
                name,
                pod,
                process: process(pod, created_from, self.context.limits.exits),
            }
        });
        let members: Vec<_> = members.collect();
        let lease_age = self.context.config.thresholds.unknown;
        let wait = |why: &str| Some(WaitingFor::Others(format!("{SUMMARY}; {why}")));
        match readiness_step(&members, &self.template, lease_age, now()) {
            None => return Ok(ReadinessUpdate::NotApplicable),
            Some(ReadinessStep::Done) => return Ok(ReadinessUpdate::Done),
            Some(ReadinessStep::Wait(why)) => {
                self.request_update(progress).await?;
                progress.waiting_for = wait(&why);
            }
            Some(ReadinessStep::Restart(_)) if spec.upgrade.paused => {
                progress.waiting_for = wait("the update is paused");
            }
            Some(ReadinessStep::Restart(pod)) => {
                let Some(grant) = self.request_update(progress).await? else {
                    return Ok(ReadinessUpdate::InProgress);
                };
                let (pod, action) = (pod.clone(), format!("replacing pod {}", pod.name_any()));
                progress.waiting_for = wait(&action);
                // The write fails if another operator has taken over since the observation.
                self.write_status(progress).await?;
                let grant = self.store_grant(&grant).await?;
                let (apis, etcd) = (&self.context.apis, &self.desired.etcd);
                if grant.delete_pod(apis, &pod).await? {
                    let message = format!("{SUMMARY}; {action}");
                    let (namespace, name) = (&self.key.namespace, &self.key.name);
                    tracing::info!(namespace, name, "{message}");
                    apis.report(
                        etcd,
                        "Update",
                        warning(false),
                        "UpdatingOnReadiness",
                        &message,
                    )
                    .await;
                }
            }
        }
        Ok(ReadinessUpdate::InProgress)
    }
}
