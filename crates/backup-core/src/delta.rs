//! The delta snapshot format of etcd-backup-restore: every change since the previous snapshot.
//!
//! An uncompressed delta is a JSON array without whitespace, with one element per event in revision order, followed by
//! the array's SHA-256 as 32 raw bytes. An element is Go's `encoding/json` output for `{etcdEvent: clientv3.Event,
//! time}`: zero fields are omitted, keys and values are padded base64, and `type` 1 is a delete with only `key` and
//! `mod_revision`. A revision never spans two deltas. Because the checksum comes last, events from a [`Decoder`] are
//! unverified until [`Decoder::finish`] succeeds.
//!
//! druid adds `"leaseTTL":<seconds>` next to `time` if a put has a lease with a known TTL. Otherwise a lease granted
//! after the full snapshot would be restored with an arbitrary TTL. It also adds `"late":true` for
//! [`Event::is_late`]. The first element has `"continues":"<base64>"` if the writer knows the [`Fingerprint`] of the preceding
//! revision, so that a restore can tell whether the delta continues its data. Go ignores unknown fields.
//!
//! Deltas do not contain users, roles, alarms, members or compactions.

mod decode;
mod element;
mod encode;
#[cfg(test)]
mod tests;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use crate::fingerprint::Fingerprint;
pub use decode::Decoder;
pub use element::InvalidEvent;
pub use encode::Encoder;

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The key; never empty.
    pub key: &'a [u8],
    pub revision: Revision,
    pub change: Change<'a>,
    /// When the watch received the event.
    pub time: Timestamp,
    /// Whether the watch was catching up, so that the change may be much older than `time`.
    pub is_late: bool,
}

/// The time of an [`Event`], with its mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    pub time: Timestamp,
    pub is_late: bool,
}

impl Event<'_> {
    pub fn received(&self) -> Received {
        Received {
            time: self.time,
            is_late: self.is_late,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    Put {
        /// The revision that created the key.
        created: Revision,
        /// Number of writes since the key was created, at least 1.
        version: i64,
        value: &'a [u8],
        /// The lease ID, or 0 for none.
        lease: i64,
        /// The lease's granted TTL in seconds, if known. At least 1.
        lease_ttl: Option<i64>,
    },
    Delete,
}

impl Change<'_> {
    /// Returns the new value, which is empty for a deletion.
    fn value(&self) -> &[u8] {
        match self {
            Self::Put { value, .. } => value,
            Self::Delete => &[],
        }
    }
}

/// The revision range of an intact delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub first: Revision,
    /// Inclusive. The range has no gaps.
    pub last: Revision,
    /// At least 1.
    pub events: u64,
    /// The revision before `first` in the writer's cluster, if the delta records it.
    pub continues: Option<Fingerprint>,
}

impl Summary {
    /// Checks the range against the range in the delta's name.
    pub fn check(&self, start: Revision, last: Revision) -> Result<(), DeltaDamage> {
        if (self.first, self.last) == (start, last) {
            return Ok(());
        }
        Err(DeltaDamage::OtherThanNamed {
            start,
            last,
            first: self.first,
            end: self.last,
        })
    }
}

/// Corruption in a delta. Callers prefix the message with the object key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DeltaDamage {
    #[error("the delta snapshot is truncated after {bytes} bytes")]
    Short {
        /// Uncompressed length.
        bytes: u64,
    },
    #[error("checksum mismatch: the delta snapshot was truncated or modified")]
    Digest,
    /// The content is not a single array of objects.
    #[error("syntax error at byte {at}: expected {expected}")]
    Syntax {
        /// Offset in the uncompressed content.
        at: u64,
        expected: &'static str,
    },
    #[error("invalid event at byte {at}: {why}")]
    Event {
        /// Offset in the uncompressed content.
        at: u64,
        why: InvalidEvent,
    },
    /// An element is larger than any etcd request could produce.
    #[error("the event at byte {at} is longer than {limit} bytes")]
    TooLong {
        /// Offset in the uncompressed content.
        at: u64,
        limit: usize,
    },
    /// A writer was given an event that no reader would accept.
    #[error("revision {revision} has a value that is too large for a delta snapshot")]
    Oversized { revision: Revision },
    #[error("revision {found} comes after {after}: events are missing or out of order")]
    Disorder { after: Revision, found: Revision },
    /// Writers never produce an empty array.
    #[error("the delta snapshot has no events")]
    Empty,
    /// The delta is intact but does not match its name.
    #[error(
        "the delta snapshot is named for revisions {start} to {last} but contains {first} to {end}"
    )]
    OtherThanNamed {
        start: Revision,
        last: Revision,
        first: Revision,
        end: Revision,
    },
    /// The decoder was used after an error, or finished with unread events.
    #[error("decoding stopped before the end of the delta snapshot")]
    GivenUp,
}

/// Enforces that each event has the same revision as the previous event, or the next revision.
#[derive(Clone, Debug, Default)]
struct Sequence(Option<Summary>);

impl Sequence {
    /// `continues` is the digest of the preceding revision, and counts only for the first event.
    fn admit(
        &mut self,
        found: Revision,
        continues: Option<[u8; DIGEST]>,
    ) -> Result<(), DeltaDamage> {
        let preceding = Revision::new(found.get() - 1).zip(continues);
        let summary = self.0.get_or_insert(Summary {
            first: found,
            last: found,
            events: 0,
            continues: preceding.map(|(revision, digest)| Fingerprint { revision, digest }),
        });
        if found != summary.last && found != summary.last.next() {
            let after = summary.last;
            return Err(DeltaDamage::Disorder { after, found });
        }
        summary.last = found;
        summary.events += 1;
        Ok(())
    }
}

/// Length of the digest.
const DIGEST: usize = 32;
