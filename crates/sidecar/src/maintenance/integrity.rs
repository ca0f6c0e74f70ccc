//! Scans the database of the running member, and records the result in its data directory, from which the heartbeat
//! publishes it. [`druid_sidecar_core::maintenance::integrity`] explains why a report cannot name another member.

use std::fs;
use std::io::{self, Write as _};

use druid_etcd::Client;
use druid_etcd::data_dir::DataDir;
use druid_etcd::live_database::LiveReadError;
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_upgrade::etcd::member::MemberId;
use tempfile::NamedTempFile;
use thiserror::Error;
use tokio::task::JoinError;

use super::REQUEST_TIMEOUT;
use crate::blocking::blocking;

/// The file that contains the report, relative to the data directory.
const REPORT: &str = "member/scan_report";

#[derive(Debug, Error)]
pub(crate) enum ScanError {
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Read(#[from] LiveReadError),
    #[error("the member was replaced during the scan")]
    Replaced,
    #[error("{REPORT} in the data directory: {0}")]
    Report(#[from] io::Error),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// Scans the database of `etcd`, which runs on `dir`, and updates the report.
pub(super) async fn scan(etcd: &Client, dir: &DataDir) -> Result<(), ScanError> {
    let member = etcd.status(REQUEST_TIMEOUT).await?.id;
    let findings = etcd.scan_database(dir, REQUEST_TIMEOUT).await?;
    if etcd.status(REQUEST_TIMEOUT).await?.id != member {
        return Err(ScanError::Replaced);
    }

    if findings.is_empty() {
        tracing::info!("database scanned without findings");
    } else {
        tracing::error!(%findings, "the database is corrupt; run kubectl druid doctor");
    }

    let dir = dir.clone();
    let found = ScanReport::from_findings(member, &findings);
    blocking(move || {
        let stored = read(&dir)?;
        if stored == found || stored.is_some_and(|report| report.outlasts_scan_of(member)) {
            return Ok(());
        }
        Ok(write(&dir, found.as_ref())?)
    })
    .await
}

/// Returns the report about the data of `member`, if there is one.
pub(super) async fn report(
    dir: &DataDir,
    member: MemberId,
) -> Result<Option<ScanReport>, ScanError> {
    let dir = dir.clone();
    blocking(move || Ok(read(&dir)?.filter(|report| report.member == member))).await
}

/// Returns `None` if the file is missing or invalid.
fn read(dir: &DataDir) -> io::Result<Option<ScanReport>> {
    match fs::read(dir.file(REPORT)) {
        Ok(json) => Ok(serde_json::from_slice(&json).ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces the file atomically, because a heartbeat that read a partial file would withdraw the report.
fn write(dir: &DataDir, report: Option<&ScanReport>) -> io::Result<()> {
    let Some(report) = report else {
        return fs::remove_file(dir.file(REPORT));
    };

    let directory = dir.file("member");
    let mut file = NamedTempFile::new_in(&directory)?;
    file.write_all(&serde_json::to_vec(report)?)?;
    file.as_file().sync_all()?;

    file.persist(dir.file(REPORT))?;
    fs::File::open(directory)?.sync_all()
}
