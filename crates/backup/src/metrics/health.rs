//! Derives the health of the backups from the snapshotter's state.

use druid_backup_core::snapshotter::{Health, SnapshotterState};
use druid_common::clock;
use druid_sidecar_core::metrics::{Gauge, Metrics};
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

/// Whether the backups are up to date.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupHealth {
    pub is_healthy: bool,
    /// Whether writes reach the store. They also do during a conflict with another history.
    pub is_backed_up: bool,
    /// A human-readable description.
    pub message: String,
    /// The age of the latest state that is backed up, in seconds.
    pub age_seconds: Option<f64>,
}

impl BackupHealth {
    pub fn from_state(state: &watch::Receiver<SnapshotterState>) -> Self {
        if state.has_changed().is_err() {
            return Self {
                is_healthy: false,
                is_backed_up: false,
                message: "snapshots have stopped because the sidecar is shutting down".to_owned(),
                age_seconds: None,
            };
        }

        let state = state.borrow();
        let as_of = if state.active { state.as_of } else { None };
        Self {
            is_healthy: state.health.is_healthy(),
            is_backed_up: state.health.is_healthy() || matches!(state.health, Health::Diverged(_)),
            message: state.health.to_string(),
            age_seconds: as_of.map(|it| age(it, clock::now())),
        }
    }

    pub fn record(&self, metrics: &mut Metrics) {
        metrics.set(Gauge::Healthy, f64::from(self.is_backed_up));
        match self.age_seconds {
            Some(age) => metrics.set(Gauge::CoveredAge, age),
            None => metrics.omit(Gauge::CoveredAge),
        }
    }
}

fn age(as_of: Timestamp, now: Timestamp) -> f64 {
    now.duration_since(as_of)
        .max(SignedDuration::ZERO)
        .as_secs_f64()
}
