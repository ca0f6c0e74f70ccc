//! Converts the snapshotter's notices and state into metrics.

use std::time::Duration;

use druid_backup_core::listing::Object;
use druid_backup_core::names;
use druid_backup_core::snapshotter::{Health, SnapshotterState};
use druid_sidecar_core::metrics::{Counter, Failure, Gauge, Kind, Metrics, Work};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};

use super::SharedMetrics;
use crate::collect::{CollectedKind, CollectionSummary};
use crate::snapshots::Notice;

/// Updates the metrics until the snapshotter stops.
pub async fn count(
    metrics: SharedMetrics,
    mut notices: broadcast::Receiver<Notice>,
    mut state: watch::Receiver<SnapshotterState>,
) {
    let mut tail = Tail::default();
    let mut diverged = false;
    loop {
        tokio::select! {
            notice = notices.recv() => match notice {
                Ok(notice) => metrics.with(|it| tail.note(it, notice)),
                Err(RecvError::Lagged(missed)) => {
                    tracing::debug!(missed, "metrics missed snapshotter notices");
                }
                Err(RecvError::Closed) => return,
            },
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                let now = state.borrow_and_update().clone();
                metrics.with(|it| required(it, &now));
                let is_diverged = matches!(now.health, Health::Diverged(_));
                if is_diverged && !diverged {
                    metrics.with(|it| it.add(Counter::Failed(Failure::History), 1));
                }
                diverged = is_diverged;
            }
        }
    }
}

/// Totals of the delta snapshots since the latest full snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tail {
    deltas: u64,
    revisions: i64,
}

impl Tail {
    fn note(&mut self, metrics: &mut Metrics, notice: Notice) {
        match notice {
            Notice::Surveyed { full, deltas } => {
                *self = Self::default();
                if let Some(full) = full {
                    record_latest(metrics, Kind::Full, &full);
                }
                for delta in &deltas {
                    self.add(delta);
                    record_latest(metrics, Kind::Incr, delta);
                }
            }
            Notice::Failed(failure) => metrics.add(Counter::Failed(failure), 1),
            Notice::SpoolLost => metrics.add(Counter::Failed(Failure::Disk), 1),
            Notice::Full { outcome, took } => {
                // A skipped snapshot is not recorded in the histogram.
                let taken = outcome.as_ref().map(Option::as_ref);
                if let Ok(Some(full)) = taken {
                    *self = Self::default();
                    record_latest(metrics, Kind::Full, full);
                }
                if !matches!(taken, Ok(None)) {
                    record_attempt(metrics, Kind::Full, outcome.as_ref().err().copied(), took);
                }
            }
            Notice::Delta { outcome, took } => {
                if let Ok(delta) = &outcome {
                    self.add(delta);
                    record_latest(metrics, Kind::Incr, delta);
                }
                record_attempt(metrics, Kind::Incr, outcome.err(), took);
            }
            Notice::Collected(round) => collected(metrics, round.as_ref().ok()),
        }
        metrics.set(Gauge::Deltas, number(self.deltas));
        metrics.set(Gauge::DeltaRevisions, number(self.revisions.unsigned_abs()));
    }

    fn add(&mut self, delta: &Object) {
        let name = &delta.key.name;
        let names::Kind::Delta { start } = name.kind() else {
            return;
        };
        self.deltas += 1;
        self.revisions += name.last().get() - start.get() + 1;
    }
}

fn record_attempt(metrics: &mut Metrics, kind: Kind, failure: Option<Failure>, took: Duration) {
    metrics.took(Work::Snapshot(kind), failure.is_none(), took);
    if let Some(failure) = failure {
        metrics.add(Counter::Failed(failure), 1);
    }
}

fn record_latest(metrics: &mut Metrics, kind: Kind, object: &Object) {
    let name = &object.key.name;
    let last = name.last().get().unsigned_abs();
    metrics.set(Gauge::LatestRevision(kind), number(last));
    let created = name.created().time().as_duration().as_secs_f64();
    metrics.set(Gauge::LatestTimestamp(kind), created);
}

fn required(metrics: &mut Metrics, state: &SnapshotterState) {
    let full = state.active && (state.full_running || state.base.is_none());
    let delta = state.active && (state.spooled > 0 || state.waiting > 0);
    for (kind, wanted) in [(Kind::Full, full), (Kind::Incr, delta)] {
        let wanted = if wanted { 1.0 } else { 0.0 };
        metrics.set(Gauge::Required(kind), wanted);
    }
}

/// Records a garbage collection round. `None` means that listing the store failed.
fn collected(metrics: &mut Metrics, round: Option<&CollectionSummary>) {
    let Some(round) = round else {
        metrics.add(Counter::Failed(Failure::Store), 1);
        return;
    };
    for (succeeded, counts) in [(true, &round.deleted), (false, &round.failed)] {
        for (counted, count) in counts {
            let kind = match counted {
                CollectedKind::Full => Kind::Full,
                CollectedKind::Delta => Kind::Incr,
                CollectedKind::Part => Kind::Chunk,
            };
            metrics.add(Counter::Collected(kind, succeeded), *count);
        }
    }
}

/// Converts a count to a sample value, which is exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
fn number(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use druid_backup_core::names::{Key, Prefix};
    use druid_sidecar_core::metrics::Process;

    use super::*;

    fn object(name: &str) -> Object {
        let prefix = Prefix::parse("p").unwrap();
        Object {
            key: Key::parse(&prefix, &format!("p/v2/{name}")).unwrap(),
            bytes: Some(9),
        }
    }

    #[test]
    fn metrics_follow_the_store_content() {
        let (mut tail, mut metrics) = (Tail::default(), Metrics::default());
        let took = Duration::from_secs(1);
        tail.note(
            &mut metrics,
            Notice::Surveyed {
                full: Some(object("Full-00000000-00000101-10.gz")),
                deltas: vec![object("Incr-00000102-00000110-20.gz")],
            },
        );
        let outcome = Ok(object("Incr-00000111-00000120-30.gz"));
        tail.note(&mut metrics, Notice::Delta { outcome, took });
        let outcome = Err(Failure::Store);
        tail.note(&mut metrics, Notice::Delta { outcome, took });
        let text = metrics.text(Process::default());
        for line in [
            "etcdbr_snapshot_latest_revision{kind=\"Full\"} 101",
            "etcdbr_snapshot_latest_revision{kind=\"Incr\"} 120",
            "etcdbr_snapshot_latest_timestamp{kind=\"Incr\"} 30",
            "etcdbr_snapstore_latest_deltas_total 2",
            "etcdbr_snapstore_latest_deltas_revisions_total 19",
            "etcdbr_snapshotter_failure{error=\"store\"} 1",
            "etcdbr_snapshot_duration_seconds_count{kind=\"Incr\",succeeded=\"true\"} 1",
            "etcdbr_snapshot_duration_seconds_count{kind=\"Incr\",succeeded=\"false\"} 1",
        ] {
            assert!(text.contains(&format!("{line}\n")), "{line}\n{text}");
        }
        let outcome = Ok(Some(object("Full-00000000-00000120-40.gz")));
        tail.note(&mut metrics, Notice::Full { outcome, took });
        let text = metrics.text(Process::default());
        assert!(text.contains("etcdbr_snapstore_latest_deltas_total 0\n"));
        assert!(text.contains("etcdbr_snapshot_latest_timestamp{kind=\"Full\"} 40\n"));
    }

    #[test]
    fn deleted_snapshots_are_counted_by_kind() {
        let mut metrics = Metrics::default();
        let round = CollectionSummary {
            deleted: [(CollectedKind::Full, 2), (CollectedKind::Delta, 3)].into(),
            failed: [(CollectedKind::Part, 1)].into(),
            ..CollectionSummary::default()
        };
        Tail::default().note(&mut metrics, Notice::Collected(Ok(round)));
        let text = metrics.text(Process::default());
        for line in [
            "etcdbr_snapshot_gc_total{kind=\"Full\",succeeded=\"true\"} 2",
            "etcdbr_snapshot_gc_total{kind=\"Incr\",succeeded=\"true\"} 3",
            "etcdbr_snapshot_gc_total{kind=\"Chunk\",succeeded=\"false\"} 1",
        ] {
            assert!(text.contains(&format!("{line}\n")), "{line}\n{text}");
        }
    }
}
