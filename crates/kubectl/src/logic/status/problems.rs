//! Selects the problems of the status, so that the error of an upgrade appears once.
//!
//! `doctor` reports each source with its own evidence. A failed snapshot, for example, is in the upgrade's message, in its
//! task and in the backups.

use druid_upgrade::problem::{Diagnostic as _, Severity};
use druid_upgrade::{Halt, WaitReason};

use crate::logic::Progress;
use crate::logic::doctor::{BackupFault, Diagnosis, Finding, Report};

/// Returns the critical findings and the warnings.
pub(super) fn distinct(report: &Report) -> Vec<Diagnosis> {
    let mut problems = report.findings.clone();
    problems.retain(|problem| problem.severity != Severity::Note);
    let Some(upgrade) = &report.upgrade else {
        return problems;
    };

    if let Some(message) = &upgrade.message {
        problems.retain(|problem| !repeats(&problem.finding, message));
    }

    // The backups report their present error, which is newer than the error of the upgrade's last snapshot.
    if is_explained_by_backups(upgrade, &problems) {
        for problem in &mut problems {
            if let Finding::UpgradeHalted { reason, .. } = &problem.finding {
                problem.what = format!("the upgrade is halted ({reason}), because backups fail");
            }
        }
    }
    problems
}

/// Whether a problem has the cause that the upgrade's message reports.
pub(super) fn is_upgrade_error_reported(upgrade: &Progress, problems: &[Diagnosis]) -> bool {
    problems
        .iter()
        .any(|problem| problem.finding.is_of_upgrade())
        || is_explained_by_backups(upgrade, problems)
}

/// The upgrade's message quotes the error of its snapshot task, and the operator quotes that message in turn.
fn repeats(finding: &Finding, upgrade_message: &str) -> bool {
    if upgrade_message.is_empty() {
        return false;
    }
    if let Finding::Stalled(message) = finding {
        return message.contains(upgrade_message);
    }
    if let Finding::TaskFailed { says: cause, .. } | Finding::OperatorFailed(cause) = finding {
        return !cause.is_empty() && upgrade_message.contains(cause);
    }
    false
}

fn is_explained_by_backups(upgrade: &Progress, problems: &[Diagnosis]) -> bool {
    let are_backups_failing = problems.iter().any(|problem| {
        matches!(
            problem.finding,
            Finding::BackupOld {
                cause: BackupFault::Failing(_),
                ..
            }
        )
    });
    are_backups_failing && has_failed_snapshot(upgrade)
}

fn has_failed_snapshot(upgrade: &Progress) -> bool {
    let halt = Halt::SnapshotFailed {
        failures: 0,
        last: String::new(),
    };
    let backoff = WaitReason::SnapshotBackoff {
        name: String::new(),
        why: String::new(),
    };
    let reason = upgrade.reason.as_deref();
    reason == Some(halt.code()) || reason == Some(backoff.code())
}
