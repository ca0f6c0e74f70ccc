//! Generates continuous write load and records the acknowledged writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::etcd::{self, Address};
use crate::wait::eventually;

const PREFIX: &str = "written/";
/// Limits the disk load, because three members persist each write on a shared machine.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause when other tests run concurrently. A write costs three members 8 ms of CPU time.
const PAUSE_IF_CROWDED: Duration = Duration::from_millis(100);
/// The environment variable with the maximum write gap in milliseconds. Set it only on an idle machine.
const MAX_GAP: &str = "DRUID_MAX_GAP_MS";
/// Longer write gaps are logged.
const NOTABLE: Duration = Duration::from_millis(100);
/// Clients take turns, so that one write dropped by a leader change does not count as a gap of the whole cluster.
const CLIENTS: usize = 4;

pub struct Writer {
    address: Address,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    /// The number of the last key that was tried.
    tried: Arc<AtomicUsize>,
    gap: Arc<Mutex<Gap>>,
    thread: Option<JoinHandle<BTreeMap<String, (String, i64)>>>,
}

impl Writer {
    /// Starts writing, and waits for the first acknowledgments.
    pub fn start(address: Address) -> Self {
        Self::after(BTreeMap::new(), 0, address)
    }

    /// Continues at another address, where all earlier writes are also verified at the end.
    pub fn move_to(mut self, address: Address) -> Self {
        self.stop.store(true, Ordering::Relaxed);
        let written = self.thread.take().unwrap().join().unwrap();
        Self::after(written, self.tried.load(Ordering::Relaxed), address)
    }

    fn after(mut written: BTreeMap<String, (String, i64)>, tried: usize, address: Address) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicUsize::new(0));
        let tried = Arc::new(AtomicUsize::new(tried));
        let gap = Arc::new(Mutex::new(Gap::default()));
        let thread = std::thread::spawn({
            let (address, stop, count) = (address.clone(), Arc::clone(&stop), Arc::clone(&count));
            let (tried, gap) = (Arc::clone(&tried), Arc::clone(&gap));
            move || {
                written.extend(etcd::block(write(&address, &stop, (&count, &tried), &gap)));
                written
            }
        });
        let writer = Self {
            address,
            stop,
            count,
            tried,
            gap,
            thread: Some(thread),
        };
        writer.await_more();
        writer
    }

    /// Waits for further acknowledged writes.
    pub fn await_more(&self) {
        let before = self.count.load(Ordering::Relaxed);
        eventually("a write is acknowledged", || {
            (self.count.load(Ordering::Relaxed) > before + 10).then_some(())
        });
    }

    /// Returns the number of acknowledged writes.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the longest write gap since the previous call. A gap that is open during a call also counts, in full,
    /// for the next call.
    pub fn gap(&self) -> Duration {
        self.gap.lock().unwrap().take()
    }

    /// Prints the write gap, and asserts that it is within `DRUID_MAX_GAP_MS` if that is set.
    pub fn check_gap(&self, during: &str) {
        let gap = self.gap().as_millis();
        eprintln!("{during}: the longest gap was {gap} ms");
        if let Ok(bound) = std::env::var(MAX_GAP) {
            assert!(gap <= bound.parse().unwrap(), "{during}: {gap} ms");
        }
    }

    /// Stops writing, and asserts that every acknowledged write exists.
    pub fn finish(self) {
        self.finish_but(None);
    }

    /// Like [`Self::finish`], and returns the value of each acknowledged write.
    pub fn finish_and_list(self) -> BTreeMap<String, String> {
        let written = self.stop_and_verify(None).into_iter();
        written.map(|(key, (value, _))| (key, value)).collect()
    }

    /// The last key that was tried.
    pub fn last(&self) -> String {
        key(self.tried.load(Ordering::Relaxed))
    }

    /// Like [`Self::finish`], but tolerates the loss of writes after the given revision, up to the given key.
    pub fn finish_but(self, given_up: Option<&(i64, String)>) {
        self.stop_and_verify(given_up);
    }

    fn stop_and_verify(
        mut self,
        given_up: Option<&(i64, String)>,
    ) -> BTreeMap<String, (String, i64)> {
        let given_up = |key: &String, at: i64| {
            given_up.is_some_and(|(revision, last)| at > *revision && key <= last)
        };
        self.await_more();
        self.stop.store(true, Ordering::Relaxed);
        let written = self.thread.take().unwrap().join().unwrap();
        let there = eventually("the keys can be read", || {
            etcd::block(async { etcd::beginning(&self.address.channel(), PREFIX).await.ok() })
        });
        let there: BTreeMap<_, _> = there.into_iter().collect();
        let lost: Vec<_> = written
            .iter()
            .filter(|(key, (_, revision))| !given_up(key, *revision))
            .filter(|(key, (value, _))| there.get(*key) != Some(value))
            .collect();
        assert!(lost.is_empty(), "of {}: {lost:?}", written.len());
        written
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Tracks the longest interval without an acknowledged write.
struct Gap {
    last: Instant,
    longest: Duration,
}

impl Default for Gap {
    fn default() -> Self {
        Self {
            last: Instant::now(),
            longest: Duration::ZERO,
        }
    }
}

impl Gap {
    fn take(&mut self) -> Duration {
        std::mem::take(&mut self.longest).max(self.last.elapsed())
    }

    fn longest(&self) -> Duration {
        self.longest.max(self.last.elapsed())
    }

    #[expect(clippy::disallowed_methods, reason = "the time of this machine")]
    fn note(&mut self) {
        // The timestamp helps to find the gap in the members' logs.
        if self.last.elapsed() > self.longest.max(NOTABLE) {
            eprintln!(
                "no write for {:.0?} until {}",
                self.last.elapsed(),
                jiff::Timestamp::now()
            );
        }
        self.longest = self.longest();
        self.last = Instant::now();
    }
}

fn key(number: usize) -> String {
    format!("{PREFIX}{number:08}")
}

async fn write(
    address: &Address,
    stop: &AtomicBool,
    (count, tried): (&AtomicUsize, &AtomicUsize),
    gap: &Mutex<Gap>,
) -> BTreeMap<String, (String, i64)> {
    // Gaps are not measured while other tests run. One client that pauses after each response backs off under load.
    let crowded = std::env::var_os(testbed::CROWDED).is_some();
    let mut turns = tokio::time::interval(if crowded { PAUSE_IF_CROWDED } else { PAUSE });
    turns.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let turns = tokio::sync::Mutex::new(turns);
    let clients = (0..if crowded { 1 } else { CLIENTS }).map(|_| async {
        let mut written = Vec::new();
        let mut channel = address.channel();
        while !stop.load(Ordering::Relaxed) {
            turns.lock().await.tick().await;
            let number = tried.fetch_add(1, Ordering::Relaxed) + 1;
            let (key, value) = (key(number), format!("value {number}"));
            match etcd::put(&channel, &key, &value).await {
                Ok(revision) => {
                    written.push((key, (value, revision)));
                    count.fetch_add(1, Ordering::Relaxed);
                    gap.lock().unwrap().note();
                }
                // The outcome of the write is unknown. Reconnect, possibly to another member.
                Err(_) => channel = address.channel(),
            }
            if crowded {
                turns.lock().await.reset();
            }
        }
        written
    });
    futures_util::future::join_all(clients)
        .await
        .into_iter()
        .flatten()
        .collect()
}
