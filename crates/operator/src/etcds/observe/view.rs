//! [`EtcdView`]: the read-only input of every plan, action and report.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use druid_api::{self as api, EtcdSpec};
use druid_common::clock::now;
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::etcds::state::State;
use druid_operator_core::etcds::version::Versions;
use druid_operator_core::etcds::{Catalog, RevisionHistory, ready, snapshot_timeout};
use druid_operator_core::ops_task::Cluster;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::{Answer, Process};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::{Phase, Record};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};

use super::cluster::ObservedCluster;
use super::versions::{VersionFacts, catalog, stored_record};
use crate::etcds::ControllerSettings;
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::members::sidecar::EtcdSidecars;
use crate::object_key::ObjectKey;
use crate::sidecar_client::Sidecars;

/// The desired, observed and recorded state of an Etcd at one moment.
///
/// A view has no client, so a function that gets only a view cannot make a request. It borrows from the observer and
/// the state writer, so the compiler rejects the use of a view after a new observation or a status write.
pub(crate) struct EtcdView<'a> {
    pub(crate) settings: &'a ControllerSettings,
    pub(crate) key: &'a ObjectKey,
    pub(crate) desired: &'a DesiredEtcd,
    pub(crate) observed: &'a ObservedCluster,
    /// The Etcd as it was last read or written, with the effective spec.
    pub(crate) etcd: &'a api::Etcd,
    /// The operator's state, including changes that are not stored yet.
    pub(crate) state: &'a State,
    /// Whether the CRD prunes the mirror of the state from the status.
    pub(crate) is_state_hidden: bool,
    /// The engine's record, if it may be ahead of the stored record.
    pub(crate) unwritten_record: Option<&'a Record>,
    pub(crate) revisions: &'a RevisionHistory,
    /// The template of the newest revision.
    pub(crate) template: &'a MemberTemplate,
    /// Filled by the first call of [`Self::versions`]. Boxed, because many reconciles hold views at once.
    pub(crate) resolved_versions: OnceLock<Box<Versions>>,
}

impl EtcdView<'_> {
    pub(crate) fn spec(&self) -> &Spec {
        &self.desired.spec
    }

    /// Returns the versions in this observation, including the changes that the state writer has staged.
    pub(crate) fn versions(&self) -> &Versions {
        self.resolved_versions.get_or_init(|| {
            let facts = VersionFacts {
                settings: self.settings,
                etcd: self.etcd,
                spec: self.spec(),
                observed: self.observed,
                state: self.state,
                revisions: self.revisions,
                unwritten_record: self.unwritten_record,
                evidence: self.desired.evidence,
            };
            Box::new(facts.decide(Versions::resolve))
        })
    }

    pub(crate) fn status(&self) -> Option<&api::EtcdStatus> {
        self.etcd.status.as_ref()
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
            && self.etcd.bootstrap_phase() == Some(api::BootstrapPhase::Starting);
        self.spec().upgrade.paused && !is_cloning
    }

    /// Returns the engine's latest record: the cached one, the stored one, or else a new one.
    pub(crate) fn current_record(&self) -> Result<Record, api::StoredError> {
        if let Some(unwritten) = self.unwritten_record {
            return Ok(unwritten.clone());
        }
        match stored_record(self.etcd) {
            Some(stored) => stored.read(&self.template.template),
            None => Ok(Record::new(self.initial_template(), now())),
        }
    }

    /// Returns the template of the members before their first rolling update.
    fn initial_template(&self) -> MemberTemplate {
        let mut pods = self.pods();
        let of = |pod: &Pod| {
            self.observed
                .objects
                .revision_template(pod, self.revisions, self.template, None)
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
                self.revisions,
                self.template,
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
            let created_from = objects.revision_template(pod, self.revisions, self.template, None);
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
            self.revisions,
            self.template,
            self.settings.limits.exits,
        )
    }

    /// Returns the sidecars in the last observed pods.
    pub(crate) fn sidecars<'c>(&self, client: &'c kube::Client) -> EtcdSidecars<'c> {
        let objects = &self.observed.objects;
        let pods = objects.pods.values().cloned().collect();
        EtcdSidecars {
            client,
            at: Sidecars::observed(objects.set.clone(), pods),
            sidecar: Cluster::of(self.etcd).sidecar,
        }
    }

    /// Returns the timeout for taking a full snapshot, and for verifying it.
    pub(crate) fn snapshot_timeout(&self) -> Duration {
        snapshot_timeout(&self.desired.spec) + self.observed.survey.etcd.read_allowance()
    }

    pub(crate) fn role(&self) -> Role {
        Role::of(self.etcd)
    }

    /// Returns the spec whose fingerprint identifies the member template.
    pub(crate) fn template_spec(&self) -> EtcdSpec {
        self.state.tls.template_spec(self.etcd)
    }

    pub(crate) fn catalog(&self) -> Catalog<'_> {
        catalog(self.settings, self.spec(), self.state)
    }
}
