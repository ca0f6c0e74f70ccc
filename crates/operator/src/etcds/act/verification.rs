//! Schedules restore tests. Tasks are read from the watch cache, so there is no request between tests.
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
use crate::etcds::Context;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::restore_tests::{
    has_running_members, schedule_text, timetable_of, verification_schedule,
};
use crate::request::ApiError;

/// No watch reports the end of a blocker, or of a failure of the API server.
const BLOCKED_RECHECK: SignedDuration = SignedDuration::from_secs(30);
/// A result is stored and reported before the task that follows from it is created.
const RECORDED_RECHECK: SignedDuration = SignedDuration::from_secs(1);

/// The history to record, and what to report.
pub(crate) struct RestoreTests {
    pub(crate) history: Option<Box<History>>,
    pub(crate) report: Report,
    pub(crate) spec_error: Option<SpecError>,
}

/// Records finished restore tests, and creates the next. A failed request is retried later, because it must not keep
/// the status from being written.
pub(crate) async fn test_restores(
    context: &Context,
    view: &EtcdView<'_>,
    leases: &[Lease],
    update: Option<&Step>,
) -> RestoreTests {
    if view.etcd.spec.backup.store.is_none() {
        return RestoreTests {
            history: None,
            report: Report::new(&view.key.name, None, None),
            spec_error: None,
        };
    }

    let (schedule, spec_error) = match verification_schedule(view) {
        Ok(schedule) => (schedule, None),
        Err(error) => (None, Some(error)),
    };
    let mut history = view.state.verification.clone().unwrap_or_default();
    history.set_schedule(schedule.as_ref().and(schedule_text(view)), now());

    let advanced = advance_restore_tests(
        context,
        view,
        &mut history,
        schedule.as_ref(),
        leases,
        update,
    );
    let recheck_at = advanced.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "scheduling the restore test failed; retrying");
        now().checked_add(BLOCKED_RECHECK).ok()
    });

    RestoreTests {
        report: Report::new(&view.key.name, Some(&history), recheck_at),
        history: Some(history).filter(|history| **history != History::default()),
        spec_error,
    }
}

/// Returns when the step has to run again.
async fn advance_restore_tests(
    context: &Context,
    view: &EtcdView<'_>,
    history: &mut History,
    schedule: Option<&CronSchedule>,
    leases: &[Lease],
    update: Option<&Step>,
) -> Result<Option<Timestamp>, ApiError> {
    let runs = restore_tests(context, view, history).await?;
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
    create_owned_task(&context.apis, history.next_task(&view.spec().identity, due)).await?;
    history.created(timetable(), now());
    Ok(None)
}

/// Returns the Etcd's `verifyBackup` tasks. The cache may not have the task that was created last.
async fn restore_tests(
    context: &Context,
    view: &EtcdView<'_>,
    history: &History,
) -> Result<Vec<Run>, ApiError> {
    let created = view.etcd.creation_timestamp().map(|it| it.0);
    let mut runs = context.tasks.get().map_or_else(Vec::new, |tasks| {
        tasks.filter_map(|key, task| task.restore_test_of(key, view.key))
    });
    runs.retain(|it| Some(it.created) >= created);
    if let Some(name) = history.running_task(&view.key.name)
        && runs.iter().all(|it| it.name != name)
    {
        let task = context.apis.task(&view.key.namespace, &name).await?;
        runs.extend(task.as_ref().and_then(Run::of));
    }
    Ok(runs)
}
