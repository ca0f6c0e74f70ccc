//! What a volume records about corrupt data that the member has replaced.
//!
//! **Invariant:** a report exists only if the data was replaced, and no crash hides a replacement.
//!
//! | File | Content |
//! |---|---|
//! | `member/corruption_report` in the data directory | The report of the restore or rebuild that created this directory. It appears with the swap |
//! | `corruption_report` next to it | The report of a join, or of a directory that has been replaced since |
//! | `corrupt_data` next to it | The data that a join has begun to replace. A join takes several steps, and can fail after it has moved the data aside |

use std::path::PathBuf;

use druid_sidecar_core::corruption::{CorruptData, CorruptionReport};
use serde_json::json;

use super::{DataDir, DataDirError, MEMBER, StagedDataDir, records};

const REPORT: &str = "corruption_report";
const UNREPAIRED: &str = "corrupt_data";

impl StagedDataDir {
    /// Adds the report of the corrupt data that this directory replaces.
    pub fn add_corruption_report(&self, report: &CorruptionReport) -> Result<(), DataDirError> {
        let text = json!(report).to_string();
        self.add_file(&format!("{MEMBER}/{REPORT}"), text.as_bytes())
    }
}

impl DataDir {
    /// Returns the last report. An invalid file counts as no report.
    pub fn corruption_report(&self) -> Result<Option<CorruptionReport>, DataDirError> {
        let text = match records::read(&self.member_directory(), REPORT)? {
            Some(text) => Some(text),
            None => self.read_record(REPORT)?,
        };
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    }

    /// Copies the report out of the data directory. Call this before that directory is replaced or moved aside.
    pub fn preserve_corruption_report(&self) -> Result<(), DataDirError> {
        match records::read(&self.member_directory(), REPORT)? {
            Some(text) => self.write(REPORT, &text),
            None => Ok(()),
        }
    }

    /// Records a join, after which the data directory does not exist yet.
    pub fn record_corruption(&self, report: &CorruptionReport) -> Result<(), DataDirError> {
        self.write(REPORT, &json!(report).to_string())
    }

    /// Returns the corrupt data of an incomplete join. An invalid file counts as no such data.
    pub fn unrepaired_corruption(&self) -> Result<Option<CorruptData>, DataDirError> {
        Ok(self
            .read_record(UNREPAIRED)?
            .and_then(|text| serde_json::from_str(&text).ok()))
    }

    pub fn record_unrepaired_corruption(
        &self,
        corrupt: Option<&CorruptData>,
    ) -> Result<(), DataDirError> {
        match corrupt {
            _ if corrupt == self.unrepaired_corruption()?.as_ref() => Ok(()),
            Some(corrupt) => self.write(UNREPAIRED, &json!(corrupt).to_string()),
            None => self.remove_record(UNREPAIRED),
        }
    }

    fn member_directory(&self) -> PathBuf {
        self.file(MEMBER)
    }
}
