//! Builds the inputs of [`RollPlan`] and of the upgrade engine.

use druid_api::names;
use druid_common::clock::now;
use druid_operator_core::etcds::{
    ReadinessUpdate, RollInputs, RollPlan, UpgradeProgress, stranded, with_snapshot_timeout,
};
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{DesiredState, Policy, Record};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::progress::Progress;
use super::version::permit;
use crate::etcds::observe::objects::revision;
use crate::etcds::observe::view::EtcdView;

pub(crate) fn plan_update(
    view: &EtcdView<'_>,
    record: &Record,
    readiness: Option<ReadinessUpdate>,
    progress: Progress<'_>,
) -> RollPlan {
    let (objects, spec) = (&view.observed.objects, &view.desired.spec);
    let inputs = RollInputs {
        spec,
        role: view.role(),
        is_applied: !progress.is_blocked()
            && progress.sync.pending_check.is_none()
            && objects.update_revision().is_some()
            && objects.replicas() == spec.replicas,
        template: view.template,
        pods: &view.templates_of_pods().collect::<Vec<_>>(),
        has_failing_pod: view
            .processes()
            .values()
            .any(|it| matches!(it, Process::Failing { .. })),
        record,
        status: view.upgrade_status(),
        acknowledged: acknowledged(view),
        next: view.versions().next(),
        permit: permit(view, record),
        readiness,
    };
    inputs.plan(now())
}

/// Builds the engine's desired state.
pub(crate) fn desired_state(
    view: &EtcdView<'_>,
    version: Version,
    pause_after: Option<usize>,
) -> DesiredState {
    let limits = with_snapshot_timeout(view.settings.limits, &view.desired.spec);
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
    let value = view.etcd.annotations().get(names::ACKNOWLEDGE_HALT);
    value.and_then(|it| it.parse().ok()).unwrap_or_default()
}

/// A version change begins with the pod template, before any member restarts.
pub(crate) fn has_update_begun(view: &EtcdView<'_>) -> bool {
    let mut outdated = view.serving_other_version(view.template.version);
    view.is_update_unfinished() || outdated.next().is_some()
}

pub(crate) fn upgrade_progress(record: &Record) -> UpgradeProgress {
    if record.current.is_some() {
        UpgradeProgress::Replacing
    } else if record.touched {
        UpgradeProgress::Halfway
    } else {
        UpgradeProgress::Nothing
    }
}

/// Returns the longest write gap of this upgrade so far, or `None` if no measurement is required. A single-member
/// cluster is exempt, because every restart makes it unavailable.
pub(crate) fn write_gap_to_continue(view: &EtcdView<'_>) -> Option<i64> {
    let rollout = view.settings.rollout.as_ref()?;
    let is_upgrade = view
        .current_record()
        .is_ok_and(|record| record.direction() == Direction::Upgrade);
    if rollout.policy.max_write_gap.is_none() || view.spec().replicas <= 1 || !is_upgrade {
        return None;
    }

    let in_progress = view.upgrade_status().filter(|upgrade| {
        let record = upgrade.record.as_ref();
        upgrade.finished_at.is_none()
            && record.is_some_and(|record| record.touched || record.snapshot.tries > 0)
    });
    Some(
        in_progress
            .and_then(|upgrade| upgrade.longest_write_gap_milliseconds)
            .unwrap_or_default(),
    )
}

/// Returns the pods that cannot pull an image which the template no longer uses. A change of images alone starts no
/// rolling update, so nothing else would replace these pods.
pub(crate) fn stranded_pods(view: &EtcdView<'_>) -> Vec<Pod> {
    let newest = view.observed.objects.update_revision();
    view.pods()
        .filter(|pod| revision(pod) != newest && stranded(pod))
        .cloned()
        .collect()
}
