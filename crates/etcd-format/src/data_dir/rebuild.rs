//! Creates a new WAL for a member whose WAL is corrupt or lost, and whose database is intact.
//!
//! The new WAL starts at the database's applied index and continues with the readable entries after it. The member ID,
//! the cluster ID and the revisions are unchanged, so the existing backups remain valid. Records after a corrupt one
//! are located through their chained checksums.

use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;

use super::database::Database;
use super::identity::{ClusterId, InitialCluster, NewMember};
use super::proto::Message;
use super::snap_file::{Position, snap};
use super::wal::{ALIGN, Records, conf_state, kind, segment_name};
use super::wal_read::{Effect, HardState, Record, bytes_of, frame, record, whose};
use crate::Revision;

/// Collects the readable part of a WAL, segment by segment.
#[derive(Debug)]
pub struct Salvage {
    /// The applied index of the database.
    applied: u64,
    /// The checksum of the last record, if known.
    crc: Option<u32>,
    whose: Option<(MemberId, ClusterId)>,
    state: HardState,
    /// The term of the last applied entry.
    term: u64,
    /// The contiguous entries after `applied`.
    entries: Vec<Entry>,
    damaged: bool,
    /// Whether the corrupt range may have held entries, because no entry has been found after it yet.
    unsure: bool,
    lost: bool,
}

#[derive(Debug)]
struct Entry {
    term: u64,
    may_add: bool,
    data: Vec<u8>,
}

/// The files that, with the database, make up the rebuilt data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuilt {
    /// The highest revision that the member may reach.
    pub revision: Revision,
    /// Whether entries of the old WAL may have been lost.
    pub lost: bool,
    /// The name and content of the `.snap` file.
    pub snap: (String, Vec<u8>),
    /// The name and content of the first WAL segment.
    pub log: (String, Vec<u8>),
}

/// Why a member cannot be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotRebuilt {
    /// The WAL was the only copy of the data.
    #[error("the database has no applied entries")]
    NothingApplied,
    /// A member with peers would forget its votes and acknowledgments.
    #[error("the database lists {0} members, but only a single-member cluster can be rebuilt")]
    Members(usize),
    /// The database is outdated.
    #[error("the WAL is intact but starts after the applied index of the database")]
    OldDatabase,
    #[error("the WAL belongs to member {log}, but the database to member {database}")]
    OtherMember { log: MemberId, database: MemberId },
}

impl Salvage {
    /// Starts a salvage for a database with this applied index.
    pub fn after(applied: u64) -> Self {
        Self {
            applied,
            crc: None,
            whose: None,
            state: HardState::default(),
            term: 0,
            entries: Vec::new(),
            damaged: false,
            unsure: false,
            lost: false,
        }
    }

    /// Processes the entire next segment.
    pub fn segment(&mut self, bytes: &[u8]) {
        let mut at = 0;
        loop {
            let found = frame(bytes, at);
            let whole = found.and_then(|it| Some((it.checked(self.crc)?, it)));
            if let Some((crc, it)) = whole {
                self.crc = Some(crc);
                self.record(it.kind, it.data);
                at = it.end;
                continue;
            }
            // Zeros follow the last record.
            let Some(damaged) = written(bytes, at) else {
                return;
            };
            (self.damaged, self.unsure) = (true, true);
            let next = resume(bytes, damaged);
            self.crc = next.map(|(_, crc)| crc);
            match next {
                Some((next, _)) => at = next,
                None => return,
            }
        }
    }

    fn record(&mut self, kind: u64, data: &[u8]) {
        if kind == kind::METADATA {
            self.whose = self.whose.or_else(|| whose(data));
            return;
        }
        match record(kind, data) {
            Ok(Some(Record::Entry(it))) => {
                self.unsure = false;
                let entry = Entry {
                    term: it.at.term,
                    may_add: it.effect == Effect::Revision,
                    data: data.to_vec(),
                };
                self.entry(it.at.index, entry);
            }
            Ok(Some(Record::State(state))) => self.state = state,
            Ok(Some(Record::Snapshot(_)) | None) | Err(_) => {}
        }
    }

    fn entry(&mut self, index: u64, entry: Entry) {
        let Some(place) = index.checked_sub(self.applied + 1) else {
            self.term = entry.term;
            return;
        };
        let place = usize::try_from(place).unwrap_or(usize::MAX);
        if place > self.entries.len() {
            // Entries after a gap cannot be applied.
            self.lost = true;
            self.damaged |= self.term > 0 || !self.entries.is_empty();
        } else {
            // An entry overwrites earlier entries at the same or a higher index.
            self.entries.truncate(place);
            self.entries.push(entry);
        }
    }

    /// Returns the requests that the database has not applied, and that may create a revision.
    pub fn writes(&self) -> Vec<&[u8]> {
        let writes = self.entries.iter().filter(|it| it.may_add);
        writes.filter_map(|it| bytes_of(&it.data, 4)).collect()
    }

    /// Builds the new files after the last segment. `members` lists the members in the database.
    ///
    /// # Errors
    /// Fails if the database is not sufficient for a rebuild.
    pub fn done(self, database: &Database, members: &[NewMember]) -> Result<Rebuilt, NotRebuilt> {
        if self.applied == 0 {
            return Err(NotRebuilt::NothingApplied);
        }
        let [own] = members else {
            return Err(NotRebuilt::Members(members.len()));
        };
        if self.lost && !self.damaged {
            return Err(NotRebuilt::OldDatabase);
        }
        let founders = InitialCluster::alone(own.clone());
        let (log, cluster) = self.whose.unwrap_or((own.id, founders.id()));
        if log != own.id {
            let database = own.id;
            return Err(NotRebuilt::OtherMember { log, database });
        }
        let start = Position {
            term: self.term.max(database.term).max(1),
            index: self.applied,
        };
        // A record's checksum does not cover its type, so an entry can go missing without a checksum error.
        let missing = self.state.commit > start.index + self.entries.len() as u64;
        let added = self.entries.iter().filter(|it| it.may_add).count();
        let added = i64::try_from(added).unwrap_or(i64::MAX);
        let revision = Revision::new(database.revision.get().saturating_add(added));
        Ok(Rebuilt {
            revision: revision.unwrap_or(database.revision),
            lost: self.lost || self.unsure || missing || self.whose.is_none(),
            snap: snap(&founders, start),
            log: (
                segment_name(0, start.index),
                self.log(&founders, (own.id, cluster), start),
            ),
        })
    }

    fn log(
        &self,
        founders: &InitialCluster,
        (member, cluster): (MemberId, ClusterId),
        start: Position,
    ) -> Vec<u8> {
        let mut log = Records::default();
        log.record(kind::CRC, &[]);
        let metadata = Message::default().number(1, member.0).number(2, cluster.0);
        log.record(kind::METADATA, &metadata.done());
        let snapshot = Message::default()
            .number(1, start.index)
            .number(2, start.term)
            .bytes(3, &conf_state(founders));
        log.record(kind::SNAPSHOT, &snapshot.done());
        for entry in &self.entries {
            log.record(kind::ENTRY, &entry.data);
        }
        let last = self.entries.last().map_or(start.term, |it| it.term);
        let term = self.state.term.max(last);
        // A vote is valid only in its term.
        let vote = if term == self.state.term {
            self.state.vote
        } else {
            0
        };
        // In a single-member cluster, every persisted entry is committed.
        let commit = start.index + self.entries.len() as u64;
        let state = Message::default().number(1, term).number(2, vote);
        log.record(kind::STATE, &state.number(3, commit).done());
        log.done()
    }
}

/// Returns the first aligned offset from `from` on that has nonzero data.
fn written(segment: &[u8], from: usize) -> Option<usize> {
    const EMPTY: [u8; 4096] = [0; 4096];
    let mut at = from;
    for some in segment.get(from..)?.chunks(EMPTY.len()) {
        if *some != EMPTY[..some.len()] {
            let byte = some.iter().position(|byte| *byte != 0)?;
            return Some((at + byte) / ALIGN * ALIGN);
        }
        at += some.len();
    }
    None
}

/// Returns the offset and the running checksum at which reading can resume: after the first record whose successor has
/// a matching checksum. That first record may itself be corrupt.
fn resume(segment: &[u8], from: usize) -> Option<(usize, u32)> {
    let mut at = from;
    loop {
        at = written(segment, at)?;
        if let Some(first) = frame(segment, at)
            && let Some(second) = frame(segment, first.end)
            && second.checked(Some(first.crc)).is_some()
        {
            return Some((first.end, first.crc));
        }
        at += ALIGN;
    }
}

#[cfg(test)]
mod tests;
