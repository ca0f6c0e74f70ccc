//! The annotations of a member Lease in which the sidecar reports its timeline and its last restore. The operator turns
//! them into conditions and Events. An older sidecar reports nothing, and an unreadable report counts as missing.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use druid_api::Time;
use druid_backup_core::point::Point;
use druid_backup_core::timeline::{Reason, TimelineId, TimelineStatus};
use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The annotation that contains the [`TimelineStatus`] while the member is the leader.
pub const STANDING: &str = "druid.gardener.cloud/timeline";
/// The annotation that contains the member's last [`RestoreReport`].
pub const RESTORE: &str = "druid.gardener.cloud/restored";

/// The annotation that contains the error while the leader's snapshots fail.
pub const FAILURE: &str = "druid.gardener.cloud/backup-error";
/// The annotation that is present once that failure has lasted for [`LASTING_FAILURE_TIME`].
pub const LASTING_FAILURE: &str = "druid.gardener.cloud/backup-error-lasts";

/// A shorter failure changes the condition `BackupReady` only if a snapshot is missing.
pub const LASTING_FAILURE_TIME: Duration = Duration::from_secs(20);

/// Returns the patch that publishes why snapshots fail, and for how long they have.
pub fn failure_patch(failure: Option<(&str, Duration)>) -> Value {
    let message = failure.map(|(message, _)| message);
    let is_lasting = failure.is_some_and(|(_, duration)| duration >= LASTING_FAILURE_TIME);

    json!({"metadata": {"annotations": {
        FAILURE: message,
        LASTING_FAILURE: is_lasting.then_some("true"),
    }}})
}

/// A completed restore. The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreReport {
    pub reason: Reason,
    /// The restored state.
    pub point: Point,
    /// When the last snapshot that the restore read was taken.
    pub backed_up_at: Option<Timestamp>,
    /// The timeline that the restore started; `None` if the Etcd has no backup store.
    pub timeline: Option<TimelineId>,
    /// The revision at which etcd starts. Without a bump, it is the revision of `point`.
    pub bumped_to: Revision,
    /// When the restore finished.
    pub at: Timestamp,
    /// What the restored data lacks, because the only usable full snapshot was corrupt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

impl RestoreReport {
    /// Reads the report from the annotations of a Lease.
    pub fn of(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(RESTORE)?).ok()
    }

    /// Returns the revision to which the restore bumped etcd, or `None` if it kept the restored revision.
    pub fn bump(&self) -> Option<Revision> {
        (self.bumped_to != self.point.revision).then_some(self.bumped_to)
    }

    /// Returns the patch that publishes the report.
    pub fn patch(&self) -> Value {
        json!({"metadata": {"annotations": {RESTORE: json!(self).to_string()}}})
    }
}

impl fmt::Display for RestoreReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of_store =
            |store| format!("of timeline {} from the {store} store", self.point.timeline);
        let (origin, later_writes, time) = if self.reason == Reason::Clone {
            (of_store("source"), "were not copied", self.point.before)
        } else if self.reason == Reason::PointInTime {
            (of_store("backup"), "were rolled back", self.point.before)
        } else if self.reason == Reason::Recovery {
            ("from the data of a member".to_owned(), "may be lost", None)
        } else {
            (of_store("backup"), "may be lost", self.backed_up_at)
        };
        let (revision, at) = (self.point.revision, Time::seconds(self.at));
        write!(f, "Restored revision {revision} {origin} at {at}. ")?;
        match time {
            Some(time) => write!(f, "Writes after {} {later_writes}. ", Time::seconds(time))?,
            None => write!(f, "Later writes {later_writes}. ")?,
        }
        if let Some(findings) = &self.incomplete {
            write!(
                f,
                "The restored data is incomplete, because its full snapshot was corrupt: {findings}. "
            )?;
        }
        if self.bump().is_none() {
            return f.write_str(
                "The revision was not bumped, so restart all clients that watch or cache revisions",
            );
        }
        write!(f, "The revision was bumped to {}", self.bumped_to)?;
        match self.timeline {
            Some(timeline) => write!(f, " on timeline {timeline}"),
            None => Ok(()),
        }
    }
}

/// Reads the standing from the annotations of a Lease.
pub fn standing(annotations: &BTreeMap<String, String>) -> Option<TimelineStatus> {
    serde_json::from_str(annotations.get(STANDING)?).ok()
}

/// Returns the patch that publishes the leader's standing. `None` withdraws it.
pub fn standing_patch(standing: Option<&TimelineStatus>) -> Value {
    let value = standing.map(|it| json!(it).to_string());
    json!({"metadata": {"annotations": {STANDING: value}}})
}
