//! Findings for a halted, refused, waiting or paused upgrade.

use druid_operator_core::upgrade_summary::StatusPhase;

use super::finding::{EvidenceSource, Finding};
use crate::logic::Progress;

pub(super) fn findings(progress: &Progress) -> Vec<(Finding, EvidenceSource)> {
    let mut found = Vec::new();
    let text = |it: &Option<String>| it.clone().unwrap_or_default();
    let (reason, message) = (text(&progress.reason), text(&progress.message));
    let waiting = |reason, message| Finding::UpgradeWaiting {
        reason,
        message,
        from: progress.waiting_since.clone(),
        to: progress.waiting_until.clone(),
    };
    match progress.phase.as_deref().and_then(StatusPhase::read) {
        Some(StatusPhase::RolledBack | StatusPhase::Blocked) if progress.acknowledged => {
            found.push(Finding::Acknowledged);
        }
        Some(StatusPhase::RolledBack | StatusPhase::Blocked) => {
            found.push(Finding::UpgradeHalted { reason, message });
        }
        Some(StatusPhase::Refused) => found.push(Finding::UpgradeRefused { reason, message }),
        Some(StatusPhase::Waiting) => found.push(waiting(reason, message)),
        // An active phase can also be waiting.
        Some(
            StatusPhase::Preflight
            | StatusPhase::Snapshot
            | StatusPhase::Rolling
            | StatusPhase::Finalizing
            | StatusPhase::PuttingBack,
        ) if progress.waiting_since.is_some() => found.push(waiting(reason, message)),
        // A pause that the user requested is reported below.
        Some(StatusPhase::Paused) if !progress.paused => found.push(waiting(reason, message)),
        Some(
            StatusPhase::Preflight
            | StatusPhase::Snapshot
            | StatusPhase::Rolling
            | StatusPhase::Finalizing
            | StatusPhase::Succeeded
            | StatusPhase::PuttingBack
            | StatusPhase::Paused,
        )
        | None => {}
    }
    let how = |finding| (finding, EvidenceSource::Field("status.upgrade"));
    let mut found: Vec<_> = found.into_iter().map(how).collect();
    if progress.paused {
        let field = "spec.upgrade or the annotation druid.gardener.cloud/upgrade";
        found.push((Finding::Paused, EvidenceSource::Field(field)));
    }
    found
}

/// Returns whether an unfinished upgrade explains mixed member versions.
pub(super) fn is_under_way(progress: &Progress) -> bool {
    let phase = progress.phase.as_deref();
    phase.is_some() && phase != Some(StatusPhase::Succeeded.word())
}
