//! The errors of the WAL reader.

use std::io;

use thiserror::Error;

use super::SegmentName;

/// Why a WAL could not be read completely.
#[derive(Debug, Error)]
pub enum WalError {
    /// The WAL is corrupt, and etcd would not start with it.
    #[error(transparent)]
    Damage(#[from] WalDamage),
    /// An I/O error, which implies nothing about the content.
    #[error("{segment}: {source}")]
    Read {
        segment: SegmentName,
        source: io::Error,
    },
}

/// Corruption in a WAL.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WalDamage {
    #[error("the WAL has no segments")]
    NoSegment,
    #[error("the segment between {before} and {after} is missing")]
    SegmentGap {
        before: SegmentName,
        after: SegmentName,
    },
    #[error(
        "the segments before {first} are missing, but the entries from index {from} are required"
    )]
    SegmentsMissing {
        /// The first existing segment.
        first: SegmentName,
        from: u64,
    },
    /// An invalid record that is not a torn write.
    #[error("{segment}, offset {offset}: {what}")]
    Record {
        segment: SegmentName,
        /// The file offset of the record's frame.
        offset: u64,
        what: BadRecord,
    },
    #[error("no record contains the member ID")]
    NoMetadata,
    #[error("the WAL has no record of the raft snapshot at index {0}")]
    NoSnapshot(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BadRecord {
    #[error("the record is truncated, in a segment that is not the last")]
    Cut,
    #[error("the length of the last record exceeds the limit of etcd 3.4")]
    TooLong,
    #[error("the record is malformed")]
    Malformed,
    #[error("the record does not match its checksum")]
    Checksum,
    #[error("the record has the unknown type {0}")]
    Kind(u64),
    #[error("the record has a different member or cluster ID than the first segment")]
    OtherMember,
    #[error("the entry has index {found}, but the previous entry has index {last}")]
    EntryGap { last: u64, found: u64 },
    /// The `.snap` file belongs to a different history.
    #[error(
        "the raft snapshot at index {index} has term {found} in the WAL, but term {expected} in its file"
    )]
    SnapshotTerm {
        index: u64,
        expected: u64,
        found: u64,
    },
}
