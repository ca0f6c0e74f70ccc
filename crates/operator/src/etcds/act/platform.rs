//! Implements the upgrade engine's [`Platform`] for Kubernetes pods.
//!
//! A version change writes the pod template, which names the version, before the configuration. The next reconcile can
//! therefore complete an interrupted change.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_common::clock::now;
use druid_core::etcd::cluster::{
    Answer, Answered, ClusterState, DeepReads, ImageCheck, Observation, Process, SnapshotWork,
    Verifier,
};
use druid_core::etcd::member::MemberName;
use druid_core::etcd::member_files::MemberFiles;
use druid_core::etcd::version::Version;
use druid_core::operator::arbiter::Grant;
use druid_core::operator::etcds::{
    etcd_restarts, ready, snapshot_task, snapshot_timeout, snapshot_work, task_name,
};
use druid_core::operator::ops_task::Cluster;
use druid_core::operator::status::operation::Component;
use druid_core::sidecar::lease::START;
use druid_core::upgrade::{Act, Decision, Needs, Record, SnapshotTask, member_files, summarize};
use druid_etcd::observe::{Members, Survey};
use druid_upgrade_engine::checks::Subject;
use druid_upgrade_engine::engine::Platform;
use kube::ResourceExt as _;

use super::children;
use crate::etcds::cache::UnwrittenRecord;
use crate::etcds::members::hash_routes::HashRoutes;
use crate::etcds::members::network::PodReads;
use crate::etcds::members::sidecar::EtcdSidecars;
use crate::etcds::progress::Progress;
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::relay::MemberClient;
use crate::request::ApiError;
use crate::sidecar_client::Sidecars;

/// The upgrade engine's platform for the duration of one reconcile.
pub(crate) struct PodPlatform<'a, 'b> {
    pub(crate) reconcile: &'a mut Reconcile<'b>,
    pub(crate) grant: &'a Grant,
    pub(crate) progress: &'a mut Progress,
    /// The version whose images are checked.
    pub(crate) target: Version,
}

impl Platform for PodPlatform<'_, '_> {
    type Error = ReconcileError;

    async fn observe(
        &mut self,
        snapshot: &str,
        needs: &Needs,
    ) -> Result<Observation, ReconcileError> {
        let mut observation = self.reconcile.observation(snapshot, needs).await?;
        if matches!(observation.deep_reads, DeepReads::Comparing(_)) {
            self.reconcile.measure_write_gap();
        }
        observation.images = self.reconcile.image_check(self.target);
        Ok(observation)
    }

    /// Only caches the record. It is persisted before every action, and anything lost earlier is observed again.
    async fn record(&mut self, record: &Record) -> Result<(), ReconcileError> {
        self.reconcile.cache.record = Some(Box::new(UnwrittenRecord {
            base: self.reconcile.stored_record(),
            record: record.clone(),
            revisions: self.reconcile.revisions.clone(),
        }));
        Ok(())
    }

    async fn report(
        &mut self,
        decision: &Decision,
        seen: &Observation,
    ) -> Result<(), ReconcileError> {
        let upgrade = self
            .reconcile
            .desired
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.upgrade.as_ref());
        let shown = summarize(
            decision,
            seen,
            self.reconcile.observed.snapshot_task.as_ref(),
            upgrade,
            now(),
        );
        if let Some(shown) = shown {
            if self.reconcile.cache.logged != shown.message {
                self.reconcile.cache.logged.clone_from(&shown.message);
                tracing::info!(
                    namespace = self.reconcile.key.namespace,
                    name = self.reconcile.key.name,
                    phase = shown.phase.word(),
                    "{}",
                    shown.message
                );
            }
            self.progress.shown = Some(shown);
        }
        Ok(())
    }

    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()> {
        Box::pin(self.reconcile.write_probe(etcd)).await
    }

    async fn act(&mut self, act: &Act) -> Result<(), ReconcileError> {
        self.reconcile.act(act, self.grant, self.progress).await
    }
}

impl Reconcile<'_> {
    /// Returns the engine's input. Each observation is used for only one decision.
    pub(crate) async fn observation(
        &mut self,
        snapshot: &str,
        needs: &Needs,
    ) -> Result<Observation, ReconcileError> {
        if !self.observed.fresh {
            self.observe_again().await?;
        }
        self.observed.fresh = false;
        if self.observed.objects.update_revision().is_none() {
            return Err(ReconcileError::Behind);
        }
        let (spec, cache) = (&self.desired.spec, &mut *self.cache);
        Box::pin(self.observed.fall_back_to_relay(self.context, spec, cache)).await?;
        self.require_complete_observation()?;
        self.note_revision();
        let members = self.members().members;
        let survey = self.observed.survey.clone();
        let mut deep_reads = Box::pin(self.deep_reads(needs, &members, &survey)).await;
        if let DeepReads::Preflight(deep) = &mut deep_reads {
            deep.verifier = Box::pin(self.verifier()).await;
            deep.files = Box::pin(self.member_files()).await;
            deep.forced_snapshots = self.wal_preparation().forced_snapshots;
        }
        self.require_complete_observation()?;
        let work = self.snapshot_work(snapshot).await?;
        Ok(Observation {
            template: self.template.clone(),
            processes: self.processes_with_refusals().await?,
            etcd: survey.etcd,
            snapshot_name: snapshot.to_owned(),
            snapshot: work,
            preparing: self.preparing(),
            images: ImageCheck::NoObjection,
            deep_reads,
        })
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

    /// A pod whose sidecar refuses to start etcd looks like a hung member, which might vote. It counts as not started
    /// if its spec is outdated, so that it gets the corrected spec. An updated pod keeps its start timeout.
    pub(crate) async fn processes_with_refusals(
        &self,
    ) -> Result<BTreeMap<MemberName, Process>, ApiError> {
        let mut all = self.processes();
        let is_silent = |name: &MemberName| {
            self.observed.survey.etcd.answers().all(|it| it.0 != name)
                && self
                    .pod_of(name)
                    .is_some_and(|it| !ready(it) && it.metadata.deletion_timestamp.is_none())
        };
        for (name, process) in &mut all {
            if let Process::Running {
                incarnation,
                member_template,
            } = process
                && member_template.template != self.template.template
                && is_silent(name)
            {
                let leases = self.context.apis.leases(self.key).await?;
                let lease = leases.iter().find(|it| it.name_any() == name.0);
                if let Some(why) = lease.and_then(|it| it.annotations().get(START)) {
                    *process = Process::NotStarted {
                        incarnation: *incarnation,
                        member_template: member_template.clone(),
                        why: why.clone(),
                    };
                }
            }
        }
        Ok(all)
    }

    /// The engine and a scale-in share one comparison, so they never hash at the same time.
    pub(crate) async fn deep_reads(
        &mut self,
        needs: &Needs,
        members: &Members<MemberClient>,
        survey: &Survey,
    ) -> DeepReads {
        let sidecar = Cluster::of(&self.desired.etcd).sidecar;
        let reads = PodReads {
            network: &*self.context.network,
            members,
            survey,
            routes: HashRoutes::new(&self.context.apis.client, sidecar, &self.desired.spec),
        };
        let attempt = self.current_record().map_or(0, |it| it.attempt);
        let restarts = self
            .observed
            .objects
            .pods
            .values()
            .filter_map(etcd_restarts);
        let subject = Subject::new(attempt, restarts.sum(), &self.processes());
        self.cache.checks.read(needs, subject, &reads).await
    }

    /// Returns the timeout for taking a full snapshot, and for verifying it.
    pub(crate) fn snapshot_timeout(&self) -> Duration {
        snapshot_timeout(&self.desired.spec) + self.observed.survey.etcd.read_allowance()
    }

    /// A lost call makes a healthy member look silent, and the engine would restart or revert that member. The next
    /// observation tries the direct route again.
    fn require_complete_observation(&mut self) -> Result<(), ReconcileError> {
        let relay = self.cache.clients.relay.as_ref();
        let Some(why) = relay.and_then(|it| it.failure()).map(str::to_owned) else {
            return Ok(());
        };
        self.cache.clients.relay = None;
        let (namespace, name) = (&self.key.namespace, &self.key.name);
        tracing::warn!(
            namespace,
            name,
            why,
            "relayed call failed; discarding the observation"
        );
        Err(ReconcileError::Unobserved(why))
    }

    async fn act(
        &mut self,
        act: &Act,
        grant: &Grant,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        if let Act::SetTemplate(version) = act
            && let Err(why) = self.pin_selected_image(*version)
        {
            progress.refuse(self.key, [why.to_string()]);
            return Ok(());
        }
        let record = self.cache.record.as_ref();
        let is_replacing = record.is_some_and(|it| it.record.current.is_some());
        if matches!(act, Act::SetTemplate(_)) && !self.desired.applies && !is_replacing {
            progress.refuse(self.key, [self.unapproved_message()]);
            return Ok(());
        }
        self.measure_write_gap();
        // The snapshot is a task, which would wait for the grant. Other actions store the grant together with the record.
        if !matches!(act, Act::TakeSnapshot(_) | Act::VerifySnapshot(_)) {
            self.state.current.grants.hold(grant, now());
        }
        self.write_status(progress).await?;
        tracing::info!(
            namespace = self.key.namespace,
            name = self.key.name,
            "{act}"
        );
        let network = &self.context.network;
        match act {
            Act::TakeSnapshot(name) => {
                let task =
                    snapshot_task(&self.desired.spec.identity, name, self.snapshot_timeout());
                self.context.apis.create_task(&task).await?;
            }
            Act::VerifySnapshot(name) => {
                if let Some(snapshot) = self.observed.snapshot.clone() {
                    let sidecar = Cluster::of(&self.desired.etcd).sidecar;
                    let client = &self.context.apis.client;
                    let receiver =
                        network.verify(client, sidecar, snapshot, self.snapshot_timeout());
                    self.cache.verified = Some((name.clone(), receiver));
                }
            }
            Act::SetTemplate(version) => self.set_template(*version, progress).await?,
            Act::StartDowngradeJob(to) => {
                network
                    .set_downgrade_job(&self.members().members, Some(*to))
                    .await;
            }
            Act::CancelDowngradeJob => {
                network
                    .set_downgrade_job(&self.members().members, None)
                    .await;
            }
            Act::ForceRaftSnapshot => Box::pin(self.force_raft_snapshot()).await,
            Act::MoveLeader { from, to } => {
                let members = self.members().members;
                self.move_leader(&members, from, to).await;
                let pods: Vec<_> = self.observed.objects.pods.keys().cloned().collect();
                Box::pin(network.refresh_leadership(&self.sidecars(), &pods)).await;
            }
            Act::Restart {
                member,
                incarnation,
            } => {
                let grant = self.store_grant(grant).await?;
                Box::pin(self.restart(member, *incarnation, &grant)).await?;
            }
        }
        Ok(())
    }

    /// Requests a leadership transfer. The next observation shows whether it succeeded.
    pub(crate) async fn move_leader(
        &self,
        members: &Members<MemberClient>,
        from: &MemberName,
        to: &MemberName,
    ) {
        let client = members.iter().find(|(name, _)| name == from);
        let survey = &self.observed.survey;
        let successor = survey.listed.iter().find(|it| it.name == *to);
        let answered = survey.etcd.members.get(to).and_then(Answer::status);
        if let (Some((_, client)), Some(id)) = (
            client,
            answered.map(|it| it.id).or(successor.map(|it| it.id)),
        ) && let Err(error) = self.context.network.move_leader(client, id).await
        {
            tracing::warn!(%error, "leadership transfer failed");
        }
    }

    /// Returns the sidecars in the last observed pods.
    pub(crate) fn sidecars(&self) -> EtcdSidecars<'_> {
        let objects = &self.observed.objects;
        let pods = objects.pods.values().cloned().collect();
        EtcdSidecars {
            client: &self.context.apis.client,
            at: Sidecars::observed(objects.set.clone(), pods),
            sidecar: Cluster::of(&self.desired.etcd).sidecar,
        }
    }

    /// Checks whether the pre-upgrade snapshot can be verified. Returns `None` if no snapshot will be taken.
    async fn verifier(&self) -> Option<Answered<Verifier>> {
        if !self.desired.spec.takes_snapshot_first() {
            return None;
        }
        Some(self.context.network.verifier(&self.sidecars()).await)
    }

    /// Inspects the members' data directories, if this version change depends on their content.
    async fn member_files(&self) -> BTreeMap<MemberName, Answered<MemberFiles>> {
        if !self
            .current_record()
            .is_ok_and(|it| member_files::are_required(it.from.version, it.to.version))
        {
            return BTreeMap::new();
        }
        let pods: Vec<_> = (0..self.desired.spec.replicas)
            .map(|it| self.desired.spec.pod(it))
            .collect();
        let files = self
            .context
            .network
            .member_files(&self.sidecars(), &pods)
            .await;
        self.desired
            .spec
            .members()
            .map(MemberName)
            .zip(files)
            .collect()
    }

    async fn snapshot_work(&mut self, name: &str) -> Result<SnapshotWork, ReconcileError> {
        let task = task_name(&self.desired.spec.identity.name, name);
        let (work, snapshot) = match &self.cache.taken {
            Some((of, snapshot)) if of == name => (SnapshotWork::Taken, Some(snapshot.clone())),
            Some(_) | None => {
                let found = self.context.apis.task(&self.key.namespace, &task).await?;
                snapshot_work(found.as_ref(), &self.desired.spec.identity.uid)
            }
        };
        let taken = snapshot.clone().filter(|_| work == SnapshotWork::Taken);
        self.cache.taken = taken.map(|it| (name.to_owned(), it));
        self.observed.snapshot_task = Some(SnapshotTask {
            name: task,
            object: snapshot.as_ref().map(|it| it.name.clone()),
        });
        self.observed.snapshot = snapshot;
        Ok(match (&work, &self.cache.verified) {
            (SnapshotWork::Taken, Some((of, receiver))) if of == name => receiver.borrow().clone(),
            _ => work,
        })
    }

    /// Applies `version` to the StatefulSet and then to the ConfigMap. The StatefulSet determines the version, so the
    /// next reconcile completes an interrupted change. In between, each version accepts the other's configuration.
    async fn set_template(
        &mut self,
        version: Version,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        let all = match self.rendered(version) {
            Ok(objects) => children::children(&objects)?,
            Err(why) => {
                progress.refuse(self.key, [why.to_string()]);
                return Ok(());
            }
        };
        let apis = &self.context.apis;
        for component in [Component::StatefulSet, Component::ConfigMap] {
            for child in all.iter().filter(|it| it.component == component) {
                let failed = children::sync_one(apis, self.owner(), child).await?;
                progress.failures.extend(failed);
            }
        }
        if progress.failures.is_empty() {
            self.template.version = version;
        }
        Ok(())
    }
}
