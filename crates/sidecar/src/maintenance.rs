//! Observes the database for automatic maintenance. The heartbeat publishes the reports, and passes on the operator's
//! settings. All requests to etcd run in the background, so they never delay a heartbeat.

mod comparison;
mod prefixes;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use druid_common::clock::now;
use druid_etcd::MemberStatus;
use druid_sidecar_core::lease::annotate;
use druid_sidecar_core::maintenance::comparison::{Comparison, slot};
use druid_sidecar_core::maintenance::prefixes::LargestPrefixes;
use druid_sidecar_core::maintenance::{
    CopyReport, Database, LeaseAnnotation as _, MonitorSettings, SpaceReport, VolumeReport,
};
use druid_sidecar_core::recovery::test_restore::Capacity;
use druid_upgrade::etcd::cluster::AlarmKind;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

use super::api::Api;
use super::clients::Clients;
use super::delegate::Delegate;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between the two readings that confirm a difference, and between two attempts of a scan.
const REPEAT_DELAY: Duration = Duration::from_mins(1);
/// The time after which an inconclusive comparison is repeated.
const RETRY_DELAY: Duration = Duration::from_hours(1);

/// What the last heartbeat has learned.
#[derive(Clone, Copy, Debug)]
struct Beat {
    settings: MonitorSettings,
    cluster: u64,
    leads: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Monitor {
    beat: watch::Sender<Option<Beat>>,
    quota: watch::Sender<Option<u64>>,
    comparison: watch::Sender<Option<Comparison>>,
    prefixes: watch::Sender<Option<LargestPrefixes>>,
    capacity: watch::Sender<Option<Capacity>>,
    pub(super) copy: watch::Sender<Option<CopyReport>>,
}

impl Monitor {
    /// Adds the reports to a heartbeat. Whatever this process does not know yet stays as it is in the Lease.
    pub(super) fn report(&self, status: &MemberStatus, heartbeat: &mut Value) {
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
            cluster: status.cluster,
            leads: status.leader == status.id,
        }));
    }

    pub(super) async fn run(self: Arc<Self>, sidecars: Arc<Delegate>) {
        tokio::join!(
            self.observe_space(&sidecars.clients),
            self.compare_on_schedule(&sidecars)
        );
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

    async fn compare_on_schedule(&self, sidecars: &Delegate) {
        let mut done = None;
        while let Some(beat) = self.next_beat().await {
            let current = slot(now(), beat.settings.hash_seconds, beat.cluster);
            if beat.leads && done.is_some() && current.is_some() && current != done {
                let interval = Duration::from_secs(beat.settings.hash_seconds);
                match Box::pin(comparison::compare(sidecars, interval.min(REPEAT_DELAY))).await {
                    Ok(groups) => drop(
                        self.comparison
                            .send_replace(groups.map(|groups| Comparison { at: now(), groups })),
                    ),
                    Err(why) => {
                        tracing::info!(why = why.to_string(), "hash comparison postponed");
                        sleep(interval.min(RETRY_DELAY)).await;
                        continue;
                    }
                }
            }
            done = current;
        }
    }
}
