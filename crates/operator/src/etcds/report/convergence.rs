//! Measures the progress of the current operation for [`druid_operator_core::status::progress`].

use druid_api::Time;
use druid_common::clock::now;
use druid_operator_core::etcds::ready;
use druid_operator_core::etcds::scale_in::ScaleInBlocker;
use druid_operator_core::status::operation::Outcome;
use druid_operator_core::status::progress::{Convergence, MIN_PROGRESS_TIMEOUT, ProgressDeadline};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::{Step, WaitReason};
use jiff::SignedDuration;

use super::outcome::outcome;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::{Progress, WaitingFor};

/// Classifies the reconcile. The state must have the result of [`progress_deadline`].
pub(super) fn convergence(
    view: &EtcdView<'_>,
    progress: Progress<'_>,
    outcome: &Outcome,
) -> Convergence {
    if is_settled(outcome, progress) {
        return Convergence::Settled;
    }
    let update = progress.update.summary.as_ref();
    if update.is_some_and(|update| update.phase.is_halted()) {
        return Convergence::Halted;
    }

    // A rolling update has an earlier deadline for each of its waits.
    let of_wait = update
        .and_then(|update| update.status.waiting_until.as_ref())
        .and_then(Time::at);
    let of_operation = view
        .state
        .progress_deadline
        .as_ref()
        .map(|deadline| deadline.at);
    if of_wait
        .into_iter()
        .chain(of_operation)
        .any(|deadline| now() > deadline)
    {
        Convergence::Overdue
    } else {
        Convergence::Progressing
    }
}

/// Returns the deadline to store, or `None` if the Etcd controller is not expected to make progress.
pub(crate) fn progress_deadline(
    view: &EtcdView<'_>,
    progress: Progress<'_>,
) -> Option<Box<ProgressDeadline>> {
    if is_settled(&outcome(view, progress), progress) || waits_for_task(view, progress) {
        return None;
    }

    let target = MemberTemplate {
        version: view.versions().next(),
        template: view.template.template.clone(),
    };
    let generation = view.etcd.metadata.generation.unwrap_or_default();
    let name = format!("{generation}/{}/{}", target.version, target.template.0);

    let finished = count_finished_members(view, &target);
    let renewed = ProgressDeadline::new(name, finished, progress_timeout(view), now());
    let previous = view.state.progress_deadline.as_deref();
    Some(Box::new(renewed.unless_stuck_since(previous)))
}

/// A pause, a hold or the turn in a rollout can last for days, and must not fail the release of an application.
fn is_settled(outcome: &Outcome, progress: Progress<'_>) -> bool {
    match outcome {
        Outcome::Succeeded | Outcome::Approved(_) => true,
        Outcome::Processing(_) | Outcome::Failed(_) => false,
        Outcome::Waiting(_) => {
            let phase = progress.update.summary.as_ref().map(|update| update.phase);
            phase == Some(StatusPhase::Paused)
                || matches!(progress.waiting_for(), Some(WaitingFor::Turn(_)))
        }
    }
}

/// A task has its own timeout, which can be much longer.
fn waits_for_task(view: &EtcdView<'_>, progress: Progress<'_>) -> bool {
    let holder = view.state.grants.holder();
    let scale_in = progress
        .scale_in
        .status
        .as_ref()
        .and_then(|scale_in| scale_in.waits.as_ref());
    let awaits_upgrade_snapshot = matches!(&progress.update.step, Some(Step::Wait(wait)) if matches!(
        wait.why,
        WaitReason::SnapshotQueued { .. } | WaitReason::SnapshotTaking(_) | WaitReason::SnapshotVerifying(_)
    ));

    holder.is_some_and(|claim| claim.task.is_some())
        || matches!(scale_in, Some(ScaleInBlocker::SnapshotTaking(_)))
        || awaits_upgrade_snapshot
}

fn count_finished_members(view: &EtcdView<'_>, target: &MemberTemplate) -> usize {
    let objects = &view.observed.objects;
    view.pods()
        .filter(|pod| ready(pod))
        .filter(|pod| {
            objects.revision_template(pod, view.revisions, view.template, None) == *target
        })
        .count()
}

/// Between two restarts, each member may read its entire database for a hash.
fn progress_timeout(view: &EtcdView<'_>) -> SignedDuration {
    let member_start = view.spec().upgrade.limits(view.settings.limits).member;
    let reads = view.observed.survey.etcd.read_allowance() * u32::from(view.spec().replicas);
    let reads = SignedDuration::try_from(reads).unwrap_or(SignedDuration::MAX);
    MIN_PROGRESS_TIMEOUT.max(member_start).saturating_add(reads)
}
