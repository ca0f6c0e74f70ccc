//! The restore test step of a reconcile. It reads tasks from the watch cache, so it makes no request between tests.
//!
//! A failed test is stored and reported before the task that repairs the backup is created.

use druid_common::clock::now;
use druid_common::schedule::CronSchedule;
use druid_operator_core::maintenance::Reports;
use druid_operator_core::render::SpecError;
use druid_operator_core::verification::{History, Report, Run};
use druid_upgrade::Step;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::maintenance::{create_owned_task, maintenance_blocker};
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::restore_tests::{
    has_running_members, schedule_text, timetable_of, verification_schedule,
};
use crate::request::ApiError;

/// No watch reports the end of a blocker, or of a failure of the API server.
const BLOCKED_RECHECK: SignedDuration = SignedDuration::from_secs(30);
/// A result is stored and reported before the task that follows from it is created.
const RECORDED_RECHECK: SignedDuration = SignedDuration::from_secs(1);

/// Records finished restore tests, and creates the next. A failed request is retried later, because it must not keep
/// the status from being written.
pub(crate) async fn test_restores(
    view: &EtcdView<'_>,
    leases: &[Lease],
    update: Option<&Step>,
    errors: &mut Vec<SpecError>,
) -> (Option<Box<History>>, Report) {
    if view.desired.etcd.spec.backup.store.is_none() {
        return (None, Report::new(&view.key.name, None, None));
    }
    let schedule = verification_schedule(view).unwrap_or_else(|error| {
        errors.push(error);
        None
    });
    let mut history = view.state.current.verification.clone().unwrap_or_default();
    history.set_schedule(schedule_text(view).filter(|_| schedule.is_some()), now());
    let advanced = advance_restore_tests(view, &mut history, schedule.as_ref(), leases, update);
    let recheck_at = advanced.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "scheduling the restore test failed; retrying");
        now().checked_add(BLOCKED_RECHECK).ok()
    });
    let report = Report::new(&view.key.name, Some(&history), recheck_at);
    (
        Some(history).filter(|it| **it != History::default()),
        report,
    )
}

/// Returns when the step has to run again.
async fn advance_restore_tests(
    view: &EtcdView<'_>,
    history: &mut History,
    schedule: Option<&CronSchedule>,
    leases: &[Lease],
    update: Option<&Step>,
) -> Result<Option<Timestamp>, ApiError> {
    let runs = restore_tests(view, history).await?;
    let has_news = history.record(&view.key.name, &runs);
    let timetable = || schedule.map(|it| timetable_of(view, it));
    let Some(due) = history
        .next(timetable())
        .filter(|_| has_running_members(view))
    else {
        return Ok(None);
    };
    if due.at > now() {
        return Ok(Some(due.at));
    }
    if has_news {
        return Ok(now().checked_add(RECORDED_RECHECK).ok());
    }
    let reports = Reports::of(&view.desired.spec, leases);
    // A full snapshot of a diverged member could replace a correct backup.
    let is_blocked = maintenance_blocker(view, leases, &reports, update).is_some()
        || due.takes_full_snapshot && reports.minority().is_some()
        || runs.iter().any(|it| !it.is_finished());
    if is_blocked {
        return Ok(now().checked_add(BLOCKED_RECHECK).ok());
    }
    create_owned_task(view, history.next_task(&view.spec().identity, due)).await?;
    history.created(timetable(), now());
    Ok(None)
}

/// Returns the Etcd's `verifyBackup` tasks. The cache may not have the task that was created last.
async fn restore_tests(view: &EtcdView<'_>, history: &History) -> Result<Vec<Run>, ApiError> {
    let created = view.desired.etcd.creation_timestamp().map(|it| it.0);
    let mut runs = view.context.tasks.get().map_or_else(Vec::new, |tasks| {
        tasks.filter_map(|key, task| task.restore_test_of(key, view.key))
    });
    runs.retain(|it| Some(it.created) >= created);
    if let Some(name) = history.running_task(&view.key.name)
        && runs.iter().all(|it| it.name != name)
    {
        let task = view.apis.task(&view.key.namespace, &name).await?;
        runs.extend(task.as_ref().and_then(Run::of));
    }
    Ok(runs)
}
