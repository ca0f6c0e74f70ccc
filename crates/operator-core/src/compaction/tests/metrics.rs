//! Tests of the compaction metrics.

use super::*;

#[test]
fn metrics_have_etcd_druids_names() {
    let mut metrics = CompactionMetrics::default();
    assert_eq!(metrics.to_string(), "");
    let took = |seconds, failure| {
        Conclusion::Job(Outcome {
            took: Some(std::time::Duration::from_secs(seconds)),
            ..outcome(failure)
        })
    };
    metrics.concluded("n", "a", &took(30, None));
    metrics.concluded("n", "a", &took(400, Some(Failure::EvictionByEvictionApi)));
    metrics.concluded("n", "a", &took(400, Some(Failure::TerminationByKubelet)));
    metrics.concluded("n", "a", &Conclusion::JobNotCreated(TaskFailure::Rolling));
    metrics.concluded("n", "a", &Conclusion::FullSnapshot(Ok(snapshot())));
    metrics.concluded(
        "n",
        "a",
        &Conclusion::FullSnapshot(Err(TaskFailure::Rolling)),
    );
    metrics.concluded("n", "b", &took(30, None));
    metrics.set_etcd("n", "a", true, Some(7));
    metrics.set_etcd("n", "b", true, Some(8));
    metrics.set_etcd("n", "c", false, None);
    let text = metrics.to_string();
    let none = "succeeded=\"true\",failureReason=\"none\",etcd_namespace=\"n\",etcd=\"a\"";
    let evicted = "succeeded=\"false\",failureReason=\"evicted\",etcd_namespace=\"n\",etcd=\"a\"";
    for line in [
        &format!("etcddruid_compaction_jobs_total{{{none}}} 1"),
        &format!("etcddruid_compaction_jobs_total{{{evicted}}} 2"),
        &format!("etcddruid_compaction_job_duration_seconds_bucket{{{none},le=\"60\"}} 1"),
        &format!("etcddruid_compaction_job_duration_seconds_bucket{{{evicted},le=\"300\"}} 0"),
        &format!("etcddruid_compaction_job_duration_seconds_bucket{{{evicted},le=\"600\"}} 2"),
        "etcddruid_compaction_full_snapshot_triggered_total{succeeded=\"true\",etcd_namespace=\"n\",etcd=\"a\"} 1",
        "etcddruid_compaction_full_snapshot_triggered_total{succeeded=\"false\",etcd_namespace=\"n\",etcd=\"a\"} 1",
        "etcddruid_compaction_jobs_total{succeeded=\"true\",failureReason=\"none\",etcd_namespace=\"n\",etcd=\"b\"} 1",
        "etcddruid_compaction_jobs_current{etcd_namespace=\"n\",etcd=\"a\"} 1",
        "etcddruid_compaction_jobs_current{etcd_namespace=\"n\",etcd=\"c\"} 0",
        "etcddruid_compaction_num_delta_events{etcd_namespace=\"n\",etcd=\"b\"} 8",
    ] {
        assert!(text.lines().any(|it| it == line), "{line}\n{text}");
    }
    assert_eq!(text.matches("# TYPE").count(), 5, "{text}");
    assert_eq!(text.matches("jobs_total{").count(), 3, "{text}");
    metrics.forget("n", "a");
    let text = metrics.to_string();
    assert!(!text.contains("etcd=\"a\"") && text.contains("jobs_total{"));
    metrics.forget("n", "b");
    metrics.forget("n", "c");
    assert_eq!(metrics.to_string(), "");
}
