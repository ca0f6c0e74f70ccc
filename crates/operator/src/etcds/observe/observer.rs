//! [`Observer`]: the only source of observations during a reconcile.

use druid_etcd::observe::Survey;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::Observation;

use super::by_url::{assume_running, clients_by_url, external_members};
use super::cluster::ObservedCluster;
use super::objects::{ClusterObjects, cluster_objects};
use super::pod_blockers::pod_blockers;
use super::pvcs::pvcs;
use super::source::source_members;
use crate::etcds::Context;
use crate::etcds::cache::ObserverCache;
use crate::etcds::error::ReconcileError;
use crate::etcds::members::clients::{Certificates, Clients, MemberClients, certificates};
use crate::etcds::members::write_gap::WriteGap;
use crate::object_key::ObjectKey;
use crate::relay::is_serving;
use crate::request::ApiError;

/// Holds the latest observation, and the connections to the members.
///
/// Other code gets only shared references to the observation. A step can request newer reads, but cannot edit what
/// was read.
pub(crate) struct Observer<'a> {
    context: &'a Context,
    key: &'a ObjectKey,
    cache: &'a mut ObserverCache,
    latest: Box<ObservedCluster>,
    /// Whether no decision about members has used `latest`, and no object has been applied since.
    is_fresh: bool,
}

impl<'a> Observer<'a> {
    /// Makes the first observation. `objects` were read earlier, because they determine which members `spec` has.
    pub(crate) async fn start(
        context: &'a Context,
        key: &'a ObjectKey,
        spec: &Spec,
        objects: ClusterObjects,
        cache: &'a mut ObserverCache,
    ) -> Self {
        Self {
            latest: observe(context, spec, objects, cache).await,
            context,
            key,
            cache,
            is_fresh: true,
        }
    }

    pub(crate) fn latest(&self) -> &ObservedCluster {
        &self.latest
    }

    /// Reads the objects and queries the members again.
    pub(crate) async fn observe_again(&mut self, spec: &Spec) -> Result<(), ApiError> {
        let objects = cluster_objects(&self.context.apis, self.key, spec).await?;
        self.latest = observe(self.context, spec, objects, self.cache).await;
        self.is_fresh = true;
        Ok(())
    }

    /// Reads the objects after they were applied. The members are queried again only if a decision depends on them.
    pub(crate) async fn read_applied_objects(&mut self, spec: &Spec) -> Result<(), ApiError> {
        self.latest.objects = cluster_objects(&self.context.apis, self.key, spec).await?;
        self.is_fresh = false;
        Ok(())
    }

    /// Provides the observation for one decision about members. No two decisions use the same observation.
    pub(crate) async fn observe_for_decision(&mut self, spec: &Spec) -> Result<(), ReconcileError> {
        if !self.is_fresh {
            self.observe_again(spec).await?;
        }
        self.is_fresh = false;

        if spec.has_pods() && self.latest.objects.update_revision().is_none() {
            return Err(ReconcileError::Behind);
        }

        self.fall_back_to_relay(spec).await?;
        self.require_no_lost_call()
    }

    /// Repeats the survey through the members' Leases if no member answered directly although kubelet reports a
    /// serving one. Only a decision that needs the members' answers does this: each relayed call writes a Lease.
    pub(crate) async fn fall_back_to_relay(&mut self, spec: &Spec) -> Result<(), ApiError> {
        let direct = &self.latest;
        let is_any_serving = direct.objects.pods.values().any(is_serving);
        if direct.is_relayed || !direct.is_unreachable() || !is_any_serving {
            return Ok(());
        }

        let relayed = direct
            .objects
            .survey_through_relay(
                &*self.context.network,
                &self.context.apis.client,
                spec,
                &mut self.cache.clients,
                &direct.certificates,
            )
            .await?;
        if relayed.etcd.answers().next().is_none() {
            self.latest.survey.add_reasons(&relayed);
            // Nothing shows that the direct route is blocked. A failure stays for the caller to see.
            self.cache
                .clients
                .relay
                .take_if(|relay| relay.failure().is_none());
            return Ok(());
        }

        tracing::info!(
            namespace = self.key.namespace,
            name = self.key.name,
            "no member is reachable directly; calls go through the member Leases, and the write gap is not measured"
        );
        self.latest.survey = relayed;
        self.latest.is_relayed = true;
        self.cache.write_gap = None;
        Ok(())
    }

    /// A lost call makes a healthy member look silent, and the engine would restart or revert that member. The next
    /// observation tries the direct route again.
    pub(crate) fn require_no_lost_call(&mut self) -> Result<(), ReconcileError> {
        let relay = self.cache.clients.relay.as_ref();
        let Some(why) = relay.and_then(|relay| relay.failure()).map(str::to_owned) else {
            return Ok(());
        };

        self.cache.clients.relay = None;
        tracing::warn!(
            namespace = self.key.namespace,
            name = self.key.name,
            why,
            "relayed call failed; discarding the observation"
        );
        Err(ReconcileError::Unobserved(why))
    }

    /// Extends `seen` to externally managed members, or to the members of the source cluster. Also returns the clients of all
    /// reachable members.
    pub(crate) async fn observe_members_without_pods(
        &mut self,
        spec: &Spec,
        mut seen: Observation,
    ) -> (Observation, MemberClients) {
        let mut clients = self.members(spec);
        let mut unusable = Vec::new();

        if !spec.addresses.is_empty() {
            let members = external_members(spec, &self.latest.objects.leases);
            for (member, _) in &members {
                assume_running(&mut seen, member.clone());
            }
            let reached = clients_by_url(self.context, spec, members).await;
            (clients, unusable) = (reached.clients, reached.unusable);
        } else if spec.source.is_empty() {
            return (seen, clients);
        } else {
            for (member, client) in source_members(self.context, spec, &self.latest.survey).await {
                assume_running(&mut seen, member.clone());
                clients.extend(client.map(|client| (member, client)));
            }
        }

        let survey = self.context.network.survey(&clients).await;
        seen.etcd = survey.etcd;
        seen.etcd.members.extend(unusable);
        self.latest.objects.add_link_evidence(&mut seen.etcd);
        // Only the source's members know the member list if this Etcd's members are down.
        self.latest.survey.listed = survey.listed;
        (seen, clients)
    }

    /// Returns a client for each observed pod that has an address.
    pub(crate) fn members(&mut self, spec: &Spec) -> MemberClients {
        let pods = &self.latest.objects.pods;
        self.cache
            .clients
            .for_pods(spec, pods, &self.latest.certificates)
            .members
    }

    /// Starts measuring the longest write gap, unless a measurement is running or calls are relayed.
    pub(crate) fn measure_write_gap(&mut self, spec: &Spec, longest_so_far: i64) {
        if self.cache.clients.relay.is_none() && self.cache.write_gap.is_none() {
            self.cache.write_gap = Some(WriteGap::start(self.members(spec), longest_so_far));
        }
    }

    pub(crate) fn write_gap_milliseconds(&self) -> Option<i64> {
        self.cache.write_gap.as_ref().map(WriteGap::milliseconds)
    }
}

/// Completes the observation of `objects`.
async fn observe(
    context: &Context,
    spec: &Spec,
    objects: ClusterObjects,
    cache: &mut ObserverCache,
) -> Box<ObservedCluster> {
    let apis = &context.apis;
    let pvcs = pvcs(apis, &spec.identity.namespace, &objects).await;
    let pod_blockers = pod_blockers(apis, spec, &objects, &mut cache.denials).await;
    let certificates = certificates(apis, spec, objects.pods.values()).await;

    let relayed = if cache.clients.relay.take().is_some() {
        let survey = objects.survey_through_relay(
            &*context.network,
            &apis.client,
            spec,
            &mut cache.clients,
            &certificates,
        );
        // If the Leases cannot be listed, the direct route is tried, and the next fallback reports the error.
        survey.await.ok()
    } else {
        None
    };
    let is_relayed = relayed.is_some();
    let survey = match relayed {
        Some(survey) => survey,
        None => survey_directly(context, spec, &objects, &certificates, cache).await,
    };

    Box::new(ObservedCluster {
        objects,
        pvcs,
        pod_blockers,
        certificates,
        survey,
        is_relayed,
    })
}

async fn survey_directly(
    context: &Context,
    spec: &Spec,
    objects: &ClusterObjects,
    certificates: &Certificates,
    cache: &mut ObserverCache,
) -> Survey {
    // Connections use much memory, so only a rolling update keeps them beyond one survey.
    let reached = if cache.clients.is_empty() {
        Clients::default().for_pods(spec, &objects.pods, certificates)
    } else {
        cache.clients.for_pods(spec, &objects.pods, certificates)
    };

    if let Some(gap) = &cache.write_gap {
        gap.follow(reached.members.clone());
    }
    objects.survey(&*context.network, spec, &reached).await
}
