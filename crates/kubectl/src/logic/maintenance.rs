//! `kubectl druid defrag` and `kubectl druid compact`.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, OnDemandMaintenance};
use druid_util::duration::GoDuration;

use super::task::task;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactTo {
    /// Up to the last revision that is backed up.
    Covered,
    Revision(i64),
    /// Up to the last revision that was backed up at least this long ago.
    Age(GoDuration),
}

/// Builds a task that compacts, defragments, or both. `seconds` is its timeout.
pub fn maintenance_task(
    etcd: &str,
    compact: Option<CompactTo>,
    defragment: bool,
    seconds: i64,
) -> EtcdOpsTask {
    let (revision, age) = match compact {
        None | Some(CompactTo::Covered) => (None, None),
        Some(CompactTo::Revision(revision)) => (Some(revision), None),
        Some(CompactTo::Age(age)) => (None, Some(age.to_string())),
    };
    let config = EtcdOpsTaskConfig {
        on_demand_maintenance: Some(OnDemandMaintenance {
            etcd_compaction: compact.map(|_| true),
            compaction_revision: revision,
            compaction_age: age,
            etcd_defragmentation: defragment.then_some(true),
            timeout_seconds: Int32(seconds),
        }),
        ..EtcdOpsTaskConfig::default()
    };
    let about = if compact.is_some() {
        "compact"
    } else {
        "defrag"
    };
    task(etcd, about, config)
}
