//! The sidecar's metrics in Prometheus text format 0.0.4, with etcd-backup-restore's names.
//!
//! Every label combination exists from the start, and cardinality is low: errors are labeled by class, never by
//! message. Only the backup health gauges are omitted while unknown, because 0 would either fire or hide an alert.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use druid_util::exposition::{Exposition, Histogram, escaped};
use strum::IntoStaticStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Full,
    Incr,
    /// A part of an upload.
    Chunk,
}

/// The class of a snapshot failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Failure {
    Etcd,
    Store,
    Disk,
    /// The history of etcd does not match the backup store.
    History,
    /// The sidecar shut down, or its member lost leadership.
    Cancelled,
}

/// The kind of restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restore {
    /// A single member, from the backup store.
    SingleNode,
    /// One member of a multi-member cluster, from its peers.
    SingleMember,
}

/// The operations that have a duration histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Snapshot(Kind),
    Validation,
    Restoration(Restore),
    AddLearner,
    RemoveMember,
    Promote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gauge {
    LatestRevision(Kind),
    LatestTimestamp(Kind),
    Required(Kind),
    Deltas,
    DeltaRevisions,
    ClusterSize,
    IsLearner,
    /// Seconds since the latest state that is backed up. Omitted if unknown.
    CoveredAge,
    /// Seconds since the oldest write that is not backed up. Omitted on a follower.
    Rpo,
    /// The value of [`Self::Rpo`] above which the backups are late.
    RpoLimit,
    /// 1 while the backups are on schedule. Omitted without a backup store.
    Healthy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counter {
    /// Garbage collection deletions, by kind and success.
    Collected(Kind, bool),
    Failed(Failure),
    /// Promotions of this member, by success.
    Promoted(bool),
    Transmitted,
    Received,
}

/// The resource usage of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    /// User plus system CPU time.
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub open_files: u64,
    /// The start time, in Unix seconds.
    pub started: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Metrics {
    gauges: BTreeMap<Gauge, f64>,
    counters: BTreeMap<Counter, u64>,
    work: BTreeMap<(Work, bool), Histogram>,
    /// Keyed by endpoint, so the number of members bounds the cardinality.
    defragmentations: BTreeMap<(String, bool), Histogram>,
}

const KINDS: [Kind; 2] = [Kind::Full, Kind::Incr];
const ALL_KINDS: [Kind; 3] = [Kind::Full, Kind::Incr, Kind::Chunk];
const FAILURES: [Failure; 5] = [
    Failure::Etcd,
    Failure::Store,
    Failure::Disk,
    Failure::History,
    Failure::Cancelled,
];
const OUTCOMES: [bool; 2] = [false, true];

impl Default for Metrics {
    fn default() -> Self {
        let mut gauges = vec![
            Gauge::Deltas,
            Gauge::DeltaRevisions,
            Gauge::ClusterSize,
            Gauge::IsLearner,
        ];
        let mut counters = vec![Counter::Transmitted, Counter::Received];
        counters.extend(FAILURES.map(Counter::Failed));
        counters.extend(OUTCOMES.map(Counter::Promoted));
        let mut work = vec![
            Work::Validation,
            Work::Restoration(Restore::SingleNode),
            Work::Restoration(Restore::SingleMember),
            Work::AddLearner,
            Work::RemoveMember,
            Work::Promote,
        ];
        for kind in KINDS {
            gauges.extend([
                Gauge::LatestRevision(kind),
                Gauge::LatestTimestamp(kind),
                Gauge::Required(kind),
            ]);
            work.push(Work::Snapshot(kind));
        }
        for kind in ALL_KINDS {
            counters.extend(OUTCOMES.map(|succeeded| Counter::Collected(kind, succeeded)));
        }
        let both = |work: Work| OUTCOMES.map(|ok| ((work, ok), Histogram::default()));
        Self {
            gauges: gauges.into_iter().map(|gauge| (gauge, 0.0)).collect(),
            counters: counters.into_iter().map(|counter| (counter, 0)).collect(),
            work: work.into_iter().flat_map(both).collect(),
            defragmentations: BTreeMap::new(),
        }
    }
}

impl Metrics {
    /// Creates zeroed metrics, including the per-endpoint series of `endpoints`.
    pub fn new<'a>(endpoints: impl IntoIterator<Item = &'a str>) -> Self {
        let both = |endpoint: &str| {
            let endpoint = endpoint.to_owned();
            OUTCOMES.map(|ok| ((endpoint.clone(), ok), Histogram::default()))
        };
        Self {
            defragmentations: endpoints.into_iter().flat_map(both).collect(),
            ..Self::default()
        }
    }

    pub fn set(&mut self, gauge: Gauge, value: f64) {
        self.gauges.insert(gauge, value);
    }

    /// Omits a gauge whose value is unknown.
    pub fn omit(&mut self, gauge: Gauge) {
        self.gauges.remove(&gauge);
    }

    pub fn add(&mut self, counter: Counter, more: u64) {
        let value = self.counters.entry(counter).or_default();
        *value = value.saturating_add(more);
    }

    /// Sets a counter that is maintained elsewhere.
    pub fn set_counter(&mut self, counter: Counter, value: u64) {
        self.counters.insert(counter, value);
    }

    /// Records the duration and outcome of an operation.
    pub fn took(&mut self, work: Work, succeeded: bool, time: Duration) {
        self.work
            .entry((work, succeeded))
            .or_default()
            .observe(time);
    }

    /// Records the duration and outcome of a defragmentation.
    pub fn defragmented(&mut self, endpoint: &str, succeeded: bool, time: Duration) {
        let key = (endpoint.to_owned(), succeeded);
        self.defragmentations.entry(key).or_default().observe(time);
    }

    /// Renders the metrics in Prometheus text format.
    pub fn text(&self, process: Process) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = self.write(&mut Exposition::new(&mut text), process);
        text
    }

    fn write(&self, metrics: &mut Exposition<'_>, process: Process) -> fmt::Result {
        for (gauge, value) in &self.gauges {
            let (name, help, kind) = gauge.describe();
            metrics.gauge(name, help, kind_label(kind), value)?;
        }
        for (counter, value) in &self.counters {
            let (name, help, labels) = counter.describe();
            metrics.counter(name, help, labels, value)?;
        }
        for ((work, succeeded), histogram) in &self.work {
            let (name, help, label) = work.describe();
            let labels = format!("{label}succeeded=\"{succeeded}\"");
            metrics.histogram(name, help, labels, histogram)?;
        }
        for ((endpoint, succeeded), histogram) in &self.defragmentations {
            let name = "etcdbr_defragmentation_duration_seconds";
            let help = "Duration of member defragmentations in seconds.";
            let endpoint = escaped(endpoint);
            let labels = format!("endpoint=\"{endpoint}\",succeeded=\"{succeeded}\"");
            metrics.histogram(name, help, labels, histogram)?;
        }
        process.write(metrics)
    }
}

fn kind_label(kind: Option<Kind>) -> String {
    kind.map_or(String::new(), |kind| format!("kind=\"{kind}\""))
}

impl Process {
    fn write(self, metrics: &mut Exposition<'_>) -> fmt::Result {
        let help = "User and system CPU time in seconds.";
        metrics.counter("process_cpu_seconds_total", help, "", self.cpu_seconds)?;
        let help = "Resident memory in bytes.";
        metrics.gauge(
            "process_resident_memory_bytes",
            help,
            "",
            self.resident_bytes,
        )?;
        let help = "Number of open file descriptors.";
        metrics.gauge("process_open_fds", help, "", self.open_files)?;
        let help = "Process start time in Unix seconds.";
        metrics.gauge("process_start_time_seconds", help, "", self.started)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "Full",
            Self::Incr => "Incr",
            Self::Chunk => "Chunk",
        })
    }
}

impl Failure {
    fn word(self) -> &'static str {
        self.into()
    }
}

impl Gauge {
    fn describe(self) -> (&'static str, &'static str, Option<Kind>) {
        match self {
            Self::LatestRevision(kind) => (
                "etcdbr_snapshot_latest_revision",
                "Last revision in the latest snapshot.",
                Some(kind),
            ),
            Self::LatestTimestamp(kind) => (
                "etcdbr_snapshot_latest_timestamp",
                "Creation time of the latest snapshot in Unix seconds.",
                Some(kind),
            ),
            Self::Required(kind) => (
                "etcdbr_snapshot_required",
                "1 if a snapshot is required, otherwise 0.",
                Some(kind),
            ),
            Self::Deltas => (
                "etcdbr_snapstore_latest_deltas_total",
                "Number of delta snapshots since the latest full snapshot.",
                None,
            ),
            Self::DeltaRevisions => (
                "etcdbr_snapstore_latest_deltas_revisions_total",
                "Number of revisions in the delta snapshots since the latest full snapshot.",
                None,
            ),
            Self::ClusterSize => ("etcdbr_cluster_size", "Number of cluster members.", None),
            Self::IsLearner => (
                "etcdbr_is_learner",
                "1 if this member is a learner, otherwise 0.",
                None,
            ),
            Self::CoveredAge => (
                "druid_backup_covered_age_seconds",
                "Age in seconds of the latest etcd state that is backed up.",
                None,
            ),
            Self::Rpo => (
                "druid_backup_rpo_seconds",
                "Age in seconds of the oldest acknowledged write that is not in the backup store; 0 if there is none.",
                None,
            ),
            Self::RpoLimit => (
                "druid_backup_rpo_limit_seconds",
                "Highest value of druid_backup_rpo_seconds that the snapshot settings explain.",
                None,
            ),
            Self::Healthy => (
                "druid_backup_healthy",
                "1 if the backups are on schedule, otherwise 0.",
                None,
            ),
        }
    }
}

impl Counter {
    fn describe(self) -> (&'static str, &'static str, String) {
        match self {
            Self::Collected(kind, succeeded) => (
                "etcdbr_snapshot_gc_total",
                "Number of snapshot deletions by garbage collection.",
                format!("kind=\"{kind}\",succeeded=\"{succeeded}\""),
            ),
            Self::Failed(failure) => (
                "etcdbr_snapshotter_failure",
                "Number of failed snapshots.",
                format!("error=\"{}\"", failure.word()),
            ),
            Self::Promoted(succeeded) => (
                "etcdbr_is_learner_count_total",
                "Number of attempts to promote this member from learner to voter.",
                format!("succeeded=\"{succeeded}\""),
            ),
            Self::Transmitted => (
                "etcdbr_network_transmitted_bytes",
                "Network bytes sent by the pod.",
                String::new(),
            ),
            Self::Received => (
                "etcdbr_network_received_bytes",
                "Network bytes received by the pod.",
                String::new(),
            ),
        }
    }
}

impl Work {
    /// Returns the name, the help text, and the labels with a trailing comma.
    fn describe(self) -> (&'static str, &'static str, String) {
        let bare = |name, help| (name, help, String::new());
        match self {
            Self::Snapshot(kind) => (
                "etcdbr_snapshot_duration_seconds",
                "Duration of snapshots in seconds.",
                format!("kind=\"{kind}\","),
            ),
            Self::Validation => bare(
                "etcdbr_validation_duration_seconds",
                "Duration of data directory validations in seconds.",
            ),
            Self::Restoration(restore) => {
                let word = match restore {
                    Restore::SingleNode => "single_node",
                    Restore::SingleMember => "single_member",
                };
                (
                    "etcdbr_restoration_duration_seconds",
                    "Duration of restores in seconds.",
                    format!("restore=\"{word}\","),
                )
            }
            Self::AddLearner => bare(
                "etcdbr_add_learner_duration_seconds",
                "Duration of adding this member as a learner in seconds.",
            ),
            Self::RemoveMember => bare(
                "etcdbr_member_remove_duration_seconds",
                "Duration of member removals in seconds.",
            ),
            Self::Promote => bare(
                "etcdbr_member_promote_duration_seconds",
                "Duration of promoting this member in seconds.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exposition_matches_golden_file() {
        let mut metrics = Metrics::new(["http://a:2379"]);
        metrics.set(Gauge::LatestRevision(Kind::Full), 12_345_678.0);
        metrics.add(Counter::Collected(Kind::Full, true), 2);
        metrics.add(Counter::Failed(Failure::Store), 1);
        metrics.set_counter(Counter::Received, 77);
        metrics.set(Gauge::CoveredAge, 12.5);
        metrics.set(Gauge::Healthy, 1.0);
        let full = Work::Snapshot(Kind::Full);
        metrics.took(full, true, Duration::from_millis(300));
        metrics.took(full, true, Duration::from_secs(10));
        metrics.took(full, true, Duration::from_hours(2));
        metrics.defragmented("http://a:2379", false, Duration::from_secs(1));
        let process = Process {
            cpu_seconds: 1.5,
            resident_bytes: 9_000_000,
            open_files: 12,
            started: 1_795_355_041.25,
        };
        let text = metrics.text(process);
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/metrics/golden.txt");
        expect_test::expect_file![path].assert_eq(&text);
    }

    #[test]
    fn all_series_are_initialized_and_unique() {
        let text = Metrics::new([]).text(Process::default());
        let mut series: Vec<_> = text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .map(|line| line.rsplit_once(' ').unwrap().0)
            .collect();
        let count = series.len();
        series.sort_unstable();
        series.dedup();
        assert_eq!(series.len(), count);
        let mut heads: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with("# TYPE"))
            .collect();
        let count = heads.len();
        heads.sort_unstable();
        heads.dedup();
        assert_eq!(heads.len(), count, "a name has one block");
        for name in [
            "etcdbr_snapshotter_failure{error=\"store\"} 0",
            "etcdbr_snapshot_gc_total{kind=\"Chunk\",succeeded=\"false\"} 0",
            "etcdbr_restoration_duration_seconds_count{restore=\"single_member\",succeeded=\"true\"} 0",
            "etcdbr_network_transmitted_bytes 0",
        ] {
            assert!(text.contains(&format!("{name}\n")), "{name}");
        }
    }

    #[test]
    fn unknown_backup_health_is_omitted() {
        let mut metrics = Metrics::new([]);
        let reported =
            |metrics: &Metrics| metrics.text(Process::default()).contains("druid_backup");
        assert!(!reported(&metrics));
        metrics.set(Gauge::CoveredAge, 1.0);
        assert!(reported(&metrics));
        metrics.omit(Gauge::CoveredAge);
        assert!(!reported(&metrics));
    }

    #[test]
    fn label_values_are_escaped() {
        let mut metrics = Metrics::default();
        metrics.defragmented("a\"b\\c\nd", true, Duration::ZERO);
        let text = metrics.text(Process::default());
        assert!(text.contains("endpoint=\"a\\\"b\\\\c\\nd\""));
    }
}
