//! Snapshot compaction metrics, with etcd-druid's names and labels. The additional label `etcd` distinguishes the Etcds
//! of a namespace, which overwrite each other's series in etcd-druid.

use std::collections::BTreeMap;
use std::fmt;

use druid_util::exposition::{Exposition, Histogram, escaped};

use super::outcome::{Conclusion, Failure, Outcome};

const JOBS: &str = "etcddruid_compaction_jobs_total";
const FULL: &str = "etcddruid_compaction_full_snapshot_triggered_total";
const CURRENT: &str = "etcddruid_compaction_jobs_current";
const DURATION: &str = "etcddruid_compaction_job_duration_seconds";
const EVENTS: &str = "etcddruid_compaction_num_delta_events";
/// The histogram bounds, in seconds.
const BUCKETS: [f64; 6] = [60.0, 300.0, 600.0, 900.0, 1200.0, 1800.0];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct JobSeries {
    succeeded: bool,
    failure: &'static str,
    of: EtcdLabels,
}

/// The namespace and name of an Etcd, displayed as metric labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EtcdLabels(String, String);

impl EtcdLabels {
    fn new(namespace: &str, etcd: &str) -> Self {
        Self(namespace.to_owned(), etcd.to_owned())
    }
}

impl fmt::Display for EtcdLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (namespace, etcd) = (escaped(&self.0), escaped(&self.1));
        write!(f, "etcd_namespace=\"{namespace}\",etcd=\"{etcd}\"")
    }
}

impl fmt::Display for JobSeries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "succeeded=\"{}\",failureReason=\"{}\",{}",
            self.succeeded, self.failure, self.of
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct EtcdSeries {
    runs: bool,
    events: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct CompactionMetrics {
    jobs: BTreeMap<JobSeries, u64>,
    took: BTreeMap<JobSeries, Histogram>,
    /// The number of full snapshots, by success and Etcd.
    full: BTreeMap<(bool, EtcdLabels), u64>,
    etcds: BTreeMap<EtcdLabels, EtcdSeries>,
}

impl CompactionMetrics {
    /// Sets the gauges of an Etcd. `events` is `None` if the number is unknown.
    pub fn set_etcd(&mut self, namespace: &str, etcd: &str, runs: bool, events: Option<u64>) {
        let labels = EtcdLabels::new(namespace, etcd);
        self.etcds.insert(labels, EtcdSeries { runs, events });
    }

    /// Removes the series of an Etcd that was deleted or no longer has backups.
    pub fn forget(&mut self, namespace: &str, etcd: &str) {
        let labels = EtcdLabels::new(namespace, etcd);
        self.jobs.retain(|it, _| it.of != labels);
        self.took.retain(|it, _| it.of != labels);
        self.full.retain(|(_, it), _| *it != labels);
        self.etcds.remove(&labels);
    }

    /// Counts a finished Job or full snapshot.
    pub fn concluded(&mut self, namespace: &str, etcd: &str, conclusion: &Conclusion) {
        let labels = EtcdLabels::new(namespace, etcd);
        match conclusion {
            Conclusion::Job(outcome) => self.ended(labels, outcome),
            Conclusion::JobNotCreated(_) | Conclusion::JobBlocked(_) => {}
            Conclusion::FullSnapshot(result) => {
                *self.full.entry((result.is_ok(), labels)).or_default() += 1;
            }
        }
    }

    fn ended(&mut self, labels: EtcdLabels, outcome: &Outcome) {
        let of = JobSeries {
            succeeded: outcome.failure.is_none(),
            failure: outcome.failure.map_or("none", Failure::label),
            of: labels,
        };
        if let Some(took) = outcome.took {
            let fresh = || Histogram::over(&BUCKETS);
            self.took
                .entry(of.clone())
                .or_insert_with(fresh)
                .observe(took);
        }
        *self.jobs.entry(of).or_default() += 1;
    }
}

/// Renders the Prometheus text format.
impl fmt::Display for CompactionMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut metrics = Exposition::new(f);
        for (of, count) in &self.jobs {
            let help = "Total number of finished compaction Jobs.";
            metrics.counter(JOBS, help, of, count)?;
        }
        for ((succeeded, labels), count) in &self.full {
            let help = "Total number of full snapshots triggered instead of a compaction.";
            let labels = format!("succeeded=\"{succeeded}\",{labels}");
            metrics.counter(FULL, help, labels, count)?;
        }
        for (labels, etcd) in &self.etcds {
            let help = "Number of running compaction Jobs.";
            metrics.gauge(CURRENT, help, labels, u8::from(etcd.runs))?;
        }
        for (of, histogram) in &self.took {
            let help = "Duration of a compaction Job, in seconds.";
            metrics.histogram(DURATION, help, of, histogram)?;
        }
        for (labels, of) in &self.etcds {
            let help = "Number of etcd events since the last full snapshot.";
            let Some(events) = of.events else { continue };
            metrics.gauge(EVENTS, help, labels, events)?;
        }
        Ok(())
    }
}
