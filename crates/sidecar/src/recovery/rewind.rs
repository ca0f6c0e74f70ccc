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
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_sidecar_core::corruption::{CorruptionReport, Repair};
use druid_sidecar_core::initialize::{LocalData, OnDemand, Probe};
use druid_sidecar_core::recovery::{Instruction, MemberData, Order};

use super::{Executed, restore_request};
use crate::data::DataError;
use crate::initialization::{InitError, Initializer, RestoreFailure};
use crate::mounted_config::MemberConfig;
use crate::seed::journal::Journal;
use crate::seed::salvage::SalvageError;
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

/// How the data was backed up before its replacement.
enum FinalBackup {
    /// The undo point, if there is one.
    Stored(Option<Point>),
    /// The data is corrupt. The error explains why its last writes may be missing from the backup.
    Salvaged(Option<SalvageError>),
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
        let mut unsaved_writes = None;

        // After a crash, the restored data may already be in place. It must not be backed up as the previous state, so
        // such an attempt keeps the undo point in the journal, and only repeats the restore.
        if self.has_original_data(&journal).await? {
            self.make_revocable(&journal).await?;

            match data {
                MemberData::Nothing => {}
                // etcd cannot apply the WAL. After a clean shutdown, the database has every write without it.
                MemberData::Broken { .. } => {
                    let reached = self.revision_with_wal().await?;
                    let database = self.seed.dir.database();
                    unsaved_writes = self.salvage_last_writes(database, reached).await?;
                }
                MemberData::Data { .. } => {
                    let Some(applied) = self.apply_wal_revocably(config).await? else {
                        return Ok(Executed::UntilReplay);
                    };
                    match self.back_up(applied).await? {
                        FinalBackup::Stored(undo_point) => journal.undo_point = undo_point,
                        FinalBackup::Salvaged(unsaved) => {
                            journal.undo_point = None;
                            unsaved_writes = unsaved;
                        }
                    }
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

        if let Some(cause) = unsaved_writes {
            let repair = Repair::Restore(report.point.revision);
            let loss = CorruptionReport::because(&cause.to_string(), repair, clock::now());
            self.publish_corruption(loss, config).await;
        }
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

    /// etcd can run on a database that no restore accepts as a snapshot.
    async fn back_up(&self, applied: AppliedDatabase) -> Result<FinalBackup, RestoreFailure> {
        let (database, revision) = (applied.database.clone(), applied.revision);
        let stored = self
            .seed
            .blocking(move |seed, runtime| final_backup::store(seed, runtime, &applied))
            .await;

        match stored {
            Ok(undo_point) => Ok(FinalBackup::Stored(undo_point)),
            Err(error) if error.is_corruption() => {
                tracing::warn!(%error, "the data is corrupt, so the restore cannot be undone");
                let unsaved = self.salvage_last_writes(database, Some(revision)).await?;
                Ok(FinalBackup::Salvaged(unsaved))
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

    /// Returns why writes may be missing from the backup. Corrupt data must not block its own replacement, so the order continues
    /// without them.
    async fn salvage_last_writes(
        &self,
        database: PathBuf,
        reached: Option<Revision>,
    ) -> Result<Option<SalvageError>, RestoreFailure> {
        let stored = self.seed.blocking(move |seed, runtime| {
            salvage::store_last_writes(seed, runtime, &database, reached)
        });

        match stored.await {
            Ok(()) => Ok(None),
            Err(error) if error.is_permanent() => {
                tracing::error!(%error, "the last writes of the corrupt data may be missing from the backup");
                Ok(Some(error))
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
