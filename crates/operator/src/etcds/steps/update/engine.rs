//! Runs rounds of the upgrade engine, and does the Kubernetes work that the engine waits for.

use druid_api::names;
use druid_common::clock::now;
use druid_operator_core::etcds::in_place::{Fallback, Patched};
use druid_operator_core::etcds::{Pace, is_progressing};
use druid_upgrade::etcd::cluster::ImageCheck;
use druid_upgrade::etcd::version::Direction;
use druid_upgrade::member_files::Repair;
use druid_upgrade::refusal::Refusal;
use druid_upgrade::{DesiredState, Needs, Record, Step, Wait, WaitReason};
use druid_upgrade_engine::engine;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::UpdateStep;
use super::platform::PodPlatform;
use crate::etcds::Context;
use crate::etcds::act::broken_pods::replace_broken_pods;
use crate::etcds::act::images::advance_image_check;
use crate::etcds::act::members::repair_all;
use crate::etcds::act::restart::{prepare, preparing, replace_pod};
use crate::etcds::apis::Apis;
use crate::etcds::cache::{Prepared, Refused, UpdateCache};
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::engine_inputs::processes_with_refusals;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::images::image_check;
use crate::etcds::plan::progress::UpdateResult;
use crate::request::ApiError;

/// Limits the engine's rounds per reconcile, so that the status stays current.
const MAX_ROUNDS: usize = 6;

/// Runs up to [`MAX_ROUNDS`] rounds of the engine, unless a cached refusal is still valid.
pub(super) async fn run_engine(
    mut platform: PodPlatform<'_, '_>,
    want: &DesiredState,
    mut record: Record,
) -> Result<(), ReconcileError> {
    let UpdateStep {
        context, desired, ..
    } = platform.step;
    let key = platform.writer.key();
    let is_repair_requested = platform
        .view()
        .etcd
        .annotations()
        .contains_key(names::REPAIR);

    let cached = &mut platform.cache.refused;
    cached
        .take_if(|refused| is_repair_requested || refused.want != *want || now() >= refused.until);
    if let Some(refused) = cached {
        if record.current.is_none() {
            context.release_upgrade_slot(key);
        }
        platform.result.step = Some(refused.step.clone());
        platform.result.summary.clone_from(&refused.summary);
        return Ok(());
    }

    for _ in 0..MAX_ROUNDS {
        let needs = std::mem::take(&mut platform.cache.needs);
        let attempt_before = record.attempt;
        let step = engine::round(&mut platform, want, &mut record, &needs).await?;

        let view = platform.writer.view(desired, platform.observer);
        replace_blocking_pods(&context.apis, &view, &step, &record).await?;
        let may_continue = follow_up(
            context,
            &view,
            platform.cache,
            &step,
            &record,
            attempt_before,
        )
        .await?;
        if let Some(pod) = overdue_pod(&view, &step) {
            let grant = platform.begin_disruption().await?;
            replace_pod(
                &context.apis,
                &platform.view(),
                &pod,
                &Fallback::NotRestarted,
                &grant,
            )
            .await?;
        }

        if let Step::Observe(needs) = &step {
            platform.cache.needs.clone_from(needs);
        }
        if !is_progressing(&step, record.current.is_some()) {
            context.release_upgrade_slot(key);
        }
        // An immediate retry would fail in the same way.
        if platform.is_blocked() {
            break;
        }
        if is_repair_requested && let Step::Refuse(refusals) = &step {
            return Ok(repair(platform, refusals).await?);
        }

        if let Some(refused) = expensive_refusal(want, &step, platform.result) {
            platform.cache.refused = Some(refused);
        }
        platform.result.step = Some(step);
        if !may_continue {
            break;
        }
    }
    Ok(())
}

/// Returns the entry to cache if evaluating the step again would read all data of the members.
fn expensive_refusal(
    want: &DesiredState,
    step: &Step,
    result: &UpdateResult,
) -> Option<Box<Refused>> {
    if Pace::of(step) != Pace::Rarely {
        return None;
    }
    Some(Box::new(Refused {
        until: now() + Pace::Rarely.after()?,
        want: want.clone(),
        step: step.clone(),
        summary: result.summary.clone(),
    }))
}

/// A version change waits for members that are down, and those may need a corrected spec to start.
async fn replace_blocking_pods(
    apis: &Apis,
    view: &EtcdView<'_>,
    step: &Step,
    record: &Record,
) -> Result<(), ApiError> {
    if record.direction() == Direction::Same || !matches!(step, Step::Wait(_) | Step::Refuse(_)) {
        return Ok(());
    }

    // The engine itself decides about the member that it is restarting.
    let mut others = processes_with_refusals(apis, view).await?;
    if let Some(restart) = &record.current {
        others.remove(&restart.member);
    }
    replace_broken_pods(apis, view, others).await
}

/// Returns the pod of the awaited member if kubelet has not acted on its patched images in time.
fn overdue_pod(view: &EtcdView<'_>, step: &Step) -> Option<Pod> {
    let Step::Wait(Wait {
        why: WaitReason::NotStarted { member, .. },
        ..
    }) = step
    else {
        return None;
    };
    view.pod_of(member)
        .filter(|pod| Patched::of(pod).is_overdue(pod, now()))
        .cloned()
}

/// Advances the image check and the preparation of in-place restarts. Returns whether the next round can start at once.
async fn follow_up(
    context: &Context,
    view: &EtcdView<'_>,
    cache: &mut UpdateCache,
    step: &Step,
    record: &Record,
    attempt_before: u32,
) -> Result<bool, ApiError> {
    let apis = &context.apis;
    let checks = &mut cache.image_checks;
    let target = record.to.version;

    match step {
        Step::Act(_) | Step::Observe(_) => {
            // The nodes pull the images during the preflight and the snapshot.
            if record.attempt != attempt_before {
                advance_image_check(apis, view, checks, target).await?;
            }
            Ok(true)
        }
        Step::Wait(Wait {
            why: WaitReason::Preparing(_),
            ..
        }) => {
            advance_image_check(apis, view, checks, target).await?;
            match image_check(view, checks, target) {
                ImageCheck::Pending(_) => Ok(false),
                ImageCheck::NoObjection if view.template.version == target => {
                    cache.prepared = prepare(context, view, &cache.prepared, checks).await?;
                    Ok(preparing(view, &cache.prepared).is_none())
                }
                ImageCheck::NoObjection | ImageCheck::Failed(_) => Ok(true),
            }
        }
        Step::Refuse(refusals) if matches!(refusals[..], [Refusal::ImageUnusable { .. }]) => {
            advance_image_check(apis, view, checks, target).await?;
            Ok(false)
        }
        Step::Done => {
            cache.prepared = Prepared::default();
            cache.reads.taken = None;
            cache.reads.verified = None;
            Ok(false)
        }
        Step::Wait(_) | Step::Refuse(_) | Step::Halt(_) => Ok(false),
    }
}

/// Repairs what the preflight has just found. The annotation is removed first, so a repair runs at most once.
async fn repair(platform: PodPlatform<'_, '_>, refusals: &[Refusal]) -> Result<(), ApiError> {
    platform.result.step = Some(Step::Observe(Needs::Nothing));
    platform.writer.remove_annotations(&[names::REPAIR]).await?;

    let members = platform.observer.members(&platform.step.desired.spec);
    let repaired = repair_all(
        platform.step.context,
        platform.view().etcd,
        &members,
        refusals,
    )
    .await;
    for repair in repaired {
        if let (Repair::RaftSnapshot, Some(preparation)) =
            (repair, &mut platform.cache.wal_preparation)
        {
            preparation.forced_snapshots.count(true);
        }
    }
    Ok(())
}
