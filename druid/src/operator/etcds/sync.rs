//! What there is to be of an Etcd: its objects, on the release that it runs, and its volumes.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use druid_core::api;
use druid_core::etcd::cluster::SnapshotWork;
use druid_core::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::{
    Growth, NoImage, growth, ready, registered_members, release_of, snapshot_task, snapshot_work,
    task_name, template_hash,
};
use druid_core::operator::render::{self, Problem, Provider, Release, RenderInputs};
use druid_core::operator::status::metrics::Expiries;
use druid_core::operator::status::operation::{Code, Component, Failure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::ApiResource;

use super::Context;
use super::children::{self, Child};
use super::cluster_objects;
use super::reconcile::{Reconcile, ReconcileError, Synced, WaitingFor};
use crate::clock::now;
use crate::operator::expiry::expiry;

impl Reconcile<'_> {
    /// The release that somebody asks for.
    fn asked(&self) -> Result<Option<Release>, Problem> {
        let Context {
            releases,
            config,
            gates,
            ..
        } = self.context;
        releases.asked(
            self.spec.upgrade,
            config.etcd_version,
            *gates,
            self.made().unwrap_or_default(),
        )
    }

    /// The release that it is to run in the end: if nobody asks for one, that which it has.
    pub(super) fn wanted(&self) -> Release {
        let asked = self.asked().unwrap_or_default();
        asked.or_else(|| self.made().ok()?).unwrap_or(Release::Base)
    }

    /// The release that its template is of. Only the engine changes it: of members that sleep, or whose
    /// StatefulSet somebody has deleted, it is the one that they ran.
    pub(super) fn release(&self) -> Release {
        // Whoever runs the members restarts them, too: for him the template follows the feature gate at once.
        if let Ok(Some(asked @ (Release::Base | Release::Next))) = self.asked()
            && !self.spec.addresses.is_empty()
            && !matches!(self.made(), Ok(Some(Release::Later(_))))
        {
            return asked;
        }
        self.made()
            .unwrap_or_default()
            .unwrap_or_else(|| self.wanted())
    }

    /// The same, if that is known.
    fn made(&self) -> Result<Option<Release>, NoImage> {
        let (set, own) = (self.objects.set.as_ref(), self.own_image().is_some());
        release_of(
            set,
            &self.context.releases,
            &self.revisions,
            self.runs(),
            own,
        )
    }

    /// No pod is made of a release that is a guess.
    fn check_release(&mut self) {
        let why = match (self.made(), self.asked(), &self.objects.set) {
            _ if self.own_image().is_some() => return,
            (Err(why), ..) => why.to_string(),
            (Ok(Some(_)), Err(problem), _) => return self.impossible.push(problem),
            (Ok(None), Err(problem), _) => format!("{problem}: {}", problem.remedy()),
            (Ok(None), Ok(None | Some(Release::Later(_))), Some(set)) => {
                self.context.releases.unknown(set).to_string()
            }
            (Ok(_), Ok(_), _) => return,
        };
        self.refuse(std::iter::once(why));
    }

    /// The latest release that a member runs.
    fn runs(&self) -> Option<Version> {
        let answers = self.survey.iter().flat_map(|it| it.etcd.answers());
        answers.map(|(_, status)| status.version).max()
    }

    /// The version of etcd that pods of a release run. Somebody may have chosen an image himself: it
    /// is the same whatever the release.
    pub(super) fn version(&self, release: Release) -> Version {
        let releases = &self.context.releases;
        let Some(image) = self.own_image() else {
            return releases.of(release).0;
        };
        let survey = self.survey.as_ref();
        let mut answers = survey.into_iter().flat_map(|it| it.etcd.answers());
        let runs = answers.next().map(|(_, status)| status.version);
        releases
            .version_in(image)
            .or(runs)
            .unwrap_or(releases.of(release).0)
    }

    /// The image of etcd, if somebody has chosen it himself.
    pub(super) fn own_image(&self) -> Option<&str> {
        self.spec.pods.as_ref().ok()?.etcd_image.as_deref()
    }

    /// What the newest revision makes, as far as that is known before the spec is followed.
    pub(super) fn template(&self) -> Result<MemberTemplate, ReconcileError> {
        let known = self
            .objects
            .newest()
            .and_then(|it| self.revisions.0.get(it));
        let observed = self
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.observed_generation);
        let template = match known {
            Some(make) => make.template.clone(),
            // Taken over: what was there followed the spec, or nobody knows.
            None if observed == self.etcd.metadata.generation => template_hash(&self.etcd.spec)?,
            None => TemplateHash("unknown".to_owned()),
        };
        Ok(MemberTemplate {
            version: self.version(self.release()),
            template,
        })
    }

    /// Remembers what pods were made from before their template changes.
    pub(super) async fn adopt(&mut self) -> Result<(), ReconcileError> {
        let Some(newest) = self.objects.newest().map(str::to_owned) else {
            return Ok(());
        };
        if !self.revisions.is_empty() || self.objects.pods.is_empty() {
            return Ok(());
        }
        let mut make = self.template.clone();
        if let Some(runs) = self.runs() {
            make.version = runs;
        }
        let pods = self
            .objects
            .pods
            .values()
            .filter_map(cluster_objects::revision);
        self.revisions.note(&newest, make, pods);
        self.write().await
    }

    /// Says that members are added before any is: meanwhile, the API server lets nobody take some away.
    pub(super) async fn tell_of_scaling(&mut self) -> Result<(), ReconcileError> {
        let has = self.objects.wanted();
        if has > 0 && self.spec.running() > has {
            self.write().await?;
        }
        Ok(())
    }

    pub(super) fn facts(&self, release: Release) -> RenderInputs<'_> {
        let releases = &self.context.releases;
        RenderInputs {
            release,
            images: &releases.of(release).1,
            live_images: &releases.of(release).1,
            settings: &self.context.render,
            host_paths: &self.hosts,
        }
    }

    pub(super) fn rendered(&self, release: Release) -> Result<Vec<Child>, ReconcileError> {
        let objects = render::objects(&self.spec, &self.facts(release));
        Ok(children::children(&objects)?)
    }

    /// Makes all that belongs to it what its spec asks for, on the release that its template is of.
    pub(super) async fn sync(&mut self) -> Result<Synced, ReconcileError> {
        self.secrets().await?;
        self.wake().await?;
        Box::pin(self.check_source()).await?;
        self.check_release();
        let release = self.release();
        let in_sync = &self.context.in_sync;
        if in_sync.is_due(self.named, self.inputs(release), now()) {
            let synced = Box::pin(self.apply(release)).await;
            if !matches!(synced, Ok(Synced::All)) || !self.failures.is_empty() {
                in_sync.forget(self.named);
                return synced;
            }
        }
        if self.failures.is_empty() {
            self.followed = self.newest;
            let before = self.template.clone();
            self.template = MemberTemplate {
                version: self.version(release),
                template: template_hash(&self.etcd.spec)?,
            };
            if self.template != before {
                tracing::info!(name = self.named.name, version = %self.template.version,
                    template = self.template.template.0, "another template");
            }
            self.note();
            self.grow().await?;
        }
        Ok(Synced::All)
    }

    /// A fingerprint of all that its objects are rendered from, and of the StatefulSet as it is.
    fn inputs(&self, release: Release) -> u64 {
        let mut hasher = DefaultHasher::new();
        let set = self.objects.set.iter().map(|it| &it.metadata);
        for it in set.chain([&self.etcd.metadata]) {
            (&it.uid, it.generation, &it.labels, &it.annotations).hash(&mut hasher);
            it.owner_references.as_ref().map(Vec::len).hash(&mut hasher);
        }
        // One generation stands for two specs, the newest and the one before, and for members that have yet to leave.
        (
            self.newest,
            self.spec.replicas,
            self.spec.source.dropped.len(),
        )
            .hash(&mut hasher);
        (release, &self.hosts.said).hash(&mut hasher);
        hasher.finish()
    }

    /// Compares each object with what is rendered, and writes those that differ.
    async fn apply(&mut self, release: Release) -> Result<Synced, ReconcileError> {
        let objects = render::objects(&self.spec, &self.facts(release));
        if let Err(problems) = &objects.stateful_set {
            self.refuse(problems.0.iter().map(ToString::to_string));
        }
        let all = children::children(&objects)?;
        let held = !self.failures.is_empty();
        let all: Vec<_> = all
            .into_iter()
            .filter(|it| !held || it.component != Component::StatefulSet)
            .collect();
        let (apis, etcd) = (&self.context.apis, &self.spec.identity);
        // Only the first look hopes that nothing is there: one that ended early left something.
        if !held && self.unknown && self.objects.set.is_none() {
            self.failures = children::begin(apis, etcd, &all).await;
            if self.failures.is_empty() {
                return Ok(Synced::Begun);
            }
        } else {
            let failed = children::sync(apis, etcd, &all).await;
            self.failures.extend(failed);
        }
        if self.failures.is_empty() {
            self.objects =
                cluster_objects::cluster_objects(&self.context.apis, self.named, &self.spec)
                    .await?;
            self.forget_addresses().await?;
            self.fresh = false;
        }
        Ok(Synced::All)
    }

    /// Deletes the Leases of members that somebody else ran, and that the spec lists no more.
    async fn forget_addresses(&self) -> Result<(), ReconcileError> {
        if self.spec.addresses.is_empty() {
            return Ok(());
        }
        let (apis, identity) = (&self.context.apis, &self.spec.identity);
        let wanted: Vec<_> = self
            .spec
            .members()
            .chain([
                identity.full_snapshot_lease(),
                identity.delta_snapshot_lease(),
            ])
            .collect();
        for lease in apis.leases(self.named).await? {
            if !wanted.contains(&lease.name_any())
                && render::is_its_own(&lease.metadata, identity).is_ok()
            {
                apis.delete(&lease).await?;
            }
        }
        Ok(())
    }

    /// Notes what the newest revision makes.
    pub(super) fn note(&mut self) {
        if let Some(newest) = self.objects.newest().map(str::to_owned) {
            let pods = self
                .objects
                .pods
                .values()
                .filter_map(cluster_objects::revision);
            self.revisions.note(&newest, self.template.clone(), pods);
        }
    }

    pub(super) fn refuse(&mut self, why: impl Iterator<Item = String>) {
        let message = format!("StatefulSet {}/{}", self.named.namespace, self.named.name);
        self.failures.extend(why.map(|cause| Failure {
            code: Code::Sync(Component::StatefulSet),
            message: message.clone(),
            cause,
        }));
    }

    /// Looks at the Secrets that it refers to: those that a Local store needs, when certificates expire,
    /// and which are missing. With one missing, no pod could start again, so none is touched.
    async fn secrets(&mut self) -> Result<(), ReconcileError> {
        let mut there = std::collections::BTreeSet::new();
        let pods = self.spec.pods.as_ref();
        let certificates = pods.map(render::certificates).unwrap_or_default();
        let mut expiries = Expiries::new();
        for reference in render::secret_references(&self.etcd) {
            let name = &reference.name;
            if there.contains(name) {
                continue;
            }
            let Some(secret) = self
                .context
                .apis
                .secret(&self.named.namespace, name)
                .await?
            else {
                continue;
            };
            there.insert(name.clone());
            for of in certificates.iter().filter(|it| it.secret == name) {
                if let Some(expires) = expiry(&secret, of) {
                    expiries.insert((name.clone(), of.key.to_owned()), expires);
                }
            }
            let local = self
                .spec
                .pods
                .as_ref()
                .ok()
                .and_then(|it| it.store.as_ref());
            let local = local.is_some_and(|it| match &it.provider {
                Provider::Local { secret } => secret.as_ref() == Some(name),
                Provider::Unset | Provider::Ecs { .. } | Provider::Cloud { .. } => false,
            });
            if local {
                self.hosts.add(name, &secret);
            }
        }
        self.expiries = Some(expiries);
        let missing = render::missing_secrets(&self.etcd, &there);
        self.refuse(missing.iter().map(|it| format!("{it}: {}", it.remedy())));
        Ok(())
    }

    /// Sees that no fewer members run than the cluster has: they may have no quorum. Whoever goes from three
    /// to none and on to one may be heard of only when it is one.
    async fn wake(&mut self) -> Result<(), ReconcileError> {
        let scales = self.objects.wanted() != self.spec.replicas;
        let wakes = scales || self.objects.pods.is_empty();
        // The cluster itself says that it has no other members any more.
        let left = self.scales.as_ref().is_some_and(|it| it.waits.is_none());
        if self.unknown || !wakes || left || self.spec.running() == 0 {
            return Ok(());
        }
        let leases = self.context.apis.leases(self.named).await?;
        let (replicas, members) = (self.spec.replicas, registered_members(&self.spec, &leases));
        if replicas < members {
            let problem = Problem::FewerThanMembers { replicas, members };
            self.refuse(std::iter::once(format!("{problem}: {}", problem.remedy())));
        }
        Ok(())
    }

    /// Lets volumes grow to what is asked for. A StatefulSet keeps what it once said of them.
    async fn grow(&mut self) -> Result<(), ReconcileError> {
        let Ok(pods) = &self.spec.pods else {
            return Ok(());
        };
        let wanted = pods.volume.capacity;
        if self.objects.capacity() == Some(wanted.value()) {
            return Ok(());
        }
        let set = self.objects.set.as_ref().and_then(ResourceExt::uid);
        let key = format!("{wanted} {} {set:?}", self.spec.replicas);
        if self.cache.volumes.as_ref() == Some(&key) {
            return Ok(());
        }
        let (apis, namespace) = (&self.context.apis, &self.named.namespace);
        let kind = ApiResource::erase::<PersistentVolumeClaim>(&());
        let mut complete = true;
        for ordinal in 0..self.spec.replicas {
            let name = self.objects.claim_of(&self.spec.pod(ordinal));
            let Some(name) = name else { return Ok(()) };
            let Some(claim) = apis.claim(namespace, &name).await? else {
                complete = false;
                continue;
            };
            let problem = match growth(&claim, wanted) {
                Growth::Enough => continue,
                Growth::Not(problem) => problem,
                Growth::Grows(patch) => match apis.change(namespace, &kind, &name, &patch).await {
                    Ok(()) => continue,
                    Err(error) if error.status().is_some_and(|it| it != 409 && it < 500) => {
                        Problem::VolumeStays {
                            claim: name,
                            wanted: wanted.to_string(),
                            why: error.to_string(),
                        }
                    }
                    Err(error) => return Err(error.into()),
                },
            };
            complete = false;
            self.impossible.push(problem);
        }
        self.cache.volumes = complete.then_some(key);
        Ok(())
    }

    /// Takes a full snapshot before the cluster goes to sleep, if the operator is configured so. Until it is
    /// there, all members stay. Where none is ready, nobody could take one.
    pub(super) async fn stay_awake(&mut self) -> Result<(), ReconcileError> {
        let wanted = self.objects.wanted();
        let asks = self.context.config.snapshot_before_hibernation && self.spec.has_store;
        let serves = self.objects.pods.values().any(ready);
        if !asks || !self.applies || self.spec.running() > 0 || wanted == 0 || !serves {
            return Ok(());
        }
        let generation = self.etcd.metadata.generation.unwrap_or_default();
        let name = format!("sleep-{generation}");
        let task = task_name(&self.named.name, &name);
        let apis = &self.context.apis;
        let found = apis.task(&self.named.namespace, &task).await?;
        let why = match snapshot_work(found.as_ref(), &self.spec.identity.uid).0 {
            SnapshotWork::Taken => return Ok(()),
            SnapshotWork::Absent => {
                apis.make_task(&snapshot_task(&self.spec.identity, &name))
                    .await?;
                "is being taken".to_owned()
            }
            SnapshotWork::Failed(why) | SnapshotWork::Rejected(why) => {
                format!("failed ({why}); delete EtcdOpsTask {task} to try again")
            }
            SnapshotWork::Queued(_)
            | SnapshotWork::Taking
            | SnapshotWork::Verifying
            | SnapshotWork::Verified { .. }
            | SnapshotWork::Damaged(_) => "is being taken".to_owned(),
        };
        self.spec.replicas = wanted;
        self.newest = false;
        let message = format!("the snapshot before it is hibernated {why}");
        self.waiting_for = Some(WaitingFor::Others(message));
        Ok(())
    }

    pub(super) fn stored(&self) -> Option<api::UpgradeRecord> {
        let upgrade = self.etcd.status.as_ref().and_then(|it| it.upgrade.as_ref());
        upgrade.and_then(|it| it.record.clone())
    }
}
