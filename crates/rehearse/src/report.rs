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
    replace(&written.json, &json::render(report)?, readers(report))?;
    replace(&written.html, &html::render(report), readers(report))?;
    Ok(written)
}

/// A report quotes the errors of the restore and of etcd, which can contain the keys of a backup.
fn readers(report: &Report) -> Readers {
    if report.source.is_some() {
        Readers::Owner
    } else {
        Readers::Default
    }
}

fn replace(path: &Path, content: &str, readers: Readers) -> Result<(), WriteReportError> {
    atomic::replace(path, content.as_bytes(), readers).map_err(|source| WriteReportError::File {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::logic::report::{Source, Survived};

    pub(super) fn small() -> Report {
        serde_json::from_str(include_str!("../tests/golden/report.json")).unwrap()
    }

    pub(super) fn source() -> Source {
        Source {
            store: "/backups".to_owned(),
            base: "v2/Full-00000000-00000101-1795355041.gz".to_owned(),
            deltas: 1,
            revision: 102,
            keys: 101,
            database_bytes: 36_864,
            bytes_in_use: 32_768,
            restored_bytes: 32_768,
            restore_ms: 6,
            survived: Survived {
                keys: 100,
                sha256: "00".to_owned(),
                checks: 3,
                same: Some(true),
            },
        }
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
    fn report_on_a_backup_is_private_and_any_other_follows_the_umask() {
        let directory = tempfile::tempdir().unwrap();
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        let ordinary = directory.path().join("ordinary");
        std::fs::write(&ordinary, "").unwrap();

        for (source, expected) in [(None, mode(&ordinary)), (Some(source()), 0o600)] {
            let written = write(&Report { source, ..small() }, directory.path()).unwrap();
            assert_eq!([mode(&written.json), mode(&written.html)], [expected; 2]);
        }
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
