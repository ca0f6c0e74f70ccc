//! The test restores of a recovery: one of the Etcd's backup and, during a move, one of the other Etcd's.

use druid_api::TaskResult;
use druid_backup_core::point::Point;
use druid_backup_core::restorable::{DataLoss, LossId};
use druid_sidecar_core::recovery::test_restore::BackupDefect;
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use serde_json::Value;

use super::{
    MIN_TEST_RESTORES, Phase, Recovery, RecoveryBlocker, RecoveryCluster, RecoveryInputs,
    RecoveryStep, Side,
};
use crate::ops_task::answer::{NotRestorable, restorable};
use crate::released_messages;

/// The verification state of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backup {
    /// No test restore has been requested yet.
    NotChecked,
    /// The Etcd has no backup store.
    None,
    /// No sidecar was available for the test restore, which will be retried.
    Deferred { tries: u32, why: String },
    /// The backup could not be read. The error may be transient.
    Unverified(String),
    /// The store has no snapshots, which is normal for an Etcd that has joined a cluster and never led it.
    Empty(String),
    /// The backup was read, but cannot be restored.
    Corrupt(String),
    /// The backup is damaged after `revision`.
    Partial { revision: i64, why: String },
    /// The target of a restore task resolved to this point, and passed all checks, possibly with a warning.
    Tested(Point, Option<String>),
    /// A test restore reached `revision`.
    Restorable {
        revision: i64,
        /// The creation time of the newest snapshot. Unknown after an operator restart.
        written: Option<Timestamp>,
        /// The ID of the cluster that wrote the backup, if its timeline records one.
        cluster: Option<String>,
        /// The minor version that wrote the full snapshot.
        version: Option<String>,
        /// The keys or users that the restore lacks. Unknown after an operator restart, but the seed checks it too.
        loss: Option<Box<DataLoss>>,
    },
}

impl Backup {
    /// Returns the state at the start of an attempt. After admission, the revision in the status is trusted without
    /// another test restore, unless it could belong to either of two stores.
    pub fn initial(has_store: bool, cluster: &RecoveryCluster<'_>) -> Self {
        let is_trusted =
            cluster.phase() != Phase::Admission && cluster.result.joined_etcd.is_none();
        match cluster.result.backup_revision {
            _ if !has_store => Self::None,
            Some(revision) if is_trusted => Self::Restorable {
                revision,
                written: None,
                cluster: None,
                version: None,
                loss: None,
            },
            Some(_) | None => Self::NotChecked,
        }
    }

    /// Returns the state after a pod's response to `/backup/restorable`. A released sidecar sends no error `code`.
    #[must_use]
    pub fn after_response(&self, pod: &str, status: u16, code: Option<&str>, body: &[u8]) -> Self {
        let refusal = match restorable(status, body) {
            Ok(covered) => {
                let body: Value = serde_json::from_slice(body).unwrap_or_default();
                return Self::Restorable {
                    revision: covered.revision,
                    written: Some(covered.at),
                    cluster: body["cluster"].as_str().map(str::to_owned),
                    version: body["etcdVersion"]
                        .as_str()
                        .filter(|version| version.parse().is_ok_and(Minor::is_decided))
                        .map(str::to_owned),
                    loss: serde_json::from_value(body["loss"].clone()).unwrap_or_default(),
                };
            }
            Err(refusal) => refusal,
        };

        let why = format!("{pod}: {refusal}");
        match refusal {
            NotRestorable::Busy(_) => self.deferred(why),
            NotRestorable::Unknown(_) => Self::Unverified(why),
            NotRestorable::Corrupt(text) => {
                let defect = match code {
                    Some(code) => BackupDefect::from_code(code),
                    None => released_messages::backup_defect(&text),
                };
                match defect {
                    BackupDefect::Empty => Self::Empty(why),
                    BackupDefect::Partial { revision } => Self::Partial { revision, why },
                    BackupDefect::Corrupt => Self::Corrupt(why),
                }
            }
        }
    }

    /// Returns the state after another attempt for which no sidecar was available.
    #[must_use]
    pub fn deferred(&self, why: String) -> Self {
        let before = if let Self::Deferred { tries, .. } = self {
            *tries
        } else {
            0
        };
        Self::Deferred {
            tries: before.saturating_add(1),
            why,
        }
    }

    /// Returns the more conclusive result of two sidecars.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |backup| match backup {
            Self::NotChecked | Self::None | Self::Deferred { .. } => (0, 0),
            Self::Unverified(_) => (1, 0),
            Self::Empty(_) => (2, 0),
            Self::Corrupt(_) => (3, 0),
            Self::Partial { revision, .. } => (4, *revision),
            Self::Tested(..) | Self::Restorable { .. } => (5, 0),
        })
    }

    /// Returns whether another test restore could change the state.
    pub fn is_pending(&self) -> bool {
        matches!(
            self,
            Self::NotChecked | Self::Deferred { .. } | Self::Unverified(_)
        )
    }

    /// Returns the revision that a restore reaches.
    pub(super) fn revision(&self) -> Option<i64> {
        let (Self::Restorable { revision, .. } | Self::Partial { revision, .. }) = self else {
            return None;
        };
        Some(*revision)
    }

    fn version(&self) -> Option<String> {
        let Self::Restorable { version, .. } = self else {
            return None;
        };
        version.clone()
    }

    pub(super) fn loss(&self) -> Option<&DataLoss> {
        let Self::Restorable { loss, .. } = self else {
            return None;
        };
        loss.as_deref()
    }

    /// Returns the revision that the snapshot Leases report as backed up, if the store ends before it.
    pub(super) fn missing_revision(&self) -> Option<i64> {
        let LossId::Revision(reported) = self.loss()?.id else {
            return None;
        };
        Some(reported.get())
    }

    /// Returns the revision to record for an operator that takes over, unless that operator must repeat the test restore to
    /// learn what the store lacks.
    pub(super) fn revision_to_record(&self) -> Option<i64> {
        let is_complete = self.defect().is_none() && self.missing_revision().is_none();
        self.revision().filter(|_| is_complete)
    }

    pub(super) fn written(&self) -> Option<Timestamp> {
        let Self::Restorable { written, .. } = self else {
            return None;
        };
        *written
    }

    /// Returns why the store may have writes that a restore would not reach.
    pub(super) fn defect(&self) -> Option<&str> {
        match self {
            Self::Deferred { why, .. }
            | Self::Unverified(why)
            | Self::Corrupt(why)
            | Self::Partial { why, .. } => Some(why),
            Self::NotChecked
            | Self::None
            | Self::Empty(_)
            | Self::Tested(..)
            | Self::Restorable { .. } => None,
        }
    }
}

impl RecoveryInputs<'_> {
    pub(super) fn backup_of(&self, side: Side) -> &Backup {
        match side {
            Side::Own => self.backup,
            Side::Other => self.other_backup,
        }
    }
}

impl Recovery {
    /// Returns the next step of the backup verification, or `None` if the recovery may proceed. The verified revision
    /// is recorded in the status for an operator that takes over.
    pub(super) fn verify_backups(
        &self,
        inputs: &RecoveryInputs<'_>,
    ) -> Result<Option<RecoveryStep>, RecoveryBlocker> {
        let backups = [inputs.backup, inputs.other_backup];
        if backups.iter().any(|backup| self.needs_test(backup, inputs)) {
            return Ok(Some(RecoveryStep::VerifyBackup));
        }
        if !self.allow_data_loss {
            require_intact_backup(backups)?;
        }

        let revisions = backups.into_iter().filter_map(Backup::revision_to_record);
        let revision = revisions.max();
        let recorded = inputs.cluster.result;
        if revision.is_none() || revision == recorded.backup_revision {
            return Ok(None);
        }
        Ok(Some(RecoveryStep::Record(Box::new(TaskResult {
            backup_revision: revision,
            backup_version: backups.into_iter().find_map(Backup::version),
            ..recorded.clone()
        }))))
    }

    fn needs_test(&self, backup: &Backup, inputs: &RecoveryInputs<'_>) -> bool {
        let has_time = inputs.within(self.pod_timeout);
        match backup {
            Backup::NotChecked => true,
            Backup::Deferred { tries, .. } => *tries < MIN_TEST_RESTORES || has_time,
            // Without the backup, the seed's data would be used however far behind it is.
            Backup::Unverified(_) => self.allow_data_loss && has_time,
            Backup::None
            | Backup::Empty(_)
            | Backup::Corrupt(_)
            | Backup::Partial { .. }
            | Backup::Tested(..)
            | Backup::Restorable { .. } => false,
        }
    }
}

/// Requires that one store is restorable, and that neither may have writes which a restore would not reach. An empty
/// store has no such writes, so it blocks a recovery only if the other store has no backup either.
fn require_intact_backup(backups: [&Backup; 2]) -> Result<(), RecoveryBlocker> {
    if let Some(why) = backups.into_iter().find_map(Backup::defect) {
        return Err(RecoveryBlocker::Unverified(why.to_owned()));
    }
    if backups.iter().any(|backup| backup.revision().is_some()) {
        return Ok(());
    }

    match backups {
        [Backup::Empty(why), _] | [_, Backup::Empty(why)] => {
            Err(RecoveryBlocker::Unverified(why.clone()))
        }
        _ => Err(RecoveryBlocker::NoBackup),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: &str, text: &str) -> Backup {
        Backup::NotChecked.after_response("m-0", 422, Some(code), text.as_bytes())
    }

    #[test]
    fn code_classifies_a_refusal_whatever_its_text() {
        assert!(matches!(
            refused("BackupEmpty", "reworded"),
            Backup::Empty(_)
        ));
        assert!(matches!(
            refused("BackupPartial=7", "reworded"),
            Backup::Partial { revision: 7, .. }
        ));
        for code in ["BackupCorrupt", "BackupPartial=x", "OfALaterVersion"] {
            let backup = refused(code, "no snapshots found");
            assert!(matches!(backup, Backup::Corrupt(_)), "{code}");
        }
    }
}
