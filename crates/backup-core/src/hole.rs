//! A gap in a snapshot chain.

use serde::Serialize;

/// Revisions that no object contains. Deltas after the gap cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Hole {
    /// The first missing revision.
    pub from: i64,
    /// The last missing revision.
    pub to: i64,
    /// The first object after the gap.
    pub next: String,
}
