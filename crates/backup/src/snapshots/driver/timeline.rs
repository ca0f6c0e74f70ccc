//! The driver's tasks that list the store: the survey, audits and garbage collection.

use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::auth::AuthState;
use druid_backup_core::history::History;
use druid_backup_core::names::Key;
use druid_backup_core::snapshotter::{Event, FullSnapshotReason, StoreView};
use druid_backup_core::timeline::{Standing, TimelineId};
use druid_backup_core::writer::audit::{self, Verdict};
use druid_backup_core::writer::locate::Cluster;
use druid_backup_core::writer::spot_check::{SpotCheck, listing_interval};
use druid_common::clock::now;
use tokio::time::Instant;

use super::super::Notice;
use super::super::survey::{Audited, OwnTimeline, Survey, SurveyError, Surveyor};
use super::{Completion, Driver, Task};

/// A former leader may upload deltas until it notices the change, so the new leader audits again after this time.
const HANDOVER_PERIOD: Duration = Duration::from_secs(10);
const AUDIT_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Surveyed {
    survey: Survey,
    cluster: Cluster,
    auth: Option<AuthState>,
    stored_auth: Option<AuthState>,
    outdated: Option<Key>,
}

#[derive(Debug)]
pub(super) struct AuditReport {
    verdict: Verdict,
    unrestorable: Option<String>,
    standing: Standing,
    pub(super) auth: Option<AuthState>,
    /// A snapshot of the newest chain that does not match the encryption keys.
    outdated: Option<Key>,
    objects: usize,
    baseline: Option<Box<Baseline>>,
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
    pub(super) async fn take(
        surveyor: &Surveyor,
        own: &OwnTimeline,
        before_full: bool,
    ) -> Result<(Self, Audited), SurveyError> {
        let (listed_at, recipients) = (Instant::now(), surveyor.recipients());
        let audited = surveyor.audit(own, before_full).await?;
        let (auth, check) = (
            surveyor.auth().await,
            surveyor.first_spot_check(&audited.listing),
        );
        let report = Self {
            objects: audited.listed.len(),
            baseline: check.map(|check| {
                Box::new(Baseline {
                    check,
                    auth,
                    recipients,
                    listed_at,
                })
            }),
            verdict: audited.verdict,
            unrestorable: audited.unrestorable.clone(),
            standing: Standing {
                tag_warning: audited.tag_warning.clone(),
                ..Standing::of(audited.listing.timelines(), own.timeline.id)
            },
            auth,
            outdated: surveyor.outdated_snapshot(&audited.listing).await?,
        };
        Ok((report, audited))
    }

    pub(super) fn permits_writes(&self) -> bool {
        matches!(
            self.verdict,
            Verdict::Continue | Verdict::Claim | Verdict::Broken | Verdict::Overlapping
        )
    }
}

impl Driver {
    pub(super) fn surveyor(&self) -> Surveyor {
        Surveyor::new(&self.options, (self.etcd)(), self.location.clone())
    }

    pub(super) fn survey(&mut self) {
        let (surveyor, takes_deltas, disputed) =
            (self.surveyor(), self.compares_history, self.disputed);
        let survey = async move {
            let (listing, _) = surveyor.list().await?;
            let cluster = Cluster {
                takes_deltas,
                disputed,
                ..surveyor.with_origin(surveyor.cluster(true).await?).await?
            };
            let survey = surveyor.locate(listing, &cluster).await?;
            let (auth, base) = (surveyor.auth().await, survey.listing.tail().0);
            let stored_auth = match base.zip(auth) {
                Some((base, auth)) if auth.differs_from(AuthState::UNUSED) => {
                    surveyor.stored_auth(base).await?
                }
                Some(_) | None => None,
            };
            Ok::<_, SurveyError>(Box::new(Surveyed {
                outdated: surveyor.outdated_snapshot(&survey.listing).await?,
                survey,
                cluster,
                auth,
                stored_auth,
            }))
        };
        self.spawn(Task::Survey, None, async {
            Completion::Surveyed(survey.await)
        });
    }

    pub(super) fn on_surveyed(&mut self, surveyed: Surveyed) -> Event {
        let Survey {
            listing,
            history,
            end,
        } = surveyed.survey;
        for foreign in listing.foreign() {
            tracing::debug!(%foreign, "skipped an object that is not a snapshot");
        }
        let (id, (full, deltas)) = (listing.timeline().id, listing.tail());
        self.notice(Notice::Surveyed {
            full: full.cloned(),
            deltas: deltas.to_vec(),
        });
        // A restore stores the first snapshot of its timeline without renewing the Lease.
        if let Some(name) = full
            .map(|it| &it.key.name)
            .filter(|_| id != TimelineId::INITIAL)
        {
            self.leases
                .send_modify(|it| it.full = Some((name.last(), name.created().time())));
        }
        (self.next_audit, self.handover_end) = (Instant::now(), Instant::now() + HANDOVER_PERIOD);
        self.own = Some(Arc::new(OwnTimeline::new(&listing, &surveyed.cluster)));
        (self.end, self.disputed, self.stored_auth) = (end, None, surveyed.stored_auth);
        // An encrypted delta must not depend on plaintext, which a restore refuses.
        let has_plaintext = (surveyed.outdated.as_ref()).is_some_and(|it| !it.name.is_encrypted());
        let history = if has_plaintext && history == History::Same {
            History::Unknown
        } else {
            history
        };
        self.feed(Event::Surveyed {
            store: Box::new(StoreView::of(&listing)),
            etcd: surveyed.cluster.revision,
            history,
        });
        self.on_audited(AuditReport {
            verdict: if listing.tail_overlaps() {
                Verdict::Overlapping
            } else {
                Verdict::Continue
            },
            standing: Standing::of(listing.timelines(), id),
            auth: surveyed.auth,
            outdated: surveyed.outdated,
            objects: 0,
            unrestorable: None,
            baseline: None,
        })
    }

    pub(super) fn audit(&mut self) {
        let Some(own) = self.own.clone() else { return };
        let surveyor = self.surveyor();
        self.postpone_audit(Duration::ZERO);
        // The margin lets garbage collection, which audits too, list the store first.
        let limit = self
            .listing_interval
            .map(|it| it + self.audit_period() + AUDIT_DELAY);
        let baseline = self
            .baseline
            .clone()
            .filter(|it| Some(it.listed_at.elapsed()) < limit);
        self.spawn(Task::Audit, None, async move {
            if let Some(baseline) = baseline
                && baseline.recipients == surveyor.recipients()
                && baseline.auth == surveyor.auth().await
            {
                match surveyor.spot_check(&own, baseline.check).await {
                    Ok(Some(check)) => {
                        return Completion::SpotChecked(Box::new(Baseline { check, ..*baseline }));
                    }
                    Ok(None) => {}
                    Err(error) => return Completion::Audited(Err(error)),
                }
            }
            Completion::Audited(
                AuditReport::take(&surveyor, &own, false)
                    .await
                    .map(|(report, _)| report),
            )
        });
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
        let AuditReport {
            verdict,
            unrestorable,
            standing,
            auth,
            outdated,
            objects,
            baseline,
        } = report;
        self.listing_interval =
            listing_interval(objects, audit::period(self.options.config.delta_period))
                .map(jiff::SignedDuration::unsigned_abs);
        self.baseline = baseline.filter(|it| {
            verdict == Verdict::Continue
                && unrestorable.is_none()
                && it.listed_at >= self.handover_end
        });
        match verdict {
            Verdict::Continue => {}
            Verdict::Claim => self.feed(Event::FullRequired(FullSnapshotReason::Superseded)),
            Verdict::Broken => {
                let why = unrestorable
                    .clone()
                    .unwrap_or_else(|| "snapshots are missing from the store".to_owned());
                self.feed(Event::FullRequired(FullSnapshotReason::Broken(why)));
            }
            Verdict::Overlapping => self.feed(Event::FullRequired(FullSnapshotReason::Overlap)),
            Verdict::Relocate => return Event::TimelineLost,
            Verdict::Disputed => {
                tracing::warn!(timeline = %standing.timeline, "another cluster writes to this timeline");
                self.disputed = Some(standing.timeline);
                return Event::TimelineLost;
            }
        }
        if auth.is_some_and(|it| it.differs_from(self.stored_auth.unwrap_or(AuthState::UNUSED))) {
            self.feed(Event::FullRequired(FullSnapshotReason::AuthChanged));
        }
        self.replaced.take_if(|it| outdated.as_ref() != Some(it));
        if outdated != self.replaced {
            self.feed(Event::FullRequired(FullSnapshotReason::KeysChanged));
        }
        self.outdated = outdated;
        let conflict = standing.conflict.clone();
        if self.standing.borrow().as_ref() != Some(&standing) {
            if let Some(conflict) = &conflict {
                tracing::warn!(%conflict, "the backup store has another history");
            }
            if let Some(warning) = &standing.tag_warning {
                tracing::warn!("{warning}");
            }
            self.standing.send_replace(Some(standing));
        }
        Event::Audited {
            conflict,
            unrestorable,
        }
    }

    /// Collects garbage only in an audited listing. The full snapshot of a second writer would otherwise supersede this
    /// cluster's chain.
    pub(super) fn collect(&mut self) {
        let Some(own) = self.own.clone() else { return };
        if self
            .collected_at
            .is_some_and(|it| Some(it.elapsed()) < self.listing_interval)
        {
            return self.spawn(Task::Collect, None, async {
                Completion::Event(Event::Collected)
            });
        }
        self.collected_at = Some(Instant::now());
        let (surveyor, location) = (self.surveyor(), self.location.clone());
        let (collector, work) = (Arc::clone(&self.collector), self.work.clone());
        // The number of the task that is spawned next.
        let number = (Task::Collect, self.numbers + 1);
        // With equal periods, the next collection must come before the next audit, or both would list the store.
        self.postpone_audit(self.audit_period() / 20);
        self.spawn(Task::Collect, None, async move {
            let (
                report,
                Audited {
                    listing, listed, ..
                },
            ) = match AuditReport::take(&surveyor, &own, false).await {
                Ok((report, audited)) if report.permits_writes() => (report, audited),
                Ok((report, _)) => return Completion::Audited(Ok(report)),
                Err(error) => {
                    tracing::warn!(%error, "garbage collection skipped");
                    return match error {
                        SurveyError::Store(error) => Completion::Collected(Err(error)),
                        SurveyError::Etcd(_) => Completion::Event(Event::Collected),
                    };
                }
            };
            // The receiver is gone only if the driver has been dropped.
            let _ = work.send((number, Completion::Audited(Ok(report)))).await;
            Completion::Collected(
                collector
                    .lock()
                    .await
                    .run_listed(&location, &listing, listed, now())
                    .await,
            )
        });
    }
}
