//! The rolling update step of a reconcile: gathers the inputs of [`RollPlan`], and runs the upgrade engine if the plan
//! calls for it.

use druid_common::clock::now;
use druid_core::api::{self, names};
use druid_core::etcd::cluster::{Answer, ImageCheck, Process};
use druid_core::etcd::member::MemberName;
use druid_core::etcd::member_template::MemberTemplate;
use druid_core::etcd::version::{Direction, Version};
use druid_core::operator::arbiter::Grant;
use druid_core::operator::etcds::{
    Pace, ReadinessUpdate, RollInputs, RollPlan, UpgradeProgress, is_progressing, stranded,
    with_snapshot_timeout,
};
use druid_core::operator::rollout::{Permit, Turn};
use druid_core::upgrade::member_files::{self, Repair};
use druid_core::upgrade::refusal::Refusal;
use druid_core::upgrade::{DesiredState, Needs, Phase, Policy, Record, Step, Wait, WaitReason};
use druid_upgrade_engine::engine;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use super::platform::PodPlatform;
use crate::etcds::cache::{Prepared, Refused};
use crate::etcds::members::write_gap::WriteGap;
use crate::etcds::observe::objects;
use crate::etcds::progress::{Progress, WaitingFor};
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::etcds::warning;

/// Limits the engine's rounds per reconcile, so that the status stays current.
const MAX_ROUNDS: usize = 6;

impl Reconcile<'_> {
    /// Returns the target of the next rolling update.
    fn next_version(&self, record: &Record) -> Version {
        self.catalog()
            .next_version(self.template_version(), self.target_version(), record)
    }

    /// Returns what the rollout permits for this Etcd.
    fn permit(&self, record: &Record) -> Permit {
        let rollout = self
            .context
            .rollout
            .as_ref()
            .filter(|it| it.governs(&self.desired.etcd));
        rollout.map_or(Permit::Roll, |it| {
            // The rollout reads `status.upgrade` of all Etcds. Without it, waves and limits would not hold.
            let turn = if self.state.is_pruned() {
                Turn::Later
            } else {
                it.turn(self.key)
            };
            turn.permit(record, self.template_version(), self.next_version(record))
        })
    }

    /// Returns the target version, if the Etcd is waiting for its turn in the rollout.
    pub(crate) fn pending_version(&self) -> Option<Version> {
        let record = self.current_record().ok()?;
        (self.permit(&record) != Permit::Roll).then(|| self.target_version())
    }

    /// Returns whether an approved version change is unfinished and is not waiting for its turn in a rollout.
    pub(crate) fn is_changing_version(&self) -> bool {
        let is_unfinished =
            |it: Record| it.phase != Phase::Done && it.direction() != Direction::Same;
        let differs = self.template_version() != self.target_version();
        self.desired.spec.running() > 0
            && self.pending_version().is_none()
            && (differs || self.current_record().is_ok_and(is_unfinished))
    }

    /// Starts measuring the longest write gap of an upgrade, if the rollout limits it. A single-member cluster is
    /// exempt, because every restart makes it unavailable.
    pub(crate) fn measure_write_gap(&mut self) {
        let limited = self
            .context
            .rollout
            .as_ref()
            .is_some_and(|it| it.policy.max_write_gap.is_some());
        let is_upgrade = || {
            self.current_record()
                .is_ok_and(|it| it.direction() == Direction::Upgrade)
        };
        if limited
            && self.desired.spec.replicas > 1
            && self.cache.clients.relay.is_none()
            && self.cache.write_gap.is_none()
            && is_upgrade()
        {
            let upgrade = self
                .desired
                .etcd
                .status
                .as_ref()
                .and_then(|it| it.upgrade.as_ref());
            let in_progress = upgrade.filter(|it| {
                it.finished_at.is_none()
                    && it
                        .record
                        .as_ref()
                        .is_some_and(|it| it.touched || it.snapshot.tries > 0)
            });
            let so_far = in_progress
                .and_then(|it| it.longest_write_gap_milliseconds)
                .unwrap_or_default();
            self.cache.write_gap = Some(WriteGap::start(self.members().members, so_far));
        }
    }

    /// Builds the engine's desired state.
    fn desired_state(&self, version: Version, pause_after: Option<usize>) -> DesiredState {
        let limits = with_snapshot_timeout(self.context.limits, &self.desired.spec);
        DesiredState {
            target: MemberTemplate {
                version,
                template: self.template.template.clone(),
            },
            snapshot: self.desired.spec.takes_snapshot_first(),
            policy: Policy {
                paused: self.desired.spec.upgrade.paused,
                pause_after,
                hold_last: self.desired.spec.upgrade.hold_last,
            },
            acknowledged: self.acknowledged(),
            limits: self.desired.spec.upgrade.limits(limits),
        }
    }

    /// Returns the number of the attempt whose halt is acknowledged, or 0.
    fn acknowledged(&self) -> u32 {
        let value = self.desired.etcd.annotations().get(names::ACKNOWLEDGE_HALT);
        value.and_then(|it| it.parse().ok()).unwrap_or_default()
    }

    /// Runs the engine, if there is anything to do.
    pub(crate) async fn roll(
        &mut self,
        mut progress: Progress,
    ) -> Result<Progress, ReconcileError> {
        if self.desired.spec.bootstrap.is_some() {
            Box::pin(self.replace_restoring_pod(&progress)).await?;
            return Ok(progress);
        }
        Box::pin(self.roll_to_next_version(&mut progress)).await?;
        // The next step of a longer path starts at once, so that the status never reports success in between.
        if progress.step == Some(Step::Done) && self.template_version() != self.target_version() {
            Box::pin(self.roll_to_next_version(&mut progress)).await?;
        }
        Ok(progress)
    }

    /// Applies a corrected spec to a member that has never run. The engine would wait for that member to be healthy.
    async fn replace_restoring_pod(&self, progress: &Progress) -> Result<(), ReconcileError> {
        let objects = &self.observed.objects;
        let newest = objects.update_revision();
        if newest.is_none() || !progress.failures.is_empty() || self.desired.spec.suspended {
            return Ok(());
        }
        for pod in objects.pods.values() {
            if objects::revision(pod) != newest && pod.metadata.deletion_timestamp.is_none() {
                self.context.apis.delete_pod_unchecked(pod).await?;
            }
        }
        Ok(())
    }

    /// Carries out the [`RollPlan`].
    async fn roll_to_next_version(
        &mut self,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        let record = match self.current_record() {
            Ok(record) => record,
            Err(cause) => {
                self.context.release_upgrade_slot(self.key);
                progress.refuse(self.key, [cause]);
                return Ok(());
            }
        };
        let mut plan = self.plan(&record, None, progress);
        if plan == RollPlan::TryReadinessUpdate {
            let readiness = Box::pin(self.update_on_readiness(progress)).await?;
            plan = self.plan(&record, Some(readiness), progress);
        }
        if !matches!(plan, RollPlan::ChangeVersion(_) | RollPlan::Prepare(_)) {
            self.context.release_upgrade_slot(self.key);
        }
        let mut wait = |what| {
            progress.waiting_for = Some(what);
            Ok(())
        };
        let want = match plan {
            RollPlan::Hold | RollPlan::TryReadinessUpdate => return Ok(()),
            RollPlan::UpToDate => return self.replace_stranded(progress).await,
            RollPlan::WaitForMove => {
                let why = "the rolling update waits until the source cluster's members have been removed, or the move is rolled back";
                return wait(WaitingFor::Others(why.to_owned()));
            }
            RollPlan::WaitForRollout => {
                let why = "the Etcd waits for its turn in the rollout (kubectl druid upgrade plan)";
                return wait(WaitingFor::Turn(why.to_owned()));
            }
            RollPlan::UpdateSpec => self.desired_state(self.template.version, None),
            RollPlan::Prepare(version) => self.desired_state(version, Some(0)),
            RollPlan::ChangeVersion(version)
                if self
                    .context
                    .acquire_upgrade_slot(self.key, upgrade_progress(&record)) =>
            {
                self.desired_state(version, None)
            }
            RollPlan::ChangeVersion(_) => {
                let limit = self.context.config.max_upgrades;
                return wait(WaitingFor::Turn(format!(
                    "the limit of {limit} concurrent upgrades is reached (controllers.etcd.maxConcurrentUpgrades)"
                )));
            }
        };
        self.run_engine(&want, record, progress).await
    }

    fn plan(
        &self,
        record: &Record,
        readiness: Option<ReadinessUpdate>,
        progress: &Progress,
    ) -> RollPlan {
        let (objects, spec) = (&self.observed.objects, &self.desired.spec);
        let status = self.desired.etcd.status.as_ref();
        let inputs = RollInputs {
            spec,
            role: self.role(),
            is_applied: progress.failures.is_empty()
                && progress.image_check.is_none()
                && objects.update_revision().is_some()
                && objects.replicas() == spec.replicas,
            template: &self.template,
            pods: &self.templates_of_pods().collect::<Vec<_>>(),
            has_failing_pod: self
                .processes()
                .values()
                .any(|it| matches!(it, Process::Failing { .. })),
            record,
            status: status.and_then(|it| it.upgrade.as_ref()),
            acknowledged: self.acknowledged(),
            next: self.next_version(record),
            permit: self.permit(record),
            readiness,
        };
        inputs.plan(now())
    }

    async fn run_engine(
        &mut self,
        want: &DesiredState,
        record: Record,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        let Some(grant) = self.request_update(progress).await? else {
            if record.current.is_none() {
                self.context.release_upgrade_slot(self.key);
            }
            return Ok(());
        };
        match Box::pin(self.run_rounds(&grant, want, record, progress)).await {
            Err(error @ ReconcileError::Unobserved(_)) => {
                progress.waiting_for = Some(WaitingFor::Others(error.to_string()));
                Ok(())
            }
            result => result,
        }
    }

    /// Runs up to [`MAX_ROUNDS`] rounds of the engine, unless a cached refusal is still valid.
    async fn run_rounds(
        &mut self,
        grant: &Grant,
        want: &DesiredState,
        mut record: Record,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        let repairs = self.desired.etcd.annotations().contains_key(names::REPAIR);
        let refused = self.cache.refused.take().filter(|_| !repairs);
        if let Some(refused) = refused.filter(|it| it.want == *want && now() < it.until) {
            if record.current.is_none() {
                self.context.release_upgrade_slot(self.key);
            }
            progress.step = Some(refused.step.clone());
            progress.shown.clone_from(&refused.shown);
            self.cache.refused = Some(refused);
            return Ok(());
        }
        for _ in 0..MAX_ROUNDS {
            let needs = std::mem::take(&mut self.cache.needs);
            let attempt = record.attempt;
            let step = engine::round(
                &mut PodPlatform {
                    reconcile: self,
                    grant,
                    progress,
                    target: want.target.version,
                },
                want,
                &mut record,
                &needs,
            )
            .await?;
            let again = Box::pin(self.follow_up(grant, &step, &record, attempt)).await?;
            if let Step::Observe(needs) = &step {
                self.cache.needs.clone_from(needs);
            }
            if !is_progressing(&step, record.current.is_some()) {
                self.context.release_upgrade_slot(self.key);
            }
            // An immediate retry would fail in the same way.
            if !progress.failures.is_empty() {
                break;
            }
            if let Step::Refuse(refusals) = &step
                && repairs
            {
                progress.step = Some(Step::Observe(Needs::Nothing));
                return Box::pin(self.repair(refusals)).await;
            }
            let is_expensive = Pace::of(&step) == Pace::Rarely;
            if let Some(wait) = Pace::Rarely.after().filter(|_| is_expensive) {
                self.cache.refused = Some(Box::new(Refused {
                    until: now() + wait,
                    want: want.clone(),
                    step: step.clone(),
                    shown: progress.shown.clone(),
                }));
            }
            progress.step = Some(step);
            if !again {
                break;
            }
        }
        Ok(())
    }

    /// Does the Kubernetes work that a step is waiting for. Returns whether the next round can start at once.
    async fn follow_up(
        &mut self,
        grant: &Grant,
        step: &Step,
        record: &Record,
        attempt_before: u32,
    ) -> Result<bool, ReconcileError> {
        let target = record.to.version;
        match step {
            Step::Act(_) | Step::Observe(_) => {
                // The nodes pull the images during the preflight and the snapshot.
                if record.attempt != attempt_before {
                    self.advance_image_check(target).await?;
                }
                Ok(true)
            }
            Step::Wait(Wait {
                why: WaitReason::Preparing(_),
                ..
            }) => {
                self.advance_image_check(target).await?;
                match self.image_check(target) {
                    ImageCheck::Pending(_) => Ok(false),
                    ImageCheck::NoObjection if self.template.version == target => {
                        self.prepare().await?;
                        Ok(self.preparing().is_none())
                    }
                    ImageCheck::NoObjection | ImageCheck::Failed(_) => Ok(true),
                }
            }
            Step::Refuse(refusals) if matches!(refusals[..], [Refusal::ImageUnusable { .. }]) => {
                self.advance_image_check(target).await?;
                Ok(false)
            }
            Step::Wait(Wait {
                why: WaitReason::NotStarted { member, .. },
                ..
            }) => {
                self.replace_overdue(member, grant).await?;
                Ok(false)
            }
            Step::Done => {
                self.cache.prepared = Prepared::default();
                (self.cache.taken, self.cache.verified) = (None, None);
                Ok(false)
            }
            Step::Wait(_) | Step::Refuse(_) | Step::Halt(_) => Ok(false),
        }
    }

    /// Repairs what the preflight has just found. The annotation is removed first, so a repair runs at most once.
    async fn repair(&mut self, refusals: &[Refusal]) -> Result<(), ReconcileError> {
        let apis = &self.context.apis;
        let done = json!({ "annotations": { names::REPAIR: null } });
        let written = apis.write_metadata(&self.desired.etcd, done).await?;
        self.refresh_etcd(written);
        let members = self.members().members;
        let etcd = &self.desired.etcd;
        let all = member_files::repairs(refusals);
        if all.is_empty() {
            let why = "druid cannot repair the problems that block the upgrade";
            apis.report(etcd, "Upgrade", warning(true), "RepairFailed", why)
                .await;
        }
        for it in all {
            apis.report(
                etcd,
                "Upgrade",
                warning(false),
                "Repairing",
                &it.to_string(),
            )
            .await;
            if let Err(why) = self.context.network.repair(&it, &members).await {
                apis.report(etcd, "Upgrade", warning(true), "RepairFailed", &why)
                    .await;
                break;
            }
            if let (Repair::RaftSnapshot, Some(done)) = (&it, &mut self.cache.wal_preparation) {
                done.forced_snapshots.count(true);
            }
        }
        Ok(())
    }

    /// Returns the effective template of each existing pod.
    pub(crate) fn templates_of_pods(&self) -> impl Iterator<Item = MemberTemplate> {
        (0..self.desired.spec.replicas).filter_map(|ordinal| {
            let pod = self
                .observed
                .objects
                .pods
                .get(&self.desired.spec.pod(ordinal))?;
            let name = MemberName(self.desired.spec.member(ordinal));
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

    /// Deletes pods that cannot pull an image which the template no longer uses. A change of images alone starts no
    /// rolling update, so nothing else would replace these pods.
    async fn replace_stranded(&self, progress: &mut Progress) -> Result<(), ReconcileError> {
        let objects = &self.observed.objects;
        let old = objects
            .pods
            .values()
            .filter(|it| objects::revision(it) != objects.update_revision());
        let all: Vec<_> = old.filter(|it| stranded(it)).cloned().collect();
        if all.is_empty() || self.request_update(progress).await?.is_none() {
            return Ok(());
        }
        for pod in &all {
            tracing::info!(
                namespace = self.key.namespace,
                pod = pod.name_any(),
                "replacing a pod that cannot pull an outdated image"
            );
            self.context.apis.delete_pod_unchecked(pod).await?;
        }
        Ok(())
    }

    /// Returns whether a rolling update has restarted members and is unfinished. An unreadable record counts as such.
    pub(crate) fn is_update_unfinished(&self) -> bool {
        self.current_record().map_or(true, |it| {
            it.current.is_some() || it.touched && it.phase != Phase::Done
        })
    }

    pub(crate) fn stored_record(&self) -> Option<api::UpgradeRecord> {
        let upgrade = self
            .desired
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.upgrade.as_ref());
        upgrade.and_then(|it| it.record.clone())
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
        let mut pods = self.observed.objects.pods.values();
        let of = |pod: &Pod| {
            self.observed
                .objects
                .revision_template(pod, &self.revisions, &self.template, None)
        };
        pods.next().map_or_else(|| self.template.clone(), of)
    }
}

fn upgrade_progress(record: &Record) -> UpgradeProgress {
    if record.current.is_some() {
        UpgradeProgress::Replacing
    } else if record.touched {
        UpgradeProgress::Halfway
    } else {
        UpgradeProgress::Nothing
    }
}
