//! Converts the survivor of a quorum loss into a single-member cluster, and keeps every entry of its WAL.
//!
//! etcd's `--force-new-cluster` discards the entries that the member does not know to be committed. A follower learns
//! of a commit only with the next message, so that can drop a write that was acknowledged just before the failure. This
//! module commits the entire WAL instead. Like the flag, it then appends one removal entry per peer, and a hard state
//! that commits everything. etcd applies these entries at its next start.
//!
//! The records are appended in one write, and only the last one commits the change. An interrupted conversion therefore
//! has no effect and is repeated from the start.

use std::collections::BTreeSet;
use std::io::{self, Read};

use druid_upgrade::etcd::member::MemberId;
use thiserror::Error;

use super::identity::ClusterId;
use super::members::StoredMember;
use super::proto::Message;
use super::snap_file::Position;
use super::wal::{Records, entry, kind};
use super::wal_read::{
    BadRecord, HardState, Members, Record, SegmentName, Segments, WalError, visit_after,
};

/// Raft's `ConfChangeType` values.
mod change {
    pub(super) const ADD: u64 = 0;
    pub(super) const REMOVE: u64 = 1;
    pub(super) const UPDATE: u64 = 2;
    pub(super) const ADD_LEARNER: u64 = 3;
}

/// The position and the membership that a WAL records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftState {
    pub member: MemberId,
    pub cluster: ClusterId,
    /// The last entry, committed or not.
    pub last: Position,
    /// Whether this member is a voter.
    pub votes: bool,
    others: BTreeSet<MemberId>,
    state: HardState,
    next: (SegmentName, u64),
    crc: u32,
}

/// The records to append to the WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addition {
    /// The last segment.
    pub segment: SegmentName,
    /// The file offset after the last complete record. The rest of the segment must be zeroed.
    pub offset: u64,
    pub bytes: Vec<u8>,
    /// The members to remove. etcd ignores those that were already removed.
    pub removed: Vec<MemberId>,
}

/// Why a member cannot become a single-member cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SingleMemberRefusal {
    /// A learner may lack acknowledged writes, and cannot vote.
    #[error("member {0} is a learner, so its data may be far behind; choose another member")]
    Learner(MemberId),
}

/// Reads the entries after `start`, the position of the `.snap` file that etcd would start from. `stored` lists the
/// members in the database.
///
/// # Errors
/// Fails if the WAL is corrupt or contains an unknown kind of membership change.
pub fn raft_state<R, F>(
    segments: &Segments<F>,
    start: Position,
    stored: &[StoredMember],
) -> Result<RaftState, WalError>
where
    R: Read,
    F: Fn(SegmentName) -> io::Result<(R, u64)>,
{
    let (mut last, mut state) = (start, HardState::default());
    let mut changes: Vec<(u64, u64, MemberId)> = Vec::new();
    let whole = visit_after(segments, start, |record| {
        match record {
            Record::Entry(it) if it.at.index > start.index => {
                last = it.at;
                // An entry overwrites earlier entries at the same or a higher index.
                changes.retain(|(index, _, _)| *index < last.index);
                match it.members {
                    Members::Stay => {}
                    Members::Change { kind, member } => changes.push((last.index, kind, member)),
                    Members::Unknown => return Err(BadRecord::Malformed),
                }
            }
            Record::State(found) => state = found,
            Record::Entry(_) | Record::Snapshot(_) => {}
        }
        Ok(())
    })?;
    let own = whole.member;
    let mut votes = stored.iter().any(|it| it.id == own && it.votes);
    // Collect every member that may ever have existed. Removing one twice is harmless, but missing one is not.
    let mut others: BTreeSet<MemberId> = stored.iter().map(|it| it.id).collect();
    for (_, kind, member) in changes {
        match kind {
            change::ADD if member == own => votes = true,
            change::REMOVE | change::ADD_LEARNER if member == own => votes = false,
            change::ADD | change::ADD_LEARNER | change::UPDATE | change::REMOVE => {
                others.insert(member);
            }
            _ => {}
        }
    }
    others.remove(&own);
    Ok(RaftState {
        member: own,
        cluster: whole.cluster,
        last,
        votes,
        others,
        state,
        next: whole.next,
        crc: whole.crc,
    })
}

impl RaftState {
    /// Returns the records that convert the member into a single-member cluster.
    ///
    /// # Errors
    /// Fails if the member is not a voter.
    pub fn single_member_records(&self) -> Result<Addition, SingleMemberRefusal> {
        if !self.votes {
            return Err(SingleMemberRefusal::Learner(self.member));
        }
        let term = self.state.term.max(self.last.term);
        let mut records = Records::after(self.crc);
        let mut index = self.last.index;
        for member in &self.others {
            index += 1;
            let change = Message::default()
                .number(1, 0)
                .number(2, change::REMOVE)
                .number(3, member.0);
            let entry = Message::default()
                .number(1, entry::CONF_CHANGE)
                .number(2, term)
                .number(3, index)
                .bytes(4, &change.done());
            records.record(kind::ENTRY, &entry.done());
        }
        let state = Message::default()
            .number(1, term)
            .number(2, self.state.vote)
            .number(3, index);
        records.record(kind::STATE, &state.done());
        let (segment, offset) = self.next;
        Ok(Addition {
            segment,
            offset,
            bytes: records.done(),
            removed: self.others.iter().copied().collect(),
        })
    }
}

#[cfg(test)]
mod tests;
