//! The sync step of a reconcile: applies the Etcd's objects on its current etcd version, and expands its PVCs.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use druid_common::clock::now;
use druid_common::expiry::expiry;
use druid_core::api::upgrade_settings::upgrade_annotation_error;
use druid_core::etcd::member_template::MemberTemplate;
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::{
    Growth, NoImage, growth, is_reconcile_requested, registered_members,
};
use druid_core::operator::render::{self, Objects, Provider, RenderInputs, SpecError};
use druid_core::operator::status::metrics::Expiries;
use druid_core::operator::status::operation::Component;
use druid_core::problem::Diagnostic;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::ApiResource;

use super::children::{self, Owner};
use crate::etcds::observe::objects::cluster_objects;
use crate::etcds::plan::budget::with_min_available;
use crate::etcds::progress::Progress;
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::workqueue::Next;

/// Which objects were applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Applied {
    /// Only the StatefulSet and its prerequisites. The next reconcile applies the rest.
    Pods,
    /// All objects, except for the failures in [`Progress`].
    All,
}

impl Reconcile<'_> {
    /// Writes the `ScalingOut` condition before any member is added, so that the API server rejects a scale-in
    /// meanwhile.
    async fn report_scaling(&mut self, progress: &Progress) -> Result<(), ReconcileError> {
        let has = self.observed.objects.replicas();
        if has > 0 && self.desired.spec.running() > has {
            self.write_status(progress).await?;
        }
        Ok(())
    }

    pub(crate) fn render_inputs(&self, version: Version) -> RenderInputs<'_> {
        let releases = &self.context.releases;
        let release = releases.release_for(version);
        RenderInputs {
            release,
            images: &releases.of(release).1,
            live_images: &releases.of(release).1,
            settings: &self.context.render,
            host_paths: &self.host_paths,
        }
    }

    pub(crate) fn owner(&self) -> Owner<'_> {
        Owner {
            etcd: &self.desired.spec.identity,
            set: self.observed.objects.set.as_ref(),
        }
    }

    /// Renders the Etcd's objects with the pinned image of a version.
    pub(crate) fn rendered(&self, version: Version) -> Result<Objects, NoImage> {
        let spec = self
            .desired
            .spec
            .with_etcd_image(self.catalog().image(version)?);
        let mut objects = render::objects(&spec, &self.render_inputs(version));
        if self.role().is_shared() {
            objects.detach();
        }
        Ok(objects)
    }

    /// Applies the effective spec, keeping the etcd version of the pod template. `is_new` marks the Etcd's first
    /// reconcile.
    pub(crate) async fn sync(
        &mut self,
        mut progress: Progress,
        is_new: bool,
    ) -> Result<ControlFlow<Next, Progress>, ReconcileError> {
        if !self.desired.applies || self.desired.spec.suspended {
            return Ok(Continue(progress));
        }
        self.adopt(&progress).await?;
        self.report_scaling(&progress).await?;
        Box::pin(self.stage_peer_tls()).await?;
        Box::pin(self.read_secrets(&mut progress)).await?;
        if !is_new {
            self.require_all_members(&mut progress).await?;
        }
        Box::pin(self.check_source(&mut progress)).await?;
        self.check_version(&mut progress);
        let invalid = upgrade_annotation_error(&self.desired.etcd);
        let invalid = invalid.map(|cause| SpecError::InvalidUpgradeAnnotation { cause });
        progress.spec_errors.extend(invalid);
        let version = self.template_version();
        if progress.failures.is_empty() {
            self.pin_template_image(version);
            let admitted = Box::pin(self.admit_replacement_image(version, &mut progress));
            if admitted.await?.is_break() {
                return Ok(Continue(progress));
            }
        }
        let budget = self.min_available().await?;
        let in_sync = &self.context.in_sync;
        if in_sync.is_due(self.key, self.render_fingerprint(version, budget), now())
            || self.must_rewrite()
        {
            let applied = Box::pin(self.apply(version, budget, &mut progress, is_new)).await;
            if !matches!(applied, Ok(Applied::All)) || !progress.failures.is_empty() {
                in_sync.forget(self.key);
            }
            if applied? == Applied::Pods {
                return Ok(Break(Next::RequeueAfter(Duration::ZERO)));
            }
        }
        if progress.failures.is_empty() {
            progress.is_spec_applied = self.desired.newest;
            let before = self.template.clone();
            self.template = MemberTemplate {
                version,
                template: self.revisions.template_hash(&self.template_spec())?,
            };
            if self.template != before {
                tracing::info!(name = self.key.name, version = %self.template.version,
                    template = self.template.template.0, "pod template changed");
            }
            if self.is_bootstrapping_again {
                // The pods need no rolling update. They are replaced because they wait for an outdated image.
                for created_from in self.revisions.0.values_mut() {
                    created_from.clone_from(&self.template);
                }
            }
            self.note_revision();
            self.restart_outdated_pods()?;
            progress.spec_errors.extend(self.expand_volumes().await?);
        }
        Ok(Continue(progress))
    }

    /// Returns whether the StatefulSet must still be rewritten for a requested reconcile. Gardener's webhook sets zones
    /// and tolerations only when the StatefulSet is written.
    fn must_rewrite(&self) -> bool {
        let etcd = &self.desired.etcd;
        is_reconcile_requested(etcd) && self.cache.rewritten != etcd.metadata.generation
    }

    /// Returns a fingerprint of all render inputs and of the observed StatefulSet.
    fn render_fingerprint(&self, version: Version, budget: i32) -> u64 {
        let mut hasher = DefaultHasher::new();
        let set = self.observed.objects.set.iter().map(|it| &it.metadata);
        for it in set.chain([&self.desired.etcd.metadata]) {
            (&it.uid, it.generation, &it.labels, &it.annotations).hash(&mut hasher);
            it.owner_references.as_ref().map(Vec::len).hash(&mut hasher);
        }
        // The generation is not enough: the effective spec can be the previous one, or include members that are
        // leaving.
        (
            self.desired.newest,
            self.desired.spec.replicas,
            self.desired.spec.source.dropped.len(),
            self.desired.spec.bootstrap.is_some(),
        )
            .hash(&mut hasher);
        let image = self.catalog().image(version).ok();
        (version, image, &self.host_paths.by_secret).hash(&mut hasher);
        (budget, self.role()).hash(&mut hasher);
        self.state.current.tls.annotations().hash(&mut hasher);
        hasher.finish()
    }

    /// Compares each object with its rendered form, and writes those that differ.
    async fn apply(
        &mut self,
        version: Version,
        budget: i32,
        progress: &mut Progress,
        is_new: bool,
    ) -> Result<Applied, ReconcileError> {
        let objects = match self.rendered(version) {
            Ok(objects) => objects,
            Err(why) => {
                progress.refuse(self.key, [why.to_string()]);
                return Ok(Applied::All);
            }
        };
        if let Err(problems) = &objects.stateful_set {
            progress.refuse(self.key, problems.0.iter().map(ToString::to_string));
        }
        let objects = with_min_available(objects, budget);
        let mut all = children::children(&objects)?;
        for child in &mut all {
            child.rewrite = child.component == Component::StatefulSet && self.must_rewrite();
        }
        // Rendered objects are large, and many reconciles wait for the API server at once.
        drop(objects);
        let is_blocked = !progress.failures.is_empty();
        let all: Vec<_> = all
            .into_iter()
            .filter(|it| !is_blocked || it.component != Component::StatefulSet)
            .filter(|it| {
                !(is_blocked && it.component == Component::ConfigMap && self.is_changing_tls())
            })
            .collect();
        if let Some(grant) = progress.replica_grant.as_ref().filter(|_| !is_blocked) {
            self.store_grant(grant).await?;
        }
        let apis = &self.context.apis;
        // Only the first reconcile assumes that no object exists. An interrupted reconcile may have created some.
        if !is_blocked && is_new && self.observed.objects.set.is_none() {
            progress.failures = children::bootstrap(apis, self.owner(), &all).await?;
            if progress.failures.is_empty() {
                return Ok(Applied::Pods);
            }
        } else {
            let failed = children::sync(apis, self.owner(), &all).await?;
            progress.failures.extend(failed);
        }
        drop(all);
        if progress.failures.is_empty() {
            self.observed.objects =
                cluster_objects(&self.context.apis, self.key, &self.desired.spec).await?;
            self.delete_stale_leases().await?;
            self.observed.fresh = false;
            let etcd = &self.desired.etcd;
            self.cache.rewritten = etcd
                .metadata
                .generation
                .filter(|_| is_reconcile_requested(etcd));
        }
        Ok(Applied::All)
    }

    /// Deletes the Leases of externally managed members that the spec no longer lists.
    async fn delete_stale_leases(&self) -> Result<(), ReconcileError> {
        if self.desired.spec.addresses.is_empty() {
            return Ok(());
        }
        let (apis, identity) = (&self.context.apis, &self.desired.spec.identity);
        let wanted: Vec<_> = self
            .desired
            .spec
            .members()
            .chain([
                identity.full_snapshot_lease(),
                identity.delta_snapshot_lease(),
            ])
            .collect();
        for lease in apis.leases(self.key).await? {
            if !wanted.contains(&lease.name_any())
                && render::check_ownership(&lease.metadata, identity).is_ok()
            {
                apis.delete(&lease).await?;
            }
        }
        Ok(())
    }

    /// Reads the referenced Secrets for the host path of a Local backup store, expiry times and CA bundles. A
    /// missing Secret blocks all changes to pods, because a restarted pod could not start.
    async fn read_secrets(&mut self, progress: &mut Progress) -> Result<(), ReconcileError> {
        let mut secrets = self.issue_certificates(progress).await?;
        let is_issued = progress.failures.is_empty();
        let pods = self.desired.spec.pods.as_ref();
        let certificates = pods.map(render::certificates).unwrap_or_default();
        let mut expiries = Expiries::new();
        let referenced = render::secret_references(&self.desired.etcd)
            .into_iter()
            .map(|it| it.name);
        let mounted = certificates.iter().map(|it| it.secret.to_owned());
        let names: BTreeSet<_> = referenced.chain(mounted).collect();
        for name in &names {
            if !secrets.contains_key(name) {
                let found = self.context.apis.secret(&self.key.namespace, name).await?;
                secrets.extend(found.map(|it| (name.clone(), it)));
            }
            let Some(secret) = secrets.get(name) else {
                continue;
            };
            for of in certificates.iter().filter(|it| it.secret == name) {
                if let Some(expires) = expiry(secret, of) {
                    expiries.insert((name.clone(), of.key.to_owned()), expires);
                }
            }
            let own = pods.ok().and_then(|it| it.store.as_ref());
            let source = self.desired.spec.bootstrap.as_ref().map(|it| &it.store);
            let secondary = pods.ok().and_then(|it| Some(&it.secondary.as_ref()?.store));
            let local =
                [own, source, secondary]
                    .into_iter()
                    .flatten()
                    .any(|it| match &it.provider {
                        Provider::Local { secret } => secret.as_ref() == Some(name),
                        Provider::Unset | Provider::Ecs { .. } | Provider::Cloud { .. } => false,
                    });
            if local {
                self.host_paths.add(name, secret);
            }
        }
        progress.expiries = Some(expiries);
        if is_issued {
            let missing =
                render::missing_secrets(&self.desired.etcd, &secrets.keys().cloned().collect());
            progress.refuse(self.key, missing.iter().map(Diagnostic::with_remedy));
        }
        self.follow_ca_bundles(&secrets, progress);
        Ok(())
    }

    /// Refuses to run fewer pods than the cluster has members, because they may have no quorum. Scaling from 3 to 0 and
    /// then to 1 can be detected only at the second step.
    async fn require_all_members(&self, progress: &mut Progress) -> Result<(), ReconcileError> {
        let is_scaling = self.observed.objects.replicas() != self.desired.spec.replicas;
        let starts_pods = is_scaling || self.observed.objects.pods.is_empty();
        // The member list has confirmed that the surplus members were removed.
        let has_scaled_in = progress
            .scale_in
            .as_ref()
            .is_some_and(|it| it.waits.is_none());
        if !starts_pods || has_scaled_in || self.desired.spec.running() == 0 {
            return Ok(());
        }
        let leases = self.context.apis.leases(self.key).await?;
        let (replicas, members) = (
            self.desired.spec.replicas,
            registered_members(&self.desired.spec, &leases),
        );
        if replicas < members {
            let problem = SpecError::FewerThanMembers { replicas, members };
            progress.refuse(self.key, [problem.with_remedy()]);
        }
        Ok(())
    }

    /// Expands the PVCs directly, because a StatefulSet's volume claim template is immutable. Returns an error for each
    /// PVC that cannot be resized.
    async fn expand_volumes(&mut self) -> Result<Vec<SpecError>, ReconcileError> {
        let Ok(pods) = &self.desired.spec.pods else {
            return Ok(Vec::new());
        };
        let wanted = pods.volume.capacity;
        if self.observed.objects.capacity() == Some(wanted.value()) {
            return Ok(Vec::new());
        }
        let set = self
            .observed
            .objects
            .set
            .as_ref()
            .and_then(ResourceExt::uid);
        let key = format!("{wanted} {} {set:?}", self.desired.spec.replicas);
        if self.cache.volumes.as_ref() == Some(&key) {
            return Ok(Vec::new());
        }
        let (apis, namespace) = (&self.context.apis, &self.key.namespace);
        let kind = ApiResource::erase::<PersistentVolumeClaim>(&());
        let (mut complete, mut problems) = (true, Vec::new());
        for ordinal in 0..self.desired.spec.replicas {
            let name = self
                .observed
                .objects
                .claim_of(&self.desired.spec.pod(ordinal));
            let Some(name) = name else {
                return Ok(Vec::new());
            };
            let Some(claim) = apis.claim(namespace, &name).await? else {
                complete = false;
                continue;
            };
            let problem = match growth(&claim, wanted) {
                Growth::Unchanged => continue,
                Growth::CannotShrink(problem) => problem,
                Growth::Expand(patch) => match apis.change(namespace, &kind, &name, &patch).await {
                    Ok(()) => continue,
                    Err(error) if error.status().is_some_and(|it| it != 409 && it < 500) => {
                        SpecError::VolumeStays {
                            claim: name,
                            wanted: wanted.to_string(),
                            why: error.to_string(),
                        }
                    }
                    Err(error) => return Err(error.into()),
                },
            };
            complete = false;
            problems.push(problem);
        }
        self.cache.volumes = complete.then_some(key);
        Ok(problems)
    }
}
