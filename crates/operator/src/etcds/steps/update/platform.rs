//! Implements the upgrade engine's [`Platform`] for Kubernetes pods.

use druid_common::clock::now;
use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::snapshot_task;
use druid_operator_core::ops_task::Cluster;
use druid_operator_core::status::operation::Failure;
use druid_operator_core::upgrade_summary::summarize;
use druid_upgrade::etcd::cluster::{Answered, ClusterState, DeepReads, Observation};
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::member_files::Repair;
use druid_upgrade::{Act, Decision, Needs, Record, auth};
use druid_upgrade_engine::engine::Platform;

use super::UpdateStep;
use crate::etcds::Context;
use crate::etcds::act::children::{children, owner, sync_version};
use crate::etcds::act::members::{move_leader, try_repair, write_probe};
use crate::etcds::act::restart::{preparing, restart};
use crate::etcds::cache::UpdateCache;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::engine_inputs::{
    ObservedSnapshot, deep_reads, observation, observe_snapshot,
};
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::preflight::complete_preflight;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::images::{image_check, image_to_pin, unverified_images};
use crate::etcds::plan::progress::{UpdateResult, refusal};
use crate::etcds::plan::render::rendered;
use crate::etcds::plan::update::write_gap_to_continue;
use crate::etcds::plan::version::is_template_mislabeled;
use crate::etcds::report::outcome::unapproved_message;
use crate::etcds::state::StoredGrant;
use crate::etcds::writer::{StateChange, StateWriter};

/// The upgrade engine's platform for one run of the engine.
///
/// The engine has its own loop of observing, recording and acting, so the platform borrows the observer and the state
/// writer. The desired state and the results of the other steps are read-only.
pub(super) struct PodPlatform<'a, 'r> {
    pub(super) step: UpdateStep<'a>,
    pub(super) grant: &'a Grant,
    /// The version whose images are checked.
    pub(super) target: Version,
    pub(super) observer: &'a mut Observer<'r>,
    pub(super) writer: &'a mut StateWriter<'r>,
    pub(super) cache: &'a mut UpdateCache,
    pub(super) result: &'a mut UpdateResult,
    /// The pre-upgrade snapshot in the engine's last observation.
    pub(super) snapshot: Option<ObservedSnapshot>,
}

impl Platform for PodPlatform<'_, '_> {
    type Error = ReconcileError;

    async fn observe(
        &mut self,
        snapshot: &str,
        needs: &Needs,
    ) -> Result<Observation, ReconcileError> {
        let UpdateStep {
            context, desired, ..
        } = self.step;
        let apis = &context.apis;
        self.observer.observe_for_decision(&desired.spec).await?;
        if is_template_mislabeled(&self.view()) {
            return Err(ReconcileError::VersionMislabeled);
        }
        self.writer.stage_update_revision(desired, self.observer);

        let snapshot = observe_snapshot(
            apis,
            &desired.spec.identity,
            &mut self.cache.reads,
            snapshot,
        )
        .await?;
        let seen = observation(apis, &self.view(), &snapshot).await?;
        self.snapshot = Some(snapshot);

        let members = self.observer.members(&desired.spec);
        let view = self.writer.view(desired, self.observer);
        let checks = &mut self.cache.reads.checks;
        let survey = &view.observed.survey;
        let mut deep_reads =
            deep_reads(context, &view, checks, needs, &members, survey, self.grant).await;
        if let DeepReads::Preflight(reads) = &mut deep_reads {
            complete_preflight(context, &view, &members, reads).await?;
            reads.forced_snapshots = self.cache.wal_preparation(view.attempt()).forced_snapshots;

            if let Ok(record) = view.current_record()
                && let Some(risk) = auth::warning(record.from.version, record.to.version, reads)
            {
                apis.warn(view.etcd, "Upgrade", "AuthenticationRisk", &risk)
                    .await;
            }
        }

        self.observer.require_no_lost_call()?;
        if matches!(deep_reads, DeepReads::Comparing(_)) {
            self.measure_write_gap();
        }

        Ok(Observation {
            deep_reads,
            preparing: preparing(&self.view(), &self.cache.prepared),
            images: image_check(&self.view(), &self.cache.image_checks, self.target),
            ..seen
        })
    }

    /// Only stages the record. It is stored before every action, and anything lost earlier is observed again.
    async fn record(&mut self, record: &Record) -> Result<(), ReconcileError> {
        self.writer.stage(StateChange::UpgradeRecord(record));
        Ok(())
    }

    async fn report(
        &mut self,
        decision: &Decision,
        seen: &Observation,
    ) -> Result<(), ReconcileError> {
        let view = self.writer.view(self.step.desired, self.observer);
        let task = self.snapshot.as_ref().map(|snapshot| &snapshot.task);
        let Some(mut summary) = summarize(decision, seen, task, view.upgrade_status(), now())
        else {
            return Ok(());
        };
        if let Some(why) = unverified_images(&view, &self.cache.image_checks, self.target) {
            summary.message = format!(
                "{}; the new images are not verified: {why}",
                summary.message
            );
        }

        if self.cache.logged != summary.message {
            self.cache.logged.clone_from(&summary.message);
            tracing::info!(
                namespace = view.key.namespace,
                name = view.key.name,
                phase = summary.phase.word(),
                "{}",
                summary.message
            );
        }
        self.result.summary = Some(summary);
        Ok(())
    }

    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()> {
        let members = self.observer.members(&self.step.desired.spec);
        let attempt = self.view().attempt();
        let preparation = self.cache.wal_preparation(attempt);
        write_probe(&*self.step.context.network, &members, etcd, preparation).await
    }

    async fn act(&mut self, act: &Act) -> Result<(), ReconcileError> {
        if let Act::SetTemplate(version) = act
            && let Err(failure) = self.admit_version(*version)
        {
            self.result.failures.push(failure);
            return Ok(());
        }
        self.measure_write_gap();

        // The snapshot is a task, which would wait for the grant. Other actions store the grant together with the record.
        if !matches!(act, Act::TakeSnapshot(_) | Act::VerifySnapshot(_)) {
            self.writer.stage(StateChange::HeldGrant(self.grant));
        }
        let progress = self.step.earlier.with_update(self.result);
        self.writer
            .write_status(self.step.desired, self.observer, progress)
            .await?;

        let key = self.writer.key();
        tracing::info!(namespace = key.namespace, name = key.name, "{act}");
        self.execute(act).await
    }
}

impl PodPlatform<'_, '_> {
    pub(super) fn view(&self) -> EtcdView<'_> {
        self.writer.view(self.step.desired, self.observer)
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.step.earlier.with_update(self.result).is_blocked()
    }

    pub(super) async fn begin_disruption(&mut self) -> Result<StoredGrant, ReconcileError> {
        self.writer
            .begin_disruption(self.observer, self.grant)
            .await
    }

    /// Pins the image of `version`, and checks that the pod template may change.
    fn admit_version(&mut self, version: Version) -> Result<(), Failure> {
        let key = self.writer.key();
        let image = image_to_pin(&self.view(), &self.cache.image_checks, version)
            .map_err(|error| refusal(key, error))?;
        self.writer.stage(StateChange::PinnedImage(version, image));

        // Writing the template would also apply an unapproved spec. Only a member that is being restarted justifies that.
        if !self.step.desired.applies && !self.writer.has_staged_restart() {
            return Err(refusal(key, unapproved_message(&self.view())));
        }
        Ok(())
    }

    /// Executes an action whose record is stored.
    async fn execute(&mut self, act: &Act) -> Result<(), ReconcileError> {
        let UpdateStep {
            context, desired, ..
        } = self.step;
        let Context { apis, network, .. } = context;
        let members = self.observer.members(&desired.spec);
        let view = self.writer.view(desired, self.observer);

        match act {
            Act::TakeSnapshot(name) => {
                let task = snapshot_task(&desired.spec.identity, name, view.snapshot_timeout());
                apis.create_task(&task).await?;
            }
            Act::VerifySnapshot(name) => {
                if let Some(taken) = self
                    .snapshot
                    .as_ref()
                    .and_then(|snapshot| snapshot.taken.clone())
                {
                    let sidecar = Cluster::of(view.etcd).sidecar;
                    let progress =
                        network.verify(&apis.client, sidecar, taken, view.snapshot_timeout());
                    self.cache.reads.verified = Some((name.clone(), progress));
                }
            }
            Act::SetTemplate(version) => self.set_template(*version).await?,
            Act::StartDowngradeJob(to) => network.set_downgrade_job(&members, Some(*to)).await,
            Act::CancelDowngradeJob => network.set_downgrade_job(&members, None).await,
            // The next preflight decides whether this has helped.
            Act::ForceRaftSnapshot => {
                let is_saved =
                    try_repair(context, view.etcd, &members, &Repair::RaftSnapshot).await;
                self.cache
                    .wal_preparation(view.attempt())
                    .forced_snapshots
                    .count(is_saved);
            }
            Act::MoveLeader { from, to } => {
                move_leader(&**network, &view.observed.survey, &members, from, to).await;
                let pods: Vec<_> = view.observed.objects.pods.keys().cloned().collect();
                network
                    .refresh_leadership(&view.sidecars(&apis.client), &pods)
                    .await;
            }
            Act::Restart {
                member,
                incarnation,
            } => {
                let grant = self.begin_disruption().await?;
                restart(
                    apis,
                    &self.view(),
                    &self.cache.prepared,
                    member,
                    *incarnation,
                    &grant,
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn set_template(&mut self, version: Version) -> Result<(), ReconcileError> {
        // With a later version in the template, an eviction would upgrade a member out of turn.
        if version > self.view().template.version {
            self.begin_disruption().await?;
        }

        let view = self.writer.view(self.step.desired, self.observer);
        let children = match rendered(&view, version) {
            Ok(objects) => children(&objects)?,
            Err(error) => {
                self.result.failures.push(refusal(view.key, error));
                return Ok(());
            }
        };
        let failures = sync_version(&self.step.context.apis, owner(&view), &children).await?;
        self.result.failures.extend(failures);

        if !self.is_blocked() {
            let template = view.template.template.clone();
            self.writer
                .stage(StateChange::Template(MemberTemplate { version, template }));
        }
        Ok(())
    }

    fn measure_write_gap(&mut self) {
        if let Some(longest_so_far) = write_gap_to_continue(&self.view()) {
            self.observer
                .measure_write_gap(&self.step.desired.spec, longest_so_far);
        }
    }
}
