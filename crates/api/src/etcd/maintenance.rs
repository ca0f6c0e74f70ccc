//! `spec.maintenance` of an Etcd.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use crate::number::Int32;
use crate::schema::DURATION_OR_ZERO;

/// Automatic maintenance. A change restarts no member.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// Whether the operator creates maintenance tasks, and the members' hashes are compared. Default: true.
    pub enabled: Option<bool>,
    /// Size of a database file, as a percentage of the quota, at which the history is compacted and the members are
    /// defragmented. With 100, that happens only at the quota. Default: 90.
    #[schemars(range(min = 81, max = 100))]
    pub reclaim_at_quota_percent: Option<Int32>,
    /// Free space in a database file, as a percentage of the file, at which the members are defragmented. Default: 45.
    #[schemars(range(min = 10, max = 95))]
    pub defragment_at_free_percent: Option<Int32>,
    /// Size of a database file below which `defragmentAtFreePercent` does not apply. Default: 100Mi.
    pub defragment_min_size: Option<Quantity>,
    /// Minimum time from the last automatic task to a defragmentation because of free space. 0s disables such
    /// defragmentations. Default: 24h.
    #[schemars(extend("pattern" = DURATION_OR_ZERO))]
    pub defragment_interval: Option<String>,
    /// Interval at which the members' hashes are compared and their databases are scanned. 0s disables the schedule.
    /// Default: 24h.
    #[schemars(extend("pattern" = DURATION_OR_ZERO))]
    pub hash_check_interval: Option<String>,
}
