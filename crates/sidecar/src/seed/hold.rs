//! Finds out whether a member had every backed-up write when a task put it on hold, and keeps that result.
//!
//! The result tells a recovery which data to use. After a failed task, it lets the member start although the seed has
//! extended the store: see [`druid_sidecar_core::continuity::compare_at_start`].

use std::sync::Arc;
use std::time::Duration;

use druid_common::clock;
use druid_sidecar_core::continuity::TaskHold;
use druid_sidecar_core::initialize::Action;
use druid_sidecar_core::recovery::Lineage;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Seed;
use crate::data::DataError;

/// A store that does not respond must not delay the data report beyond the operator's default timeout.
const REPORT_TIMEOUT: Duration = Duration::from_mins(2);

/// A comparison that continues in the background after [`REPORT_TIMEOUT`], because it cannot be repeated once the seed has
/// written to the store.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    task: String,
    result: watch::Receiver<Option<Lineage>>,
    report_by: Instant,
}

impl Comparison {
    fn start(seed: &Arc<Seed>, task: &str, reached: i64) -> Self {
        let (sender, result) = watch::channel(None);
        let seed = Arc::clone(seed);
        tokio::spawn(async move {
            let compared = seed
                .blocking(move |seed, runtime| seed.compare_with_store(runtime, reached))
                .await;
            sender.send_replace(Some(compared.unwrap_or_else(|error| Lineage::Unknown {
                why: error.to_string(),
            })));
        });

        Self {
            task: task.to_owned(),
            result,
            report_by: Instant::now() + REPORT_TIMEOUT,
        }
    }

    async fn lineage(mut self) -> Lineage {
        // A timeout is no error here, because an unfinished comparison is reported as unknown.
        let _ = timeout_at(self.report_by, self.result.wait_for(Option::is_some)).await;

        let result = self.result.borrow().clone();
        result.unwrap_or_else(|| Lineage::Unknown {
            why: "the comparison with the backup store timed out".to_owned(),
        })
    }

    fn is_current(&self) -> bool {
        *self.result.borrow() == Some(Lineage::Current)
    }
}

impl Seed {
    /// Compares the data with the store once per task, because a hold is reported every second. Each call records the
    /// result on the volume, so a late result or a failed write is not lost. `reached` is the revision in the data report.
    pub(crate) async fn lineage(self: &Arc<Self>, task: &str, reached: i64) -> Lineage {
        let comparison = {
            let mut known = self.comparison.lock().await;
            known.take_if(|comparison| comparison.task != task);
            known
                .get_or_insert_with(|| Comparison::start(self, task, reached))
                .clone()
        };
        let lineage = comparison.lineage().await;

        let task = task.to_owned();
        let is_current = lineage == Lineage::Current;
        let recorded = self.blocking(move |seed, _| {
            seed.dir
                .record_hold_comparison(&task, is_current)
                .map_err(DataError::from)
        });
        if let Err(error) = recorded.await {
            tracing::warn!(
                error = error.to_string(),
                "recording the comparison with the backup store failed"
            );
        }
        lineage
    }

    /// Returns the latest hold at which the data had every backed-up write.
    pub(crate) async fn task_hold(self: &Arc<Self>) -> Result<Option<TaskHold>, DataError> {
        let comparison = self.comparison.lock().await.clone();
        if comparison.is_some_and(|comparison| comparison.is_current()) {
            return Ok(Some(TaskHold::Current));
        }
        self.blocking(|seed, _| Ok(seed.dir.task_hold()?)).await
    }

    /// Ends the hold, if there is one, before the member starts. A failure does not prevent this start.
    pub(crate) async fn end_hold(self: &Arc<Self>, action: Action) {
        let was_current = matches!(self.task_hold().await, Ok(Some(TaskHold::Current)));
        *self.comparison.lock().await = None;

        // The comparison describes the data that was on hold, so it is void for any other data.
        if !was_current || action != Action::Keep {
            return;
        }

        let recorded = self.blocking(|seed, _| {
            seed.dir
                .record_release(clock::now())
                .map_err(DataError::from)
        });
        if let Err(error) = recorded.await {
            tracing::warn!(
                error = error.to_string(),
                "recording the end of the hold failed"
            );
        }
    }
}
