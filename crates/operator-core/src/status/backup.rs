//! Checks that snapshots are taken on schedule. The snapshot Leases record the times of the latest snapshots.

use druid_api::conditions::{Finding, Kind, Truth};
use druid_util::duration::later;
use druid_util::lines::excerpt;

use super::inputs::Backup;
use super::timing::Timing;

const MAX_WARNING_CHARS: usize = 1000;

/// Computes the condition `BackupReady`. A sidecar's `failure` counts once a snapshot is missing. Its `warning` changes only
/// the message, because backups and restores work.
pub(super) fn backup_ready(
    backup: &Backup,
    failure: Option<&str>,
    warning: Option<&str>,
    timing: &mut Timing,
) -> Finding {
    let mut found = by_leases(backup, timing);
    if let Some(warning) = warning {
        let warning = excerpt(warning, MAX_WARNING_CHARS);
        found.message = format!("{}. Warning: {warning}", found.message);
    }

    match failure.filter(|_| found.status != Truth::True.word()) {
        Some(why) => Finding::new(
            found.kind,
            Truth::False,
            "BackupFailed",
            format!("Snapshots fail: {why}"),
        ),
        None => found,
    }
}

fn by_leases(backup: &Backup, timing: &mut Timing) -> Finding {
    let found =
        |truth, reason, message: &str| Finding::new(Kind::BackupReady, truth, reason, message);
    let succeeded = |message| found(Truth::True, "BackupSucceeded", message);
    let failed = |message| found(Truth::False, "BackupFailed", message);
    let unknown = |message| found(Truth::Unknown, "Unknown", message);
    let undecided = "Cannot determine etcd backup status";
    let (Some(full), Some(delta)) = (backup.full, backup.delta) else {
        return unknown(undecided);
    };
    let Some(period) = backup.delta_period else {
        return match full.renewed {
            None => unknown(undecided),
            Some(_) if timing.passed(backup.due) => {
                failed("The scheduled full snapshot is overdue")
            }
            Some(_) => succeeded("Snapshot backup succeeded"),
        };
    };
    let periods = |since, count| later(since, period.saturating_mul(count));
    match (full.renewed, delta.renewed) {
        (Some(full), None) if timing.passed(periods(full, 5)) => {
            unknown("Periodic delta snapshots not started yet")
        }
        (_, None) => unknown(undecided),
        (_, Some(delta)) if timing.passed(periods(delta, 3)) => {
            failed("No delta snapshot was taken for more than three periods")
        }
        (_, Some(delta)) if timing.passed(periods(delta, 2)) || timing.passed(backup.due) => {
            unknown(undecided)
        }
        (None, Some(_)) => succeeded("Delta snapshot backup succeeded"),
        (Some(_), Some(_)) => succeeded("Snapshot backup succeeded"),
    }
}
