//! A new log for a member whose own one is damaged or lost, and whose database is whole.
//!
//! The database has all that was applied. The new log begins there, and goes on with the entries that follow
//! and can be read. Member, cluster and revisions stay what they were, so the backups go on, too. What stands
//! behind a damaged record is found by the checksums: each goes on from the one before it.

use thiserror::Error;

use super::database::Database;
use super::identity::{ClusterId, InitialCluster, NewMember};
use super::proto::Message;
use super::snap_file::{Position, snap};
use super::wal::{ALIGN, Records, conf_state, kind, segment_name};
use super::wal_read::{HardState, Record, frame, record, whose};
use crate::etcd::Revision;
use crate::etcd::member::MemberId;

/// What can be read of a log, segment by segment.
#[derive(Debug)]
pub struct Salvage {
    /// By the database.
    applied: u64,
    /// Of the last record; `None` if that is not known.
    crc: Option<u32>,
    whose: Option<(MemberId, ClusterId)>,
    state: HardState,
    /// Of the last entry that the database has.
    term: u64,
    /// What follows that, without a gap.
    entries: Vec<Entry>,
    damaged: bool,
    /// Whether nothing has shown yet what stood where it is damaged.
    unsure: bool,
    lost: bool,
}

#[derive(Debug)]
struct Entry {
    term: u64,
    may_add: bool,
    data: Vec<u8>,
}

/// What a member is made anew from, beside its database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuilt {
    /// The newest revision that it may have.
    pub revision: Revision,
    /// Whether the log had more that cannot be read or applied.
    pub lost: bool,
    /// The name and the bytes of its `.snap` file.
    pub snap: (String, Vec<u8>),
    /// Those of the first segment of its log.
    pub log: (String, Vec<u8>),
}

/// Why a member cannot be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotRebuilt {
    /// The log was all that there was.
    #[error("nothing was applied to its database")]
    NothingApplied,
    /// It would forget what it has promised the others.
    #[error("its database names {0} members, and only one without others can be rebuilt")]
    Members(usize),
    /// A database of long ago.
    #[error("its log is whole and begins after what its database has applied")]
    OldDatabase,
    #[error("its log is of member {log}, and its database of {database}")]
    OtherMember { log: MemberId, database: MemberId },
}

impl Salvage {
    /// For a database that has applied the log up to this index.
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

    /// The next segment, all of it.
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
                    may_add: it.may_add,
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
            // Behind a gap nothing can be applied.
            self.lost = true;
            self.damaged |= self.term > 0 || !self.entries.is_empty();
        } else {
            // It replaces one of that index, and what followed that.
            self.entries.truncate(place);
            self.entries.push(entry);
        }
    }

    /// After the last segment. `members`: those that the database names.
    ///
    /// # Errors
    /// If the database does not suffice.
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
        // A record's checksum does not cover what kind of one it is.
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
        // A vote counts for its term alone.
        let vote = if term == self.state.term {
            self.state.vote
        } else {
            0
        };
        // A member without others has committed all that it has.
        let commit = start.index + self.entries.len() as u64;
        let state = Message::default().number(1, term).number(2, vote);
        log.record(kind::STATE, &state.number(3, commit).done());
        log.done()
    }
}

/// The first place from here on where a record may begin and that is not empty.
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

/// Where records go on, and the checksum before that: behind the first one that has another one behind it
/// whose checksum fits. The first one itself may be the damaged one.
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
