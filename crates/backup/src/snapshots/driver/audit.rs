//! Runs the [audits](druid_backup_core::writer::audit) of the cluster's timeline. [`super::timeline`] schedules them and
//! acts on their results.

use druid_backup_core::auth::AuthState;
use druid_backup_core::names::Key;
use druid_backup_core::timeline::TimelineStatus;
use druid_backup_core::writer::audit::Verdict;
use druid_backup_core::writer::spot_check::SpotCheck;
use tokio::time::Instant;

use super::Completion;
use crate::snapshots::survey::{Audited, OwnTimeline, SurveyError, Surveyor};

#[derive(Debug)]
pub(super) struct AuditReport {
    pub(super) verdict: Verdict,
    /// Why the newest chain cannot be restored, although it is listed.
    pub(super) unrestorable: Option<String>,
    pub(super) standing: TimelineStatus,
    /// etcd's users and roles.
    pub(super) auth: Option<AuthState>,
    /// A snapshot of the newest chain that does not match the encryption keys.
    pub(super) outdated: Option<Key>,
    /// The size of the listing, which determines how often the store is listed completely.
    pub(super) object_count: usize,
    pub(super) baseline: Option<Box<Baseline>>,
}

/// The state that a complete audit has found, and with which spot checks compare.
#[derive(Clone, Debug)]
pub(super) struct Baseline {
    check: SpotCheck,
    auth: Option<AuthState>,
    recipients: Option<Vec<String>>,
    pub(super) listed_at: Instant,
}

impl AuditReport {
    /// Runs a complete audit. Also returns the audited listing, which is the only one that the verdict applies to.
    pub(super) async fn take(
        surveyor: &Surveyor,
        own: &OwnTimeline,
        before_full: bool,
    ) -> Result<(Self, Audited), SurveyError> {
        // The recipients are read first, so that a key rotation during the audit invalidates the baseline.
        let listed_at = Instant::now();
        let recipients = surveyor.recipients();

        let audited = surveyor.audit(own, before_full).await?;
        let auth = surveyor.auth().await;
        let outdated = surveyor.outdated_snapshot(&audited.listing).await?;

        let spot_check = surveyor.first_spot_check(&audited.listing);
        let baseline = spot_check.map(|check| Baseline {
            check,
            auth,
            recipients,
            listed_at,
        });
        let report = Self {
            verdict: audited.verdict,
            unrestorable: audited.unrestorable.clone(),
            standing: TimelineStatus {
                tag_warning: audited.tag_warning.clone(),
                ..TimelineStatus::new(audited.listing.timelines(), own.timeline.id)
            },
            auth,
            outdated,
            object_count: audited.listed.len(),
            baseline: baseline.map(Box::new),
        };
        Ok((report, audited))
    }

    /// Returns whether the cluster still owns its timeline, and may therefore store a full snapshot or collect garbage.
    pub(super) fn permits_writes(&self) -> bool {
        match self.verdict {
            Verdict::Continue | Verdict::Claim | Verdict::Broken | Verdict::Overlapping => true,
            Verdict::Relocate | Verdict::Disputed => false,
        }
    }
}

/// Runs a spot check, and a complete audit unless the store, the encryption keys and etcd's users all match the baseline.
pub(super) async fn spot_check_or_audit(
    surveyor: &Surveyor,
    own: &OwnTimeline,
    baseline: Option<Box<Baseline>>,
) -> Completion {
    if let Some(baseline) = baseline
        && baseline.recipients == surveyor.recipients()
        && baseline.auth == surveyor.auth().await
    {
        match surveyor.spot_check(own, baseline.check).await {
            Ok(Some(check)) => {
                return Completion::SpotChecked(Box::new(Baseline { check, ..*baseline }));
            }
            Ok(None) => {}
            Err(error) => return Completion::Audited(Err(error)),
        }
    }

    let audited = AuditReport::take(surveyor, own, false).await;
    Completion::Audited(audited.map(|(report, _)| report))
}
