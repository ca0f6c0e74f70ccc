//! Predicts the last revision that etcd would create from the requests that are only in its WAL.
//!
//! The result is only compared, never stored. A request that etcd rejects (for a missing lease, a permission or the
//! quota) counts as applied. The backups then differ from the prediction, so the user chooses between them and the data.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use druid_backup_core::delta::{Change, Event};
use druid_backup_core::history::{Fingerprint, LastRevision};
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{ReadAt, Reader, WalkError};
use druid_etcd_format::mvcc::wire::{Field, Fields};
use druid_etcd_format::mvcc::{KeyValue, RowKey, WireError, bucket};
use jiff::Timestamp;

/// Limits the recursion into nested transactions.
const MAX_DEPTH: u8 = 64;

/// Applies `requests` to a database at `revision`. Returns `None` if they change no key.
pub fn last_revision<S: ReadAt>(
    database: Option<S>,
    mut revision: Revision,
    requests: &[&[u8]],
) -> Result<Option<Fingerprint>, WalkError<S::Error, WireError>> {
    let mut used = UsedKeys::default();
    let requests = requests.iter().map(|it| used.parse(it, 0));
    let requests = requests
        .collect::<Result<Vec<_>, _>>()
        .map_err(WalkError::Visit)?;
    let mut keys = database
        .map(|it| used.load(it))
        .transpose()?
        .unwrap_or_default();
    let mut last = None;
    for request in &requests {
        let mut events = LastRevision::default();
        for write in request.writes(&keys) {
            write.apply(&mut keys, revision.next(), &mut events);
        }
        if let Some(created) = events.fingerprint() {
            (revision, last) = (created.revision, Some(created));
        }
    }
    Ok(last)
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

/// A message of etcd's `rpc.proto` or `raft_internal.proto`, whose field numbers this module uses.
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
    /// A key and etcd's `range_end`.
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
            .filter(|(key, it)| self.matches(key, it.lease))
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

struct Compare<'a>(Selector<'a>, Message<'a>);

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
        let nested = |number| request.all(number).next().map(Message::parse).transpose();
        let [put, delete, txn] = if depth == 0 { [4, 5, 6] } else { [2, 3, 4] };
        if depth > MAX_DEPTH {
            return Err(WireError::Field { field: txn });
        }
        Ok(if let Some(put) = nested(put)? {
            let key = put.bytes(1);
            let value = (put.integer(5) == 0).then(|| put.bytes(2));
            let lease = (put.integer(6) == 0).then(|| put.integer(3));
            self.single.insert(key);
            self.needs_values |= value.is_none();
            Request::Write(Write::Put { key, value, lease })
        } else if let Some(delete) = nested(delete)? {
            let range = Selector::Range(delete.bytes(1), delete.bytes(2));
            Request::Write(Write::Delete(self.add(range)))
        } else if let Some(revoke) = nested(9)? {
            Request::Write(Write::Delete(self.add(Selector::Lease(revoke.integer(1)))))
        } else if let Some(txn) = nested(txn)? {
            let mut compares = Vec::new();
            for compare in txn.all(1) {
                let compare = Message::parse(compare)?;
                self.needs_values |= compare.integer(2) == Compare::VALUE;
                let range = Selector::Range(compare.bytes(3), compare.bytes(64));
                compares.push(Compare(self.add(range), compare));
            }
            let mut branch = |number| -> Result<_, _> {
                txn.all(number)
                    .map(|it| self.parse(it, depth + 1))
                    .collect()
            };
            Request::Txn {
                compares,
                success: branch(2)?,
                failure: branch(3)?,
            }
        } else {
            Request::Read
        })
    }

    fn load<S: ReadAt>(&self, database: S) -> Result<Keys, WalkError<S::Error, WireError>> {
        let mut keys = Keys::new();
        Reader::open(database)?.rows(bucket::KEY, |row| {
            let found = KeyValue::decode(row.value)?;
            let is_used = self.single.contains(found.key)
                || self
                    .groups
                    .iter()
                    .any(|it| it.matches(found.key, found.lease));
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
    const VALUE: i64 = 3;

    fn holds(&self, keys: &Keys) -> bool {
        let Self(range, compare) = self;
        let (operator, target) = (compare.integer(1), compare.integer(2));
        let holds_for = |key: &KeyState| {
            let order = match target {
                0 => key.version.cmp(&compare.integer(4)),
                1 => key.created.cmp(&compare.integer(5)),
                2 => key.modified.cmp(&compare.integer(6)),
                Self::VALUE => key.value.as_slice().cmp(compare.bytes(7)),
                _ => key.lease.cmp(&compare.integer(8)),
            };
            matches!(
                (operator, order),
                (0, Ordering::Equal) | (1 | 3, Ordering::Greater) | (2 | 3, Ordering::Less)
            )
        };
        match range.select(keys).as_slice() {
            [] => target != Self::VALUE && holds_for(&KeyState::default()),
            found => found.iter().all(|(_, it)| holds_for(it)),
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
                let selected = selector.select(keys).into_iter().map(|it| it.0.clone());
                for key in selected.collect::<Vec<_>>() {
                    keys.remove(&key);
                    push(&key, Change::Delete);
                }
            }
        }
    }
}
