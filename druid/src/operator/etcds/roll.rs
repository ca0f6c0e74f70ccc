//! Which member of an Etcd may go: the engine goes on, if there is anything to do and it is its turn.

use druid_core::api::{self, names};
use druid_core::etcd::cluster::{Answer, ImageCheck};
use druid_core::etcd::member::MemberName;
use druid_core::etcd::member_template::MemberTemplate;
use druid_core::etcd::version::{Direction, Version};
use druid_core::operator::etcds::{
    Pace, ReadinessUpdate, RollInputs, RollPlan, UpgradeProgress, moves, stranded,
};
use druid_core::operator::ops_task::{at_work, recovering};
use druid_core::operator::rollout::{Permit, Turn};
use druid_core::upgrade::member_files::Repair;
use druid_core::upgrade::refusal::Refusal;
use druid_core::upgrade::{
    DesiredState, Needs, Phase, Policy, Record, Step, Wait, WaitReason, member_files,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

use super::cache::{Prepared, Refused};
use super::platform::PodPlatform;
use super::progress::{Progress, WaitingFor};
use super::reconcile::{Reconcile, ReconcileError};
use super::write_gap::WriteGap;
use super::{cluster_objects, warning};
use crate::clock::now;
use crate::upgrade::engine;

/// So many rounds of the engine in one reconcile at most: what people are told must not wait for long.
const ROUNDS: usize = 6;

impl Reconcile<'_> {
    /// The release that the next roll would lead to.
    fn next_version(&self, record: &Record) -> Version {
        self.catalog()
            .next_version(self.template_version(), self.target_version(), record)
    }

    /// How far the rollout lets the engine go.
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

    /// The release that it waits for its turn to go to.
    pub(super) fn pending_version(&self) -> Option<Version> {
        let record = self.current_record().ok()?;
        (self.permit(&record) != Permit::Roll).then(|| self.target_version())
    }

    /// Whether an approved change of the etcd version is unfinished, and does not wait for its turn in a rollout.
    pub(super) fn is_changing_version(&self) -> bool {
        let is_unfinished =
            |it: Record| it.phase != Phase::Done && it.direction() != Direction::Same;
        let differs = self.template_version() != self.target_version();
        self.desired.spec.running() > 0
            && self.pending_version().is_none()
            && (differs || self.current_record().is_ok_and(is_unfinished))
    }

    /// Begins to measure the longest write gap of an upgrade, if the rollout has a limit for it. A single member is
    /// away whenever it is restarted.
    pub(super) fn measure_write_gap(&mut self) {
        let limited = self
            .context
            .rollout
            .as_ref()
            .is_some_and(|it| it.policy.max_write_gap.is_some());
        let goes_up = || {
            self.current_record()
                .is_ok_and(|it| it.direction() == Direction::Upgrade)
        };
        if limited && self.desired.spec.replicas > 1 && self.cache.write_gap.is_none() && goes_up()
        {
            let upgrade = self
                .desired
                .etcd
                .status
                .as_ref()
                .and_then(|it| it.upgrade.as_ref());
            let begun = upgrade.filter(|it| {
                it.finished_at.is_none() && it.record.as_ref().is_some_and(|it| it.touched)
            });
            let so_far = begun
                .and_then(|it| it.longest_write_gap_milliseconds)
                .unwrap_or_default();
            self.cache.write_gap = Some(WriteGap::start(self.members().members, so_far));
        }
    }

    /// What is wanted of the engine.
    fn want(&self, version: Version, pause_after: Option<usize>) -> DesiredState {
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
            limits: self.desired.spec.upgrade.limits(self.context.limits),
        }
    }

    /// The number of the attempt whose halt is acknowledged; 0 for none.
    fn acknowledged(&self) -> u32 {
        let value = self.desired.etcd.annotations().get(names::ACKNOWLEDGE_HALT);
        value.and_then(|it| it.parse().ok()).unwrap_or_default()
    }

    /// Runs the engine, if there is anything to do.
    pub(super) async fn roll(
        &mut self,
        mut progress: Progress,
    ) -> Result<Progress, ReconcileError> {
        Box::pin(self.roll_to_next_release(&mut progress)).await?;
        // The next step of a longer path starts at once, so that the status never reports success in between.
        if progress.step == Some(Step::Done) && self.template_version() != self.target_version() {
            Box::pin(self.roll_to_next_release(&mut progress)).await?;
        }
        Ok(progress)
    }

    /// Carries out the [`RollPlan`].
    async fn roll_to_next_release(
        &mut self,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        let record = match self.current_record() {
            Ok(record) => record,
            Err(cause) => {
                self.context.leave(self.key);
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
            self.context.leave(self.key);
        }
        let mut wait = |what| {
            progress.waiting_for = Some(what);
            Ok(())
        };
        let want = match plan {
            RollPlan::Hold | RollPlan::TryReadinessUpdate => return Ok(()),
            RollPlan::UpToDate => return self.replace_stranded(progress).await,
            RollPlan::WaitForMove => {
                let why =
                    "members are restarted once those of the cluster that was joined have left";
                return wait(WaitingFor::Others(why.to_owned()));
            }
            RollPlan::WaitForRollout => {
                let why = "it waits for its turn in the rollout (kubectl druid upgrade plan)";
                return wait(WaitingFor::Turn(why.to_owned()));
            }
            RollPlan::UpdateSpec => self.want(self.template.version, None),
            RollPlan::Prepare(version) => self.want(version, Some(0)),
            RollPlan::ChangeVersion(version) if self.context.enter(self.key, begun(&record)) => {
                self.want(version, None)
            }
            RollPlan::ChangeVersion(_) => {
                let limit = self.context.config.max_upgrades;
                return wait(WaitingFor::Turn(format!(
                    "{limit} upgrades are under way, and no more at once (controllers.etcd.maxConcurrentUpgrades)"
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
            is_applied: progress.failures.is_empty()
                && progress.image_check.is_none()
                && objects.newest().is_some()
                && objects.wanted() == spec.replicas,
            template: &self.template,
            pods: &self.templates_of_pods().collect::<Vec<_>>(),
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
        // A member that is being replaced comes first, unless all of them are held; the next one waits.
        let is_replacing = record.current.is_some();
        if self.others_work(is_replacing, progress).await? {
            if !is_replacing {
                self.context.leave(self.key);
            }
            return Ok(());
        }
        match Box::pin(self.rounds(want, record, progress)).await {
            Err(error @ ReconcileError::Unobserved(_)) => {
                progress.waiting_for = Some(WaitingFor::Others(error.to_string()));
                Ok(())
            }
            result => result,
        }
    }

    /// Lets it go on for a few rounds, unless what stood against it was found out a moment ago.
    async fn rounds(
        &mut self,
        want: &DesiredState,
        mut record: Record,
        progress: &mut Progress,
    ) -> Result<(), ReconcileError> {
        let repairs = self.desired.etcd.annotations().contains_key(names::REPAIR);
        let refused = self.cache.refused.take().filter(|_| !repairs);
        if let Some(refused) = refused.filter(|it| it.want == *want && now() < it.until) {
            if record.current.is_none() {
                self.context.leave(self.key);
            }
            progress.step = Some(refused.step.clone());
            progress.shown.clone_from(&refused.shown);
            self.cache.refused = Some(refused);
            return Ok(());
        }
        for _ in 0..ROUNDS {
            let needs = std::mem::take(&mut self.cache.needs);
            let attempt = record.attempt;
            let step = engine::round(
                &mut PodPlatform {
                    reconcile: self,
                    progress,
                    target: want.target.version,
                },
                want,
                &mut record,
                &needs,
            )
            .await?;
            let again = Box::pin(self.follow_up(&step, &record, attempt)).await?;
            if let Step::Observe(needs) = &step {
                self.cache.needs.clone_from(needs);
            }
            if !moves(&step, record.current.is_some()) {
                self.context.leave(self.key);
            }
            // What stands against it does not pass in a moment.
            if !progress.failures.is_empty() {
                break;
            }
            if let Step::Refuse(refusals) = &step
                && repairs
            {
                progress.step = Some(Step::Observe(Needs::Nothing));
                return Box::pin(self.repair(refusals)).await;
            }
            let seldom = Pace::of(&step) == Pace::Rarely;
            if let Some(wait) = Pace::Rarely.after().filter(|_| seldom) {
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

    /// Does for pods what a step waits for. Returns whether the next round can begin at once.
    async fn follow_up(
        &mut self,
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
                self.replace_overdue(member).await?;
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

    /// Repairs what was found a moment ago, once: the annotation that asks for it goes first.
    async fn repair(&mut self, refusals: &[Refusal]) -> Result<(), ReconcileError> {
        let apis = &self.context.apis;
        let done = json!({ "annotations": { names::REPAIR: null } });
        let written = apis.write_metadata(&self.desired.etcd, done).await?;
        self.written(written);
        let members = self.members().members;
        let etcd = &self.desired.etcd;
        let all = member_files::repairs(refusals);
        if all.is_empty() {
            let why = "what refuses the upgrade is nothing that druid repairs";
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

    /// What each pod is made from.
    pub(super) fn templates_of_pods(&self) -> impl Iterator<Item = MemberTemplate> {
        (0..self.desired.spec.replicas).filter_map(|ordinal| {
            let pod = self
                .observed
                .objects
                .pods
                .get(&self.desired.spec.pod(ordinal))?;
            let name = MemberName(self.desired.spec.member(ordinal));
            let says = self
                .observed
                .survey
                .etcd
                .members
                .get(&name)
                .and_then(Answer::status);
            let says = says.map(|it| it.version);
            Some(self.observed.objects.effective_template(
                pod,
                &self.revisions,
                &self.template,
                says,
            ))
        })
    }

    /// Whether a task works on the members: no member is restarted meanwhile. With one being replaced, whether
    /// that task is a recovery.
    pub(super) async fn others_work(
        &self,
        is_replacing: bool,
        progress: &mut Progress,
    ) -> Result<bool, ReconcileError> {
        let tasks = self.context.apis.tasks(&self.key.namespace).await?;
        let task = if is_replacing {
            recovering(&self.key.name, &tasks)
        } else {
            at_work(&self.key.name, &tasks)
        };
        let Some(task) = task else { return Ok(false) };
        let why = format!("EtcdOpsTask {task} is at work on the members");
        progress.waiting_for = Some(WaitingFor::Others(why));
        Ok(true)
    }

    /// Lets pods be made anew that wait for an image which the newest template names no more: where only
    /// images differ there is no roll, and nobody else would ever replace them.
    async fn replace_stranded(&self, progress: &mut Progress) -> Result<(), ReconcileError> {
        let objects = &self.observed.objects;
        let old = objects
            .pods
            .values()
            .filter(|it| cluster_objects::revision(it) != objects.newest());
        let all: Vec<_> = old.filter(|it| stranded(it)).cloned().collect();
        if all.is_empty() || self.others_work(true, progress).await? {
            return Ok(());
        }
        for pod in &all {
            tracing::info!(
                namespace = self.key.namespace,
                pod = pod.name_any(),
                "it waits for an image that is asked for no more, and is made anew"
            );
            self.context.apis.delete_pod(pod).await?;
        }
        Ok(())
    }

    /// Whether a roll has restarted members and is not done, or nobody can tell.
    pub(super) fn is_halfway(&self) -> bool {
        self.current_record().map_or(true, |it| {
            it.current.is_some() || it.touched && it.phase != Phase::Done
        })
    }

    pub(super) fn stored(&self) -> Option<api::UpgradeRecord> {
        let upgrade = self
            .desired
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.upgrade.as_ref());
        upgrade.and_then(|it| it.record.clone())
    }

    /// How far the engine is.
    pub(super) fn current_record(&self) -> Result<Record, String> {
        if let Some(unwritten) = self.cache.unwritten_record(&self.desired.etcd) {
            return Ok(unwritten.record.clone());
        }
        match self.stored() {
            Some(stored) => stored
                .read(&self.template.template)
                .map_err(|it| it.to_string()),
            None => Ok(Record::new(self.begun_from(), now())),
        }
    }

    /// What the members were made from before the first roll of their life.
    fn begun_from(&self) -> MemberTemplate {
        let mut pods = self.observed.objects.pods.values();
        let of = |pod: &Pod| {
            self.observed
                .objects
                .revision_template(pod, &self.revisions, &self.template, None)
        };
        pods.next().map_or_else(|| self.template.clone(), of)
    }
}

/// How far an attempt is.
fn begun(record: &Record) -> UpgradeProgress {
    if record.current.is_some() {
        UpgradeProgress::Replacing
    } else if record.touched {
        UpgradeProgress::Halfway
    } else {
        UpgradeProgress::Nothing
    }
}
