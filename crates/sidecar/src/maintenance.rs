//! Observes the database for automatic maintenance. The heartbeat publishes the reports, and passes on the operator's
//! settings. All requests to etcd run in the background, so they never delay a heartbeat.

mod comparison;
pub(crate) mod divergence;
mod integrity;
mod prefixes;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use druid_backup::snapshots::Notice;
use druid_common::clock::now;
use druid_etcd::MemberStatus;
use druid_etcd::data_dir::DataDir;
use druid_sidecar_core::lease::annotate;
use druid_sidecar_core::maintenance::comparison::Comparison;
use druid_sidecar_core::maintenance::divergence::Mark;
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_sidecar_core::maintenance::prefixes::LargestPrefixes;
use druid_sidecar_core::maintenance::trigger::{DataCheckRequest, Trigger, slot};
use druid_sidecar_core::maintenance::{
    CopyReport, Database, LeaseAnnotation as _, MonitorSettings, SpaceReport, VolumeReport,
};
use druid_sidecar_core::recovery::test_restore::Capacity;
use druid_upgrade::etcd::cluster::AlarmKind;
use druid_upgrade::etcd::member::MemberId;
use serde_json::Value;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{sleep, timeout};

use super::api::Api;
use super::clients::Clients;
use super::delegate::Delegate;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between the two readings that confirm a difference, and between two attempts of a scan.
const REPEAT_DELAY: Duration = Duration::from_mins(1);
/// The time after which an inconclusive comparison is repeated, and the longest time between two attempts of a scan.
const RETRY_DELAY: Duration = Duration::from_hours(1);

/// What the last heartbeat has learned.
#[derive(Clone, Copy, Debug)]
struct Beat {
    settings: MonitorSettings,
    request: Option<DataCheckRequest>,
    member: MemberId,
    cluster: u64,
    leads: bool,
}

impl Beat {
    /// `id` selects the time within the interval.
    fn trigger(self, id: u64) -> Trigger {
        Trigger {
            slot: slot(now(), self.settings.hash_seconds, id),
            request: self.request,
        }
    }

    /// Shortens a delay to the interval of the schedule, if there is one.
    fn limit(self, delay: Duration) -> Duration {
        match self.settings.hash_seconds {
            0 => delay,
            seconds => delay.min(Duration::from_secs(seconds)),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Monitor {
    dir: DataDir,
    /// Whether this sidecar has stored a full snapshot since its last scan began.
    has_new_snapshot: AtomicBool,
    beat: watch::Sender<Option<Beat>>,
    quota: watch::Sender<Option<u64>>,
    comparison: watch::Sender<Option<Comparison>>,
    prefixes: watch::Sender<Option<LargestPrefixes>>,
    capacity: watch::Sender<Option<Capacity>>,
    pub(super) copy: watch::Sender<Option<CopyReport>>,
}

impl Monitor {
    pub(super) fn new(dir: DataDir) -> Self {
        Self {
            dir,
            has_new_snapshot: AtomicBool::new(false),
            beat: watch::Sender::default(),
            quota: watch::Sender::default(),
            comparison: watch::Sender::default(),
            prefixes: watch::Sender::default(),
            capacity: watch::Sender::default(),
            copy: watch::Sender::default(),
        }
    }

    /// Adds the reports to a heartbeat. Whatever this process does not know yet stays as it is in the Lease.
    pub(super) async fn report(&self, status: &MemberStatus, heartbeat: &mut Value) {
        if let Ok(corruption) = integrity::report(&self.dir, status.id).await {
            annotate(heartbeat, &ScanReport::patch(corruption.as_ref()));
        }
        if let Ok(mark) = divergence::read_mark(&self.dir).await {
            annotate(heartbeat, &Mark::patch(mark.as_ref()));
        }

        let copy = self
            .copy
            .borrow()
            .clone()
            .filter(|_| status.leader == status.id);
        annotate(heartbeat, &CopyReport::patch(copy.as_ref()));
        let Some(Beat { settings, .. }) = *self.beat.borrow() else {
            return;
        };
        if let Some(quota) = *self.quota.borrow() {
            let alarm = AlarmKind::NoSpace.to_string();
            let database = Database {
                size: status.db_size,
                in_use: status.db_size_in_use,
                quota,
                revision: status.revision,
                has_nospace_alarm: status.errors.iter().any(|it| it.contains(&alarm)),
            };
            annotate(
                heartbeat,
                &SpaceReport::patch(SpaceReport::of(&database, &settings).as_ref()),
            );
        }
        if let Some(capacity) = &*self.capacity.borrow() {
            annotate(
                heartbeat,
                &VolumeReport::patch(VolumeReport::of(capacity).as_ref()),
            );
        }
        if let Some(comparison) = &*self.comparison.borrow() {
            annotate(heartbeat, &Comparison::patch(Some(comparison)));
        }
        let prefixes = self.prefixes.borrow();
        let requested = prefixes
            .as_ref()
            .filter(|it| Some(it.scan) == settings.scan);
        annotate(heartbeat, &LargestPrefixes::patch(requested));
    }

    /// Takes the settings from the Lease that a heartbeat has returned.
    pub(super) fn renewed(&self, status: &MemberStatus, lease: &Value) {
        let annotations =
            serde_json::from_value(lease["metadata"]["annotations"].clone()).unwrap_or_default();
        self.beat.send_replace(Some(Beat {
            settings: MonitorSettings::read(&annotations).unwrap_or_default(),
            request: DataCheckRequest::read(&annotations),
            member: status.id,
            cluster: status.cluster,
            leads: status.leader == status.id,
        }));
    }

    pub(super) async fn run(self: Arc<Self>, sidecars: Arc<Delegate>) {
        tokio::join!(
            self.observe_space(&sidecars.clients),
            self.compare_when_due(&sidecars),
            self.scan_when_due(&sidecars.clients)
        );
    }

    /// Schedules a scan after each full snapshot. The snapshot has any corruption of the database, and its verification
    /// does not show which member it came from.
    pub(super) async fn observe_snapshots(
        self: Arc<Self>,
        mut notices: broadcast::Receiver<Notice>,
    ) {
        loop {
            match notices.recv().await {
                Ok(Notice::Full {
                    outcome: Ok(Some(_)),
                    ..
                })
                | Err(RecvError::Lagged(_)) => {
                    self.has_new_snapshot.store(true, Ordering::Relaxed);
                }
                Ok(_) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    pub(super) async fn observe_volume(self: Arc<Self>, api: Arc<Api>) {
        while self.next_beat().await.is_some() {
            self.capacity.send_replace(api.capacity().await.ok());
        }
    }

    async fn next_beat(&self) -> Option<Beat> {
        self.beat.subscribe().changed().await.ok()?;
        *self.beat.borrow()
    }

    async fn observe_space(&self, clients: &Clients) {
        while let Some(beat) = self.next_beat().await {
            let local = clients.local();
            if let Ok(quota) = local.quota(REQUEST_TIMEOUT).await {
                self.quota.send_replace(quota);
            }
            let done = self.prefixes.borrow().as_ref().map(|it| it.scan);
            let Some(scan) = beat
                .settings
                .scan
                .filter(|it| beat.leads && Some(*it) != done)
            else {
                continue;
            };
            match prefixes::largest(&local).await {
                Ok(prefixes) => drop(
                    self.prefixes
                        .send_replace(Some(LargestPrefixes { scan, prefixes })),
                ),
                Err(error) => {
                    tracing::warn!(%error, "scan of the key prefixes failed");
                    sleep(REPEAT_DELAY).await;
                }
            }
        }
    }

    async fn compare_when_due(&self, sidecars: &Delegate) {
        let mut handled = Trigger::default();
        while let Some(beat) = self.next_beat().await {
            let trigger = beat.trigger(beat.cluster);
            if beat.leads && trigger.is_due_after(handled) {
                match Box::pin(comparison::compare(sidecars, beat.limit(REPEAT_DELAY))).await {
                    Ok(groups) => drop(
                        self.comparison
                            .send_replace(groups.map(|groups| Comparison { at: now(), groups })),
                    ),
                    Err(why) => {
                        tracing::info!(why = why.to_string(), "hash comparison postponed");
                        self.await_retry(beat, RETRY_DELAY).await;
                        continue;
                    }
                }
            }
            handled = trigger;
        }
    }

    /// The member ID selects the scheduled time, so that the members of a cluster do not all read their volumes at once.
    async fn scan_when_due(&self, clients: &Clients) {
        let mut handled = Trigger::default();
        let mut retry_delay = None;

        while let Some(beat) = self.next_beat().await {
            let trigger = beat.trigger(beat.member.0);
            let has_new_snapshot = self.has_new_snapshot.swap(false, Ordering::Relaxed);
            let is_due = has_new_snapshot || trigger.is_due_after(handled) || retry_delay.is_some();
            handled = trigger;
            if !is_due {
                continue;
            }

            let Err(error) = Box::pin(integrity::scan(&clients.local(), &self.dir)).await else {
                retry_delay = None;
                continue;
            };
            tracing::warn!(%error, "scan of the database failed; retrying");

            let delay = retry_delay.unwrap_or(REPEAT_DELAY);
            self.await_retry(beat, delay).await;
            retry_delay = Some(RETRY_DELAY.min(delay * 2));
        }
    }

    /// Waits after a check has failed. Another request of the operator ends the wait.
    async fn await_retry(&self, failed: Beat, delay: Duration) {
        let mut beats = self.beat.subscribe();
        let changed =
            beats.wait_for(|beat| beat.is_some_and(|beat| beat.request != failed.request));

        // Both the timeout and the request lead to the retry.
        let _ = timeout(failed.limit(delay), changed).await;
    }
}
