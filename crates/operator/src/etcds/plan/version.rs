//! Determines the current and the target etcd version, and tracks the template that each pod was created from.

use druid_core::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::{
    Approval, Catalog, TargetInputs, VersionTarget, is_reconcile_requested, pod_spec_hash,
};
use druid_core::problem::Diagnostic as _;

use crate::etcds::Context;
use crate::etcds::observe::objects;
use crate::etcds::progress::Progress;
use crate::etcds::reconcile::{Reconcile, ReconcileError};

impl Reconcile<'_> {
    pub(crate) fn catalog(&self) -> Catalog<'_> {
        let pods = self.desired.spec.pods.as_ref().ok();
        Catalog {
            releases: &self.context.releases,
            custom: pods.and_then(|it| it.etcd_image.as_deref()),
            pinned: &self.state.current.pinned_images,
        }
    }

    fn approval(&self) -> Approval {
        let (
            Context {
                config, rollout, ..
            },
            etcd,
        ) = (self.context, &self.desired.etcd);
        if is_reconcile_requested(etcd) || rollout.as_ref().is_some_and(|it| it.governs(etcd)) {
            Approval::Granted
        } else if !config.auto_reconcile {
            Approval::Manual
        } else if rollout.is_some() {
            Approval::OutsideRollout
        } else {
            Approval::Automatic
        }
    }

    fn target(&self) -> VersionTarget {
        let record = self.current_record().ok();
        self.catalog().target(&TargetInputs {
            settings: self.desired.spec.upgrade,
            minor: self.context.config.etcd_version,
            gates: self.context.gates,
            approval: self.approval(),
            last_approved: self.state.current.approved_version,
            template: self.known_version(),
            record: record.as_ref(),
        })
    }

    /// Returns the final target, which can be several upgrades away.
    pub(crate) fn target_version(&self) -> Version {
        self.target().approved
    }

    /// Remembers the target, which stays approved after the reconcile annotation is removed.
    pub(crate) fn note_approval(&mut self) {
        self.state.current.approved_version = Some(self.target_version());
    }

    /// Returns the version in the operator's configuration, if that version waits for the reconcile annotation.
    pub(crate) fn unapproved_version(&self) -> Option<Version> {
        let target = self.target();
        (target.configured != target.approved).then_some(target.configured)
    }

    /// Reads the etcd version from etcd-druid's objects, if nothing else shows it.
    pub(crate) async fn read_inherited_version(&self) -> Result<Option<Version>, ReconcileError> {
        let is_unknown = self.revisions.is_empty() && self.known_version().is_none();
        let set = self.observed.objects.set.as_ref();
        let Some(set) = set.filter(|_| is_unknown && self.catalog().custom.is_none()) else {
            return Ok(None);
        };
        let name = self.desired.spec.identity.config_map();
        let config = self
            .context
            .apis
            .config_map(&self.key.namespace, &name)
            .await?;
        Ok(config.and_then(|it| self.context.releases.rendered_by_etcd_druid(set, &it)))
    }

    /// Returns the version in the pod template. Only the engine changes it once members have started.
    pub(crate) fn template_version(&self) -> Version {
        let Some(known) = self.known_version() else {
            return self.target_version();
        };
        if self.desired.spec.addresses.is_empty() {
            return known;
        }
        // The engine cannot restart externally managed members, so their template follows the feature gate at once.
        let target = self.target_version();
        let is_gated = known.max(target).minor <= self.context.releases.next.0.minor;
        if is_gated || self.catalog().custom.is_some() {
            target
        } else {
            known
        }
    }

    /// Returns the version in the pod template, or `None` if there is no evidence of it.
    pub(crate) fn known_version(&self) -> Option<Version> {
        if self.is_bootstrapping_again {
            return None;
        }
        let (set, running) = (self.observed.objects.set.as_ref(), self.running_versions());
        self.catalog()
            .template_version(set, &self.revisions, &running)
    }

    /// Refuses to create pods of a guessed version.
    pub(crate) fn check_version(&self, progress: &mut Progress) {
        let releases = &self.context.releases;
        let is_guess = |requested: Option<Version>| {
            let is_decided = self.catalog().custom.is_some() || self.is_bootstrapping_again;
            !is_decided && requested.is_none_or(|it| it > releases.next.0)
        };
        let set = &self.observed.objects.set;
        let why = match (self.known_version(), self.target().requested, set) {
            (Some(_), Err(problem), _) => return progress.spec_errors.push(problem),
            (None, Err(problem), _) => problem.with_remedy(),
            (None, Ok(requested), Some(set)) if is_guess(requested) => {
                releases.unknown(set).to_string()
            }
            (_, Ok(_), _) => return,
        };
        progress.refuse(self.key, [why]);
    }

    fn running_versions(&self) -> Vec<Version> {
        let answers = self.observed.survey.etcd.answers();
        let mut versions: Vec<_> = answers.map(|(_, status)| status.version).collect();
        if versions.is_empty() {
            versions.extend(self.inherited_version);
        }
        versions
    }

    /// Returns the template of the update revision, as far as it is known before the spec is applied.
    pub(crate) fn template(&self) -> Result<MemberTemplate, ReconcileError> {
        let known = self
            .observed
            .objects
            .update_revision()
            .and_then(|it| self.revisions.0.get(it));
        let observed = self
            .desired
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.observed_generation);
        let template = match known {
            Some(member_template) => member_template.template.clone(),
            // After a takeover, the StatefulSet matches the spec only if this generation was reconciled.
            None if observed == self.desired.etcd.metadata.generation => {
                self.revisions.template_hash(&self.template_spec())?
            }
            None => TemplateHash("unknown".to_owned()),
        };
        Ok(MemberTemplate {
            version: self.template_version(),
            template,
        })
    }

    /// Records the template of the pods of a cluster that is taken over, before the StatefulSet changes.
    pub(crate) async fn adopt(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        let Some(newest) = self.observed.objects.update_revision().map(str::to_owned) else {
            return Ok(());
        };
        if !self.revisions.is_empty() || self.observed.objects.pods.is_empty() {
            return Ok(());
        }
        let mut member_template = self.template.clone();
        if let Some(runs) = self.running_versions().into_iter().max() {
            member_template.version = runs;
        }
        let pods = self
            .observed
            .objects
            .pods
            .values()
            .filter_map(objects::revision);
        self.revisions.note(&newest, member_template, pods);
        self.write_status(progress).await
    }

    /// On a requested reconcile, changes the template if a pod lacks images or placement that the StatefulSet has.
    /// Without a request those changes restart no member.
    pub(crate) fn restart_outdated_pods(&mut self) -> Result<(), ReconcileError> {
        let objects = &self.observed.objects;
        let Some(newest) = objects.update_revision() else {
            return Ok(());
        };
        let pod_specs = &self.state.current.pod_specs;
        let of_pods = objects.pods.values().filter_map(objects::revision);
        if is_reconcile_requested(&self.desired.etcd)
            && self.revisions.hides_changes(newest, pod_specs, of_pods)
        {
            self.template.template = self.revisions.restart_hash(&self.template_spec())?;
            self.note_revision();
        }
        Ok(())
    }

    /// Records the template of the update revision, and drops revisions and pinned images that are no longer used.
    pub(crate) fn note_revision(&mut self) {
        if let Some(newest) = self.observed.objects.update_revision().map(str::to_owned) {
            let pods = self
                .observed
                .objects
                .pods
                .values()
                .filter_map(objects::revision);
            self.revisions.note(&newest, self.template.clone(), pods);
            // The fingerprints change together with the revisions, so that they cause no write of their own.
            let set = self.observed.objects.set.as_ref();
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
}
