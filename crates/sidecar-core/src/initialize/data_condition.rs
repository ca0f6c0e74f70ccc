//! Assesses whether etcd can start with the local data. Several start rules share this assessment.

use druid_backup_core::history::History;
use druid_etcd_format::Revision;
use thiserror::Error;

use super::decision::Refusal;
use super::inputs::{LocalData, OnDemand, Probe, StartInputs, StoreState, ValidationMode};

#[derive(PartialEq, Eq)]
pub(super) enum DataCondition {
    Usable,
    /// The member needs other data.
    Unusable(Defect),
    /// The store may or may not contain later revisions of this data, so both a start and a restore could lose writes.
    Undecidable(Refusal),
}

/// Why etcd must not start with the local data.
#[derive(Debug, PartialEq, Eq, Error)]
pub(super) enum Defect {
    #[error("the data directory does not exist")]
    Absent,
    #[error("the data directory is incomplete")]
    Incomplete,
    /// The backups continue the history of the data to a later revision.
    #[error("the data is at revision {reached}, the backup at {newest}")]
    BehindBackup { reached: Revision, newest: Revision },
    #[error("{0}")]
    Corrupt(String),
}

impl DataCondition {
    fn corrupt(why: &str) -> Self {
        Self::Unusable(Defect::Corrupt(why.to_owned()))
    }

    fn store_unavailable(why: &str) -> Self {
        let why = why.to_owned();
        Self::Undecidable(Refusal::StoreUnknown { why })
    }
}

impl Defect {
    /// Returns whether nothing was ever committed to this data directory.
    pub(super) fn is_missing_data(&self) -> bool {
        matches!(self, Self::Absent | Self::Incomplete)
    }
}

/// Assesses the local data and, for a single member, compares it with the backup store.
///
/// A member with peers catches up from them instead; see [`super::volume::wait_if_behind_store`].
pub(super) fn assess_data(inputs: &StartInputs) -> Result<DataCondition, Probe> {
    match &inputs.data {
        LocalData::Absent => Ok(DataCondition::Unusable(Defect::Absent)),
        LocalData::Incomplete => Ok(DataCondition::Unusable(Defect::Incomplete)),
        // `refuse_locked_database` precedes every rule that assesses the data.
        LocalData::Locked => Ok(DataCondition::corrupt("the database is locked")),
        LocalData::Broken(why) => Ok(DataCondition::corrupt(why)),
        LocalData::Readable {
            database,
            log,
            deep,
        } => {
            if !inputs.has_peers() {
                let condition = check_for_later_backups(inputs, *database, log)?;
                if condition != DataCondition::Usable {
                    return Ok(condition);
                }
            }
            check_integrity(inputs, deep)
        }
    }
}

/// Checks that a single member reaches the last backed-up revision, because no peer can supply a missing write.
///
/// `revision_with_wal` is a prediction. It is too low only if a write that etcd has rejected changes the outcome of later
/// transactions. The backups then lack the predicted events, so they do not replace the data.
fn check_for_later_backups(
    inputs: &StartInputs,
    database: Revision,
    revision_with_wal: &OnDemand<Revision>,
) -> Result<DataCondition, Probe> {
    // Reading the WAL is expensive, and matters only if the database alone is behind.
    let reached = if inputs.store.revision_ahead_of(database).is_some() {
        match revision_with_wal {
            OnDemand::NotYet => return Err(Probe::Log),
            OnDemand::Broken(why) => return Ok(DataCondition::corrupt(why)),
            OnDemand::Found(revision) => *revision,
        }
    } else {
        database
    };

    // During a store outage, the snapshot Leases suffice to show that the data is current.
    if let StoreState::Recorded(newest) = inputs.store
        && newest <= reached
    {
        return Ok(DataCondition::Usable);
    }

    compare_with_store(inputs, reached)
}

/// Requires a validation of every database page and the entire WAL after an unclean shutdown. Corruption that any probe
/// has found counts after a clean shutdown too.
fn check_integrity(
    inputs: &StartInputs,
    full_validation: &OnDemand<()>,
) -> Result<DataCondition, Probe> {
    if inputs.mode == ValidationMode::Full && *full_validation == OnDemand::NotYet {
        return Err(Probe::Deep);
    }

    let corruption = inputs.data.corruption();
    Ok(corruption.map_or(DataCondition::Usable, DataCondition::corrupt))
}

/// Decides whether the backups supersede readable data whose last revision is `reached`.
///
/// A higher revision alone proves nothing, because another cluster may have written the backups. [`crate::continuity`]
/// compares the histories.
pub(super) fn compare_with_store(
    inputs: &StartInputs,
    reached: Revision,
) -> Result<DataCondition, Probe> {
    let newest = match &inputs.store {
        StoreState::NotYet | StoreState::Recorded(_) => return Err(Probe::Store),
        StoreState::Unknown(why) => return Ok(DataCondition::store_unavailable(why)),
        StoreState::None | StoreState::Empty | StoreState::Contested(_) => {
            return Ok(DataCondition::Usable);
        }
        StoreState::Holds(newest) => *newest,
    };
    if newest <= reached || inputs.user_keeps_volume(newest) {
        return Ok(DataCondition::Usable);
    }

    let history = match &inputs.backup_history {
        OnDemand::NotYet => return Err(Probe::History(reached)),
        OnDemand::Broken(why) => return Ok(DataCondition::store_unavailable(why)),
        OnDemand::Found(history) => history,
    };

    Ok(match history {
        History::Same => DataCondition::Unusable(Defect::BehindBackup { reached, newest }),
        History::Other => DataCondition::Usable,
        History::Unknown => DataCondition::Undecidable(Refusal::UnknownHistory { reached, newest }),
    })
}
