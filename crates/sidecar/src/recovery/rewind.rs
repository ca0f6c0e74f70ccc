//! The order of a restore task: backs up the current data, and replaces it with the planned point.
//!
//! **Invariant:** the replaced data stays available, in the backup store or on the volume. A failed backup fails the
//! order before the data is replaced. Of corrupt data and a learner's data, only the last writes are backed up
//! ([`salvage`]), and the data is only moved aside.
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
use druid_sidecar_core::recovery::{Instruction, MemberData, Order};

use super::{Executed, restore_request};
use crate::data::DataError;
use crate::initialization::{InitError, Initializer, RestoreFailure};
use crate::mounted_config::MemberConfig;
use crate::seed::journal::Journal;
use crate::seed::wal_replay::{AppliedDatabase, ReplayOn};
use crate::seed::{final_backup, salvage};

/// What may happen to the directory that the restore moves aside.
enum ReplacedData {
    Keep,
    /// The store has the data. The directories in `except` were moved aside earlier, and are kept.
    DeleteIfSpaceIsShort {
        except: Vec<PathBuf>,
    },
}

impl Initializer {
    pub(super) async fn rewind(
        &self,
        instruction: &Instruction,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        let mut journal = self.seed.journal(&instruction.task).await?;
        let data = self.data.member_data().await?;
        let mut replaced_data = ReplacedData::Keep;

        // After a crash, the restored data may already be in place. It must not be backed up as the previous state, so
        // such an attempt keeps the undo point in the journal, and only repeats the restore.
        if self.has_original_data(&journal).await? {
            self.make_revocable(&journal).await?;

            match data {
                MemberData::Nothing => {}
                // etcd cannot apply the WAL. After a clean shutdown, the database has every write without it.
                MemberData::Broken { .. } => {
                    self.salvage_last_writes(self.seed.dir.database()).await?;
                }
                MemberData::Data { .. } => {
                    let Some(applied) = self.apply_wal_revocably(config).await? else {
                        return Ok(Executed::UntilReplay);
                    };
                    journal.undo_point = self.back_up(applied).await?;
                    self.seed.replay.discard();

                    if journal.undo_point.is_some()
                        && let Ok(except) = self.seed.old_data().await
                    {
                        replaced_data = ReplacedData::DeleteIfSpaceIsShort { except };
                    }
                }
            }
        }

        // Both records precede the restore, because nothing else identifies the original data after a crash.
        self.seed.write_journal(journal.clone()).await?;
        self.data
            .record_order(instruction.begin(Order::Rewind))
            .await?;

        let request = restore_request(instruction, Reason::PointInTime);
        let report = match self.restore(config, request).await {
            Ok(report) => report,
            Err(error) => {
                if self.has_original_data(&journal).await? {
                    self.make_revocable(&journal).await?;
                }
                return Err(error.into());
            }
        };

        if let ReplacedData::DeleteIfSpaceIsShort { except } = replaced_data {
            self.free_space_for_undo(config.clone(), except).await;
        }

        self.record_outcome(journal, &report).await?;
        Ok(Executed::Completely)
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

    /// Returns the undo point, if there is one. etcd can run on a database that no restore accepts as a snapshot.
    async fn back_up(&self, applied: AppliedDatabase) -> Result<Option<Point>, RestoreFailure> {
        let database = applied.database.clone();
        let stored = self
            .seed
            .blocking(move |seed, runtime| final_backup::store(seed, runtime, &applied))
            .await;

        match stored {
            Err(error) if error.is_corruption() => {
                tracing::warn!(%error, "the data is corrupt, so the restore cannot be undone");
                self.salvage_last_writes(database).await?;
                Ok(None)
            }
            stored => stored.map_err(RestoreFailure::FinalBackup),
        }
    }

    /// Corrupt data must not block its own replacement, so the order continues without the writes that are unreadable.
    async fn salvage_last_writes(&self, database: PathBuf) -> Result<(), RestoreFailure> {
        let stored = self
            .seed
            .blocking(move |seed, runtime| salvage::store_last_writes(seed, runtime, &database));

        match stored.await {
            Err(error) if error.is_permanent() => {
                tracing::error!(%error, "the last writes of the corrupt data may be missing from the backup");
                Ok(())
            }
            stored => stored.map_err(RestoreFailure::Salvage),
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
