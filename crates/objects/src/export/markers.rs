//! The comments that enclose an export in YAML. Unlike JSON, YAML that is cut off is usually still valid.
//!
//! JSON has no comments, so the notes are a field there. A list has it beside its items. A single object has it in the
//! export's entry of `managedFields`, because the API server rejects an unknown field.

use std::collections::BTreeSet;
use std::fmt;

use druid_util::lines::Line;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ownership::{export_fields, export_fields_mut};

pub const EXPORT_START: &str =
    "# Start of a druid export. Create the objects with: kubectl druid recreate -f FILE";
pub const EXPORT_END: &str = "# End of the druid export.";

pub const NOTES_FIELD: &str = "druidExport";

const INCOMPLETE: &str = "# This export is incomplete.";
const CLUSTER_UID: &str = "# UID of the Namespace kube-system in the source cluster: ";

/// What `recreate` must know about an export as a whole. A pipe does not pass on the exit code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExportNotes {
    #[serde(rename = "incomplete")]
    pub is_incomplete: bool,
    /// Empty if the source is unknown. Concatenated exports can have several sources.
    #[serde(rename = "clusterUIDs")]
    pub cluster_uids: BTreeSet<String>,
}

impl ExportNotes {
    pub fn from_comments(text: &str) -> Self {
        let lines = || text.lines().map(str::trim_end);
        Self {
            is_incomplete: lines().any(|line| line == INCOMPLETE),
            cluster_uids: lines()
                .filter_map(|line| line.strip_prefix(CLUSTER_UID))
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Adds the notes of a list or an object, if it has any.
    pub fn read_field(&mut self, document: &Value) -> Result<(), serde_json::Error> {
        let fields = export_fields(document).unwrap_or(document);
        let Some(field) = fields.get(NOTES_FIELD) else {
            return Ok(());
        };

        let notes = Self::deserialize(field)?;
        self.is_incomplete |= notes.is_incomplete;
        self.cluster_uids.extend(notes.cluster_uids);
        Ok(())
    }

    /// Stores the notes in the only manifest of an export.
    pub fn attach_to(&self, manifest: &mut Value) {
        if *self != Self::default()
            && let Some(fields) = export_fields_mut(manifest)
        {
            fields.insert(NOTES_FIELD.to_owned(), json!(self));
        }
    }

    pub fn is_from_other_cluster(&self, target_uid: &str) -> bool {
        self.cluster_uids.iter().any(|uid| uid != target_uid)
    }
}

impl fmt::Display for ExportNotes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for uid in &self.cluster_uids {
            writeln!(f, "{CLUSTER_UID}{}", Line::new(uid))?;
        }
        if self.is_incomplete {
            writeln!(f, "{INCOMPLETE}")?;
        }
        Ok(())
    }
}

/// Returns whether an export in the text lacks its end. The text may be a concatenation of several exports.
pub fn is_truncated(text: &str) -> bool {
    let count = |marker| {
        text.lines()
            .filter(|line| line.trim_end() == marker)
            .count()
    };
    count(EXPORT_START) > count(EXPORT_END)
}
