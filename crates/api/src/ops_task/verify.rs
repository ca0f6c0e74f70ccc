//! The config and the result of a `verifyBackup` task.

use druid_util::lines::Line;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use crate::number::Int32;

/// Runs a restore test: restores the latest snapshots to scratch space, and compares the result with the cluster.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VerifyBackup {
    /// Whether to take a full snapshot first, and test that snapshot. Default: false.
    pub take_full_snapshot: Option<bool>,
    /// Timeout of the task, in seconds.
    #[serde(default = "default_timeout")]
    #[schemars(range(min = 10))]
    pub timeout_seconds: Int32,
}

impl VerifyBackup {
    pub const DEFAULT_TIMEOUT_SECONDS: i64 = 3600;
}

fn default_timeout() -> Int32 {
    Int32(VerifyBackup::DEFAULT_TIMEOUT_SECONDS)
}

/// Result of a restore test.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VerificationResult {
    /// `Verified`: the restored data equals the cluster's. `Mismatch`: the restored data differs. `NotRestorable`: a
    /// snapshot is corrupt or missing. `Inconclusive`: no comparison was possible.
    #[schemars(extend("enum" = ["Verified", "Mismatch", "NotRestorable", "Inconclusive"]))]
    pub verdict: String,
    /// Why the test was inconclusive: `Compacted`, `NoSpace`, `Unsupported` or `Unavailable`.
    pub reason: Option<String>,
    /// Human-readable description of the result.
    pub message: String,
    /// Revision at which the backup was compared with the cluster.
    pub revision: Option<i64>,
    /// Duration of the restore and the comparison, in milliseconds.
    pub duration_milliseconds: Option<i64>,
    /// Name of the full snapshot that was restored.
    pub full_snapshot: Option<String>,
    /// Number of delta snapshots that were replayed.
    pub delta_snapshots: Option<i64>,
    /// `HashKV` compares the keys and their history. `Range` compares the keys only, and is used if the backup is
    /// compacted further than the cluster.
    pub method: Option<String>,
}

impl VerificationResult {
    /// Returns the result as aligned lines of names and values.
    pub fn lines(&self) -> Vec<Line> {
        let seconds = |it: i64| format!("{}.{:03} s", it / 1000, it % 1000);
        let fields = [
            ("verdict", Some(self.verdict.clone())),
            ("reason", self.reason.clone()),
            ("revision", self.revision.map(|it| it.to_string())),
            ("full snapshot", self.full_snapshot.clone()),
            (
                "delta snapshots",
                self.delta_snapshots.map(|it| it.to_string()),
            ),
            ("method", self.method.clone()),
            ("duration", self.duration_milliseconds.map(seconds)),
            ("message", Some(self.message.clone())),
        ];
        let line = |(name, value): (&str, Option<String>)| {
            value.map(|value| Line::new(format_args!("{name:<17}{value}")))
        };
        fields.into_iter().filter_map(line).collect()
    }
}
