//! The report of corrupt data that a member has replaced by itself, or that a restore task could not back up.
//!
//! The member serves again afterwards, so nothing else shows that its disk may be failing. The volume keeps its last
//! report, and every heartbeat copies it to the member Lease, as for the report of a restore.

use std::collections::BTreeMap;
use std::fmt;

use druid_etcd_format::Revision;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::initialize::{LocalData, OnDemand};

/// The annotation that contains the member's last [`CorruptionReport`].
pub const REPORT: &str = "druid.gardener.cloud/corrupt-data";

/// What has replaced the data. The names are a stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Repair {
    /// The data of the running cluster.
    Rejoin,
    /// The member's own database, with a new WAL.
    WalRebuild,
    /// The backup, up to this revision.
    Restore(Revision),
}

/// What is known about corrupt data. The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CorruptData {
    cause: String,
    /// The last revision in the corrupt database, if that was readable.
    database_revision: Option<Revision>,
    /// An upper bound on the last revision in its WAL, if that was readable.
    wal_revision: Option<Revision>,
}

impl CorruptData {
    /// Returns `None` if the data is not corrupt, but intact, missing or outdated.
    pub fn of(data: &LocalData) -> Option<Self> {
        let mut corrupt = Self::because(data.corruption()?);

        if let LocalData::Readable { database, log, .. } = data {
            corrupt.database_revision = Some(*database);
            if let OnDemand::Found(revision) = log {
                corrupt.wal_revision = Some(*revision);
            }
        }
        Some(corrupt)
    }

    /// Describes data whose revisions are unknown.
    pub fn because(cause: &str) -> Self {
        Self {
            cause: excerpt(cause, MAX_ERROR_CHARS),
            database_revision: None,
            wal_revision: None,
        }
    }

    pub fn report(self, repair: Repair, at: Timestamp) -> CorruptionReport {
        CorruptionReport {
            at,
            repair,
            replaced: self,
        }
    }

    /// Names the revisions after `restored`. The database proves that its revisions were committed, whereas a request in
    /// the WAL may have been rejected.
    fn describe_loss(&self, restored: Revision) -> String {
        let first = restored.next();
        let committed = self.database_revision.filter(|last| *last > restored);
        let logged = self
            .wal_revision
            .filter(|last| *last > committed.unwrap_or(restored));

        match (committed, logged) {
            (Some(last), None) => format!("the writes of revisions {first} to {last} are lost"),
            (Some(last), Some(logged)) => format!(
                "the writes of revisions {first} to {last} are lost, and possibly those up to {logged}"
            ),
            (None, Some(logged)) => {
                format!("the writes of revisions {first} to {logged} may be lost")
            }
            (None, None) => "later writes may be lost".to_owned(),
        }
    }
}

/// The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorruptionReport {
    pub at: Timestamp,
    pub repair: Repair,
    #[serde(flatten)]
    replaced: CorruptData,
}

impl CorruptionReport {
    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(REPORT)?).ok()
    }

    /// Returns the merge patch for the member Lease.
    pub fn patch(&self) -> Value {
        json!({ "metadata": { "annotations": { REPORT: json!(self).to_string() } } })
    }
}

impl fmt::Display for CorruptionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "corrupt data was replaced at {:.0}; ", self.at)?;
        match self.repair {
            Repair::Rejoin => {
                f.write_str("the new data comes from the other members, so no write is lost")?;
            }
            Repair::WalRebuild => f.write_str(
                "the WAL was rebuilt from its readable part, and the latest writes may be lost",
            )?,
            Repair::Restore(revision) => write!(
                f,
                "the backup was restored up to revision {revision}, and {}",
                self.replaced.describe_loss(revision)
            )?,
        }
        write!(f, "; cause: {}", self.replaced.cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(number: i64) -> Revision {
        Revision::new(number).unwrap()
    }

    fn with_zeroed_page(database: i64, wal: i64) -> LocalData {
        LocalData::Readable {
            database: revision(database),
            log: OnDemand::Found(revision(wal)),
            deep: OnDemand::Broken("page 7".to_owned()),
        }
    }

    #[test]
    fn restore_names_the_lost_revisions_that_the_old_data_shows() {
        for (data, loss) in [
            (
                with_zeroed_page(221, 221),
                "the writes of revisions 202 to 221 are lost",
            ),
            (
                with_zeroed_page(210, 221),
                "the writes of revisions 202 to 210 are lost, and possibly those up to 221",
            ),
            (
                with_zeroed_page(190, 221),
                "the writes of revisions 202 to 221 may be lost",
            ),
            (with_zeroed_page(201, 201), "later writes may be lost"),
            (
                LocalData::Broken("page 7".to_owned()),
                "later writes may be lost",
            ),
        ] {
            let repair = Repair::Restore(revision(201));
            let report = CorruptData::of(&data)
                .unwrap()
                .report(repair, Timestamp::UNIX_EPOCH);

            let message = report.to_string();
            let end = format!("up to revision 201, and {loss}; cause: page 7");
            assert!(message.ends_with(&end), "{message}");
        }
    }

    #[test]
    fn missing_or_outdated_data_is_not_reported() {
        let outdated = LocalData::Readable {
            database: revision(5),
            log: OnDemand::Found(revision(5)),
            deep: OnDemand::NotYet,
        };
        for data in [LocalData::Absent, LocalData::Incomplete, outdated] {
            assert_eq!(CorruptData::of(&data), None);
        }
    }

    #[test]
    fn the_stored_format_is_stable() {
        let stored = r#"{"at":"2026-01-01T00:00:00Z","repair":{"Restore":7},"cause":"page 7","databaseRevision":9,"walRevision":null}"#;
        let report: CorruptionReport = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&report).unwrap(), stored);
    }
}
