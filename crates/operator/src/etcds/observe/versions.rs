//! Collects the inputs of [`druid_operator_core::etcds::version`] from an observation and the operator's state.

use druid_api::{Etcd, UpgradeRecord};
use druid_operator_core::etcds::state::State;
use druid_operator_core::etcds::version::{Approval, VersionEvidence, VersionInputs};
use druid_operator_core::etcds::{Catalog, RevisionHistory};
use druid_operator_core::render::Spec;
use druid_operator_core::spec_approval::is_reconcile_requested;
use druid_upgrade::Record;
use druid_upgrade::etcd::member_template::TemplateHash;
use druid_upgrade::etcd::version::Version;

use super::cluster::ObservedCluster;
use crate::etcds::ControllerSettings;

/// What the versions depend on. The first step of a reconcile has these before it has a view.
#[derive(Clone, Copy)]
pub(crate) struct VersionFacts<'a> {
    pub(crate) settings: &'a ControllerSettings,
    pub(crate) etcd: &'a Etcd,
    pub(crate) spec: &'a Spec,
    pub(crate) observed: &'a ObservedCluster,
    pub(crate) state: &'a State,
    pub(crate) revisions: &'a RevisionHistory,
    pub(crate) unwritten_record: Option<&'a Record>,
    pub(crate) evidence: VersionEvidence,
}

impl VersionFacts<'_> {
    /// Makes a decision about the versions.
    pub(crate) fn decide<T>(&self, decision: fn(&VersionInputs<'_>) -> T) -> T {
        let objects = &self.observed.objects;
        decision(&VersionInputs {
            spec: self.spec,
            catalog: catalog(self.settings, self.spec, self.state),
            minor: self.settings.config.etcd_version,
            gates: self.settings.gates,
            approval: self.approval(),
            set: objects.set.as_ref(),
            pods: &objects.pods.values().collect::<Vec<_>>(),
            running: &running_versions(self.observed, self.evidence),
            evidence: self.evidence,
            revisions: self.revisions,
            record: self.record().as_ref(),
            predecessor: self.state.predecessor.as_deref(),
            last_approved: self.state.approved_version,
            taken_over: self.state.taken_over_version,
        })
    }

    /// Returns the engine's latest record. Versions do not depend on its template hashes, which older records lack.
    fn record(&self) -> Option<Record> {
        if let Some(unwritten) = self.unwritten_record {
            return Some(unwritten.clone());
        }
        stored_record(self.etcd)?
            .read(&TemplateHash::default())
            .ok()
    }

    fn approval(&self) -> Approval {
        let rollout = self.settings.rollout.as_ref();
        if is_reconcile_requested(self.etcd)
            || rollout.is_some_and(|rollout| rollout.governs(self.etcd))
        {
            Approval::Granted
        } else if !self.settings.config.auto_reconcile {
            Approval::Manual
        } else if rollout.is_some() {
            Approval::OutsideRollout
        } else {
            Approval::Automatic
        }
    }
}

/// Returns the version of each member that answers, or else the version that etcd-druid's objects show.
pub(crate) fn running_versions(
    observed: &ObservedCluster,
    evidence: VersionEvidence,
) -> Vec<Version> {
    let answers = observed.survey.etcd.answers();
    let mut versions: Vec<_> = answers.map(|(_, status)| status.version).collect();
    if versions.is_empty() {
        versions.extend(evidence.inherited_version);
    }
    versions
}

/// Returns the engine's record as the Etcd stores it.
pub(crate) fn stored_record(etcd: &Etcd) -> Option<&UpgradeRecord> {
    etcd.status.as_ref()?.upgrade.as_ref()?.record.as_ref()
}

/// Returns the images that are available to an Etcd.
pub(crate) fn catalog<'a>(
    settings: &'a ControllerSettings,
    spec: &'a Spec,
    state: &'a State,
) -> Catalog<'a> {
    let pods = spec.pods.as_ref().ok();
    Catalog {
        releases: &settings.releases,
        custom: pods.and_then(|pods| pods.etcd_image.as_deref()),
        pinned: &state.pinned_images,
    }
}
