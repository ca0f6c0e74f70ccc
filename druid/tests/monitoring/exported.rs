//! Collects the exported metrics: druid's, with every possible label value, and those of real etcd processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use druid_api::conditions::Kind;
use druid_api::{EtcdOpsTask, EtcdStatus};
use druid_operator_core::Gates;
use druid_operator_core::compaction::{self, Conclusion, Failure, Outcome};
use druid_operator_core::metrics::OperatorInfo;
use druid_operator_core::ops_task::{self, State, Task, TaskFailure, TaskOutput};
use druid_operator_core::status::metrics::RestoreTestSeries;
use druid_operator_core::status::metrics::{EtcdMetrics, EtcdSeries};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_operator_core::webhook::metrics;
use druid_sidecar_core::metrics::{Gauge, Metrics, Process};
use jiff::Timestamp;
use serde_json::json;

use test_support::etcd::{Cluster, Release, http_get};

/// Label values by metric and label.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exported(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

impl Exported {
    /// Parses the Prometheus text format.
    pub(crate) fn read(text: &str) -> Self {
        let mut all = Self::default();
        for line in text
            .lines()
            .filter(|it| !it.starts_with('#') && !it.is_empty())
        {
            let (series, _) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let known = all.0.entry(name.to_owned()).or_default();
            for pair in labels.trim_end_matches('}').split("\",") {
                if let Some((label, value)) = pair.split_once("=\"") {
                    let values = known.entry(label.to_owned()).or_default();
                    values.insert(value.trim_end_matches('"').to_owned());
                }
            }
        }
        all
    }

    pub(crate) fn labels(&self, metric: &str) -> Option<&BTreeMap<String, BTreeSet<String>>> {
        self.0.get(metric)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Keeps the metrics that both sets contain.
    fn common(mut self, other: &Self) -> Self {
        self.0.retain(|name, _| other.0.contains_key(name));
        self
    }
}

pub(crate) fn operator() -> Exported {
    Exported::read(&operator_text())
}

/// Returns the operator's `/metrics` response.
pub(crate) fn operator_text() -> String {
    let about = OperatorInfo {
        version: "1.2.3",
        gates: Gates::default(),
        lease: Some("lease"),
        leads: true,
    };
    let now = Timestamp::UNIX_EPOCH;
    let mut tasks = ops_task::TaskMetrics::default();
    let task: EtcdOpsTask = serde_json::from_value(json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": { "name": "t", "namespace": "n", "creationTimestamp": "1970-01-01T00:00:00Z" },
        "spec": { "config": { "onDemandSnapshot": { "type": "full" } }, "etcdName": "a" },
        "status": { "state": "InProgress", "startedAt": "1970-01-01T00:00:00Z" },
    }))
    .unwrap();
    for state in [State::Succeeded, State::Failed, State::Rejected] {
        tasks.ended(&Task::of(&task), state, now);
    }
    tasks.cancelled(&Task::of(&task), now);
    let present = [
        State::Pending,
        State::InProgress,
        State::Succeeded,
        State::Failed,
        State::Rejected,
    ];
    let present = present.map(|state| {
        let mut task = task.clone();
        let status = task.status.get_or_insert_default();
        status.state = Some(state.word().to_owned());
        Task::of(&task)
    });
    let mut restore_test = task;
    restore_test.spec.config = serde_json::from_value(json!({ "verifyBackup": {} })).unwrap();
    let mut failed_test = restore_test.clone();
    failed_test.status.get_or_insert_default().state = Some(State::Failed.word().to_owned());
    let restore_tests = [Task::of(&restore_test), Task::of(&failed_test)];
    let present = present.into_iter().chain(restore_tests);
    let mut webhook = metrics::WebhookMetrics::default();
    webhook.serves_until(now);
    let texts = [
        about.to_string(),
        etcds(now),
        tasks.to_string(),
        present.collect::<ops_task::PresentTasks>().to_string(),
        compactions(),
        webhook.to_string(),
    ];
    texts.concat()
}

fn compactions() -> String {
    let mut metrics = compaction::CompactionMetrics::default();
    metrics.set_etcd("n", "a", true, Some(1));
    for failure in [None, Some(Failure::ProcessFailure)] {
        metrics.concluded(
            "n",
            "a",
            &Conclusion::Job(Outcome {
                state: "s".to_owned(),
                failure,
                took: Some(Duration::ZERO),
            }),
        );
    }
    for result in [Ok(TaskOutput::Skipped), Err(TaskFailure::Rolling)] {
        metrics.concluded("n", "a", &Conclusion::FullSnapshot(result));
    }
    metrics.to_string()
}

fn etcds(now: Timestamp) -> String {
    let mut metrics = EtcdMetrics::default();
    for phase in StatusPhase::ALL {
        for status_is in ["True", "False", "Unknown"] {
            let condition = |kind: Kind| {
                json!({
                    "type": kind.word(), "status": status_is, "reason": "r", "message": "m",
                    "lastTransitionTime": "1970-01-01T00:00:00Z",
                    "lastUpdateTime": "1970-01-01T00:00:00Z",
                })
            };
            let status: EtcdStatus = serde_json::from_value(json!({
                "conditions": Kind::ALL.map(condition),
                "upgrade": { "phase": phase.word() },
            }))
            .unwrap();
            let certificate = ("tls".to_owned(), "tls.crt".to_owned());
            let certificates = [(certificate, now)].into();
            let name = phase.word();
            metrics.set_etcd(
                status_is,
                name,
                EtcdSeries::new(&status, 3)
                    .with_comparison(Some(now))
                    .with_verification(Some(RestoreTestSeries {
                        verified_at: Some(now),
                        failed_at: Some(now),
                        failures: 1,
                        milliseconds: Some(1),
                        overdue_at: Some(now),
                    })),
                Some(certificates),
            );
        }
    }
    metrics.to_string()
}

pub(crate) fn sidecar() -> Exported {
    Exported::read(&sidecar_text())
}

/// Returns the `/metrics` response of a sidecar with a backup store.
pub(crate) fn sidecar_text() -> String {
    let mut metrics = Metrics::default();
    metrics.set(Gauge::Healthy, 1.0);
    metrics.set(Gauge::CoveredAge, 1.0);
    metrics.set(Gauge::Rpo, 1.0);
    metrics.set(Gauge::RpoLimit, 300.0);
    for succeeded in [true, false] {
        metrics.defragmented("http://a:2379", succeeded, Duration::ZERO);
    }
    metrics.text(Process::default())
}

/// Returns the metrics that every supported etcd version exports.
pub(crate) fn etcd() -> Exported {
    let all = [
        Release::V3_4_34,
        Release::V3_5_27,
        Release::V3_6_15,
        Release::V3_7_2,
    ]
    .map(|release| {
        let cluster = Cluster::start(&[release]);
        let answer = http_get(&cluster.nodes[0].client_url, "/metrics").unwrap();
        let (_, body) = answer.split_once("\r\n\r\n").unwrap();
        Exported::read(body)
    });
    all.into_iter()
        .reduce(|one, other| one.common(&other))
        .unwrap()
}
