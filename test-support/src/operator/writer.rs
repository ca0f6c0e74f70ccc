//! Somebody who writes all the time, and remembers what was acknowledged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::etcd::{self, Address};
use crate::cluster::eventually;

const PREFIX: &str = "written/";
/// Three members write each of them to their disks, and others need the machine too.
const PAUSE: Duration = Duration::from_millis(20);
/// Beside other tests. A write costs three members 8 ms of a processor.
const PAUSE_IF_CROWDED: Duration = Duration::from_millis(100);
/// The variable that says how many milliseconds a gap may have. It is for a machine that does nothing else.
const MAX_GAP: &str = "DRUID_MAX_GAP_MS";
/// A longer gap is told of.
const NOTABLE: Duration = Duration::from_millis(100);
/// They take turns. A write that a change of the leader drops keeps its client waiting, and is no gap of the cluster.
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
    /// Begins, and returns when something was acknowledged.
    pub fn start(address: Address) -> Self {
        Self::after(BTreeMap::new(), 0, address)
    }

    /// Goes on at another address, where all that was written so far has to be in the end.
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

    /// Waits until more was acknowledged.
    pub fn await_more(&self) {
        let before = self.count.load(Ordering::Relaxed);
        eventually("a write is acknowledged", || {
            (self.count.load(Ordering::Relaxed) > before + 10).then_some(())
        });
    }

    /// How many were acknowledged.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// The longest time without an acknowledged write since this was asked last.
    pub fn gap(&self) -> Duration {
        let mut gap = self.gap.lock().unwrap();
        let longest = gap.longest();
        *gap = Gap::default();
        longest
    }

    /// Prints that gap, and holds it against the bound, if one is given.
    pub fn check_gap(&self, during: &str) {
        let gap = self.gap().as_millis();
        eprintln!("{during}: the longest gap was {gap} ms");
        if let Ok(bound) = std::env::var(MAX_GAP) {
            assert!(gap <= bound.parse().unwrap(), "{during}: {gap} ms");
        }
    }

    /// Ends, and sees that all that was acknowledged is there.
    pub fn finish(self) {
        self.finish_but(None);
    }

    /// The last key that was tried.
    pub fn last(&self) -> String {
        key(self.tried.load(Ordering::Relaxed))
    }

    /// The same, but for what was acknowledged after this revision, up to this key.
    pub fn finish_but(mut self, given_up: Option<&(i64, String)>) {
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
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// How long nothing was acknowledged.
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
    fn longest(&self) -> Duration {
        self.longest.max(self.last.elapsed())
    }

    #[expect(clippy::disallowed_methods, reason = "the time of this machine")]
    fn note(&mut self) {
        // The time is for finding it in the members' logs.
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
    // Beside other tests nobody measures, and one client that pauses after each answer writes less when others need more.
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
                // Whether it was written is not known. Another member may answer.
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
