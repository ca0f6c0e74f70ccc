//! What sidecars observe for automatic maintenance, and the Lease annotations that they exchange with the operator.
//!
//! Reports are part of the heartbeat, so they need no request of their own and no route from the operator to etcd. They
//! contain no size that changes with each write, because every change of an annotation causes a reconcile. An older
//! sidecar reports nothing.

pub mod comparison;
pub mod divergence;
pub mod integrity;
pub mod prefixes;
pub mod trigger;

use std::collections::BTreeMap;

use druid_etcd_format::data_dir::wal::SEGMENT_BYTES;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::recovery::test_restore::{Capacity, RestoreSize};

/// If less than this share of the quota is in use, a defragmentation alone restores the headroom.
const RECLAIMABLE_PERCENT: u8 = 70;

/// A value that is stored as JSON in an annotation of a member Lease. Its field names are a stored format.
pub trait LeaseAnnotation: Serialize + DeserializeOwned {
    const NAME: &'static str;

    /// Reads the value. An unreadable value counts as missing.
    fn read(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(Self::NAME)?).ok()
    }

    /// Returns the patch that stores the value, or removes it.
    fn patch(value: Option<&Self>) -> Value {
        json!({"metadata": {"annotations": {(Self::NAME): value.map(|it| json!(it).to_string())}}})
    }
}

/// A sidecar's request to run its scheduled defragmentation as a task. The operator accepts it by removing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DefragmentRequest {
    /// The scheduled time, in seconds since the epoch.
    pub slot: u64,
    /// The timeout for one member.
    pub timeout_seconds: u64,
}

impl DefragmentRequest {
    /// Returns the patch that removes the request from this version of the Lease.
    pub fn removal(version: Option<&str>) -> Value {
        json!({"metadata": {"resourceVersion": version, "annotations": {(Self::NAME): null}}})
    }
}

impl LeaseAnnotation for DefragmentRequest {
    const NAME: &'static str = "druid.gardener.cloud/defragment-request";
}

/// The operator's settings for a sidecar. The annotation is absent while they are the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MonitorSettings {
    pub quota_percent: u8,
    pub free_percent: u8,
    pub min_bytes: u64,
    /// The interval of the comparison and of the scan. 0 disables both schedules.
    pub hash_seconds: u64,
    /// Requests one scan of the key prefixes. The value is the number of the task that found the database full.
    pub scan: Option<u32>,
}

impl Default for MonitorSettings {
    /// OpenShift defragments when 45% of at least 100 MiB is free. etcd-defrag keeps the alarm from 90% of the quota.
    fn default() -> Self {
        Self {
            quota_percent: 90,
            free_percent: 45,
            min_bytes: 100 << 20,
            hash_seconds: 24 * 60 * 60,
            scan: None,
        }
    }
}

impl LeaseAnnotation for MonitorSettings {
    const NAME: &'static str = "druid.gardener.cloud/maintenance-settings";
}

/// A member's database. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Database {
    pub size: u64,
    pub in_use: u64,
    pub quota: u64,
    pub revision: i64,
    pub has_nospace_alarm: bool,
}

/// Why a database needs maintenance, in ascending order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pressure {
    Fragmented,
    NearQuota,
    /// Under the alarm, only a deletion raises the revision.
    NoSpace {
        revision: i64,
    },
}

/// The report of a member whose database has crossed a threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SpaceReport {
    pub pressure: Pressure,
    /// The quota of the running etcd, which lags behind the spec until the member restarts.
    pub quota: u64,
    /// Whether the pages in use are well below the quota.
    pub is_reclaimable: bool,
}

impl LeaseAnnotation for SpaceReport {
    const NAME: &'static str = "druid.gardener.cloud/space";
}

impl SpaceReport {
    /// Returns `None` if the database needs no maintenance.
    pub fn of(database: &Database, settings: &MonitorSettings) -> Option<Self> {
        let Database {
            size,
            in_use,
            quota,
            revision,
            has_nospace_alarm,
        } = *database;
        let pressure = if has_nospace_alarm {
            Pressure::NoSpace { revision }
        } else if reaches(size, settings.quota_percent, quota) {
            Pressure::NearQuota
        } else if size >= settings.min_bytes
            && reaches(size.saturating_sub(in_use), settings.free_percent, size)
        {
            Pressure::Fragmented
        } else {
            return None;
        };
        Some(Self {
            pressure,
            quota,
            is_reclaimable: !reaches(in_use, RECLAIMABLE_PERCENT, quota),
        })
    }
}

/// The report of a member whose volume is too small to restore its database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeReport {
    /// The volume size that suffices, including 10% for the file system.
    pub needed_gib: u64,
    /// The bytes of the data that was moved aside.
    pub old_data: u64,
}

impl LeaseAnnotation for VolumeReport {
    const NAME: &'static str = "druid.gardener.cloud/volume";
}

impl VolumeReport {
    /// Returns `None` if the volume suffices. The free space is ignored, because it drops during every restore test and
    /// defragmentation.
    pub fn of(capacity: &Capacity) -> Option<Self> {
        let used = capacity.database + capacity.wal + SEGMENT_BYTES + capacity.old_data;
        let needed = used + capacity.needed(RestoreSize::default());
        (needed > capacity.total).then_some(Self {
            needed_gib: (needed + needed / 10).div_ceil(1 << 30),
            old_data: capacity.old_data,
        })
    }
}

/// The result of the leader's last copy to the secondary store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CopyReport {
    Copied,
    Failed(String),
    /// The content of the secondary store does not allow the copy.
    Refused(String),
    /// The copy succeeded, but garbage collection in the secondary store failed.
    CollectionFailed(String),
}

impl CopyReport {
    /// The maximum length of a cause.
    pub const MAX_CHARS: usize = 1000;
}

impl LeaseAnnotation for CopyReport {
    const NAME: &'static str = "druid.gardener.cloud/secondary-store";
}

fn reaches(part: u64, percent: u8, whole: u64) -> bool {
    u128::from(part) * 100 >= u128::from(whole) * u128::from(percent)
}

/// Returns whether at least 20% of the quota is free. With less, a cleared NOSPACE alarm would soon return.
pub fn has_headroom(size: u64, quota: u64) -> bool {
    size <= quota - quota / 5
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_volume_is_reported_with_a_size_that_suffices() {
        for (database, old_data, replays_in_place, expected) in [
            (7_u64, 0_u64, true, None),
            (8, 0, true, Some(19)),
            (4, 8, true, Some(19)),
            (5, 0, false, None),
            (8, 0, false, Some(28)),
        ] {
            let needed = |gib: u64| {
                let capacity = Capacity {
                    total: gib << 30,
                    database: database << 30,
                    old_data: old_data << 30,
                    wal: 5 * SEGMENT_BYTES,
                    replays_in_place,
                    ..Capacity::default()
                };
                VolumeReport::of(&capacity).map(|it| it.needed_gib)
            };
            assert_eq!((needed(16), expected.and_then(needed)), (expected, None));
        }
    }

    #[test]
    fn pressure_follows_the_default_thresholds() {
        for (size, in_use, has_nospace_alarm, expected) in [
            (99_u64, 1_u64, false, None),
            (100, 56, false, None),
            (100, 55, false, Some(Pressure::Fragmented)),
            (899, 899, false, None),
            (900, 1, false, Some(Pressure::NearQuota)),
            (1, 1, true, Some(Pressure::NoSpace { revision: 7 })),
        ] {
            let (size, in_use) = (size << 20, in_use << 20);
            let database = Database {
                size,
                in_use,
                quota: 1000 << 20,
                revision: 7,
                has_nospace_alarm,
            };
            let report = SpaceReport::of(&database, &MonitorSettings::default());
            assert_eq!(report.map(|it| it.pressure), expected, "{database:?}");
        }
    }
}
