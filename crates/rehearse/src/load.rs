//! The load generator: writers, register clients, readers and watchers on every member.
//!
//! Each client times out after one second, avoids a failed member until it responds again, and never retries a write
//! with an unknown outcome. The result is a [`Record`](crate::logic::oracle::findings::Record), which
//! [`crate::logic::oracle`] checks.

mod clients;
pub mod command;
mod evidence;
mod fill;
mod log;
mod request;
mod roster;
mod watcher;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use druid_etcd::Client;
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::logic::oracle::findings::Evidence;
use crate::service::Service;
pub(crate) use evidence::verify_fill;
pub(crate) use fill::fill;
pub(crate) use log::Counters;
use log::Log;
use roster::Roster;

/// The request timeout.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for starting the load, for watchers to catch up, and for reading the data.
const DEADLINE: Duration = Duration::from_secs(20);

/// The default write rate.
const WRITES_PER_SECOND: u32 = 450;

/// The request rate of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Rate {
    /// The approximate number of writes per second, over all clients: 0 to 5000. Reads scale with it.
    ///
    /// A lower rate measures write gaps less exactly. With 0, no client writes, and no gap is measured.
    #[arg(long, value_name = "N", default_value_t = WRITES_PER_SECOND,
          value_parser = clap::value_parser!(u32).range(0..=5000))]
    writes_per_second: u32,
}

impl Rate {
    /// Returns the rate unless it is the default.
    pub(crate) fn unless_default(self) -> Option<u32> {
        Some(self.writes_per_second).filter(|it| *it != WRITES_PER_SECOND)
    }
}

/// The workload parameters. All rates are per second and per client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LoadSpec {
    /// Seeds the clients' choices, but not their timing.
    pub(crate) seed: u64,
    /// Clients that write their own keys and later delete one in 16.
    pub(crate) writers: u16,
    /// The target rate of each writer.
    pub(crate) writes_per_second: u32,
    /// Clients that read, write and compare-and-swap the registers, on any member.
    pub(crate) register_clients: u16,
    /// The target rate of each register client. Half of the operations are reads.
    pub(crate) register_operations_per_second: u32,
    pub(crate) registers: u16,
    /// Clients that read recently acknowledged keys from any member.
    pub(crate) readers: u16,
    /// The target rate of each reader.
    pub(crate) reads_per_second: u32,
    /// Clients that watch all keys. The first starts on the first member, and so on.
    pub(crate) watchers: u16,
    /// In bytes.
    pub(crate) value_size: usize,
}

impl LoadSpec {
    /// Returns a load of about 450 writes per second, which detects a 10 ms gap and leaves one of two CPUs to the
    /// members. It uses many slow writers: on a leader change, writers with a request in flight may all wait for
    /// [`TIMEOUT`], and the remaining writers measure the gap.
    pub(crate) fn with_seed(seed: u64) -> Self {
        Self {
            seed,
            writers: 24,
            writes_per_second: 15,
            register_clients: 6,
            register_operations_per_second: 30,
            registers: 20,
            readers: 2,
            reads_per_second: 50,
            watchers: 3,
            value_size: 64,
        }
    }

    /// Scales the rate of each client. No client is slower than one operation a second, so a low rate has fewer clients.
    pub(crate) fn at(self, rate: Rate) -> Self {
        let scaled = |it: u32| (it * rate.writes_per_second).div_ceil(WRITES_PER_SECOND);
        let clients = |count: u16, each: u32| {
            u16::try_from(scaled(u32::from(count) * each)).map_or(count, |total| total.min(count))
        };
        Self {
            writers: clients(self.writers, self.writes_per_second),
            register_clients: clients(self.register_clients, self.register_operations_per_second),
            readers: clients(self.readers, self.reads_per_second),
            writes_per_second: scaled(self.writes_per_second),
            register_operations_per_second: scaled(self.register_operations_per_second),
            reads_per_second: scaled(self.reads_per_second),
            ..self
        }
    }
}

#[derive(Debug, Error)]
pub(crate) enum Error {
    #[error("the load generator has no members; specify at least one endpoint")]
    NoMembers,
    #[error("no member answered a linearizable read within {waited:?}: {why}")]
    NoRevision {
        waited: Duration,
        why: druid_etcd::Error,
    },
    /// Existing keys would be reported as lost or foreign writes.
    #[error(
        "{count} keys already exist under {prefix}; the load generator requires an empty prefix"
    )]
    NotEmpty { count: i64, prefix: &'static str },
    /// A watcher lags too far behind to be checked.
    #[error(
        "watcher {name} is at revision {reached} of {until} after {waited:?}; is the machine overloaded?"
    )]
    WatcherBehind {
        name: String,
        reached: i64,
        until: i64,
        waited: Duration,
    },
    #[error("a load client failed: {0}; please report this bug")]
    ClientDied(tokio::task::JoinError),
    #[error("cannot start the thread of the load generator: {0}")]
    Thread(std::io::Error),
    /// The initial fill failed.
    #[error("cannot fill the cluster ({what}): {why}")]
    Fill {
        what: String,
        why: druid_etcd::Error,
    },
}

/// State shared by all clients of a load.
#[derive(Debug)]
struct Shared {
    spec: LoadSpec,
    origin: Instant,
    roster: Roster,
    log: Log,
    stopping: AtomicBool,
}

impl Shared {
    /// Returns the nanoseconds since the origin.
    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

/// A running load. Dropping it aborts all clients.
#[derive(Debug)]
pub(crate) struct Load {
    shared: Arc<Shared>,
    /// Tasks that exit on a stop request.
    clients: JoinSet<()>,
    /// Tasks that run until aborted: the watchers and the roster monitor.
    background: JoinSet<()>,
    /// Dropping this ends the thread of [`Load::start_on_thread`].
    thread: Option<oneshot::Sender<()>>,
}

impl Load {
    /// Starts the load, with one client per member. All times are relative to `origin`.
    pub(crate) async fn start(
        members: Vec<(MemberName, Client)>,
        service: Service,
        spec: LoadSpec,
        origin: Instant,
    ) -> Result<Self, Error> {
        if members.is_empty() {
            return Err(Error::NoMembers);
        }
        let roster = Roster::new(members, service);
        let after = evidence::empty_at(&roster).await?;
        let began = u64::try_from(origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let shared = Arc::new(Shared {
            log: Log::new(&spec, &roster, after, began),
            spec,
            origin,
            roster,
            stopping: AtomicBool::new(false),
        });
        let mut background = JoinSet::new();
        background.spawn(roster::monitor(Arc::clone(&shared)));
        for index in 0..spec.watchers {
            background.spawn(watcher::run(Arc::clone(&shared), index, after));
        }
        let mut clients = JoinSet::new();
        let mut ids = 0..;
        for id in ids.by_ref().take(spec.writers.into()) {
            clients.spawn(clients::write(Arc::clone(&shared), id));
        }
        for id in ids.by_ref().take(spec.register_clients.into()) {
            clients.spawn(clients::use_registers(Arc::clone(&shared), id));
        }
        for id in ids.by_ref().take(spec.readers.into()) {
            clients.spawn(clients::read(Arc::clone(&shared), id));
        }
        Ok(Self {
            shared,
            clients,
            background,
            thread: None,
        })
    }

    /// Starts the load with its own thread and connections. Otherwise the caller's work, such as streaming a snapshot,
    /// would delay the clients and appear as a write gap.
    pub(crate) async fn start_on_thread<E: From<Error>>(
        connect: impl FnOnce() -> Result<Vec<(MemberName, Client)>, E>,
        service: Service,
        spec: LoadSpec,
        origin: Instant,
    ) -> Result<Self, E> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(Error::Thread)?;
        let handle = runtime.handle().clone();
        let (running, dropped) = oneshot::channel();
        std::thread::spawn(move || runtime.block_on(dropped));
        let members = {
            // A connection runs on the runtime in which its client is created.
            let _context = handle.enter();
            connect()?
        };
        let started = handle
            .spawn(Self::start(members, service, spec, origin))
            .await;
        let mut load = started.map_err(Error::ClientDied)??;
        load.thread = Some(running);
        Ok(load)
    }

    /// Returns the nanoseconds since the origin, for use as the bounds of a write gap window.
    pub(crate) fn now(&self) -> u64 {
        self.shared.now()
    }

    /// Returns the current counters. This call is cheap.
    pub(crate) fn progress(&self) -> Counters {
        self.shared
            .log
            .counters(self.now(), self.shared.roster.up())
    }

    /// Makes [`Self::progress`] forget the write gaps that have ended.
    pub(crate) fn reset_longest_gap(&self) {
        self.shared.log.reset_longest_gap();
    }

    /// Waits for as many writes as the writers attempt in `period`, so that a busy machine yields the same evidence.
    pub(crate) async fn warm_up(&self, period: Duration) {
        let spec = &self.shared.spec;
        let writes = u64::from(spec.writers) * u64::from(spec.writes_per_second) * period.as_secs();
        let began = Instant::now();
        tokio::time::sleep(period).await;
        while self.progress().acknowledged < writes && began.elapsed() < DEADLINE {
            tokio::time::sleep(period / 20).await;
        }
    }

    /// Collects evidence without stopping the load.
    pub(crate) async fn checkpoint(&self) -> Result<Evidence, Error> {
        evidence::gather(&self.shared, None).await
    }

    /// Stops the load and collects evidence, after the clients finish their requests and the watchers catch up.
    pub(crate) async fn stop(mut self) -> Result<Evidence, Error> {
        let announced_at = self.now();
        self.shared.stopping.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.map_err(Error::ClientDied)?;
        }
        let evidence = evidence::gather(&self.shared, Some(announced_at)).await?;
        self.background.shutdown().await;
        Ok(evidence)
    }
}
