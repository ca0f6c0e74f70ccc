//! Decodes WAL records, and classifies the effect of each entry.

use druid_upgrade::etcd::member::MemberId;

use super::super::identity::ClusterId;
use super::super::snap_file::Position;
use super::super::wal::{entry, kind};
use super::{BadRecord, HardState};
use crate::mvcc::wire::{Fields, WireError};

/// A record other than metadata or a checksum.
pub(in crate::data_dir) enum Record {
    Entry(Entry),
    State(HardState),
    Snapshot(Position),
}

pub(in crate::data_dir) struct Entry {
    pub(in crate::data_dir) at: Position,
    pub(in crate::data_dir) effect: Effect,
    /// The origin of the request, if it uses the v2 encoding.
    pub(in crate::data_dir) v2: Option<V2Origin>,
    pub(in crate::data_dir) members: Members,
}

/// What applying an entry may do to the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::data_dir) enum Effect {
    /// Nothing, apart from the index of the last applied entry.
    Nothing,
    /// A change without a revision, such as that of a lease, a user or a member.
    Change,
    Revision,
}

/// The origin of a request to the v2 store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::data_dir) enum V2Origin {
    /// A member published its attributes or the cluster version.
    Member,
    /// A client used the v2 API.
    Client,
}

/// The effect of an entry on the member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::data_dir) enum Members {
    Stay,
    /// Raft's `ConfChange` of one member.
    Change {
        kind: u64,
        member: MemberId,
    },
    /// A malformed change, or raft's `ConfChangeV2`, which no etcd version up to 3.6 writes.
    Unknown,
}

/// Parses the member and cluster IDs from the metadata record at the start of each segment.
pub(in crate::data_dir) fn whose(metadata: &[u8]) -> Option<(MemberId, ClusterId)> {
    let [member, cluster] = numbers(metadata).ok()?;
    (member != 0).then_some((MemberId(member), ClusterId(cluster)))
}

/// Decodes a record. Returns `None` for a checksum record.
pub(in crate::data_dir) fn record(kind: u64, data: &[u8]) -> Result<Option<Record>, BadRecord> {
    let record = match kind {
        kind::CRC => return Ok(None),
        kind::ENTRY => entry_of(data).map(Record::Entry),
        kind::STATE => numbers(data)
            .map(|[term, vote, commit]| Record::State(HardState { term, vote, commit })),
        kind::SNAPSHOT => {
            numbers(data).map(|[index, term]| Record::Snapshot(Position { term, index }))
        }
        other => return Err(BadRecord::Kind(other)),
    };
    record.map(Some).map_err(|_| BadRecord::Malformed)
}

/// Decodes the first `N` fields of a message as integers. Absent fields are 0.
fn numbers<const N: usize>(message: &[u8]) -> Result<[u64; N], WireError> {
    let mut numbers = [0; N];
    let mut fields = Fields::of(message);
    while let Some(field) = fields.next_field()? {
        let place = usize::try_from(field.number).ok();
        let slot = place.and_then(|it| numbers.get_mut(it.checked_sub(1)?));
        if let Some(slot) = slot {
            *slot = field.unsigned()?;
        }
    }
    Ok(numbers)
}

fn entry_of(data: &[u8]) -> Result<Entry, WireError> {
    let (mut kind, mut at, mut request) = (entry::NORMAL, Position::default(), &[][..]);
    let mut fields = Fields::of(data);
    while let Some(field) = fields.next_field()? {
        match field.number {
            1 => kind = field.unsigned()?,
            2 => at.term = field.unsigned()?,
            3 => at.index = field.unsigned()?,
            4 => request = field.bytes()?,
            _ => {}
        }
    }
    let members = match kind {
        entry::CONF_CHANGE => match numbers(request) {
            Ok([_, kind, member]) => Members::Change {
                kind,
                member: MemberId(member),
            },
            Err(_) => Members::Unknown,
        },
        entry::CONF_CHANGE_V2 => Members::Unknown,
        _ => Members::Stay,
    };
    // An entry of an unknown type is treated as a request that may write.
    let effect = match members {
        Members::Stay if may_add(request) => Effect::Revision,
        Members::Stay if changes_nothing(request) == Ok(true) => Effect::Nothing,
        Members::Stay | Members::Change { .. } | Members::Unknown => Effect::Change,
    };
    Ok(Entry {
        at,
        effect,
        v2: v2_origin(request).filter(|_| members == Members::Stay),
        members,
    })
}

/// The protobuf field numbers of a request.
mod request {
    pub(super) const V2_METHOD: u64 = 2;
    pub(super) const V2_PATH: u64 = 3;
    pub(super) const PUT: u64 = 4;
    pub(super) const DELETE_RANGE: u64 = 5;
    pub(super) const TXN: u64 = 6;
    pub(super) const LEASE_REVOKE: u64 = 9;
    pub(super) const ALARM: u64 = 10;
    pub(super) const HEADER: u64 = 100;
}

/// The action of an alarm request that only lists the alarms.
const ALARM_GET: u64 = 0;

/// The methods of the v2 store, with which 3.4 and 3.5 publish members and the cluster's version.
const V2_METHODS: [&[u8]; 6] = [b"PUT", b"POST", b"DELETE", b"GET", b"QGET", b"SYNC"];

/// Returns whether a request may create a revision. An unreadable request is assumed to.
pub(super) fn may_add(request: &[u8]) -> bool {
    let (mut v2, mut v3, mut writes) = (false, false, false);
    let mut fields = Fields::of(request);
    loop {
        let field = match fields.next_field() {
            Ok(Some(field)) => field,
            Ok(None) => return writes && (v3 || !v2),
            Err(_) => return true,
        };
        match field.number {
            request::HEADER => v3 = true,
            request::V2_METHOD => v2 = field.bytes().is_ok_and(|it| V2_METHODS.contains(&it)),
            request::PUT | request::DELETE_RANGE | request::TXN | request::LEASE_REVOKE => {
                writes = true;
            }
            _ => {}
        }
    }
}

/// Recognizes the two entries that an idle cluster logs: the empty entry of a new leader, and a request for the alarms,
/// which etcd sends through raft. Anything else may be a change.
pub(super) fn changes_nothing(request: &[u8]) -> Result<bool, WireError> {
    let mut fields = Fields::of(request);
    while let Some(field) = fields.next_field()? {
        let is_harmless = match field.number {
            request::HEADER => true,
            request::ALARM => numbers(field.bytes()?)? == [ALARM_GET],
            _ => false,
        };
        if !is_harmless {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `None` unless this is a request to the v2 store. Such a request stands alone, or is nested in a v3 request in the
/// field that would hold its method.
fn v2_origin(request: &[u8]) -> Option<V2Origin> {
    let second = bytes_of(request, request::V2_METHOD)?;
    let request = if V2_METHODS.contains(&second) {
        request
    } else {
        second
    };
    let path = bytes_of(request, request::V2_PATH).unwrap_or_default();
    let publishes = path.starts_with(b"/0/members/") && path.ends_with(b"/attributes");
    let puts = bytes_of(request, request::V2_METHOD) == Some(b"PUT");
    Some(if puts && (publishes || path == b"/0/version") {
        V2Origin::Member
    } else {
        V2Origin::Client
    })
}

pub(in crate::data_dir) fn bytes_of(message: &[u8], number: u64) -> Option<&[u8]> {
    let mut fields = Fields::of(message);
    let mut all = std::iter::from_fn(|| fields.next_field().ok()?);
    all.find(|it| it.number == number)?.bytes().ok()
}
