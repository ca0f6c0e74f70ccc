//! Reads and validates a WAL as etcd 3.5 and 3.6 do at startup, without changing it. Segments are streamed, so memory
//! use is one record plus one byte per entry.
//!
//! A WAL is *torn* if the machine stopped while the last record was being written. etcd truncates that record and
//! starts. Any other defect is corruption, with which etcd does not start. By etcd's rules, a record in the last
//! segment is torn if the file ends inside it, or if it is invalid and one of its sectors is all zeros because it never
//! reached the disk. etcd 3.4 also limits the length of that record: see [`Overview::check_torn_record`].
//!
//! Like etcd, this module makes two passes. [`overview`] reads everything to find the raft snapshot to start from, and
//! [`tail`] reads the entries after it.

use std::fmt;
use std::io::{self, Read};

use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Minor;

use super::identity::ClusterId;
use super::snap_file::{Position, two_numbers};
use super::wal::{kind, segment_name};

mod content;
mod error;
mod records;

pub(super) use content::{Effect, Members, Record, V2Origin, bytes_of, record, whose};
pub use error::{BadRecord, WalDamage, WalError};
pub(super) use records::frame;
use records::{Next, Segment};

/// The parsed file name of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    /// The zero-based sequence number.
    pub number: u64,
    /// The index of the first entry that the segment may contain.
    pub index: u64,
}

impl SegmentName {
    /// Returns `None` if `name` is not a segment name.
    pub fn parse(name: &str) -> Option<Self> {
        let (number, index) = two_numbers(name.strip_suffix(".wal")?)?;
        Some(Self { number, index })
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&segment_name(self.number, self.index))
    }
}

/// How a WAL ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// After a complete record.
    Clean,
    /// Inside a partially written record, which etcd truncates.
    Torn {
        segment: SegmentName,
        /// The file offset after the last complete record.
        offset: u64,
    },
}

/// Raft's persistent state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The member that received the vote in this term.
    pub vote: u64,
    /// The last entry known to be committed. Later entries may also be committed.
    pub commit: u64,
}

/// A summary of all segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    pub member: MemberId,
    pub cluster: ClusterId,
    /// The latest hard state.
    pub state: HardState,
    /// The positions of the recorded raft snapshots, in WAL order. The first precedes all entries.
    pub snapshots: Vec<Position>,
    pub end: End,
    /// The length in the frame of a torn record, or 0.
    pub torn_bytes: u64,
}

/// etcd 3.4 does not start if a frame claims at least this length. Later versions treat such a frame as torn.
const V3_4_RECORD_LIMIT: u64 = 10 << 20;

impl Overview {
    /// Fails if this etcd version does not truncate the torn record at the end. Without a version, the record counts as torn.
    pub fn check_torn_record(&self, version: Option<Minor>) -> Result<(), WalDamage> {
        let has_limit = version == Some(Minor::new(3, 4));
        match self.end {
            End::Torn { segment, offset } if has_limit && self.torn_bytes >= V3_4_RECORD_LIMIT => {
                Err(WalDamage::Record {
                    segment,
                    offset,
                    what: BadRecord::TooLong,
                })
            }
            End::Torn { .. } | End::Clean => Ok(()),
        }
    }

    /// Returns whether the member has never saved its raft state. It has then neither voted nor acknowledged an entry.
    pub fn is_unused(&self) -> bool {
        self.state == HardState::default()
            && self.snapshots.iter().all(|position| position.index == 0)
    }

    /// Returns the position of the last committed raft snapshot, or index 0 if there is none.
    pub fn last_committed_snapshot(&self) -> Position {
        let mut recorded = self.snapshots.iter().copied();
        let last = recorded.rfind(|position| self.may_start_from(*position));
        last.unwrap_or_default()
    }

    /// Returns whether etcd can start from the raft snapshot at `position`, which must be recorded and committed.
    pub fn may_start_from(&self, position: Position) -> bool {
        position.index <= self.state.commit && self.snapshots.contains(&position)
    }
}

/// The entries after the start position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tail {
    start: u64,
    commit: u64,
    effects: Vec<Effect>,
}

/// Entries that a database has not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    pub entries: u64,
    /// The number of entries that are known to be committed.
    pub committed: u64,
    /// The number of entries that may change the database in any way.
    pub changes: u64,
    /// An upper bound on the revisions that the entries add.
    ///
    /// Every entry that can write counts as one, although it may create none, for example if it deletes a missing key.
    /// Uncommitted entries count too. Overestimating favors keeping the local data: replacing complete data with an
    /// older backup would lose acknowledged writes, whereas incomplete data is merely stale.
    pub revisions: u64,
}

impl Tail {
    #[cfg(test)]
    pub(super) fn new(start: u64, commit: u64, effects: Vec<Effect>) -> Self {
        Self {
            start,
            commit,
            effects,
        }
    }

    /// Returns the index that precedes the first entry.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// Returns the index of the last entry, or the start index if there are no entries.
    pub fn last_index(&self) -> u64 {
        self.start.saturating_add(self.effects.len() as u64)
    }

    /// Counts the entries after `applied`, the `consistent_index` of a database.
    pub fn pending(&self, applied: u64) -> Pending {
        let from = applied.max(self.start);
        let skip = usize::try_from(from - self.start).unwrap_or(usize::MAX);
        let rest = self.effects.get(skip..).unwrap_or_default();
        let count = |effect| rest.iter().filter(|it| **it == effect).count() as u64;

        let entries = rest.len() as u64;
        Pending {
            entries,
            committed: self.commit.saturating_sub(from).min(entries),
            changes: entries - count(Effect::Nothing),
            revisions: count(Effect::Revision),
        }
    }
}

/// The segments of a WAL, and a function that opens them.
#[derive(Debug)]
pub struct Segments<F> {
    names: Vec<SegmentName>,
    open: F,
}

impl<F> Segments<F> {
    /// Sorts the names and checks for gaps. `open` returns a segment's reader and size.
    pub fn new<R>(mut names: Vec<SegmentName>, open: F) -> Result<Self, WalDamage>
    where
        R: Read,
        F: Fn(SegmentName) -> io::Result<(R, u64)>,
    {
        names.sort_unstable();
        if names.is_empty() {
            return Err(WalDamage::NoSegment);
        }
        for (&before, &after) in names.iter().zip(names.iter().skip(1)) {
            if before.number.checked_add(1) != Some(after.number) {
                return Err(WalDamage::SegmentGap { before, after });
            }
        }
        Ok(Self { names, open })
    }

    /// Returns the segments that contain the entries after `start`.
    fn after(&self, start: Position) -> Result<&[SegmentName], WalDamage> {
        let from = self
            .names
            .iter()
            .rposition(|name| name.index <= start.index);
        if let Some(from) = from {
            return Ok(&self.names[from..]);
        }
        let first = self.names.first().copied().ok_or(WalDamage::NoSegment)?;
        let from = start.index;
        Err(WalDamage::SegmentsMissing { first, from })
    }
}

/// Visits every record in the segments that contain entries after `start`.
pub(super) fn visit_after<R, F>(
    segments: &Segments<F>,
    start: Position,
    visit: impl FnMut(Record) -> Result<(), BadRecord>,
) -> Result<CompleteSegments, WalError>
where
    R: Read,
    F: Fn(SegmentName) -> io::Result<(R, u64)>,
{
    read(segments.after(start)?, &segments.open, visit)
}

/// Segments that were read to their end.
pub(super) struct CompleteSegments {
    pub(super) member: MemberId,
    pub(super) cluster: ClusterId,
    end: End,
    torn_bytes: u64,
    /// The segment and offset for the next record.
    pub(super) next: (SegmentName, u64),
    /// The running checksum of all records.
    pub(super) crc: u32,
}

/// Reads every segment.
pub fn overview<R, F>(segments: &Segments<F>) -> Result<Overview, WalError>
where
    R: Read,
    F: Fn(SegmentName) -> io::Result<(R, u64)>,
{
    let mut state = HardState::default();
    let mut snapshots = Vec::new();
    let read = read(&segments.names, &segments.open, |record| {
        match record {
            Record::Entry(_) => {}
            Record::State(found) => state = found,
            Record::Snapshot(position) => snapshots.push(position),
        }
        Ok(())
    })?;
    Ok(Overview {
        member: read.member,
        cluster: read.cluster,
        state,
        snapshots,
        end: read.end,
        torn_bytes: read.torn_bytes,
    })
}

/// Reads the entries after `start`: the position of the raft snapshot that etcd starts from, or the position
/// before all entries if there is none.
pub fn tail<R, F>(segments: &Segments<F>, start: Position) -> Result<Tail, WalError>
where
    R: Read,
    F: Fn(SegmentName) -> io::Result<(R, u64)>,
{
    let names = segments.after(start)?;
    let mut commit = 0;
    let mut effects: Vec<Effect> = Vec::new();
    let mut recorded = false;
    read(names, &segments.open, |record| {
        match record {
            Record::Entry(it) => {
                let index = it.at.index;
                let place = index
                    .checked_sub(start.index)
                    .and_then(|n| n.checked_sub(1));
                let Some(place) = place else {
                    return Ok(());
                };
                let place = usize::try_from(place).unwrap_or(usize::MAX);
                if place > effects.len() {
                    return Err(BadRecord::EntryGap {
                        last: start.index.saturating_add(effects.len() as u64),
                        found: index,
                    });
                }
                // An entry overwrites earlier entries at the same or a higher index.
                effects.truncate(place);
                effects.push(it.effect);
            }
            Record::State(state) => commit = state.commit,
            Record::Snapshot(found) if found.index == start.index => {
                if found.term != start.term {
                    return Err(BadRecord::SnapshotTerm {
                        index: start.index,
                        expected: start.term,
                        found: found.term,
                    });
                }
                recorded = true;
            }
            Record::Snapshot(_) => {}
        }
        Ok(())
    })?;
    if !recorded {
        return Err(WalDamage::NoSnapshot(start.index).into());
    }
    Ok(Tail {
        start: start.index,
        commit,
        effects,
    })
}

/// Returns the member ID and the cluster ID from the beginning of any segment.
pub fn owner(segment: &[u8]) -> Option<(MemberId, ClusterId)> {
    let first = frame(segment, 0)?;
    let second = frame(segment, first.end)?;
    second.checked(first.checked(None))?;
    let metadata = second.kind == kind::METADATA;
    whose(second.data).filter(|_| metadata)
}

/// Returns the cluster ID if the WAL contains only the initial members, which means that the cluster never had a
/// leader. `first` is the beginning of the first segment, which etcd may be writing concurrently.
pub fn begun(first: &[u8]) -> Option<ClusterId> {
    let (mut crc, mut at, mut cluster, mut founders) = (None, 0, None, 0);
    while let Some(found) = frame(first, at) {
        crc = Some(found.checked(crc)?);
        at = found.end;
        if found.kind == kind::METADATA {
            cluster = whose(found.data).map(|(_, cluster)| cluster);
        } else if let Some(Record::Entry(it)) = record(found.kind, found.data).ok()? {
            let Members::Change { .. } = it.members else {
                return None;
            };
            founders += 1;
        }
    }
    cluster.filter(|_| founders > 0)
}

/// Reads the segments in order.
fn read<R: Read>(
    names: &[SegmentName],
    open: &impl Fn(SegmentName) -> io::Result<(R, u64)>,
    mut visit: impl FnMut(Record) -> Result<(), BadRecord>,
) -> Result<CompleteSegments, WalError> {
    let mut metadata: Option<Vec<u8>> = None;
    let mut crc = 0;
    let mut end = End::Clean;
    let mut torn_bytes = 0;
    let mut next = None;
    for (place, &name) in names.iter().enumerate() {
        let last = place + 1 == names.len();
        let failed = |source| WalError::Read {
            segment: name,
            source,
        };
        let (bytes, length) = open(name).map_err(failed)?;
        let mut segment = Segment::new(bytes, length, last, crc);
        loop {
            let offset = segment.offset();
            let bad = |what| WalDamage::Record {
                segment: name,
                offset,
                what,
            };
            let (kind, data) = match segment.next().map_err(failed)? {
                Next::Record { kind, data } => (kind, data),
                Next::End => break,
                Next::Torn => {
                    end = End::Torn {
                        segment: name,
                        offset,
                    };
                    torn_bytes = segment.claimed_bytes();
                    break;
                }
                Next::Bad(what) => return Err(bad(what).into()),
            };
            if kind != kind::METADATA {
                let record = record(kind, data).map_err(bad)?;
                record.map_or(Ok(()), &mut visit).map_err(bad)?;
                continue;
            }
            match &metadata {
                Some(first) if first.as_slice() == data => {}
                Some(_) => return Err(bad(BadRecord::OtherMember).into()),
                None => metadata = Some(data.to_vec()),
            }
        }
        crc = segment.crc();
        next = Some((name, segment.offset()));
    }
    let whose = metadata.and_then(|metadata| whose(&metadata));
    let (member, cluster) = whose.ok_or(WalDamage::NoMetadata)?;
    Ok(CompleteSegments {
        member,
        cluster,
        end,
        torn_bytes,
        next: next.ok_or(WalDamage::NoSegment)?,
        crc,
    })
}

#[cfg(test)]
mod tests;
