//! The clients' operation log. A single lock makes every copy consistent: no effect appears without its cause.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::LoadSpec;
use super::roster::Roster;
use crate::logic::oracle::client_impact::Request;
use crate::logic::oracle::findings::{Record, StaleRead};
use crate::logic::oracle::ledger::{Acknowledged, IndeterminateWrite};
use crate::logic::oracle::linearizability::{Action, End, Intent, Operation};
use crate::logic::oracle::watch::{Event, Watcher};
use crate::logic::oracle::{Change, Key, Tag};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    /// Writes acknowledged.
    pub(crate) acknowledged: u64,
    /// Writes that were definitely not applied.
    pub(crate) failed: u64,
    /// Writes with an unknown outcome.
    pub(crate) ambiguous: u64,
    /// Successful linearizable reads.
    pub(crate) reads: u64,
    /// Events received, by all watchers.
    pub(crate) events: u64,
    /// The number of times that a watcher had to reopen its stream.
    pub(crate) reconnects: u64,
    /// The number of members that the clients consider available.
    pub(crate) members_up: usize,
    /// The latency of the last acknowledged write, in microseconds.
    pub(crate) write_latency_us: u64,
    /// The longest write gap since the last reset, including an open gap, in microseconds.
    pub(crate) longest_gap_us: u64,
}

/// An in-flight operation.
#[derive(Clone, Debug)]
pub(super) struct Running {
    pub(super) key: Key,
    pub(super) call: u64,
    /// `None` for a read.
    pub(super) effect: Option<Effect>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    Put(Tag),
    Delete,
    Swap { expect: Option<Tag>, new: Tag },
}

impl Effect {
    fn change(self) -> Change {
        match self {
            Self::Put(new) | Self::Swap { new, .. } => Change::Put(new),
            Self::Delete => Change::Delete,
        }
    }

    fn intent(self) -> Option<Intent> {
        match self {
            Self::Put(new) => Some(Intent::Write(new)),
            Self::Swap { expect, new } => Some(Intent::Swap { expect, new }),
            Self::Delete => None,
        }
    }
}

/// The outcome of an operation.
#[derive(Debug)]
pub(super) enum Answer {
    /// The write was applied.
    Done {
        revision: i64,
    },
    /// The compare-and-swap found an unexpected value.
    Refused {
        found: Option<Tag>,
    },
    /// The result of a register read.
    Found(Option<Tag>),
    /// The result of reading any other key: the violation, if any.
    Checked(Option<StaleRead>),
    Failed,
    Unknown,
}

#[derive(Debug)]
pub(super) struct Log {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    record: Record,
    /// Keyed by client.
    running: BTreeMap<u16, Running>,
    /// The last acknowledged key of each writer that is not to be deleted, and its revision.
    recent: Vec<Option<(Tag, i64)>>,
    /// The revision up to which each watcher has received all events.
    reached: Vec<i64>,
    events: u64,
    /// The longest write gap that has ended, in nanoseconds.
    longest_gap: u64,
}

impl Log {
    pub(super) fn new(spec: &LoadSpec, roster: &Roster, after: i64, began: u64) -> Self {
        let watchers = (0..spec.watchers).map(|index| Watcher {
            name: format!("{} from {}", index, roster.pick(index.into()).name),
            after,
            ..Watcher::default()
        });
        Self {
            inner: Mutex::new(Inner {
                record: Record {
                    writers: spec.writers,
                    watchers: watchers.collect(),
                    began,
                    ..Record::default()
                },
                running: BTreeMap::new(),
                recent: vec![None; spec.writers.into()],
                reached: vec![after; spec.watchers.into()],
                events: 0,
                longest_gap: 0,
            }),
        }
    }

    /// Ignores lock poisoning. Every entry is a single push, so a panic cannot leave a partial entry, and `stop`
    /// reports the panic.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an operation before the client sends it.
    pub(super) fn begin(&self, client: u16, running: Running) {
        self.lock().running.insert(client, running);
    }

    /// Records the end of an operation.
    pub(super) fn end(&self, client: u16, answer: Answer, now: u64) {
        let mut inner = self.lock();
        if let Some(running) = inner.running.remove(&client) {
            inner.end(client, running, answer, now);
        }
    }

    pub(super) fn request_ended(&self, request: Request) {
        self.lock().record.clients.requests.push(request);
    }

    pub(super) fn watch_ended(&self, now: u64) {
        self.lock().record.clients.watch_ends.push(now);
    }

    /// Returns a recently acknowledged key.
    pub(super) fn recent(&self, writer: usize) -> Option<(Tag, i64)> {
        self.lock().recent.get(writer).copied().flatten()
    }

    /// Records the events that a watcher received.
    pub(super) fn saw(&self, watcher: u16, events: Vec<Event>) {
        let mut inner = self.lock();
        let index = usize::from(watcher);
        inner.events += events.len() as u64;
        if let Some(last) = events.last() {
            inner.reached[index] = inner.reached[index].max(last.revision);
        }
        inner.record.watchers[index].events.extend(events);
    }

    /// Records that a watcher has received all events up to a revision.
    pub(super) fn reached(&self, watcher: u16, revision: i64) {
        let reached = &mut self.lock().reached[usize::from(watcher)];
        *reached = (*reached).max(revision);
    }

    /// Records that a watcher reopened its stream.
    pub(super) fn reconnects(&self, watcher: u16) {
        self.lock().record.watchers[usize::from(watcher)].reconnects += 1;
    }

    /// Returns the slowest watcher and its revision.
    pub(super) fn last_watcher(&self) -> Option<(String, i64)> {
        let inner = self.lock();
        let watchers = inner.record.watchers.iter().map(|w| w.name.clone());
        watchers
            .zip(inner.reached.iter().copied())
            .min_by_key(|(_, reached)| *reached)
    }

    pub(super) fn counters(&self, now: u64, members_up: usize) -> Counters {
        let inner = self.lock();
        let record = &inner.record;
        let last = record.ledger.acknowledged.last();
        Counters {
            acknowledged: record.ledger.acknowledged.len() as u64,
            failed: record.failed,
            ambiguous: record.ledger.doubtful.len() as u64,
            reads: record.reads,
            events: inner.events,
            reconnects: record.watchers.iter().map(|w| w.reconnects).sum(),
            write_latency_us: last.map_or(0, |write| (write.ack - write.call) / 1_000),
            members_up,
            longest_gap_us: inner.longest_gap_until(now) / 1_000,
        }
    }

    pub(super) fn reset_longest_gap(&self) {
        self.lock().longest_gap = 0;
    }

    /// Returns the record so far. In-flight operations have no response yet.
    pub(super) fn cut(&self, ended: u64) -> Record {
        let (mut record, running) = {
            let inner = self.lock();
            (inner.record.clone(), inner.running.clone())
        };
        for (client, running) in running {
            unanswered(&mut record, client, &running);
        }
        record.ended = ended;
        record
    }
}

/// Records an operation with an unknown outcome.
fn unanswered(record: &mut Record, client: u16, running: &Running) {
    let Some(effect) = running.effect else {
        return;
    };
    record.ledger.doubtful.push(IndeterminateWrite {
        writer: client,
        key: running.key.clone(),
        change: effect.change(),
        call: running.call,
    });
    if let (Key::Register(register), Some(intent)) = (&running.key, effect.intent()) {
        record.history.push(Operation {
            client,
            register: *register,
            call: running.call,
            end: End::Unknown(intent),
        });
    }
}

impl Inner {
    fn longest_gap_until(&self, now: u64) -> u64 {
        let last = self.record.ledger.acknowledged.last();
        let open = now.saturating_sub(last.map_or(self.record.began, |write| write.ack));
        self.longest_gap.max(open)
    }

    fn end(&mut self, client: u16, running: Running, answer: Answer, now: u64) {
        let record = &mut self.record;
        let action = match (answer, running.effect) {
            (Answer::Done { revision }, Some(effect)) => {
                self.acknowledge(client, &running, effect, revision, now);
                match effect {
                    Effect::Put(new) => Some(Action::Write(new)),
                    Effect::Swap { expect, new } => Some(Action::Swapped { expect, new }),
                    Effect::Delete => None,
                }
            }
            (Answer::Refused { found }, Some(Effect::Swap { expect, .. })) => {
                Some(Action::Refused { expect, found })
            }
            (Answer::Found(found), None) => {
                record.reads += 1;
                Some(Action::Read(found))
            }
            (Answer::Checked(stale), None) => {
                record.reads += 1;
                record.stale.extend(stale);
                None
            }
            (Answer::Failed, Some(_)) => {
                record.failed += 1;
                None
            }
            (Answer::Unknown, Some(_)) => {
                unanswered(record, client, &running);
                None
            }
            // A failed read, or a combination that the clients never produce.
            (_, None | Some(Effect::Put(_) | Effect::Delete | Effect::Swap { .. })) => None,
        };
        if let (Key::Register(register), Some(action)) = (running.key, action) {
            self.record.history.push(Operation {
                client,
                register,
                call: running.call,
                end: End::Known {
                    returned: now,
                    action,
                },
            });
        }
    }

    fn acknowledge(
        &mut self,
        client: u16,
        running: &Running,
        effect: Effect,
        revision: i64,
        now: u64,
    ) {
        if let (Key::Unique(tag), Effect::Put(_)) = (&running.key, effect)
            && !is_deleted_later(*tag)
            && let Some(recent) = self.recent.get_mut(usize::from(client))
        {
            *recent = Some((*tag, revision));
        }
        self.longest_gap = self.longest_gap_until(now);
        self.record.ledger.acknowledged.push(Acknowledged {
            writer: client,
            key: running.key.clone(),
            change: effect.change(),
            revision,
            call: running.call,
            ack: now,
        });
    }
}

/// In each group of this many writes, a writer deletes one key that it wrote earlier.
pub(super) const DELETE_EVERY: u32 = 16;

/// The index of the deleted key within its group.
const DELETED: u32 = 7;

/// Returns whether the key's writer will delete it.
pub(super) fn is_deleted_later(tag: Tag) -> bool {
    tag.seq % DELETE_EVERY == DELETED
}
