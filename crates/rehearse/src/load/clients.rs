//! The load clients. Each has at most one request in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use druid_etcd::{Error, Keys, Kv};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use super::log::{Answer, DELETE_EVERY, Effect, Running, is_deleted_later};
use super::roster::RosterMember;
use super::{Shared, request};
use crate::logic::oracle::findings::StaleRead;
use crate::logic::oracle::ledger::KeyState;
use crate::logic::oracle::{Key, Tag};

const RETRY_DELAY: Duration = Duration::from_millis(10);

/// How long one register stays hot, receiving half of all register operations.
const HOT_NS: u64 = 250_000_000;

/// A client's ID, random number generator and pacing.
struct Session {
    shared: Arc<Shared>,
    id: u16,
    rng: SmallRng,
    interval: Duration,
    next: Instant,
}

impl Session {
    fn new(shared: Arc<Shared>, id: u16, per_second: u32) -> Self {
        let seed = shared.spec.seed ^ u64::from(id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut rng = SmallRng::seed_from_u64(seed);
        let interval = Duration::from_secs(1) / per_second.max(1);
        // Stagger the clients' first requests over one interval.
        let next = Instant::now() + interval.mul_f64(rng.random());
        Self {
            shared,
            id,
            rng,
            interval,
            next,
        }
    }

    /// Waits for the next tick. Returns `false` once the load stops. Missed ticks are skipped.
    async fn turn(&mut self) -> bool {
        tokio::time::sleep_until(self.next).await;
        self.next = (self.next + self.interval).max(Instant::now());
        !self.shared.is_stopping()
    }

    fn begin(&self, key: &Key, effect: Option<Effect>) {
        let running = Running {
            key: key.clone(),
            call: self.shared.now(),
            effect,
        };
        self.shared.log.begin(self.id, running);
    }

    fn end(&self, answer: Answer) {
        let now = self.shared.now();
        self.shared.log.end(self.id, answer, now);
    }

    /// Classifies a failure, and schedules the next operation after a short delay.
    fn failed(&mut self, error: &Error) -> Answer {
        self.next = Instant::now() + RETRY_DELAY;
        if error.is_ambiguous() {
            Answer::Unknown
        } else {
            Answer::Failed
        }
    }

    async fn get(&self, seat: &RosterMember, key: &Key) -> Result<(Option<Kv>, i64), Error> {
        let name = &key.to_string();
        request::send(&self.shared, self.id, seat, |client, timeout| async move {
            client.get(name.as_bytes(), true, timeout).await
        })
        .await
    }

    async fn put(&mut self, seat: &RosterMember, key: &Key, tag: Tag) -> bool {
        let value = &tag.encode(self.shared.spec.value_size);
        let name = &key.to_string();
        self.begin(key, Some(Effect::Put(tag)));
        let answer = request::send(&self.shared, self.id, seat, |client, timeout| async move {
            client.put(name.as_bytes(), value, None, timeout).await
        });
        let answer = match answer.await {
            Ok(revision) => Answer::Done { revision },
            Err(error) => self.failed(&error),
        };
        let done = matches!(answer, Answer::Done { .. });
        self.end(answer);
        done
    }

    async fn delete(&mut self, seat: &RosterMember, key: &Key) {
        let name = &key.to_string();
        self.begin(key, Some(Effect::Delete));
        let answer = request::send(&self.shared, self.id, seat, |client, timeout| async move {
            client.delete(Keys::One(name.as_bytes()), timeout).await
        });
        let answer = match answer.await {
            Ok((1.., revision)) => Answer::Done { revision },
            // The key was already missing, so an acknowledged write was lost. The final check reports the loss.
            Ok(_) => Answer::Failed,
            Err(error) => self.failed(&error),
        };
        self.end(answer);
    }

    /// Returns the register's current value, if known.
    async fn swap(
        &mut self,
        seat: &RosterMember,
        key: &Key,
        expect: Option<Tag>,
        new: Tag,
    ) -> Option<Option<Tag>> {
        let size = self.shared.spec.value_size;
        let name = &key.to_string();
        let old = &expect.map(|tag| tag.encode(size));
        let value = &new.encode(size);
        self.begin(key, Some(Effect::Swap { expect, new }));
        let answer = request::send(&self.shared, self.id, seat, |client, timeout| async move {
            client
                .txn_cas(name.as_bytes(), old.as_deref(), value, timeout)
                .await
        });
        let (answer, known) = match answer.await {
            Ok(cas) if cas.succeeded => {
                let revision = cas.revision;
                (Answer::Done { revision }, Some(Some(new)))
            }
            Ok(cas) => {
                let found = cas.current.as_deref().map(Tag::decode);
                (Answer::Refused { found }, Some(found))
            }
            Err(error) => (self.failed(&error), None),
        };
        self.end(answer);
        known
    }

    /// Returns the register's current value, if known.
    async fn read(&mut self, seat: &RosterMember, key: &Key) -> Option<Option<Tag>> {
        self.begin(key, None);
        let (answer, known) = match self.get(seat, key).await {
            Ok((kv, _)) => {
                let found = kv.map(|kv| Tag::decode(&kv.value));
                (Answer::Found(found), Some(found))
            }
            Err(error) => (self.failed(&error), None),
        };
        self.end(answer);
        known
    }

    /// Reads a key that was acknowledged at `revision`.
    async fn check(&mut self, seat: &RosterMember, tag: Tag, revision: i64) {
        let key = Key::Unique(tag);
        let call = self.shared.now();
        self.begin(&key, None);
        let answer = match self.get(seat, &key).await {
            Ok((kv, _)) => {
                let found = kv.as_ref().map(held);
                let stale = (found != Some(KeyState { tag, revision })).then_some(StaleRead {
                    client: self.id,
                    key,
                    revision,
                    found,
                    call,
                });
                Answer::Checked(stale)
            }
            Err(error) => self.failed(&error),
        };
        self.end(answer);
    }
}

/// Decodes the state of a key that the load wrote.
pub(super) fn held(kv: &Kv) -> KeyState {
    KeyState {
        tag: Tag::decode(&kv.value),
        revision: kv.mod_revision,
    }
}

/// Writes this client's keys sequentially and deletes some of them.
pub(super) async fn write(shared: Arc<Shared>, id: u16) {
    let per_second = shared.spec.writes_per_second;
    let mut session = Session::new(Arc::clone(&shared), id, per_second);
    let mut to_delete = None;
    for seq in 0.. {
        if !session.turn().await {
            return;
        }
        let seat = shared.roster.keep_or_pick(id.into());
        if let Some(key) = to_delete.take_if(|_| seq % DELETE_EVERY == DELETE_EVERY - 1) {
            session.delete(seat, &key).await;
            continue;
        }
        let tag = Tag { writer: id, seq };
        let key = Key::Unique(tag);
        if session.put(seat, &key, tag).await && is_deleted_later(tag) {
            to_delete = Some(key);
        }
    }
}

/// Reads, writes and swaps registers, on any member.
pub(super) async fn use_registers(shared: Arc<Shared>, id: u16) {
    let spec = shared.spec;
    let per_second = spec.register_operations_per_second;
    let mut session = Session::new(Arc::clone(&shared), id, per_second);
    let mut known: BTreeMap<u16, Option<Tag>> = BTreeMap::new();
    for seq in 0.. {
        if !session.turn().await {
            return;
        }
        let register = register(&mut session, spec.registers);
        let key = Key::Register(register);
        let seat = shared
            .roster
            .pick(session.rng.random_range(0..usize::from(u16::MAX)));
        let new = Tag { writer: id, seq };
        let now = match session.rng.random_range(0..10) {
            0..5 => session.read(seat, &key).await,
            5..8 => session.put(seat, &key, new).await.then_some(Some(new)),
            _ => {
                let expect = known.get(&register).copied().flatten();
                session.swap(seat, &key, expect, new).await
            }
        };
        if let Some(now) = now {
            known.insert(register, now);
        }
    }
}

/// Picks a register: half of the time the shared hot one, to cause contention.
fn register(session: &mut Session, registers: u16) -> u16 {
    let registers = registers.max(1);
    if session.rng.random() {
        let hot = session.shared.now() / HOT_NS % u64::from(registers);
        u16::try_from(hot).unwrap_or(0)
    } else {
        session.rng.random_range(0..registers)
    }
}

/// Reads recently acknowledged keys from any member.
pub(super) async fn read(shared: Arc<Shared>, id: u16) {
    let per_second = shared.spec.reads_per_second;
    let mut session = Session::new(Arc::clone(&shared), id, per_second);
    while session.turn().await {
        let writer = session
            .rng
            .random_range(0..usize::from(shared.spec.writers).max(1));
        let seat = shared
            .roster
            .pick(session.rng.random_range(0..usize::from(u16::MAX)));
        if let Some((tag, revision)) = shared.log.recent(writer) {
            session.check(seat, tag, revision).await;
        }
    }
}
