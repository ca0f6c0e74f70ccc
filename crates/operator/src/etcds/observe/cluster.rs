//! The observed state of an Etcd: its Kubernetes objects and the responses of its members.

use std::collections::BTreeMap;

use druid_api::TaskSnapshot;
use druid_etcd::observe::Survey;
use druid_operator_core::pod_blocker::PodBlocker;
use druid_operator_core::render::Spec;
use druid_operator_core::status::{ClaimWarning, Lookup};
use druid_operator_core::upgrade_summary::SnapshotTask;

use super::claims::claims;
use super::objects::ClusterObjects;
use super::pod_blockers::pod_blockers;
use crate::etcds::Context;
use crate::etcds::cache::ReconcileCache;
use crate::etcds::members::clients::{Certificates, Clients, certificates};
use crate::relay::is_serving;
use crate::request::ApiError;

/// Everything here is read live. Watches only trigger reconciles.
pub(crate) struct ObservedCluster {
    pub(crate) objects: ClusterObjects,
    /// The unbound PVCs of unscheduled pods, with their warnings.
    pub(crate) claims: Lookup<BTreeMap<String, Vec<ClaimWarning>>>,
    /// The pods that are denied or unschedulable, by name.
    pub(crate) pod_blockers: BTreeMap<String, PodBlocker>,
    pub(crate) certificates: Certificates,
    pub(crate) survey: Survey,
    /// Whether the survey went through the members' Leases.
    is_relayed: bool,
    /// Whether no decision has used this observation, and no object has been applied since.
    pub(crate) fresh: bool,
    /// The task that takes the pre-upgrade snapshot, once it has been looked up.
    pub(crate) snapshot_task: Option<SnapshotTask>,
    /// The snapshot that the task has taken.
    pub(crate) snapshot: Option<TaskSnapshot>,
}

impl ObservedCluster {
    /// Returns whether no member responded over the direct route, or that route is known to be blocked.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.is_relayed || self.survey.etcd.answers().next().is_none()
    }

    /// Repeats the survey through the members' Leases if no member answered directly although kubelet reports a
    /// serving one. Only a decision that needs the members' answers calls this: each relayed call writes a Lease.
    pub(crate) async fn fall_back_to_relay(
        &mut self,
        context: &Context,
        spec: &Spec,
        cache: &mut ReconcileCache,
    ) -> Result<(), ApiError> {
        let is_any_serving = self.objects.pods.values().any(is_serving);
        if self.is_relayed || !self.is_unreachable() || !is_any_serving {
            return Ok(());
        }
        let (network, client) = (&*context.network, &context.apis.client);
        let relayed = self.objects.survey_through_relay(
            network,
            client,
            spec,
            &mut cache.clients,
            &self.certificates,
        );
        let relayed = relayed.await?;
        if relayed.etcd.answers().next().is_none() {
            self.survey.add_reasons(&relayed);
            // Nothing shows that the direct route is blocked. A failure stays for the caller to see.
            cache.clients.relay.take_if(|it| it.failure().is_none());
            return Ok(());
        }
        tracing::info!(
            namespace = spec.identity.namespace,
            name = spec.identity.name,
            "no member is reachable directly; calls go through the member Leases, and the write gap is not measured"
        );
        (self.survey, self.is_relayed, cache.write_gap) = (relayed, true, None);
        Ok(())
    }

    /// Completes the observation of `objects` by querying the members.
    pub(crate) async fn of(
        context: &Context,
        spec: &Spec,
        objects: ClusterObjects,
        cache: &mut ReconcileCache,
    ) -> Self {
        let (apis, namespace) = (&context.apis, &spec.identity.namespace);
        let claims = claims(apis, namespace, &objects).await;
        let pod_blockers = pod_blockers(apis, spec, &objects, &mut cache.denials).await;
        let certificates = certificates(apis, spec, objects.pods.values()).await;
        let mut relayed = None;
        if cache.clients.relay.take().is_some() {
            let (network, clients) = (&*context.network, &mut cache.clients);
            let survey =
                objects.survey_through_relay(network, &apis.client, spec, clients, &certificates);
            // If the Leases cannot be listed, the direct route is tried, and the next fallback reports the error.
            relayed = Box::pin(survey).await.ok();
        }
        let is_relayed = relayed.is_some();
        let survey = if let Some(survey) = relayed {
            survey
        } else {
            // Connections use much memory, so only a rolling update keeps them beyond one survey.
            let reached = if cache.clients.is_empty() {
                Clients::default().of(spec, &objects.pods, &certificates)
            } else {
                cache.clients.of(spec, &objects.pods, &certificates)
            };
            if let Some(gap) = &cache.write_gap {
                gap.follow(reached.members.clone());
            }
            objects.survey(&*context.network, spec, &reached).await
        };
        Self {
            survey,
            is_relayed,
            objects,
            claims,
            pod_blockers,
            certificates,
            fresh: true,
            snapshot_task: None,
            snapshot: None,
        }
    }
}
