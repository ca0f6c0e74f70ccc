//! What the operator and the seed member exchange about the source of a new cluster. The JSON field names are a stored
//! format.

use druid_backup_core::point::Point;
use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::{TaskFingerprint, TimelineId};
use druid_etcd_format::Revision;
use serde::{Deserialize, Serialize};

/// How the backup store relates to the data of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "is")]
pub enum Lineage {
    /// The store ends at or before the revision that is estimated from the WAL, which is an upper bound, or its higher
    /// revisions belong to another history.
    Current,
    /// This timeline continues the data, or has replaced it through a restore.
    Behind { timeline: TimelineId },
    /// The comparison is inconclusive, or both the store and the member may have writes that the other lacks.
    Unknown { why: String },
}

/// The parameters of a seed order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedPlan {
    /// The highest revision of any member, which the revision bump must exceed.
    pub seen: Revision,
    /// The timeline to restore. Default: the Etcd's own.
    pub timeline: Option<TimelineId>,
    /// The revision to restore. Default: the latest.
    pub revision: Option<Revision>,
    /// The revision of the test restore, which the seed must reach too.
    pub tested: Option<Revision>,
    /// The restore task, for the record of the new timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskFingerprint>,
    /// The loss that the task accepts. A sidecar that ignores this field accepts every incomplete full snapshot.
    #[serde(default, skip_serializing_if = "is_default")]
    pub loss: Loss,
    /// Whether the users and roles return to those of the full snapshot, as they do with a sidecar that ignores this field.
    #[serde(
        default,
        rename = "restoreUsers",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub restores_users: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The result of a seed order that has bumped the revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SeedOutcome {
    /// The revision of the data before the bump.
    pub source: Revision,
    pub bumped_to: Revision,
    /// The timeline that the seed has started.
    pub timeline: Option<TimelineId>,
    /// Where the store has the state that a restore task has replaced.
    pub previous: Option<Point>,
}
