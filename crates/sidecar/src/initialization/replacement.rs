//! Replaces the data directory, and leaves the reports of that for the heartbeats.
//!
//! **Invariant:** no crash hides a restore or the replacement of corrupt data, and no failure reports one.
//!
//! A restarted sidecar finds intact data, and cannot tell what it has replaced. Therefore:
//! - The reports of a restore or a rebuild are files in the new directory, so they appear with the swap.
//! - A join has no swap. It records the corrupt data first, and the action that finally succeeds reports the repair.
//!
//! The heartbeats copy the reports to the member Lease. The API server may depend on this etcd, so the start cannot wait
//! for it.

use druid_common::clock;
use druid_etcd::data_dir::StagedDataDir;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::corruption::{CorruptData, CorruptionReport, Repair};
use druid_sidecar_core::initialize::Action;

use super::Initializer;
use crate::data::{DataError, warn_if_unsaved};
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
        let corruption = replaced.map(|data| data.report(repair, clock::now()));

        let swap = self.data.swap_in(dir, Some(&report), corruption.clone());
        if let Some(old_data) = swap.await? {
            tracing::warn!(at = %old_data.display(), "the old data was moved aside");
        }

        log_repair(corruption.as_ref(), config);
        tracing::warn!(member = %config.name, "{report}");
        Ok(report)
    }

    pub(super) async fn swap_in_rebuild(
        &self,
        dir: StagedDataDir,
        replaced: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<(), DataError> {
        let corruption = replaced.map(|data| data.report(Repair::WalRebuild, clock::now()));

        let old_data = self.data.swap_in(dir, None, corruption.clone()).await?;
        tracing::warn!(at = ?old_data, "WAL rebuilt; the old data was moved aside");

        log_repair(corruption.as_ref(), config);
        Ok(())
    }

    /// A join can fail after it has moved the data aside, and the next attempt then finds no corruption.
    pub(super) async fn begin_repair_by_join(&self, corrupt: Option<CorruptData>) {
        if corrupt.is_some() {
            warn_if_unsaved(self.data.record_unrepaired_corruption(corrupt).await);
        }
    }

    /// Ends the repair that a join has begun, if any. If `completed` has kept the data, nothing is reported.
    pub(super) async fn end_repair(&self, completed: Action, config: &MemberConfig) {
        if completed.joins()
            && let Some(replaced) = self.data.unrepaired_corruption().await
        {
            let report = replaced.report(Repair::Rejoin, clock::now());
            log_repair(Some(&report), config);
            warn_if_unsaved(self.data.record_corruption(report).await);
        }

        warn_if_unsaved(self.data.record_unrepaired_corruption(None).await);
    }
}

fn log_repair(report: Option<&CorruptionReport>, config: &MemberConfig) {
    if let Some(report) = report {
        tracing::warn!(member = %config.name, "{report}");
    }
}
