//! The condition `BackupVerified` and the metrics of restore tests. The condition is absent until the first test has
//! finished, and does not affect `status.ready`.

use druid_api::conditions::{Finding, Kind, Truth, merge};
use druid_api::{EtcdStatus, Time};
use druid_backup_core::verification::Verdict;
use jiff::Timestamp;

use super::history::History;
use super::timetable::Timetable;
use crate::status::metrics::RestoreTestSeries;

/// The result of the restore test step of a reconcile. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The condition, or no finding to remove it. `None` if the step has not run.
    findings: Option<Vec<Finding>>,
    /// When the step has to run again although no task has changed.
    pub recheck_at: Option<Timestamp>,
}

impl Report {
    pub fn new(etcd: &str, history: Option<&History>, recheck_at: Option<Timestamp>) -> Self {
        let finding = history.and_then(|it| finding(etcd, it));
        Self {
            findings: Some(finding.into_iter().collect()),
            recheck_at,
        }
    }

    pub fn apply(&self, status: &mut EtcdStatus, now: Timestamp) {
        if let Some(findings) = &self.findings {
            merge(status, &[Kind::BackupVerified], findings.clone(), now);
        }
    }
}

impl RestoreTestSeries {
    pub fn new(history: &History, timetable: Option<Timetable<'_>>) -> Self {
        let since = history.verified_at.max(history.scheduled_since);
        Self {
            verified_at: history.verified_at,
            failed_at: history.failure.as_ref().map(|it| it.at),
            failures: history.failures,
            milliseconds: history
                .last
                .as_ref()
                .and_then(|it| it.result.duration_milliseconds),
            overdue_at: timetable
                .zip(since)
                .and_then(|(it, since)| it.next_after(it.next_after(since)?)),
        }
    }
}

/// A failure stays in effect until a test succeeds.
fn finding(etcd: &str, history: &History) -> Option<Finding> {
    let kind = Kind::BackupVerified;
    let last = history.last.as_ref()?;
    let failure = history.failure.as_ref();
    if let Some(failure) = failure.filter(|_| history.is_failing) {
        let next = if failure.took_full_snapshot {
            "A new full snapshot did not help; check the backup store and the condition MemberDataConsistent".to_owned()
        } else {
            format!(
                "The operator takes and tests a full snapshot; to do that now, run `kubectl druid verify {etcd} --full`"
            )
        };
        let message = format!(
            "EtcdOpsTask {}: {}. {next}",
            failure.task, failure.result.message
        );
        let reason = Verdict::of(&failure.result).word();
        return Some(Finding::new(kind, Truth::False, reason, message));
    }
    let message = format!(
        "EtcdOpsTask {} at {}: {}",
        last.task,
        Time::seconds(last.at),
        last.result.message
    );
    Some(
        match (
            Verdict::of(&last.result),
            failure.filter(|_| history.is_healed),
        ) {
            (Verdict::Verified, None) => Finding::new(kind, Truth::True, "Verified", message),
            (Verdict::Verified, Some(failure)) => {
                let message = format!(
                    "{message}. Earlier snapshots may be bad, because EtcdOpsTask {} had failed: {}",
                    failure.task, failure.result.message
                );
                Finding::new(kind, Truth::True, "Healed", message)
            }
            (Verdict::Mismatch | Verdict::NotRestorable | Verdict::Inconclusive(_), _) => {
                Finding::new(kind, Truth::Unknown, "Inconclusive", message)
            }
        },
    )
}
