//! Checks that a database and a WAL belong together.

use thiserror::Error;

use super::database::Database;
use super::wal_read::{Pending, Tail};
use crate::Revision;

/// A mismatch with which etcd would fail to start or to serve.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Mismatch {
    /// The entries between the database and the WAL are missing. etcd panics.
    #[error(
        "the database is at raft index {applied}, but the WAL starts after index {start}: the database was lost \
         or belongs to another member"
    )]
    Behind {
        applied: u64,
        /// The index of the raft snapshot that etcd starts from.
        start: u64,
    },
    /// etcd saves the raft index with each write. Without the index, it applies the entire WAL a second time, and either panics
    /// or diverges from its cluster.
    #[error("the database is at revision {revision}, but its raft index is missing")]
    MissingIndex { revision: Revision },
    /// The database has applied entries that the WAL lacks. etcd would skip any new entries at these indexes.
    ///
    /// etcd 3.6 and later apply committed entries while they sync them, so a power loss can cause this state. etcd could
    /// start on it, because a quorum of other members has those entries, and every leader sends them again.
    ///
    /// Accepting the state is still unsafe, because it cannot be told from a truncated WAL. That member may have been part
    /// of the quorum that committed the entries. It can now help to elect a lagging peer, which writes other entries at
    /// the same indexes. This member skips them, and the members diverge without an error.
    #[error(
        "the database is at raft index {applied}, but the WAL ends at index {last}: a power loss interrupted a WAL \
         sync (etcd 3.6 or later), or the WAL is truncated or belongs to another member; a rejoin or a quorum-loss \
         recovery takes the data from the other members"
    )]
    Ahead { applied: u64, last: u64 },
}

/// Returns the highest revision that the member may reach: the database's revision plus [`Pending::revisions`].
/// `received` is whether `<index>.snap.db` exists. etcd replaces an outdated database with that file from the leader.
pub fn newest_revision(
    database: &Database,
    log: &Tail,
    received: bool,
) -> Result<(Revision, Pending), Mismatch> {
    let (applied, start, last) = (database.applied, log.start(), log.last_index());
    if applied < start && !received {
        return Err(Mismatch::Behind { applied, start });
    }
    if applied == 0 && !database.is_fresh() && !received {
        let revision = database.revision;
        return Err(Mismatch::MissingIndex { revision });
    }
    if applied > last {
        return Err(Mismatch::Ahead { applied, last });
    }
    let pending = log.pending(applied);
    let added = i64::try_from(pending.revisions).unwrap_or(i64::MAX);
    let newest = Revision::new(database.revision.get().saturating_add(added));
    Ok((newest.unwrap_or(database.revision), pending))
}

#[cfg(test)]
mod tests {
    use super::super::wal_read::Effect;
    use super::*;

    fn applied(applied: u64) -> Database {
        Database {
            revision: Revision::new(50).unwrap(),
            applied,
            ..Database::none()
        }
    }

    #[test]
    fn database_ahead_of_the_wal_names_a_power_loss_and_the_remedies() {
        let log = Tail::new(10, 11, vec![Effect::Revision]);
        let refusal = newest_revision(&applied(12), &log, false).unwrap_err();

        let message = refusal.to_string();
        for expected in ["a power loss", "a rejoin", "a quorum-loss recovery"] {
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn only_a_database_without_writes_may_lack_its_raft_index() {
        let whole_log = Tail::new(0, 2, vec![Effect::Change, Effect::Revision]);
        assert!(newest_revision(&Database::none(), &whole_log, false).is_ok());

        let written = applied(0);
        let revision = written.revision;
        assert_eq!(
            newest_revision(&written, &whole_log, false).unwrap_err(),
            Mismatch::MissingIndex { revision }
        );
    }

    #[test]
    fn wal_must_cover_the_applied_index() {
        // Entries 11 to 14; 13 does not write.
        let (write, other) = (Effect::Revision, Effect::Change);
        let log = Tail::new(10, 12, vec![write, write, other, write]);
        for (index, expected) in [
            (10, Ok((53, 4, 2))),
            (11, Ok((52, 3, 1))),
            (12, Ok((51, 2, 0))),
            (13, Ok((51, 1, 0))),
            (14, Ok((50, 0, 0))),
            (
                15,
                Err(Mismatch::Ahead {
                    applied: 15,
                    last: 14,
                }),
            ),
            (
                9,
                Err(Mismatch::Behind {
                    applied: 9,
                    start: 10,
                }),
            ),
        ] {
            let found = newest_revision(&applied(index), &log, false);
            let found = found.map(|(newest, it)| (newest.get(), it.entries, it.committed));
            assert_eq!(found, expected);
        }
        let (newest, pending) = newest_revision(&applied(3), &log, true).unwrap();
        assert_eq!((newest.get(), pending.entries), (53, 4));
    }
}
