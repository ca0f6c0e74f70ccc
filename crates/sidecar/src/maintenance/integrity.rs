//! Scans the database of the running member, and records the result in its data directory, from which the heartbeat
//! publishes it. [`druid_sidecar_core::maintenance::integrity`] explains why a report cannot name another member.

use druid_etcd::Client;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd::live_database::LiveReadError;
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;
use tokio::task::JoinError;

use super::REQUEST_TIMEOUT;
use crate::blocking::blocking;

#[derive(Debug, Error)]
pub(crate) enum ScanError {
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Read(#[from] LiveReadError),
    #[error("the member was replaced during the scan")]
    Replaced,
    #[error(transparent)]
    Report(#[from] DataDirError),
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
        let stored = dir.scan_report()?;
        if stored == found || stored.is_some_and(|report| report.outlasts_scan_of(member)) {
            return Ok(());
        }
        Ok(dir.record_scan_report(found.as_ref())?)
    })
    .await
}

/// Returns the report about the data of `member`, if there is one.
pub(super) async fn report(
    dir: &DataDir,
    member: MemberId,
) -> Result<Option<ScanReport>, ScanError> {
    let dir = dir.clone();
    blocking(move || Ok(dir.scan_report()?.filter(|report| report.member == member))).await
}
