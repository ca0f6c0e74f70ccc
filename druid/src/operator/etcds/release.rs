//! Which release an Etcd runs and is to run, and what its pods are made from.

use druid_core::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::{NoImage, is_reconcile_requested, pod_spec_hash, release_of};
use druid_core::operator::gates::Gates;
use druid_core::operator::render::{Release, SpecError};
use druid_core::problem::Diagnostic as _;

use super::Context;
use super::cluster_objects;
use super::progress::Progress;
use super::reconcile::{Reconcile, ReconcileError};

impl Reconcile<'_> {
    /// The version that the spec or the operator's configuration specifies, approved or not.
    fn configured(&self) -> Result<Option<Release>, SpecError> {
        let Context {
            releases,
            config,
            gates,
            ..
        } = self.context;
        releases.asked(
            self.desired.spec.upgrade,
            config.etcd_version,
            *gates,
            self.current_release().unwrap_or_default(),
        )
    }

    /// The version that is specified and approved.
    fn asked(&self) -> Result<Option<Release>, SpecError> {
        let configured = self.configured()?;
        let (Some(target), Ok(Some(template))) = (configured, self.current_release()) else {
            return Ok(configured);
        };
        let Context {
            releases,
            config,
            rollout,
            ..
        } = self.context;
        let (etcd, settings) = (&self.desired.etcd, self.desired.spec.upgrade);
        let by_spec = releases.asked(settings, None, Gates::default(), Some(template));
        let is_approved = config.auto_reconcile
            || is_reconcile_requested(etcd)
            || rollout.as_ref().is_some_and(|it| it.governs(etcd))
            || by_spec == Ok(configured);
        if is_approved {
            return Ok(configured);
        }
        let (record, last) = (self.current_record(), self.state.current.approved_version);
        Ok(Some(releases.approved_target(
            target,
            template,
            record.ok().as_ref(),
            last,
        )))
    }

    /// Remembers the target, which stays approved after the reconcile annotation is removed.
    pub(super) fn note_approval(&mut self) {
        let version = self.context.releases.of(self.wanted()).0;
        self.state.current.approved_version = Some(version);
    }

    /// The version that the operator's configuration specifies, if it waits for the reconcile annotation.
    pub(super) fn unapproved_version(&self) -> Option<Version> {
        let configured = self.version(self.configured().ok()??);
        (configured != self.version(self.wanted())).then_some(configured)
    }

    /// Reads the etcd version from etcd-druid's objects, if nothing else shows it.
    pub(super) async fn read_inherited_version(&self) -> Result<Option<Version>, ReconcileError> {
        let is_unknown = self.revisions.is_empty() && self.current_release() == Ok(None);
        let set = self.observed.objects.set.as_ref();
        let Some(set) = set.filter(|_| is_unknown && self.own_image().is_none()) else {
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

    /// The release that it is to run in the end: if nobody asks for one, that which it has.
    pub(super) fn wanted(&self) -> Release {
        let asked = self.asked().unwrap_or_default();
        asked
            .or_else(|| self.current_release().ok()?)
            .unwrap_or(Release::Base)
    }

    /// The release that its template is of. Only the engine changes it: of members that sleep, or whose
    /// StatefulSet somebody has deleted, it is the one that they ran.
    pub(super) fn release(&self) -> Release {
        // Whoever runs the members restarts them, too: for him the template follows the feature gate at once.
        if let Ok(Some(asked @ (Release::Base | Release::Next))) = self.asked()
            && !self.desired.spec.addresses.is_empty()
            && !matches!(self.current_release(), Ok(Some(Release::Later(_))))
        {
            return asked;
        }
        self.current_release()
            .unwrap_or_default()
            .unwrap_or_else(|| self.wanted())
    }

    /// The same, if that is known.
    fn current_release(&self) -> Result<Option<Release>, NoImage> {
        let (set, own) = (
            self.observed.objects.set.as_ref(),
            self.own_image().is_some(),
        );
        release_of(
            set,
            &self.context.releases,
            &self.revisions,
            self.runs(),
            own,
        )
    }

    /// No pod is made of a release that is a guess.
    pub(super) fn check_release(&self, progress: &mut Progress) {
        let why = match (
            self.current_release(),
            self.asked(),
            &self.observed.objects.set,
        ) {
            _ if self.own_image().is_some() => return,
            (Err(why), ..) => why.to_string(),
            (Ok(Some(_)), Err(problem), _) => return progress.impossible.push(problem),
            (Ok(None), Err(problem), _) => problem.with_remedy(),
            (Ok(None), Ok(None | Some(Release::Later(_))), Some(set)) => {
                self.context.releases.unknown(set).to_string()
            }
            (Ok(_), Ok(_), _) => return,
        };
        progress.refuse(self.key, [why]);
    }

    /// The latest release that a member runs.
    fn runs(&self) -> Option<Version> {
        let answers = self.observed.survey.etcd.answers();
        answers
            .map(|(_, status)| status.version)
            .max()
            .or(self.inherited_version)
    }

    /// The version of etcd that pods of a release run. Somebody may have chosen an image himself: it
    /// is the same whatever the release.
    pub(super) fn version(&self, release: Release) -> Version {
        let releases = &self.context.releases;
        let Some(image) = self.own_image() else {
            return releases.of(release).0;
        };
        let mut answers = self.observed.survey.etcd.answers();
        let runs = answers.next().map(|(_, status)| status.version);
        releases
            .version_in(image)
            .or(runs)
            .unwrap_or(releases.of(release).0)
    }

    /// The image of etcd, if somebody has chosen it himself.
    pub(super) fn own_image(&self) -> Option<&str> {
        self.desired.spec.pods.as_ref().ok()?.etcd_image.as_deref()
    }

    /// What the newest revision makes, as far as that is known before the spec is followed.
    pub(super) fn template(&self) -> Result<MemberTemplate, ReconcileError> {
        let known = self
            .observed
            .objects
            .newest()
            .and_then(|it| self.revisions.0.get(it));
        let observed = self
            .desired
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.observed_generation);
        let template = match known {
            Some(member_template) => member_template.template.clone(),
            // Taken over: what was there followed the spec, or nobody knows.
            None if observed == self.desired.etcd.metadata.generation => {
                self.revisions.template_hash(&self.desired.etcd.spec)?
            }
            None => TemplateHash("unknown".to_owned()),
        };
        Ok(MemberTemplate {
            version: self.version(self.release()),
            template,
        })
    }

    /// Remembers what pods were made from before their template changes.
    pub(super) async fn adopt(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        let Some(newest) = self.observed.objects.newest().map(str::to_owned) else {
            return Ok(());
        };
        if !self.revisions.is_empty() || self.observed.objects.pods.is_empty() {
            return Ok(());
        }
        let mut member_template = self.template.clone();
        if let Some(runs) = self.runs() {
            member_template.version = runs;
        }
        let pods = self
            .observed
            .objects
            .pods
            .values()
            .filter_map(cluster_objects::revision);
        self.revisions.note(&newest, member_template, pods);
        self.write_status(progress).await
    }

    /// On a requested reconcile, changes the template if a pod lacks images or placement that the StatefulSet has.
    /// Without a request those changes restart no member.
    pub(super) fn restart_outdated_pods(&mut self) -> Result<(), ReconcileError> {
        let objects = &self.observed.objects;
        let Some(newest) = objects.newest() else {
            return Ok(());
        };
        let pod_specs = &self.state.current.pod_specs;
        let of_pods = objects.pods.values().filter_map(cluster_objects::revision);
        if is_reconcile_requested(&self.desired.etcd)
            && self.revisions.hides_changes(newest, pod_specs, of_pods)
        {
            self.template.template = self.revisions.restart_hash(&self.desired.etcd.spec)?;
            self.note_revision();
        }
        Ok(())
    }

    /// Notes what the newest revision makes.
    pub(super) fn note_revision(&mut self) {
        if let Some(newest) = self.observed.objects.newest().map(str::to_owned) {
            let pods = self
                .observed
                .objects
                .pods
                .values()
                .filter_map(cluster_objects::revision);
            self.revisions.note(&newest, self.template.clone(), pods);
            // The fingerprints change together with the revisions, so that they cause no write of their own.
            let set = self.observed.objects.set.as_ref();
            let hash = set.and_then(|it| pod_spec_hash(it).ok());
            let pod_specs = &mut self.state.current.pod_specs;
            pod_specs.extend(hash.map(|it| (newest, it)));
            pod_specs.retain(|revision, _| self.revisions.0.contains_key(revision));
        }
    }
}
