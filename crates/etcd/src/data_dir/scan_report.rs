//! The result of the last scan of a running member. The file is inside the data directory, so it is moved aside with the data.

use std::fs::{self, File};
use std::io::{self, Write as _};

use druid_sidecar_core::maintenance::integrity::ScanReport;
use tempfile::NamedTempFile;

use super::{DataDir, DataDirError, sync_dir};

const REPORT: &str = "member/scan_report";

impl DataDir {
    /// Returns `None` if the file is missing or invalid.
    pub fn scan_report(&self) -> Result<Option<ScanReport>, DataDirError> {
        let path = self.file(REPORT);
        match fs::read(&path) {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DataDirError::io(&path)(error)),
        }
    }

    /// Replaces the file atomically, because a heartbeat that read a partial file would withdraw the report.
    pub fn record_scan_report(&self, report: Option<&ScanReport>) -> Result<(), DataDirError> {
        let path = self.file(REPORT);
        let directory = self.file("member");
        let Some(report) = report else {
            return fs::remove_file(&path).map_err(DataDirError::io(&path));
        };

        let write = || -> io::Result<File> {
            let mut file = NamedTempFile::new_in(&directory)?;
            file.write_all(&serde_json::to_vec(report)?)?;
            file.as_file().sync_all()?;
            Ok(file.persist(&path)?)
        };
        write().map_err(DataDirError::io(&path))?;
        sync_dir(&directory)
    }
}
