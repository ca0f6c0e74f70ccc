//! A client that writes continuously and records the acknowledged writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The interval between writes.
const PAUSE: Duration = Duration::from_millis(15);
/// The number of consecutive writes.
const WRITES: u64 = 5;
/// The write timeout.
const ANSWER: Duration = Duration::from_millis(500);
/// The timeout for reading all keys.
const READ: Duration = Duration::from_secs(5);

/// The writes that must not be lost.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    /// The number of the write that made each revision. Its key is that number.
    pub(crate) writes: BTreeMap<i64, u64>,
    /// The last acknowledged revision, even if its write was lost.
    highest: i64,
    /// The clusters that acknowledged them, in the order of their first answer.
    clusters: Vec<String>,
    /// A violated invariant.
    pub(crate) fault: Option<String>,
    /// How many writes were acknowledged.
    pub(crate) count: u64,
}

#[derive(Debug, Default)]
struct Shared {
    acknowledged: Mutex<Acknowledged>,
    paused: AtomicBool,
    over: AtomicBool,
}

/// Writes until it is dropped.
#[derive(Debug)]
pub(crate) struct Writer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// `ports`: where members may answer.
    pub(crate) fn start(ports: Vec<u16>) -> Self {
        let shared = Arc::new(Shared::default());
        let its = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            for (number, port) in (1..).zip(ports.into_iter().cycle()) {
                std::thread::sleep(PAUSE);
                if its.over.load(Ordering::SeqCst) {
                    return;
                }
                let mut acknowledged = locked(&its);
                // Write repeatedly to a responsive member, and skip unresponsive members.
                for more in 0..WRITES {
                    let goes_on = !its.paused.load(Ordering::SeqCst);
                    if !goes_on || !acknowledged.write(port, number * WRITES + more) {
                        break;
                    }
                }
            }
        });
        Self {
            shared,
            thread: Some(thread),
        }
    }

    /// Returns the acknowledged writes. Writing is blocked while the guard is held.
    pub(crate) fn acknowledged(&self) -> MutexGuard<'_, Acknowledged> {
        locked(&self.shared)
    }

    /// Pauses or resumes writing after any in-flight write. Returns the previous state.
    pub(crate) fn pause(&self, paused: bool) -> bool {
        let before = self.shared.paused.swap(paused, Ordering::SeqCst);
        drop(self.acknowledged());
        before
    }

    /// Records accepted data loss after revision `last`.
    pub(crate) fn lose_after(&self, last: i64) {
        self.acknowledged()
            .writes
            .retain(|revision, _| *revision <= last);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn locked(shared: &Shared) -> MutexGuard<'_, Acknowledged> {
    let locked = shared.acknowledged.lock();
    locked.unwrap_or_else(PoisonError::into_inner)
}

impl Acknowledged {
    /// Whether it was acknowledged.
    fn write(&mut self, port: u16, number: u64) -> bool {
        let body = json!({"key": STANDARD.encode(key(number)), "value": STANDARD.encode("v")});
        let Some(answer) = ask(port, "/v3/kv/put", &body, ANSWER) else {
            return false;
        };
        let said = |what: &str| answer["header"][what].as_str().map(str::to_owned);
        let (Some(revision), Some(cluster)) = (said("revision"), said("cluster_id")) else {
            return false;
        };
        self.count += 1;
        let revision = revision.parse().unwrap();
        self.writes.insert(revision, number);
        let before = std::mem::replace(&mut self.highest, revision);
        if revision <= before {
            let fault =
                format!("a revision was reused: write {number} made {revision} after {before}");
            self.fault.get_or_insert(fault);
        }
        if self.clusters.last() != Some(&cluster) {
            if self.clusters.contains(&cluster) {
                let fault = format!("two clusters took writes in turn: {:?}", self.clusters);
                self.fault.get_or_insert(fault);
            }
            self.clusters.push(cluster);
        }
        true
    }

    /// Checks that these keys include every acknowledged write.
    pub(crate) fn all_in(&self, there: &BTreeSet<String>) -> Result<(), String> {
        let missing: Vec<_> = self
            .writes
            .iter()
            .filter(|it| !there.contains(&key(*it.1)))
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        let (first, last) = (missing[0].0, missing[missing.len() - 1].0);
        Err(format!(
            "{} of {} acknowledged writes are lost, of revisions {first} to {last}; {} keys are there",
            missing.len(),
            self.writes.len(),
            there.len()
        ))
    }
}

fn key(number: u64) -> String {
    format!("k{number}")
}

/// Returns all keys, using a linearizable read.
pub(crate) fn keys(port: u16) -> Result<BTreeSet<String>, String> {
    let all = STANDARD.encode([0]);
    let body = json!({"key": all, "range_end": all, "keys_only": true});
    let answer = ask(port, "/v3/kv/range", &body, READ).ok_or("no answer to a read")?;
    let none = Vec::new();
    let found = answer["kvs"].as_array().unwrap_or(&none).iter();
    let text = |it: &Value| STANDARD.decode(it["key"].as_str().unwrap()).unwrap();
    Ok(found
        .map(|it| String::from_utf8(text(it)).unwrap())
        .collect())
}

/// Returns etcd's response, or `None` on an error or timeout.
pub(crate) fn ask(port: u16, path: &str, body: &Value, timeout: Duration) -> Option<Value> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect_timeout(&address, timeout).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    let body = body.to_string();
    write!(
        stream,
        "POST {path} HTTP/1.0\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let answer: Value = serde_json::from_str(text.split_once("\r\n\r\n")?.1).ok()?;
    answer["header"].is_object().then_some(answer)
}
