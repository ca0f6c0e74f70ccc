//! Keeps the snapshotter on its cluster's timeline, with the tasks that list the store: the survey, audits and garbage
//! collection.
//!
//! The driver stores and deletes snapshots only while `Driver::own` is set. A *survey* sets it, by locating the timeline.
//! An *audit* that finds a second writer or a restored cluster results in [`Event::TimelineLost`], upon which the snapshotter
//! cancels all tasks and surveys again. Full snapshots and garbage collection supersede or delete data, so each starts with
//! an audit of its own. Deltas only add data, and rely on the periodic audits.

use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::auth::AuthState;
use druid_backup_core::history::History;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use druid_backup_core::snapshotter::{Event, FullSnapshotReason, StoreView};
use druid_backup_core::timeline::{TimelineId, TimelineStatus};
use druid_backup_core::writer::audit::{self, Verdict};
use druid_backup_core::writer::locate::Cluster;
use druid_backup_core::writer::spot_check::listing_interval;
use druid_common::clock::now;
use jiff::SignedDuration;
use tokio::time::Instant;

use super::super::Notice;
use super::super::survey::{OwnTimeline, Survey, SurveyError, Surveyor};
use super::audit::{AuditReport, Baseline, spot_check_or_audit};
use super::{Completion, Driver, Task};

/// A former leader may upload deltas until it notices the change, so the new leader audits again after this time.
const HANDOVER_PERIOD: Duration = Duration::from_secs(10);
const AUDIT_DELAY: Duration = Duration::from_secs(2);
/// With this delay, even a store that always fails gets fewer than 5,000 listings a day.
const AUDIT_RETRY_DELAY: Duration = Duration::from_secs(18);

#[derive(Debug)]
pub(super) struct Surveyed {
    survey: Survey,
    cluster: Cluster,
    /// etcd's users and roles.
    auth: Option<AuthState>,
    /// The users and roles of the newest full snapshot.
    stored_auth: Option<AuthState>,
    /// A snapshot of the newest chain that does not match the encryption keys.
    outdated: Option<Key>,
}

impl Surveyed {
    async fn take(
        surveyor: &Surveyor,
        takes_deltas: bool,
        disputed: Option<TimelineId>,
    ) -> Result<Self, SurveyError> {
        // The store must be listed before etcd is queried: see `Cluster`.
        let (listing, _) = surveyor.list().await?;
        let cluster = Cluster {
            takes_deltas,
            disputed,
            ..surveyor.with_origin(surveyor.cluster(true).await?).await?
        };
        let survey = surveyor.locate(listing, &cluster).await?;

        // Reading the stored users downloads the full snapshot, which a cluster without users does not need.
        let auth = surveyor.auth().await;
        let uses_auth = auth.is_some_and(|auth| auth.differs_from(AuthState::UNUSED));
        let newest_full = survey.listing.bases().next();
        let stored_auth = match newest_full {
            Some(full) if uses_auth => surveyor.stored_auth(full).await?,
            Some(_) | None => None,
        };

        let outdated = surveyor.outdated_snapshot(&survey.listing).await?;
        Ok(Self {
            survey,
            cluster,
            auth,
            stored_auth,
            outdated,
        })
    }

    /// Returns [`History::Same`] only if deltas may extend the stored chain. An encrypted delta must not depend on
    /// plaintext, which a restore refuses.
    fn history_for_deltas(&self) -> History {
        let has_plaintext = self
            .outdated
            .as_ref()
            .is_some_and(|key| !key.name.is_encrypted());

        if has_plaintext && self.survey.history == History::Same {
            History::Unknown
        } else {
            self.survey.history
        }
    }

    /// A survey has just located the timeline, so it also serves as the first audit.
    fn into_audit_report(self) -> AuditReport {
        let listing = &self.survey.listing;
        let verdict = if listing.tail_overlaps() {
            Verdict::Overlapping
        } else {
            Verdict::Continue
        };

        AuditReport {
            verdict,
            unrestorable: None,
            standing: TimelineStatus::new(listing.timelines(), listing.timeline().id),
            auth: self.auth,
            outdated: self.outdated,
            object_count: 0,
            baseline: None,
        }
    }
}

impl Driver {
    pub(super) fn surveyor(&self) -> Surveyor {
        Surveyor::new(&self.options, (self.etcd)(), self.location.clone())
    }

    pub(super) fn survey(&mut self) {
        let surveyor = self.surveyor();
        let takes_deltas = self.compares_history;
        let disputed = self.disputed;

        self.spawn(Task::Survey, None, async move {
            let surveyed = Surveyed::take(&surveyor, takes_deltas, disputed).await;
            Completion::Surveyed(surveyed.map(Box::new))
        });
    }

    pub(super) fn on_surveyed(&mut self, surveyed: Surveyed) -> Event {
        let listing = &surveyed.survey.listing;
        for foreign in listing.foreign() {
            tracing::debug!(%foreign, "skipped an object that is not a snapshot");
        }
        self.publish_newest_chain(listing);

        self.own = Some(Arc::new(OwnTimeline::new(listing, &surveyed.cluster)));
        self.disputed = None;
        self.end = surveyed.survey.end;
        self.stored_auth = surveyed.stored_auth;
        self.next_audit = Instant::now();
        self.handover_end = Instant::now() + HANDOVER_PERIOD;

        self.feed(Event::Surveyed {
            store: Box::new(StoreView::from_listing(listing)),
            etcd: surveyed.cluster.revision,
            history: surveyed.history_for_deltas(),
        });
        self.on_audited(surveyed.into_audit_report())
    }

    fn publish_newest_chain(&self, listing: &Listing) {
        let (full, deltas) = listing.tail();
        self.notice(Notice::Surveyed {
            full: full.cloned(),
            deltas: deltas.to_vec(),
        });

        // A restore stores the first snapshot of its timeline without renewing the Lease, and a recreated Etcd has new Leases.
        if let Some(full) = full {
            let name = &full.key.name;
            self.leases
                .send_modify(|leases| leases.full = Some((name.last(), name.created().time())));
        }
    }

    pub(super) fn audit(&mut self) {
        let Some(own) = self.own.clone() else { return };
        let surveyor = self.surveyor();
        let baseline = self.recent_baseline();

        self.postpone_audit(Duration::ZERO);
        self.spawn(Task::Audit, None, async move {
            spot_check_or_audit(&surveyor, &own, baseline).await
        });
    }

    /// Returns the baseline for a spot check, unless the store is small or a complete listing is due.
    fn recent_baseline(&self) -> Option<Box<Baseline>> {
        // The margin lets garbage collection, which audits too, list the store first.
        let margin = self.audit_period() + AUDIT_DELAY;
        let max_age = self.listing_interval? + margin;

        self.baseline
            .clone()
            .filter(|baseline| baseline.listed_at.elapsed() < max_age)
    }

    /// A full snapshot may have cleared the baseline during the spot check, or garbage collection may have set a newer one.
    /// The result of the spot check must undo neither.
    pub(super) fn on_spot_checked(&mut self, advanced: Box<Baseline>) {
        if let Some(baseline) = &mut self.baseline
            && baseline.listed_at <= advanced.listed_at
        {
            *baseline = advanced;
        }
    }

    /// Replaces an audit in progress, which could require the full snapshot that has just been stored. The delay keeps a
    /// store whose listing lags from causing back-to-back snapshots.
    pub(super) fn audit_after_full(&mut self) {
        if let Some(outdated) = self.tasks.remove(&Task::Audit) {
            outdated.handle.abort();
        }
        self.baseline = None;
        self.next_audit = Instant::now() + AUDIT_DELAY;
    }

    fn audit_period(&self) -> Duration {
        audit::period(self.options.config.delta_period).unsigned_abs()
    }

    fn postpone_audit(&mut self, margin: Duration) {
        self.next_audit = Instant::now() + self.audit_period() + margin;
        if self.handover_end > Instant::now() {
            self.next_audit = self.next_audit.min(self.handover_end);
        }
    }

    pub(super) fn on_audited(&mut self, report: AuditReport) -> Event {
        let period = audit::period(self.options.config.delta_period);
        self.listing_interval =
            listing_interval(report.object_count, period).map(SignedDuration::unsigned_abs);

        // A spot check only confirms that nothing has changed. Its baseline must therefore be a healthy state, and must
        // include the last uploads of a former leader.
        let is_healthy = report.verdict == Verdict::Continue && report.unrestorable.is_none();
        self.baseline = match report.baseline {
            Some(baseline) if is_healthy && baseline.listed_at >= self.handover_end => {
                Some(baseline)
            }
            Some(_) | None => None,
        };

        match report.verdict {
            Verdict::Continue => {}
            Verdict::Claim => self.require_full(FullSnapshotReason::Superseded),
            Verdict::Broken => {
                let cause = report
                    .unrestorable
                    .as_deref()
                    .unwrap_or("snapshots are missing from the store");
                self.require_full(FullSnapshotReason::Broken(cause.to_owned()));
            }
            Verdict::Overlapping => self.require_full(FullSnapshotReason::Overlap),
            Verdict::Relocate => return Event::TimelineLost,
            Verdict::Disputed => {
                let timeline = report.standing.timeline;
                tracing::warn!(%timeline, "another cluster writes to this timeline");
                self.disputed = Some(timeline);
                return Event::TimelineLost;
            }
        }

        self.require_full_if_auth_changed(report.auth);
        self.require_full_if_keys_changed(report.outdated);

        let conflict = report.standing.conflict.clone();
        self.publish_standing(report.standing);
        Event::Audited {
            conflict,
            unrestorable: report.unrestorable,
        }
    }

    /// Only a complete audit ends the failure. The other operations report an etcd that does not respond.
    pub(super) fn on_audit_failed(&mut self, error: &SurveyError) -> Option<Event> {
        let SurveyError::Store(error) = error else {
            return None;
        };

        self.baseline = None;
        self.next_audit = self.next_audit.min(Instant::now() + AUDIT_RETRY_DELAY);
        Some(Event::AuditFailed(error.to_string()))
    }

    fn require_full(&mut self, reason: FullSnapshotReason) {
        self.feed(Event::FullRequired(reason));
    }

    /// Deltas do not contain users and roles, so only a full snapshot can store their changes.
    fn require_full_if_auth_changed(&mut self, auth: Option<AuthState>) {
        if auth.is_some_and(|auth| self.has_auth_changed(auth)) {
            self.require_full(FullSnapshotReason::AuthChanged);
        }
    }

    pub(super) fn has_auth_changed(&self, auth: AuthState) -> bool {
        auth.differs_from(self.stored_auth.unwrap_or(AuthState::UNUSED))
    }

    /// Replaces a chain whose `outdated` snapshot does not match the encryption keys. With a wrong clock, that snapshot can
    /// remain in the newest chain after its replacement, and must not cause a full snapshot at every audit.
    fn require_full_if_keys_changed(&mut self, outdated: Option<Key>) {
        if self.replaced != outdated {
            self.replaced = None;
            if outdated.is_some() {
                self.require_full(FullSnapshotReason::KeysChanged);
            }
        }
        self.outdated = outdated;
    }

    fn publish_standing(&self, standing: TimelineStatus) {
        if self.standing.borrow().as_ref() == Some(&standing) {
            return;
        }

        if let Some(conflict) = &standing.conflict {
            tracing::warn!(%conflict, "the backup store has another history");
        }
        if let Some(warning) = &standing.tag_warning {
            tracing::warn!("{warning}");
        }
        self.standing.send_replace(Some(standing));
    }

    /// Collects garbage only in an audited listing. The full snapshot of a second writer would otherwise supersede this
    /// cluster's chain. A snapshot that arrives after the audit is not in that listing, so it supersedes nothing.
    pub(super) fn collect(&mut self) {
        let Some(own) = self.own.clone() else { return };

        // A large store is listed at most once per interval. The snapshotter still expects the run to end.
        if let Some(collected_at) = self.collected_at
            && let Some(interval) = self.listing_interval
            && collected_at.elapsed() < interval
        {
            self.spawn(Task::Collect, None, async {
                Completion::Event(Event::Collected)
            });
            return;
        }
        self.collected_at = Some(Instant::now());

        // With equal periods, the next collection must come before the next audit, or both would list the store.
        self.postpone_audit(self.audit_period() / 20);

        let surveyor = self.surveyor();
        let location = self.location.clone();
        let collector = Arc::clone(&self.collector);
        let completions = self.completion_sender.clone();
        let task_id = self.next_task_id(Task::Collect);
        self.spawn(Task::Collect, None, async move {
            let (report, audited) = match AuditReport::take(&surveyor, &own, false).await {
                Ok(result) => result,
                Err(error) => return Completion::CollectionSkipped(error),
            };
            if !report.permits_writes() {
                return Completion::Audited(Ok(report));
            }

            // The receiver is gone only if the driver has been dropped.
            let _ = completions
                .send((task_id, Completion::Audited(Ok(report))))
                .await;

            let mut collector = collector.lock().await;
            let round = collector.run_listed(&location, &audited.listing, audited.listed, now());
            Completion::Collected(round.await)
        });
    }

    /// Nothing is deleted without an audit. Only an error of the store counts as a failed collection.
    pub(super) fn on_collection_skipped(&mut self, error: SurveyError) -> Event {
        tracing::warn!(%error, "garbage collection skipped");
        if let Some(event) = self.on_audit_failed(&error) {
            self.feed(event);
        }

        if let SurveyError::Store(error) = error {
            self.notice(Notice::Collected(Err(error)));
        }
        Event::Collected
    }
}
