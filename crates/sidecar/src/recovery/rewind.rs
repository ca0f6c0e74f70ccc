//! The order of a restore task: backs up the current data, and replaces it with the planned point.
//!
//! **Invariant:** the replaced data stays available, in the backup store or on the volume. A failed backup fails the
//! order before the data is replaced. Of corrupt data and a learner's data, only the last writes are backed up
//! ([`salvage`]), and the data is only moved aside. If that fails, the member reports the loss.
//!
//! The replaced data is deleted only if all of these conditions hold:
//! - The same attempt has backed it up, and the backup has returned a point that restores it.
//! - The restore has succeeded.
//! - The volume would otherwise be too small to undo the task.
//!
//! If the store is ahead of the data, users and roles are not compared, so that point may restore different ones.

use std::path::PathBuf;

use druid_backup_core::point::Point;
use druid_backup_core::timeline::Reason;
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::corruption::CorruptData;
use druid_sidecar_core::initialize::{LocalData, OnDemand, Probe};
use druid_sidecar_core::recovery::{Instruction, MemberData, Order};

use super::{Executed, restore_request};
use crate::data::DataError;
use crate::initialization::{InitError, Initializer, RestoreFailure};
use crate::mounted_config::MemberConfig;
use crate::seed::held_data::HeldData;
use crate::seed::journal::Journal;
use crate::seed::wal_replay::{AppliedDatabase, ReplayOn};
use crate::seed::{final_backup, salvage};

/// What the backup store has of the data that the order replaces.
enum FinalBackup {
    /// The member has no data, or no point restores it.
    NoUndoPoint,
    UndoPoint(Point),
    /// The data is corrupt, and its last writes may be missing from the backup.
    WritesMissing(CorruptData),
}

impl FinalBackup {
    fn undo_point(&self) -> Option<Point> {
        match self {
            Self::UndoPoint(point) => Some(*point),
            Self::NoUndoPoint | Self::WritesMissing(_) => None,
        }
    }
}

impl Initializer {
    pub(super) async fn rewind(
        &self,
        instruction: &Instruction,
        mut held_data: HeldData,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        let mut journal = self.seed.journal(&instruction.task).await?;
        let data = held_data.for_task(&instruction.task, &self.data).await?;

        // After a crash, the restored data may already be in place. It must not be backed up as the previous state, so
        // such an attempt keeps the undo point in the journal, and only repeats the restore.
        let backup = if self.has_original_data(&journal).await? {
            self.make_revocable(&journal).await?;
            let Some(backup) = self.back_up(&data, config).await? else {
                return Ok(Executed::UntilReplay);
            };
            journal.undo_point = backup.undo_point();
            Some(backup)
        } else {
            None
        };

        // The directories that were moved aside earlier are never deleted, so they are listed before the restore.
        let (earlier_old_data, corrupt) = match backup {
            Some(FinalBackup::UndoPoint(_)) => (self.seed.old_data().await.ok(), None),
            Some(FinalBackup::WritesMissing(corrupt)) => (None, Some(corrupt)),
            Some(FinalBackup::NoUndoPoint) | None => (None, None),
        };

        let report = self
            .replace_data(instruction, &journal, corrupt, config)
            .await?;
        if let Some(kept) = earlier_old_data {
            self.free_space_for_undo(config.clone(), kept).await;
        }

        self.record_outcome(journal, &report).await?;
        Ok(Executed::Completely)
    }

    /// Restores the planned point. The order is irrevocable unless the restore fails.
    async fn replace_data(
        &self,
        instruction: &Instruction,
        journal: &Journal,
        corrupt: Option<CorruptData>,
        config: &MemberConfig,
    ) -> Result<RestoreReport, InitError> {
        // Both records precede the restore, because nothing else identifies the original data after a crash.
        self.seed.write_journal(journal.clone()).await?;
        self.data
            .record_order(instruction.begin(Order::Rewind))
            .await?;

        let request = restore_request(instruction, Reason::PointInTime);
        let restored = self.restore(request, corrupt, config).await;
        if restored.is_err() && self.has_original_data(journal).await? {
            self.make_revocable(journal).await?;
        }
        Ok(restored?)
    }

    /// Stores the writes that the backup lacks. Returns `None` if etcd must apply the WAL first.
    async fn back_up(
        &self,
        data: &MemberData,
        config: &MemberConfig,
    ) -> Result<Option<FinalBackup>, InitError> {
        let backup = match data {
            MemberData::Nothing => FinalBackup::NoUndoPoint,
            // etcd cannot apply the WAL. The salvage reports any write that the database lacks.
            MemberData::Broken { .. } => {
                let reached = self.revision_with_wal().await?;
                self.salvage_last_writes(self.seed.dir.database(), reached)
                    .await?
            }
            MemberData::Data { .. } => {
                let Some(applied) = self.apply_wal_revocably(config).await? else {
                    return Ok(None);
                };
                let backup = self.back_up_database(applied).await?;
                self.seed.replay.discard();
                backup
            }
        };
        Ok(Some(backup))
    }

    /// Returns whether the data from before the order is in place. Every restore gives the data a new cluster ID.
    async fn has_original_data(&self, journal: &Journal) -> Result<bool, DataError> {
        let cluster = self.data.cluster_id().await?;
        Ok(cluster.map(|id| id.0) == journal.original_cluster)
    }

    /// Makes the order count as not started, so that the operator can revoke it and restart the previous cluster.
    async fn make_revocable(&self, journal: &Journal) -> Result<(), DataError> {
        self.data
            .record_order(journal.original_record.clone())
            .await
    }

    /// Applies the WAL without removing the peers from the data. Returns `None` if etcd must run first.
    async fn apply_wal_revocably(
        &self,
        config: &MemberConfig,
    ) -> Result<Option<AppliedDatabase>, RestoreFailure> {
        let on = if config.file.several() {
            ReplayOn::Copy
        } else {
            ReplayOn::SingleMember
        };
        self.seed
            .apply_wal(on)
            .await
            .map_err(RestoreFailure::WalReplay)
    }

    /// etcd can run on a database that no restore accepts as a snapshot.
    async fn back_up_database(
        &self,
        applied: AppliedDatabase,
    ) -> Result<FinalBackup, RestoreFailure> {
        let (database, revision) = (applied.database.clone(), applied.revision);
        let stored = self
            .seed
            .blocking(move |seed, runtime| final_backup::store(seed, runtime, &applied))
            .await;

        match stored {
            Ok(Some(point)) => Ok(FinalBackup::UndoPoint(point)),
            Ok(None) => Ok(FinalBackup::NoUndoPoint),
            Err(error) if error.is_corruption() => {
                tracing::warn!(%error, "the data is corrupt, so the restore cannot be undone");
                self.salvage_last_writes(database, Some(revision)).await
            }
            Err(error) => Err(RestoreFailure::FinalBackup(error)),
        }
    }

    /// Returns an upper bound on the revision of the data, or `None` if its WAL is unreadable.
    async fn revision_with_wal(&self) -> Result<Option<Revision>, DataError> {
        let LocalData::Readable {
            log: OnDemand::Found(reached),
            ..
        } = self.data.inspect(&[Probe::Log]).await?
        else {
            return Ok(None);
        };
        Ok(Some(reached))
    }

    /// Corrupt data must not block its own replacement, so the order continues without the writes that it cannot store.
    async fn salvage_last_writes(
        &self,
        database: PathBuf,
        reached: Option<Revision>,
    ) -> Result<FinalBackup, RestoreFailure> {
        let stored = self.seed.blocking(move |seed, runtime| {
            salvage::store_last_writes(seed, runtime, &database, reached)
        });

        match stored.await {
            Ok(()) => Ok(FinalBackup::NoUndoPoint),
            Err(error) if error.is_permanent() => {
                tracing::error!(%error, "the last writes of the corrupt data may be missing from the backup");
                let corrupt = CorruptData::because(&error.to_string());
                Ok(FinalBackup::WritesMissing(corrupt))
            }
            Err(error) => Err(RestoreFailure::Salvage(error)),
        }
    }

    /// A failure is only logged, because the restore has succeeded.
    async fn free_space_for_undo(&self, config: MemberConfig, kept: Vec<PathBuf>) {
        let freed = self
            .seed
            .blocking(move |seed, _| seed.free_space_for_undo(&config, &kept));
        if let Err(error) = freed.await {
            tracing::warn!(error = error.to_string(), "deleting the old data failed");
        }
    }
}
