//! Determines the current and the target etcd version.

use druid_api::Etcd;
use druid_operator_core::etcds::state::State;
use druid_operator_core::etcds::{
    Approval, Catalog, RevisionHistory, TargetInputs, VersionTarget, ready, stranded,
    version_in_selected_image,
};
use druid_operator_core::render::{Spec, SpecError};
use druid_operator_core::rollout::{Permit, Turn};
use druid_operator_core::spec_approval::is_reconcile_requested;
use druid_upgrade::Record;
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;

use crate::etcds::ControllerSettings;
use crate::etcds::desired::VersionEvidence;
use crate::etcds::observe::cluster::ObservedCluster;
use crate::etcds::observe::view::{EtcdView, catalog, stored_record};

/// The part of an [`EtcdView`] that determines the version. A view has the member template, which is derived from this.
#[derive(Clone, Copy)]
pub(crate) struct VersionInputs<'a> {
    pub(crate) settings: &'a ControllerSettings,
    pub(crate) etcd: &'a Etcd,
    pub(crate) spec: &'a Spec,
    pub(crate) observed: &'a ObservedCluster,
    pub(crate) state: &'a State,
    pub(crate) revisions: &'a RevisionHistory,
    pub(crate) unwritten_record: Option<&'a Record>,
    pub(crate) evidence: VersionEvidence,
}

/// Whether pods may be rendered on the template's version.
pub(crate) enum VersionCheck {
    Passed,
    /// The requested version is unavailable, so the members keep their version.
    RequestIgnored(SpecError),
    /// The version would be a guess. The text has the remedy.
    Refused(String),
}

impl<'a> VersionInputs<'a> {
    pub(crate) fn from_view(view: &EtcdView<'a>) -> Self {
        Self {
            settings: view.settings,
            etcd: view.etcd,
            spec: &view.desired.spec,
            observed: view.observed,
            state: view.state,
            revisions: view.revisions,
            unwritten_record: view.unwritten_record,
            evidence: view.desired.evidence,
        }
    }

    /// Returns the template of the update revision, as far as it is known before the spec is applied.
    pub(crate) fn current_template(&self) -> Result<MemberTemplate, serde_json::Error> {
        let update_revision = self.observed.objects.update_revision();

        let template = match update_revision.and_then(|revision| self.revisions.0.get(revision)) {
            Some(recorded) => recorded.template.clone(),
            // After a takeover, the StatefulSet matches the spec only if this generation was reconciled.
            None if self.etcd.is_spec_observed() => self
                .revisions
                .template_hash(&self.state.tls.template_spec(self.etcd))?,
            None => TemplateHash("unknown".to_owned()),
        };
        Ok(MemberTemplate {
            version: self.template_version(),
            template,
        })
    }

    /// Refuses to create pods of a guessed version.
    pub(crate) fn check(&self) -> VersionCheck {
        let is_known = self.known_version().is_some();
        let requested = match self.target().requested {
            Ok(_) if is_known => return VersionCheck::Passed,
            Ok(requested) => requested,
            Err(problem) if is_known => return VersionCheck::RequestIgnored(problem),
            Err(problem) => return VersionCheck::Refused(problem.with_remedy()),
        };

        let Some(set) = &self.observed.objects.set else {
            return match self.predecessor_version() {
                Ok(_) => VersionCheck::Passed,
                Err(problem) => VersionCheck::Refused(problem.with_remedy()),
            };
        };

        let releases = &self.settings.releases;
        let is_decided = self.catalog().custom.is_some()
            || self.evidence.is_bootstrapping_again
            || requested.is_some_and(|version| version <= releases.next.0);
        if is_decided {
            VersionCheck::Passed
        } else {
            VersionCheck::Refused(releases.unknown(set).to_string())
        }
    }

    /// Returns whether only etcd-druid's objects can show the version.
    pub(crate) fn needs_inherited_version(&self) -> bool {
        self.revisions.is_empty()
            && self.known_version().is_none()
            && self.catalog().custom.is_none()
    }

    /// Returns whether the Etcd starts over with the requested version, provided that no member ever ran. The engine
    /// cannot change the version of such an Etcd, because its preflight needs running members.
    pub(crate) fn may_bootstrap_again(&self) -> bool {
        let pods = &self.observed.objects.pods;
        if pods.values().any(ready) {
            return false;
        }

        let has_mistyped_tag = pods.values().any(stranded)
            && stored_record(self.etcd).is_none()
            && self.catalog().offered(self.template_version()).is_none();
        // The source store may need another etcd version than the one that was first specified.
        let is_restoring = self.spec.bootstrap.is_some();
        has_mistyped_tag || is_restoring
    }

    pub(crate) fn running_versions(&self) -> Vec<Version> {
        let answers = self.observed.survey.etcd.answers();
        let mut versions: Vec<_> = answers.map(|(_, status)| status.version).collect();
        if versions.is_empty() {
            versions.extend(self.evidence.inherited_version);
        }
        versions
    }

    fn template_version(&self) -> Version {
        let Some(known) = self.known_version() else {
            return self.target().approved;
        };
        if self.spec.addresses.is_empty() {
            return known;
        }

        // The engine cannot restart externally managed members, so their template follows the feature gate at once.
        let target = self.target().approved;
        let is_gated = known.max(target).minor <= self.settings.releases.next.0.minor;
        if is_gated || self.catalog().custom.is_some() {
            target
        } else {
            known
        }
    }

    /// Returns the version in the pod template, or else that of existing data. `None` if there is no evidence of either.
    fn known_version(&self) -> Option<Version> {
        let in_template = if self.evidence.is_bootstrapping_again {
            None
        } else {
            let set = self.observed.objects.set.as_ref();

            // The engine can change the version within a reconcile, which outdates the report from its start.
            let reported = self.evidence.reported_version;
            let is_still_true = reported.is_some() && reported == self.reported_version();
            reported.filter(|_| is_still_true).or_else(|| {
                self.catalog()
                    .template_version(set, self.revisions, &self.running_versions())
            })
        };
        in_template.or_else(|| self.predecessor_version().ok()?)
    }

    /// Returns the version that the members report for the template's image. It takes precedence over the version that the
    /// image declares, because the image of a new Etcd gets no image check. If the two differ, a request for the declared
    /// version leads to an ordinary version change, whose image check refuses the image.
    pub(crate) fn reported_version(&self) -> Option<Version> {
        // The engine verifies the members of a version change itself, and reverts one that reports another version. A
        // takeover keeps the version that it has found, so that it restarts no member.
        let is_switching = self.record().is_some_and(|it| it.is_switching_version());
        if is_switching || self.state.taken_over_version.is_some() {
            return None;
        }

        let objects = &self.observed.objects;
        let pods: Vec<_> = objects.pods.values().collect();
        version_in_selected_image(objects.set.as_ref()?, &pods, &self.running_versions())
    }

    /// Returns the engine's latest record. Versions do not depend on its template hashes, which older records lack.
    fn record(&self) -> Option<Record> {
        let stored = || {
            stored_record(self.etcd)?
                .read(&TemplateHash::default())
                .ok()
        };
        self.unwritten_record.cloned().or_else(stored)
    }

    fn predecessor_version(&self) -> Result<Option<Version>, SpecError> {
        let Some(predecessor) = &self.state.predecessor else {
            return Ok(None);
        };
        let requested = self.target_from(None).requested.unwrap_or_default();
        predecessor.version(self.spec, self.catalog(), requested)
    }

    fn target(&self) -> VersionTarget {
        self.target_from(self.known_version())
    }

    fn target_from(&self, template: Option<Version>) -> VersionTarget {
        self.catalog().target(&TargetInputs {
            settings: self.spec.upgrade,
            minor: self.settings.config.etcd_version,
            gates: self.settings.gates,
            approval: self.approval(),
            last_approved: self.state.approved_version,
            taken_over: self.state.taken_over_version,
            template,
            record: self.record().as_ref(),
        })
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

    fn catalog(&self) -> Catalog<'a> {
        catalog(self.settings, self.spec, self.state)
    }
}

/// Returns the version in the pod template. Only the engine changes it once members have started.
pub(crate) fn template_version(view: &EtcdView<'_>) -> Version {
    VersionInputs::from_view(view).template_version()
}

/// Returns whether the members have reported another version since the reconcile was planned. The engine must not act on
/// that observation, because the version is no longer corrected once a version change has begun.
pub(crate) fn is_template_mislabeled(view: &EtcdView<'_>) -> bool {
    let reported = VersionInputs::from_view(view).reported_version();
    reported.is_some_and(|version| version != view.template.version)
}

/// Returns the final target, which can be several upgrades away.
pub(crate) fn target_version(view: &EtcdView<'_>) -> Version {
    VersionInputs::from_view(view).target().approved
}

/// Returns the version in the operator's configuration, if that version waits for the reconcile annotation.
pub(crate) fn unapproved_version(view: &EtcdView<'_>) -> Option<Version> {
    let target = VersionInputs::from_view(view).target();
    (target.configured != target.approved).then_some(target.configured)
}

/// Returns the target of the next rolling update.
pub(crate) fn next_version(view: &EtcdView<'_>, record: &Record) -> Version {
    view.catalog()
        .next_version(template_version(view), target_version(view), record)
}

/// Returns what the rollout permits for this Etcd.
pub(crate) fn permit(view: &EtcdView<'_>, record: &Record) -> Permit {
    let rollout = view
        .settings
        .rollout
        .as_ref()
        .filter(|it| it.governs(view.etcd));
    rollout.map_or(Permit::Roll, |it| {
        // The rollout reads `status.upgrade` of all Etcds. Without it, waves and limits would not hold.
        let turn = if view.is_state_hidden {
            Turn::Later
        } else {
            it.turn(view.key)
        };
        turn.permit(record, template_version(view), next_version(view, record))
    })
}

/// Returns the target version, if the Etcd is waiting for its turn in the rollout.
pub(crate) fn pending_version(view: &EtcdView<'_>) -> Option<Version> {
    let record = view.current_record().ok()?;
    (permit(view, &record) != Permit::Roll).then(|| target_version(view))
}

/// Returns whether an approved version change is unfinished and is not waiting for its turn in a rollout.
pub(crate) fn is_changing_version(view: &EtcdView<'_>) -> bool {
    let is_unfinished = |it: Record| it.is_unfinished_version_change();
    let differs = template_version(view) != target_version(view);
    view.spec().running() > 0
        && pending_version(view).is_none()
        && (differs || view.current_record().is_ok_and(is_unfinished))
}
