//! The config and the result of a restore task.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::RecoveryTimeouts;
use crate::schema::rule;

/// Stops all members, backs up their data, and restarts the cluster from an earlier state.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    rule("revision, time or timeline must be set", "has(self.revision) || has(self.time) || has(self.timeline)"),
    rule("revision and time are mutually exclusive", "!(has(self.revision) && has(self.time))"),
]))]
pub struct RestoreConfig {
    /// Last revision to restore. Mutually exclusive with `time`.
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,
    /// Restores the writes up to this time, in RFC 3339 format. Mutually exclusive with `revision`.
    #[schemars(extend("format" = "date-time"))]
    pub time: Option<String>,
    /// Timeline to restore, as `druid inspect` lists it. Without `revision` and `time`, its latest revision is
    /// restored. Default: the timeline that the Etcd was on at that revision or time.
    pub timeline: Option<String>,
    /// Whether users, roles and passwords also return to their earlier state, which is that of the last full snapshot up to
    /// the restored revision. By default, the newest ones are kept.
    pub restore_users: Option<bool>,
    #[serde(flatten)]
    pub timeouts: RecoveryTimeouts,
}

/// State that a restore has chosen. It is recorded before any member stops.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreResult {
    /// Restored Etcd, as `namespace/name`.
    pub etcd: String,
    /// Timeline from which the state is restored.
    pub timeline: String,
    /// Last restored revision.
    pub revision: i64,
    /// Time of the last restored write, if the backups record it.
    pub last_write: Option<String>,
    /// True if the backup received that write late, so that it is older than `lastWrite`.
    pub last_write_late: Option<bool>,
    /// Time of the first write that is rolled back, if the backups record it.
    pub next_write: Option<String>,
    /// True if the backup received that write late, so that it is older than `nextWrite`.
    pub next_write_late: Option<bool>,
    /// What to check after the restore, such as dropped users, or a target after the last backup.
    pub warning: Option<String>,
    /// Timeline that has the state from before the restore.
    pub previous_timeline: Option<String>,
    /// Last revision before the restore.
    pub previous_revision: Option<i64>,
    /// Command that undoes the restore. Absent if the members had no usable data, or data older than all backups.
    pub undo: Option<String>,
}

impl RestoreResult {
    /// Returns `last_write`, with a mark if it is late.
    pub fn describe_last_write(&self) -> Option<String> {
        Some(describe_time(
            self.last_write.as_ref()?,
            self.last_write_late,
        ))
    }

    /// Returns `next_write`, with a mark if it is late.
    pub fn describe_next_write(&self) -> Option<String> {
        Some(describe_time(
            self.next_write.as_ref()?,
            self.next_write_late,
        ))
    }
}

fn describe_time(time: &str, is_late: Option<bool>) -> String {
    if is_late == Some(true) {
        return format!("{time} or earlier (backed up late)");
    }
    time.to_owned()
}

impl fmt::Display for RestoreResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "revision {} of timeline {}",
            self.revision, self.timeline
        )?;
        if let Some(time) = self.describe_last_write() {
            write!(f, ", written at {time}")?;
        }
        if let Some(time) = self.describe_next_write() {
            write!(f, ", before the write at {time}")?;
        }
        if let Some(warning) = &self.warning {
            write!(f, " (warning: {warning})")?;
        }
        Ok(())
    }
}
