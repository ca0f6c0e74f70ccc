//! The mark of a diverged member. The file is inside the data directory, so it is moved aside with the data.

use druid_sidecar_core::maintenance::divergence::Mark;

use super::{DataDir, DataDirError, records};

const MARK: &str = "diverged";

impl DataDir {
    /// Returns `None` if the file is missing or invalid.
    pub fn divergence_mark(&self) -> Result<Option<Mark>, DataDirError> {
        let text = records::read(&self.file("member"), MARK)?;
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    }

    pub fn record_divergence_mark(&self, mark: Option<&Mark>) -> Result<(), DataDirError> {
        let directory = self.file("member");
        match mark {
            Some(mark) => records::write(&directory, MARK, &serde_json::json!(mark).to_string()),
            None => records::remove(&directory, MARK),
        }
    }
}
