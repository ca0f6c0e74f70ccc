//! Swaps in a rebuilt or restored data directory, and leaves its reports for the heartbeats.
//!
//! **Invariant:** no crash hides a restore, or the replacement of corrupt data.
//!
//! A restarted sidecar finds intact data, and cannot tell what it has replaced. Both reports therefore reach the volume
//! before the swap:
//! - The report of a restore is a file in the new directory, so it appears with the swap.
//! - The report of corrupt data is next to the directory, where it outlasts a repeated order and a later rejoin. It is
//!   written once the replacement is complete. After a crash before the swap, the next attempt writes it again.
//!
//! The heartbeats copy both to the member Lease. The API server may depend on this etcd, so the start cannot wait for it.

use druid_common::clock;
use druid_etcd::data_dir::StagedDataDir;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::corruption::{CorruptData, Repair};

use super::Initializer;
use crate::data::DataError;
use crate::mounted_config::MemberConfig;
use crate::restorer::StagedRestore;

impl Initializer {
    pub(crate) async fn swap_in_restore(
        &self,
        StagedRestore { dir, report }: StagedRestore,
        replaced: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<RestoreReport, DataError> {
        let repair = Repair::Restore(report.point.revision);
        self.report_corruption(replaced, repair, config).await;

        if let Some(old_data) = self.data.swap_in(dir, Some(&report)).await? {
            tracing::warn!(at = %old_data.display(), "the old data was moved aside");
        }
        tracing::warn!(member = %config.name, "{report}");
        Ok(report)
    }

    pub(super) async fn swap_in_rebuild(
        &self,
        dir: StagedDataDir,
        replaced: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<(), DataError> {
        self.report_corruption(replaced, Repair::WalRebuild, config)
            .await;

        let old_data = self.data.swap_in(dir, None).await?;
        tracing::warn!(at = ?old_data, "WAL rebuilt; the old data was moved aside");
        Ok(())
    }

    /// A failure is only logged, because it must not keep the member down.
    pub(super) async fn report_corruption(
        &self,
        replaced: Option<CorruptData>,
        repair: Repair,
        config: &MemberConfig,
    ) {
        let Some(replaced) = replaced else { return };

        let report = replaced.report(repair, clock::now());
        tracing::warn!(member = %config.name, "{report}");
        if let Err(error) = self.data.record_corruption(report).await {
            tracing::warn!(%error, "saving the corruption report failed");
        }
    }
}
