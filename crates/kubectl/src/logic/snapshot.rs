//! `kubectl druid snapshot`.

use druid_api::{
    EtcdOpsTask, EtcdOpsTaskConfig, Int32, OnDemandSnapshot, OnDemandSnapshotCompaction,
};

use super::task::task;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotKind {
    Full,
    /// A full snapshot that is marked as the cluster's last.
    Final,
    Delta,
    /// A full snapshot built from the latest full snapshot and its delta snapshots.
    Compacted,
}

/// Builds a snapshot task. The API server generates its name.
pub fn snapshot_task(etcd: &str, kind: SnapshotKind) -> EtcdOpsTask {
    let (word, is_final) = match kind {
        SnapshotKind::Full => ("full", None),
        SnapshotKind::Final => ("full", Some(true)),
        SnapshotKind::Delta => ("delta", None),
        SnapshotKind::Compacted => return compaction_task(etcd),
    };
    let config = EtcdOpsTaskConfig {
        on_demand_snapshot: Some(OnDemandSnapshot {
            kind: word.to_owned(),
            is_final,
            timeout_seconds_delta: Int32(60),
            timeout_seconds_full: Int32(900),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    task(etcd, &format!("snapshot-{word}"), config)
}

fn compaction_task(etcd: &str) -> EtcdOpsTask {
    let config = EtcdOpsTaskConfig {
        on_demand_snapshot_compaction: Some(OnDemandSnapshotCompaction {
            timeout_seconds: Int32(10_800),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    task(etcd, "snapshot-compacted", config)
}
