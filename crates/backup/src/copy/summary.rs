//! The result of a copy, as text and as JSON.

use std::fmt;

use druid_backup_core::names::Key;
use druid_util::lines::Lines;
use druid_util::units;
use serde::{Serialize, Serializer};

#[derive(Debug, Default, Serialize)]
pub struct CopySummary {
    pub copied: Vec<String>,
    /// The copied timeline records. The counts cover only snapshots.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) records: Vec<String>,
    pub(super) bytes: u64,
    pub(super) present: usize,
    pub(super) left_out: usize,
    pub failed: Vec<FailedCopy>,
    /// Whether the destination had backups of its own. A run with nothing to copy succeeds even then.
    #[serde(skip)]
    pub was_destination_in_use: bool,
    #[serde(
        rename = "warning",
        serialize_with = "joined",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub(super) warnings: Vec<String>,
}

/// An object that was not copied. In JSON, it is its message.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct FailedCopy {
    pub message: String,
    /// The snapshot, if it is corrupt at the source.
    #[serde(skip)]
    pub corrupt: Option<Key>,
}

impl FailedCopy {
    pub(super) fn new(key: impl fmt::Display, cause: impl fmt::Display) -> Self {
        Self {
            message: format!("{key}: {cause}"),
            corrupt: None,
        }
    }
}

fn joined<S: Serializer>(warnings: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&warnings.join("; "))
}

impl CopySummary {
    pub(crate) fn warn(&mut self, warning: &str) {
        if self.warnings.iter().all(|it| it != warning) {
            self.warnings.push(warning.to_owned());
        }
    }

    /// Adds what an earlier attempt has copied. Its failures are dropped, because this attempt was planned after them.
    pub(super) fn add_earlier_attempt(&mut self, earlier: Self) {
        self.copied.extend(earlier.copied);
        self.records.extend(earlier.records);
        self.bytes += earlier.bytes;
        for warning in &earlier.warnings {
            self.warn(warning);
        }
    }

    pub(crate) fn text(&self) -> Lines {
        let mut text = Lines::default();
        text.add(format_args!(
            "Copied {}, {}; {} already present, {} skipped.",
            units::counted(self.copied.len() as u64, "object"),
            units::bytes(self.bytes),
            self.present,
            self.left_out,
        ));
        if !self.records.is_empty() {
            let records = units::counted(self.records.len() as u64, "timeline record");
            text.add(format_args!("Copied {records}."));
        }
        for warning in &self.warnings {
            text.add(format_args!("warning: {warning}"));
        }
        for failed in &self.failed {
            text.add(format_args!("NOT COPIED: {}", failed.message));
        }
        text
    }
}
