//! The restore test step of a reconcile. It reads tasks from the watch cache, so it makes no request between tests.
//!
//! A failed test is stored and reported before the task that repairs the backup is created.

use druid_common::clock::now;
use druid_common::schedule::CronSchedule;
use druid_core::operator::maintenance::Reports;
use druid_core::operator::render::SpecError;
use druid_core::operator::status::metrics::RestoreTestSeries;
use druid_core::operator::verification::{History, Report, Run, Timetable, schedule_of};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use crate::etcds::progress::Progress;
use crate::etcds::reconcile::Reconcile;
use crate::request::ApiError;

/// No watch reports the end of a blocker, or of a failure of the API server.
const BLOCKED_RECHECK: SignedDuration = SignedDuration::from_secs(30);
/// A result is stored and reported before the task that follows from it is created.
const RECORDED_RECHECK: SignedDuration = SignedDuration::from_secs(1);

impl Reconcile<'_> {
    /// Records finished restore tests, and creates the next. A failed request is retried later, because it must not keep
    /// the status from being written.
    pub(crate) async fn test_restores(&mut self, leases: &[Lease], progress: &mut Progress) {
        let stored = self.state.current.verification.take();
        if self.desired.etcd.spec.backup.store.is_none() {
            progress.verification = Report::new(&self.key.name, None, None);
            return;
        }
        let schedule = self.verification_schedule().unwrap_or_else(|error| {
            progress.spec_errors.push(error);
            None
        });
        let mut history = stored.unwrap_or_default();
        history.set_schedule(self.schedule_text().filter(|_| schedule.is_some()), now());
        let advanced =
            self.advance_restore_tests(&mut history, schedule.as_ref(), leases, progress);
        let recheck_at = advanced.await.unwrap_or_else(|error| {
            tracing::warn!(%error, "scheduling the restore test failed; retrying");
            now().checked_add(BLOCKED_RECHECK).ok()
        });
        progress.verification = Report::new(&self.key.name, Some(&history), recheck_at);
        self.state.current.verification = (*history != History::default()).then_some(history);
    }

    /// Returns when the step has to run again.
    async fn advance_restore_tests(
        &self,
        history: &mut History,
        schedule: Option<&CronSchedule>,
        leases: &[Lease],
        progress: &Progress,
    ) -> Result<Option<Timestamp>, ApiError> {
        let runs = self.restore_tests(history).await?;
        let has_news = history.record(&self.key.name, &runs);
        let timetable = || schedule.map(|it| self.timetable(it));
        let Some(due) = history
            .next(timetable())
            .filter(|_| self.has_running_members())
        else {
            return Ok(None);
        };
        if due.at > now() {
            return Ok(Some(due.at));
        }
        if has_news {
            return Ok(now().checked_add(RECORDED_RECHECK).ok());
        }
        let reports = Reports::of(&self.desired.spec, leases);
        // A full snapshot of a diverged member could replace a correct backup.
        let is_blocked = self
            .maintenance_blocker(leases, &reports, progress)
            .is_some()
            || due.takes_full_snapshot && reports.minority().is_some()
            || runs.iter().any(|it| !it.is_finished());
        if is_blocked {
            return Ok(now().checked_add(BLOCKED_RECHECK).ok());
        }
        self.create_owned_task(history.next_task(&self.desired.spec.identity, due))
            .await?;
        history.created(timetable(), now());
        Ok(None)
    }

    /// Returns the Etcd's `verifyBackup` tasks. The cache may not have the task that was created last.
    async fn restore_tests(&self, history: &History) -> Result<Vec<Run>, ApiError> {
        let created = self.desired.etcd.creation_timestamp().map(|it| it.0);
        let mut runs = self.context.tasks.get().map_or_else(Vec::new, |tasks| {
            tasks.filter_map(|key, task| task.restore_test_of(key, self.key))
        });
        runs.retain(|it| Some(it.created) >= created);
        if let Some(name) = history.running_task(&self.key.name)
            && runs.iter().all(|it| it.name != name)
        {
            let task = self.context.apis.task(&self.key.namespace, &name).await?;
            runs.extend(task.as_ref().and_then(Run::of));
        }
        Ok(runs)
    }

    pub(crate) fn verification_series(&self) -> Option<RestoreTestSeries> {
        let history = self.state.current.verification.as_ref()?;
        let schedule = self.verification_schedule().ok().flatten();
        Some(RestoreTestSeries::new(
            history,
            schedule.as_ref().map(|it| self.timetable(it)),
        ))
    }

    fn verification_schedule(&self) -> Result<Option<CronSchedule>, SpecError> {
        let text = self.schedule_text();
        let parse = |text: &str| {
            CronSchedule::parse(text, now()).map_err(|error| {
                SpecError::InvalidVerificationSchedule {
                    text: text.to_owned(),
                    why: error.why,
                }
            })
        };
        Ok(text
            .map(parse)
            .transpose()?
            .filter(|_| self.has_running_members()))
    }

    fn schedule_text(&self) -> Option<&str> {
        schedule_of(
            &self.desired.etcd,
            self.context.verification_schedule.as_deref(),
        )
    }

    fn has_running_members(&self) -> bool {
        self.desired.spec.replicas > 0 && self.desired.spec.has_pods()
    }

    fn timetable<'a>(&self, schedule: &'a CronSchedule) -> Timetable<'a> {
        Timetable::new(schedule, &self.key.namespace, &self.key.name)
    }
}
