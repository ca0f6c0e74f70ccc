//! Predicts the last revision that etcd would create from the requests that are only in its WAL.
//!
//! The result is only compared, never stored. A request that etcd rejects (for a missing lease, a permission or the
//! quota) counts as applied. The backups then differ from the prediction, so the user chooses between them and the data.

mod proto;

use std::collections::{BTreeMap, BTreeSet};

use druid_backup_core::delta::{Change, Event};
use druid_backup_core::history::{Fingerprint, LastRevision};
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader, WalkError};
use druid_etcd_format::mvcc::wire::{Field, Fields};
use druid_etcd_format::mvcc::{KeyValue, RowKey, WireError, bucket};
use jiff::Timestamp;

use proto::{
    compare, compare_result, compare_target, delete_range, lease_revoke, put, raft_request,
    request_op, txn,
};

/// Limits the recursion into nested transactions.
const MAX_DEPTH: u8 = 64;

/// The predicted effect of the requests that a database has not applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Prediction {
    /// `None` if the requests change no key.
    pub last_revision: Option<Fingerprint>,
    /// The number of requests before the first that changes a key. These certainly create no revision, because their
    /// outcome depends on no write that etcd could have rejected.
    pub leading_no_ops: u32,
}

impl Prediction {
    /// Lowers an upper bound that has counted one revision for each request. The result is still an upper bound.
    ///
    /// etcd 3.4 stores its applied index only with a write, so the requests since the last write can be many, even after a
    /// clean shutdown.
    pub fn tighten(self, upper_bound: Revision) -> Revision {
        Revision::new(upper_bound.get() - i64::from(self.leading_no_ops)).unwrap_or(upper_bound)
    }

    /// Returns the revision after the requests, which is exact unless etcd has rejected one of the writes.
    pub fn expected_revision(self, upper_bound: Revision) -> Revision {
        match self.last_revision {
            Some(last) => last.revision.min(upper_bound),
            None => self.tighten(upper_bound),
        }
    }
}

/// Applies `requests` to a database at `revision`.
pub fn predict<S: ReadAt>(
    database: Option<S>,
    mut revision: Revision,
    requests: &[&[u8]],
) -> Result<Prediction, WalkError<S::Error, WireError>> {
    let mut used = UsedKeys::default();
    let requests = requests
        .iter()
        .map(|request| used.parse(request, 0))
        .collect::<Result<Vec<_>, _>>()
        .map_err(WalkError::Visit)?;

    let mut keys = match database {
        Some(database) => used.load(database)?,
        None => Keys::new(),
    };

    let mut prediction = Prediction::default();
    for request in &requests {
        let mut events = LastRevision::default();
        for write in request.writes(&keys) {
            write.apply(&mut keys, revision.next(), &mut events);
        }

        // A request that changes no key creates no revision.
        if let Some(created) = events.fingerprint() {
            revision = created.revision;
            prediction.last_revision = Some(created);
        } else if prediction.last_revision.is_none() {
            prediction.leading_no_ops = prediction.leading_no_ops.saturating_add(1);
        }
    }
    Ok(prediction)
}

type Keys = BTreeMap<Vec<u8>, KeyState>;

#[derive(Default)]
struct KeyState {
    version: i64,
    created: i64,
    modified: i64,
    lease: i64,
    value: Vec<u8>,
}

/// A protobuf message. [`proto`] has the field numbers.
struct Message<'a>(Vec<Field<'a>>);

impl<'a> Message<'a> {
    fn parse(bytes: &'a [u8]) -> Result<Self, WireError> {
        let mut fields = Fields::of(bytes);
        std::iter::from_fn(|| fields.next_field().transpose())
            .collect::<Result<_, _>>()
            .map(Self)
    }

    fn all(&self, number: u64) -> impl Iterator<Item = &'a [u8]> {
        self.0
            .iter()
            .filter(move |it| it.number == number)
            .filter_map(|it| it.bytes().ok())
    }

    fn nested(&self, number: u64) -> Result<Option<Self>, WireError> {
        self.all(number).next().map(Self::parse).transpose()
    }

    fn is_true(&self, number: u64) -> bool {
        self.integer(number) != 0
    }

    fn bytes(&self, number: u64) -> &'a [u8] {
        self.all(number).next().unwrap_or_default()
    }

    fn integer(&self, number: u64) -> i64 {
        let field = self.0.iter().find(|it| it.number == number);
        field.and_then(|it| it.signed().ok()).unwrap_or_default()
    }
}

#[derive(Clone, Copy)]
enum Selector<'a> {
    /// A key and etcd's `range_end`, which is empty for a single key, and a zero byte for all following keys.
    Range(&'a [u8], &'a [u8]),
    Lease(i64),
}

impl Selector<'_> {
    fn matches(self, key: &[u8], lease: i64) -> bool {
        match self {
            Self::Range(only, []) => key == only,
            Self::Range(first, end) => first <= key && (key < end || end == [0]),
            Self::Lease(id) => id != 0 && id == lease,
        }
    }

    fn select(self, keys: &Keys) -> Vec<(&Vec<u8>, &KeyState)> {
        if let Self::Range(only, []) = self {
            return keys.get_key_value(only).into_iter().collect();
        }
        keys.iter()
            .filter(|(key, state)| self.matches(key, state.lease))
            .collect()
    }
}

enum Request<'a> {
    Read,
    Write(Write<'a>),
    Txn {
        compares: Vec<Compare<'a>>,
        success: Vec<Self>,
        failure: Vec<Self>,
    },
}

enum Write<'a> {
    /// `None` keeps the current value or lease.
    Put {
        key: &'a [u8],
        value: Option<&'a [u8]>,
        lease: Option<i64>,
    },
    Delete(Selector<'a>),
}

/// A condition of a transaction.
struct Compare<'a> {
    range: Selector<'a>,
    message: Message<'a>,
}

/// What the requests read or write. Nothing else is loaded from the database.
#[derive(Default)]
struct UsedKeys<'a> {
    single: BTreeSet<&'a [u8]>,
    groups: Vec<Selector<'a>>,
    needs_values: bool,
}

impl<'a> UsedKeys<'a> {
    fn add(&mut self, selector: Selector<'a>) -> Selector<'a> {
        if let Selector::Range(key, []) = selector {
            self.single.insert(key);
        } else {
            self.groups.push(selector);
        }
        selector
    }

    /// Parses an `InternalRaftRequest` at depth 0, and a `RequestOp` below it.
    fn parse(&mut self, request: &'a [u8], depth: u8) -> Result<Request<'a>, WireError> {
        let request = Message::parse(request)?;
        let [put_field, delete_field, txn_field] = if depth == 0 {
            [
                raft_request::PUT,
                raft_request::DELETE_RANGE,
                raft_request::TXN,
            ]
        } else {
            [request_op::PUT, request_op::DELETE_RANGE, request_op::TXN]
        };
        if depth > MAX_DEPTH {
            return Err(WireError::Field { field: txn_field });
        }

        if let Some(put) = request.nested(put_field)? {
            Ok(Request::Write(self.parse_put(&put)))
        } else if let Some(delete) = request.nested(delete_field)? {
            let range = Selector::Range(
                delete.bytes(delete_range::KEY),
                delete.bytes(delete_range::RANGE_END),
            );
            Ok(Request::Write(Write::Delete(self.add(range))))
        } else if let Some(revoke) = request.nested(raft_request::LEASE_REVOKE)? {
            let attached_keys = Selector::Lease(revoke.integer(lease_revoke::ID));
            Ok(Request::Write(Write::Delete(self.add(attached_keys))))
        } else if let Some(txn) = request.nested(txn_field)? {
            self.parse_txn(&txn, depth)
        } else {
            Ok(Request::Read)
        }
    }

    fn parse_put(&mut self, request: &Message<'a>) -> Write<'a> {
        let key = request.bytes(put::KEY);
        let sets_value = !request.is_true(put::IGNORE_VALUE);
        let sets_lease = !request.is_true(put::IGNORE_LEASE);

        self.single.insert(key);
        self.needs_values |= !sets_value;

        Write::Put {
            key,
            value: sets_value.then(|| request.bytes(put::VALUE)),
            lease: sets_lease.then(|| request.integer(put::LEASE)),
        }
    }

    fn parse_txn(&mut self, request: &Message<'a>, depth: u8) -> Result<Request<'a>, WireError> {
        let mut compares = Vec::new();
        for encoded in request.all(txn::COMPARE) {
            let message = Message::parse(encoded)?;
            self.needs_values |= message.integer(compare::TARGET) == compare_target::VALUE;
            let range = self.add(Selector::Range(
                message.bytes(compare::KEY),
                message.bytes(compare::RANGE_END),
            ));
            compares.push(Compare { range, message });
        }

        let mut parse_branch = |field| -> Result<_, _> {
            request
                .all(field)
                .map(|operation| self.parse(operation, depth + 1))
                .collect()
        };
        Ok(Request::Txn {
            compares,
            success: parse_branch(txn::SUCCESS)?,
            failure: parse_branch(txn::FAILURE)?,
        })
    }

    /// Reads the current state of the used keys. The rows are ordered by revision, so the last row of a key wins.
    fn load<S: ReadAt>(&self, database: S) -> Result<Keys, WalkError<S::Error, WireError>> {
        let mut keys = Keys::new();
        Reader::open(database)?.rows(bucket::KEY, |row| {
            let found = KeyValue::decode(row.value)?;
            let is_used = self.single.contains(found.key)
                || self
                    .groups
                    .iter()
                    .any(|group| group.matches(found.key, found.lease));

            if is_used && !RowKey::parse(row.key).is_some_and(RowKey::is_tombstone) {
                let value = if self.needs_values { found.value } else { &[] };
                let state = KeyState {
                    version: found.version,
                    created: found.create_revision,
                    modified: found.mod_revision,
                    lease: found.lease,
                    value: value.to_vec(),
                };
                keys.insert(found.key.to_vec(), state);
            } else {
                keys.remove(found.key);
            }
            Ok(())
        })?;
        Ok(keys)
    }
}

impl Request<'_> {
    /// etcd evaluates all comparisons, including nested ones, before the first write.
    fn writes(&self, keys: &Keys) -> Vec<&Write<'_>> {
        match self {
            Self::Read => Vec::new(),
            Self::Write(write) => vec![write],
            Self::Txn {
                compares,
                success,
                failure,
            } => {
                let holds = compares.iter().all(|it| it.holds(keys));
                let branch = if holds { success } else { failure };
                branch.iter().flat_map(|it| it.writes(keys)).collect()
            }
        }
    }
}

impl Compare<'_> {
    fn holds(&self, keys: &Keys) -> bool {
        let selected = self.range.select(keys);
        if selected.is_empty() {
            // In etcd, a missing key fails every comparison of its value, and its other fields count as zero.
            let compares_value = self.message.integer(compare::TARGET) == compare_target::VALUE;
            return !compares_value && self.holds_for(&KeyState::default());
        }
        selected.iter().all(|(_, state)| self.holds_for(state))
    }

    fn holds_for(&self, key: &KeyState) -> bool {
        let message = &self.message;
        let order = match message.integer(compare::TARGET) {
            compare_target::VERSION => key.version.cmp(&message.integer(compare::VERSION)),
            compare_target::CREATE => key.created.cmp(&message.integer(compare::CREATE_REVISION)),
            compare_target::MOD => key.modified.cmp(&message.integer(compare::MOD_REVISION)),
            compare_target::VALUE => key.value.as_slice().cmp(message.bytes(compare::VALUE)),
            _ => key.lease.cmp(&message.integer(compare::LEASE)),
        };

        match message.integer(compare::RESULT) {
            compare_result::EQUAL => order.is_eq(),
            compare_result::GREATER => order.is_gt(),
            compare_result::LESS => order.is_lt(),
            compare_result::NOT_EQUAL => order.is_ne(),
            _ => false,
        }
    }
}

impl Write<'_> {
    fn apply(&self, keys: &mut Keys, revision: Revision, events: &mut LastRevision) {
        let time = Timestamp::UNIX_EPOCH;
        let mut push = |key: &[u8], change: Change<'_>| {
            events.push(&Event {
                key,
                revision,
                change,
                time,
                is_late: true,
            });
        };

        match *self {
            Self::Put { key, value, lease } => {
                let state = keys.entry(key.to_vec()).or_default();
                let created = Revision::new(state.created).unwrap_or(revision);
                *state = KeyState {
                    version: state.version.saturating_add(1),
                    created: created.get(),
                    modified: revision.get(),
                    lease: lease.unwrap_or(state.lease),
                    value: value.unwrap_or(&state.value).to_vec(),
                };
                let change = Change::Put {
                    created,
                    version: state.version,
                    value: &state.value,
                    lease: state.lease,
                    lease_ttl: None,
                };
                push(key, change);
            }
            Self::Delete(selector) => {
                let selected = selector
                    .select(keys)
                    .into_iter()
                    .map(|(key, _)| key.clone());
                for key in selected.collect::<Vec<_>>() {
                    keys.remove(&key);
                    push(&key, Change::Delete);
                }
            }
        }
    }
}
