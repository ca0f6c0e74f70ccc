//! Renders a [`Report`] for the terminal, report.json and report.html. This module makes no decisions.

pub(crate) mod html;
pub(crate) mod json;
mod svg;
pub(crate) mod terminal;
pub(crate) mod text;

use std::io;
use std::path::{Path, PathBuf};

use druid_common::files::atomic::{self, Readers};
use thiserror::Error;

use crate::logic::report::Report;

#[derive(Debug, Error)]
pub(crate) enum WriteReportError {
    /// The directory cannot be created.
    #[error("--report {}: cannot create the directory ({source}); specify a writable path", path.display())]
    Directory { path: PathBuf, source: io::Error },
    /// The file cannot be written.
    #[error("--report: cannot write {} ({source}); free up space or specify another directory", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("--report: cannot serialize the report: {0}")]
    Json(#[from] serde_json::Error),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportPaths {
    pub(crate) json: PathBuf,
    pub(crate) html: PathBuf,
}

/// Writes `report.json` and `report.html`, each atomically. Creates the directory if necessary.
pub(crate) fn write(report: &Report, directory: &Path) -> Result<ReportPaths, WriteReportError> {
    std::fs::create_dir_all(directory).map_err(|source| WriteReportError::Directory {
        path: directory.to_owned(),
        source,
    })?;
    let written = ReportPaths {
        json: directory.join("report.json"),
        html: directory.join("report.html"),
    };
    replace(&written.json, &json::render(report)?)?;
    replace(&written.html, &html::render(report))?;
    Ok(written)
}

fn replace(path: &Path, content: &str) -> Result<(), WriteReportError> {
    atomic::replace(path, content.as_bytes(), Readers::Default).map_err(|source| {
        WriteReportError::File {
            path: path.to_owned(),
            source,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn small() -> Report {
        serde_json::from_str(include_str!("../tests/golden/report.json")).unwrap()
    }

    #[test]
    fn both_files_are_complete_and_replace_older_files() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("a/b");
        write(&small(), &inner).unwrap();
        let mut later = small();
        later.seed = 8;
        let written = write(&later, &inner).unwrap();
        let read: Report =
            serde_json::from_str(&std::fs::read_to_string(&written.json).unwrap()).unwrap();
        assert_eq!(read, later);
        assert!(
            std::fs::read_to_string(&written.html)
                .unwrap()
                .ends_with("</html>\n")
        );
        assert_eq!(std::fs::read_dir(&inner).unwrap().count(), 2);
    }

    #[test]
    fn unwritable_path_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        std::fs::write(&file, "").unwrap();
        let error = write(&small(), &file.join("x")).unwrap_err().to_string();
        assert!(
            error.starts_with("--report ") && error.contains("file/x"),
            "{error}"
        );
    }
}
