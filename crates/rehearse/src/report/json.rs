//! Renders `report.json`.

use druid_util::lines;

use crate::logic::report::Report;

/// Renders one field per line, so that reports can be diffed.
pub(crate) fn render(report: &Report) -> Result<String, serde_json::Error> {
    Ok(lines::json(&serde_json::to_string_pretty(report)?) + "\n")
}
