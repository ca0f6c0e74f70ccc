//! The rolling update step of a reconcile: gathers the inputs of [`RollPlan`], and runs the upgrade engine if the plan
//! calls for it.

use druid_api::names;
use druid_common::clock::now;
use druid_operator_core::arbiter::{Grant, UPDATE_WAITS};
use druid_operator_core::etcds::{
    Pace, ReadinessUpdate, RollInputs, RollPlan, UpgradeProgress, is_progressing,
    with_snapshot_timeout,
};
use druid_upgrade::etcd::cluster::{ImageCheck, Process};
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::member_files::{self, Repair};
use druid_upgrade::refusal::Refusal;
use druid_upgrade::{DesiredState, Needs, Policy, Record, Step, Wait, WaitReason};
use druid_upgrade_engine::engine;
use kube::ResourceExt as _;
use serde_json::json;

use super::broken_pods::{replace_broken_pods, replace_restoring_pod, replace_stranded};
use super::images::{advance_image_check, image_check};
use super::platform::PodPlatform;
use super::readiness_update::update_on_readiness;
use super::restart::{prepare, preparing, replace_overdue};
use crate::etcds::cache::{Prepared, Refused};
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::engine_inputs::processes_with_refusals;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::grants::request_update;
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::plan::version::{next_version, permit, target_version, template_version};

/// Limits the engine's rounds per reconcile, so that the status stays current.
const MAX_ROUNDS: usize = 6;

/// Builds the engine's desired state.
fn desired_state(
    view: &EtcdView<'_>,
    version: Version,
    pause_after: Option<usize>,
) -> DesiredState {
    let limits = with_snapshot_timeout(view.context.limits, &view.desired.spec);
    DesiredState {
        target: MemberTemplate {
            version,
            template: view.template.template.clone(),
        },
        snapshot: view.spec().takes_snapshot_first(),
        policy: Policy {
            paused: view.is_paused(version),
            pause_after,
            hold_last: view.spec().upgrade.hold_last,
        },
        acknowledged: acknowledged(view),
        limits: view.spec().upgrade.limits(limits),
    }
}

/// Returns the number of the attempt whose halt is acknowledged, or 0.
fn acknowledged(view: &EtcdView<'_>) -> u32 {
    let value = view.desired.etcd.annotations().get(names::ACKNOWLEDGE_HALT);
    value.and_then(|it| it.parse().ok()).unwrap_or_default()
}

/// Runs the engine, if there is anything to do.
pub(crate) async fn update_members(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    if view.spec().bootstrap.is_some() {
        Box::pin(replace_restoring_pod(view, progress)).await?;
        return Ok(());
    }

    match roll_to_target(view, progress).await {
        Err(error @ (ReconcileError::Unobserved(_) | ReconcileError::Evicted(_))) => {
            progress.waiting_for = Some(WaitingFor::Others(format!("{UPDATE_WAITS}: {error}")));
            Ok(())
        }
        result => result,
    }
}

async fn roll_to_target(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    Box::pin(roll_to_next_version(view, progress)).await?;
    // The next step of a longer path starts at once, so that the status never reports success in between.
    if progress.step == Some(Step::Done) && template_version(view) != target_version(view) {
        Box::pin(roll_to_next_version(view, progress)).await?;
    }
    Ok(())
}

/// Carries out the [`RollPlan`].
async fn roll_to_next_version(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let record = match view.current_record() {
        Ok(record) => record,
        Err(cause) => {
            view.context.release_upgrade_slot(view.key);
            progress.refuse(view.key, [cause]);
            return Ok(());
        }
    };
    let mut plan = plan_update(view, &record, None, progress);
    if plan == RollPlan::TryReadinessUpdate {
        let readiness = Box::pin(update_on_readiness(view, progress)).await?;
        plan = plan_update(view, &record, Some(readiness), progress);
    }
    let is_restarting = matches!(plan, RollPlan::Prepare(_)) && record.current.is_some();
    if !matches!(plan, RollPlan::ChangeVersion(_)) && !is_restarting {
        view.context.release_upgrade_slot(view.key);
    }
    let mut wait = |what| {
        progress.waiting_for = Some(what);
        Ok(())
    };
    let want = match plan {
        RollPlan::Hold if view.spec().suspended && has_update_begun(view) => {
            let why = format!("{UPDATE_WAITS} while reconciliation is suspended");
            return wait(WaitingFor::Turn(why));
        }
        RollPlan::Hold | RollPlan::TryReadinessUpdate => return Ok(()),
        RollPlan::UpToDate => return replace_stranded(view, progress).await,
        RollPlan::WaitForMove => {
            let why =
                "until the source cluster's members have been removed, or the move is rolled back";
            return wait(WaitingFor::Others(format!("{UPDATE_WAITS} {why}")));
        }
        RollPlan::WaitForRollout => {
            let why = "the Etcd waits for its turn in the rollout (kubectl druid upgrade plan)";
            return wait(WaitingFor::Turn(why.to_owned()));
        }
        RollPlan::UpdateSpec => desired_state(view, view.template.version, None),
        RollPlan::Prepare(version) => desired_state(view, version, Some(0)),
        RollPlan::ChangeVersion(version)
            if view
                .context
                .acquire_upgrade_slot(view.key, upgrade_progress(&record)) =>
        {
            desired_state(view, version, None)
        }
        RollPlan::ChangeVersion(_) => {
            let limit = view.context.config.max_upgrades;
            return wait(WaitingFor::Turn(format!(
                "the limit of {limit} concurrent upgrades is reached (controllers.etcd.maxConcurrentUpgrades)"
            )));
        }
    };
    run_engine(view, &want, record, progress).await
}

/// A version change begins with the pod template, before any member restarts.
fn has_update_begun(view: &EtcdView<'_>) -> bool {
    let mut outdated = view.serving_other_version(view.template.version);
    view.is_update_unfinished() || outdated.next().is_some()
}

fn plan_update(
    view: &EtcdView<'_>,
    record: &Record,
    readiness: Option<ReadinessUpdate>,
    progress: &Progress,
) -> RollPlan {
    let (objects, spec) = (&view.observed.objects, &view.desired.spec);
    let inputs = RollInputs {
        spec,
        role: view.role(),
        is_applied: progress.failures.is_empty()
            && progress.pending_check.is_none()
            && objects.update_revision().is_some()
            && objects.replicas() == spec.replicas,
        template: &view.template,
        pods: &view.templates_of_pods().collect::<Vec<_>>(),
        has_failing_pod: view
            .processes()
            .values()
            .any(|it| matches!(it, Process::Failing { .. })),
        record,
        status: view.upgrade_status(),
        acknowledged: acknowledged(view),
        next: next_version(view, record),
        permit: permit(view, record),
        readiness,
    };
    inputs.plan(now())
}

async fn run_engine(
    view: &mut EtcdView<'_>,
    want: &DesiredState,
    record: Record,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let Some(grant) = request_update(view, progress).await? else {
        if record.current.is_none() {
            view.context.release_upgrade_slot(view.key);
        }
        // The sidecars may be following the orders of the task, so their refusals to start etcd do not count.
        return replace_broken_pods(view, view.processes()).await;
    };
    Box::pin(run_rounds(view, &grant, want, record, progress)).await
}

/// Runs up to [`MAX_ROUNDS`] rounds of the engine, unless a cached refusal is still valid.
async fn run_rounds(
    view: &mut EtcdView<'_>,
    grant: &Grant,
    want: &DesiredState,
    mut record: Record,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let repairs = view.desired.etcd.annotations().contains_key(names::REPAIR);
    let refused = view.cache.refused.take().filter(|_| !repairs);
    if let Some(refused) = refused.filter(|it| it.want == *want && now() < it.until) {
        if record.current.is_none() {
            view.context.release_upgrade_slot(view.key);
        }
        progress.step = Some(refused.step.clone());
        progress.shown.clone_from(&refused.shown);
        view.cache.refused = Some(refused);
        return Ok(());
    }
    for _ in 0..MAX_ROUNDS {
        let needs = std::mem::take(&mut view.cache.needs);
        let attempt = record.attempt;
        let step = engine::round(
            &mut PodPlatform {
                view,
                grant,
                progress,
                target: want.target.version,
            },
            want,
            &mut record,
            &needs,
        )
        .await?;
        if record.direction() != Direction::Same && matches!(step, Step::Wait(_) | Step::Refuse(_))
        {
            let mut others = processes_with_refusals(view).await?;
            others.retain(|name, _| record.current.iter().all(|it| it.member != *name));
            Box::pin(replace_broken_pods(view, others)).await?;
        }
        let again = Box::pin(follow_up(view, grant, &step, &record, attempt)).await?;
        if let Step::Observe(needs) = &step {
            view.cache.needs.clone_from(needs);
        }
        if !is_progressing(&step, record.current.is_some()) {
            view.context.release_upgrade_slot(view.key);
        }
        // An immediate retry would fail in the same way.
        if !progress.failures.is_empty() {
            break;
        }
        if let Step::Refuse(refusals) = &step
            && repairs
        {
            progress.step = Some(Step::Observe(Needs::Nothing));
            return Box::pin(repair(view, refusals)).await;
        }
        let is_expensive = Pace::of(&step) == Pace::Rarely;
        if let Some(wait) = Pace::Rarely.after().filter(|_| is_expensive) {
            view.cache.refused = Some(Box::new(Refused {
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
    view: &mut EtcdView<'_>,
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
                advance_image_check(view, target).await?;
            }
            Ok(true)
        }
        Step::Wait(Wait {
            why: WaitReason::Preparing(_),
            ..
        }) => {
            advance_image_check(view, target).await?;
            match image_check(view, target) {
                ImageCheck::Pending(_) => Ok(false),
                ImageCheck::NoObjection if view.template.version == target => {
                    prepare(view).await?;
                    Ok(preparing(view).is_none())
                }
                ImageCheck::NoObjection | ImageCheck::Failed(_) => Ok(true),
            }
        }
        Step::Refuse(refusals) if matches!(refusals[..], [Refusal::ImageUnusable { .. }]) => {
            advance_image_check(view, target).await?;
            Ok(false)
        }
        Step::Wait(Wait {
            why: WaitReason::NotStarted { member, .. },
            ..
        }) => {
            replace_overdue(view, member, grant).await?;
            Ok(false)
        }
        Step::Done => {
            view.cache.prepared = Prepared::default();
            (view.cache.taken, view.cache.verified) = (None, None);
            Ok(false)
        }
        Step::Wait(_) | Step::Refuse(_) | Step::Halt(_) => Ok(false),
    }
}

/// Repairs what the preflight has just found. The annotation is removed first, so a repair runs at most once.
async fn repair(view: &mut EtcdView<'_>, refusals: &[Refusal]) -> Result<(), ReconcileError> {
    let apis = view.apis;
    let done = json!({ "annotations": { names::REPAIR: null } });
    let written = apis.write_metadata(&view.desired.etcd, done).await?;
    view.refresh_etcd(written);
    let members = view.members().members;
    let all = member_files::repairs(refusals);
    if all.is_empty() {
        let why = "druid cannot repair the problems that block the upgrade";
        view.warn("Upgrade", "RepairFailed", why).await;
    }
    for it in all {
        view.notify("Upgrade", "Repairing", &it.to_string()).await;
        if let Err(why) = view.context.network.repair(&it, &members).await {
            view.warn("Upgrade", "RepairFailed", &why).await;
            break;
        }
        if let (Repair::RaftSnapshot, Some(done)) = (&it, &mut view.cache.wal_preparation) {
            done.forced_snapshots.count(true);
        }
    }
    Ok(())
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
