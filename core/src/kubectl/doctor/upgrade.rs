//! Findings for a halted, refused, waiting or paused upgrade.

use super::finding::{EvidenceSource, Finding};
use crate::kubectl::Progress;
use crate::upgrade::ShownPhase;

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
    match progress.phase.as_deref().and_then(ShownPhase::read) {
        Some(ShownPhase::RolledBack | ShownPhase::Blocked) if progress.acknowledged => {
            found.push(Finding::Acknowledged);
        }
        Some(ShownPhase::RolledBack | ShownPhase::Blocked) => {
            found.push(Finding::UpgradeHalted { reason, message });
        }
        Some(ShownPhase::Refused) => found.push(Finding::UpgradeRefused { reason, message }),
        Some(ShownPhase::Waiting) => found.push(waiting(reason, message)),
        // An active phase can also be waiting.
        Some(
            ShownPhase::Preflight
            | ShownPhase::Snapshot
            | ShownPhase::Rolling
            | ShownPhase::Finalizing
            | ShownPhase::PuttingBack,
        ) if progress.waiting_since.is_some() => found.push(waiting(reason, message)),
        // A pause that the user requested is reported below.
        Some(ShownPhase::Paused) if !progress.paused => found.push(waiting(reason, message)),
        Some(
            ShownPhase::Preflight
            | ShownPhase::Snapshot
            | ShownPhase::Rolling
            | ShownPhase::Finalizing
            | ShownPhase::Succeeded
            | ShownPhase::PuttingBack
            | ShownPhase::Paused,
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
    phase.is_some() && phase != Some(ShownPhase::Succeeded.word())
}
