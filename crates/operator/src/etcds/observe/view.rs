//! [`EtcdView`]: the desired and observed state of an Etcd, which is the input of every step of a reconcile.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_api::{self as api, EtcdSpec};
use druid_common::clock::now;
use druid_etcd::is_certificate_failure;
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::etcds::{
    Catalog, EffectiveSpec, RevisionHistory, pod_spec_hash, ready, snapshot_timeout,
};
use druid_operator_core::ops_task::Cluster;
use druid_operator_core::render::{HostPaths, Spec};
use druid_operator_core::tls::Handshakes;
use druid_upgrade::etcd::cluster::{Answer, Process};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::{Phase, Record};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};

use super::cluster::ObservedCluster;
use super::objects::{cluster_objects, revision};
use crate::etcds::apis::Apis;
use crate::etcds::cache::ReconcileCache;
use crate::etcds::error::ReconcileError;
use crate::etcds::members::clients::ReachableMembers;
use crate::etcds::members::sidecar::EtcdSidecars;
use crate::etcds::state::StateStore;
use crate::etcds::{Context, warning};
use crate::object_key::ObjectKey;
use crate::request::ApiError;
use crate::sidecar_client::Sidecars;

/// The scale-in, the sync, the rolling update and the status write keep the view up to date.
pub(crate) struct EtcdView<'a> {
    pub(crate) context: &'a Context,
    pub(crate) apis: &'a Apis,
    pub(crate) key: &'a ObjectKey,
    pub(crate) cache: &'a mut ReconcileCache,
    /// The Etcd as it was last read or written, with the effective spec.
    pub(crate) desired: EffectiveSpec,
    pub(crate) state: StateStore,
    pub(crate) observed: ObservedCluster,
    /// The host path of the Local backup store, once the Secrets have been read.
    pub(crate) host_paths: HostPaths,
    pub(crate) revisions: RevisionHistory,
    /// The template of the newest revision.
    pub(crate) template: MemberTemplate,
    /// During a takeover, the etcd version that etcd-druid's objects show.
    pub(crate) inherited_version: Option<Version>,
    /// Whether no member ever started, and the Etcd is to be created with another version.
    pub(crate) is_bootstrapping_again: bool,
}

impl EtcdView<'_> {
    pub(crate) fn spec(&self) -> &Spec {
        &self.desired.spec
    }

    pub(crate) fn status(&self) -> Option<&api::EtcdStatus> {
        self.desired.etcd.status.as_ref()
    }

    pub(crate) fn upgrade_status(&self) -> Option<&api::UpgradeStatus> {
        self.status()?.upgrade.as_ref()
    }

    pub(crate) fn stateful_set(&self) -> Option<&StatefulSet> {
        self.observed.objects.set.as_ref()
    }

    pub(crate) fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.observed.objects.pods.values()
    }

    pub(crate) fn pod(&self, ordinal: u16) -> Option<&Pod> {
        self.observed.objects.pods.get(&self.spec().pod(ordinal))
    }

    /// A pause does not apply to the restart that completes a clone.
    pub(crate) fn is_paused(&self, target: Version) -> bool {
        let is_cloning = target == self.template.version
            && self.desired.etcd.bootstrap_phase() == Some(api::BootstrapPhase::Starting);
        self.spec().upgrade.paused && !is_cloning
    }

    /// Lists the Leases on every call, because several decisions need Leases that are newer than the member list.
    pub(crate) async fn leases(&self) -> Result<Vec<Lease>, ApiError> {
        self.apis.leases(self.key).await
    }

    /// Publishes a warning Event, and returns whether it was stored.
    pub(crate) async fn warn(&self, action: &str, reason: &str, note: &str) -> bool {
        let (apis, etcd) = (self.apis, &self.desired.etcd);
        apis.report(etcd, action, warning(true), reason, note).await
    }

    pub(crate) async fn notify(&self, action: &str, reason: &str, note: &str) {
        let (apis, etcd) = (self.apis, &self.desired.etcd);
        apis.report(etcd, action, warning(false), reason, note)
            .await;
    }

    /// Reads the objects and queries the members again.
    pub(crate) async fn observe_again(&mut self) -> Result<(), ReconcileError> {
        let spec = &self.desired.spec;
        let objects = cluster_objects(self.apis, self.key, spec).await?;
        self.observed = ObservedCluster::of(self.context, spec, objects, self.cache).await;
        Ok(())
    }

    pub(crate) fn members(&mut self) -> ReachableMembers {
        let ObservedCluster {
            objects,
            certificates,
            ..
        } = &self.observed;
        self.cache
            .clients
            .of(&self.desired.spec, &objects.pods, certificates)
    }

    /// Continues with the Etcd that a write returned, which has the new resource version. The effective spec is kept.
    pub(crate) fn refresh_etcd(&mut self, mut etcd: api::Etcd) {
        self.state.fill(&mut etcd);
        std::mem::swap(&mut etcd.spec, &mut self.desired.etcd.spec);
        self.desired.etcd = etcd;
    }

    pub(crate) fn stored_record(&self) -> Option<api::UpgradeRecord> {
        self.upgrade_status()?.record.clone()
    }

    /// Returns the engine's latest record: the cached one, the stored one, or else a new one.
    pub(crate) fn current_record(&self) -> Result<Record, String> {
        if let Some(unwritten) = self.cache.unwritten_record(&self.desired.etcd) {
            return Ok(unwritten.record.clone());
        }
        match self.stored_record() {
            Some(stored) => stored
                .read(&self.template.template)
                .map_err(|it| it.to_string()),
            None => Ok(Record::new(self.initial_template(), now())),
        }
    }

    /// Returns the template of the members before their first rolling update.
    fn initial_template(&self) -> MemberTemplate {
        let mut pods = self.pods();
        let of = |pod: &Pod| {
            self.observed
                .objects
                .revision_template(pod, &self.revisions, &self.template, None)
        };
        pods.next().map_or_else(|| self.template.clone(), of)
    }

    /// Returns whether a rolling update has restarted members and is unfinished. An unreadable record counts as such.
    pub(crate) fn is_update_unfinished(&self) -> bool {
        self.current_record().map_or(true, |it| {
            it.current.is_some() || it.touched && it.phase != Phase::Done
        })
    }

    /// Returns the effective template of each existing pod.
    pub(crate) fn templates_of_pods(&self) -> impl Iterator<Item = MemberTemplate> {
        (0..self.spec().replicas).filter_map(|ordinal| {
            let pod = self.pod(ordinal)?;
            let name = MemberName(self.spec().member(ordinal));
            let reported = self
                .observed
                .survey
                .etcd
                .members
                .get(&name)
                .and_then(Answer::status);
            let reported = reported.map(|it| it.version);
            Some(self.observed.objects.effective_template(
                pod,
                &self.revisions,
                &self.template,
                reported,
            ))
        })
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.current_record().map_or(0, |it| it.attempt)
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

    /// Returns the candidates for an in-place restart: the ready pods whose version differs from the template's.
    pub(crate) fn patchable(&self) -> impl Iterator<Item = &Pod> {
        self.serving_other_version(self.template.version)
            .filter(|_| !self.spec().upgrade.replace_pods)
    }

    pub(crate) fn pod_template(&self) -> Option<&PodTemplateSpec> {
        template_of(self.stateful_set()?)
    }

    pub(crate) fn pod_of(&self, member: &MemberName) -> Option<&Pod> {
        let ordinal = (0..self.spec().replicas).find(|it| self.spec().member(*it) == member.0)?;
        self.pod(ordinal)
    }

    pub(crate) fn processes(&self) -> BTreeMap<MemberName, Process> {
        self.observed.objects.processes(
            &self.desired.spec,
            &self.observed.survey.etcd,
            &self.revisions,
            &self.template,
            self.context.limits.exits,
        )
    }

    /// Returns the sidecars in the last observed pods.
    pub(crate) fn sidecars(&self) -> EtcdSidecars<'_> {
        let objects = &self.observed.objects;
        let pods = objects.pods.values().cloned().collect();
        EtcdSidecars {
            client: &self.apis.client,
            at: Sidecars::observed(objects.set.clone(), pods),
            sidecar: Cluster::of(&self.desired.etcd).sidecar,
        }
    }

    /// Returns the timeout for taking a full snapshot, and for verifying it.
    pub(crate) fn snapshot_timeout(&self) -> Duration {
        snapshot_timeout(&self.desired.spec) + self.observed.survey.etcd.read_allowance()
    }

    pub(crate) fn role(&self) -> Role {
        Role::of(&self.desired.etcd)
    }

    /// Returns the spec whose fingerprint identifies the member template.
    pub(crate) fn template_spec(&self) -> EtcdSpec {
        self.state.current.tls.template_spec(&self.desired.etcd)
    }

    pub(crate) fn catalog(&self) -> Catalog<'_> {
        let pods = self.spec().pods.as_ref().ok();
        Catalog {
            releases: &self.context.releases,
            custom: pods.and_then(|it| it.etcd_image.as_deref()),
            pinned: &self.state.current.pinned_images,
        }
    }

    /// Records the template of the update revision, and drops revisions and pinned images that are no longer used.
    pub(crate) fn note_revision(&mut self) {
        if let Some(newest) = self.observed.objects.update_revision().map(str::to_owned) {
            let pods = self.observed.objects.pods.values().filter_map(revision);
            self.revisions.note(&newest, self.template.clone(), pods);
            // The fingerprints change together with the revisions, so that they cause no write of their own.
            let set = self.stateful_set();
            let hash = set.and_then(|it| pod_spec_hash(it).ok());
            let pod_specs = &mut self.state.current.pod_specs;
            pod_specs.extend(hash.map(|it| (newest, it)));
            pod_specs.retain(|revision, _| self.revisions.0.contains_key(revision));
            if let Ok(record) = self.current_record() {
                let pinned = &mut self.state.current.pinned_images;
                pinned.retain_used(&self.revisions, &record);
            }
        }
    }

    pub(crate) fn handshakes(&self) -> Handshakes {
        let mut answers = self.observed.survey.etcd.members.values();
        if !self.observed.is_unreachable() {
            Handshakes::Accepted
        } else if answers.any(|it| matches!(it, Answer::Silent(why) if is_certificate_failure(why)))
        {
            Handshakes::Rejected
        } else {
            Handshakes::Unknown
        }
    }
}
