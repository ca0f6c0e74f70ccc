//! The result of the last scan of a running member. The file is inside the data directory, so it is moved aside with the data.

use druid_sidecar_core::maintenance::integrity::ScanReport;

use super::{DataDir, DataDirError, records};

const REPORT: &str = "scan_report";

impl DataDir {
    /// Returns `None` if the file is missing or invalid.
    pub fn scan_report(&self) -> Result<Option<ScanReport>, DataDirError> {
        let text = records::read(&self.file("member"), REPORT)?;
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    }

    pub fn record_scan_report(&self, report: Option<&ScanReport>) -> Result<(), DataDirError> {
        let directory = self.file("member");
        match report {
            Some(report) => {
                records::write(&directory, REPORT, &serde_json::json!(report).to_string())
            }
            None => records::remove(&directory, REPORT),
        }
    }
}
