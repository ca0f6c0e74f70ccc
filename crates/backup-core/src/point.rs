//! Point-in-time restore: the target that a user specifies, and the point at which a restore ended.
//!
//! etcd records no time of a write. The timestamp of a revision is the time at which the snapshotter received its first
//! event, and only deltas contain it.
//!
//! [`crate::restorable`] decides how a target is reached, and states what a restore guarantees.

mod cut;
pub mod fork;
mod ranges;
pub(super) mod read_so_far;
pub(super) mod search;
mod time;
mod unreachable;
mod warning;

use std::fmt;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::delta::Received;
use super::timeline::TimelineId;
pub use cut::Cut;
pub use ranges::Range;
pub(crate) use ranges::unbroken_ranges;
pub use time::{ParseTimeError, parse_time};
pub use unreachable::{Cause, Landmark, Nearest, Unreachable};
pub use warning::{DoubtfulTime, TimeWarning};

/// Where a restore should end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    #[default]
    Latest,
    /// After all changes of this revision.
    Revision(Revision),
    /// Before the first revision with a later timestamp.
    Time(Timestamp),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("the latest revision"),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(time) => write!(f, "{time}"),
        }
    }
}

/// Where a restore ended. The JSON field names are API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    pub timeline: TimelineId,
    /// The last restored revision, before any revision bump.
    pub revision: Revision,
    /// The timestamp of that revision, if an intact delta contains it.
    pub before: Option<Timestamp>,
    /// The timestamp of the first omitted revision, if an intact delta contains it.
    pub after: Option<Timestamp>,
    /// Whether the restored revision was received late, and so is older than `before`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub before_is_late: bool,
    /// The same for `after`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub after_is_late: bool,
}

impl Point {
    /// Returns the point after `revision`, with the known times of that revision and of the next one.
    pub fn between(
        timeline: TimelineId,
        revision: Revision,
        before: Option<Received>,
        after: Option<Received>,
    ) -> Self {
        Self {
            timeline,
            revision,
            before: before.map(|received| received.time),
            after: after.map(|received| received.time),
            before_is_late: before.is_some_and(|received| received.is_late),
            after_is_late: after.is_some_and(|received| received.is_late),
        }
    }
}
