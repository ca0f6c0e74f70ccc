//! Captures a watch on all keys into delta snapshots. Events are encoded and compressed as they arrive, so only one
//! watch response is held in memory. The spool files are unnamed and disappear with the process.
//!
//! An event is dated when it is read. It is marked as late if it may have waited for that: because it precedes the watch, or
//! because the watch was not read for longer than [`MAX_READ_DELAY`], whatever the cause.

pub(super) mod history;
mod leases;
mod spool;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::delta::Encoder;
use druid_backup_core::history::{Fingerprint, History};
use druid_backup_core::origin::Origin;
use druid_backup_core::snapshotter::{Spool as Spooled, WatchEnd};
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Event as Change, Kind, Watch};
use druid_etcd_format::Revision;
use druid_store::codec::Packing;
use jiff::Timestamp;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(crate) use history::has_all_events;
use history::{ETCD_CALL_TIMEOUT, fingerprint, of_etcd, origin_of};
use leases::Leases;
pub(crate) use spool::SealedFile;
use spool::{Spool, SpoolError};

#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// `--snapstore-temp-directory`.
    pub(crate) directory: PathBuf,
    pub(crate) packing: Packing,
    /// The origin of the database when the cluster was located.
    pub(crate) origin: Option<Origin>,
    /// The member's data directory, if this process can read it.
    pub(crate) data_dir: Option<DataDir>,
}

#[derive(Debug)]
pub(crate) enum CaptureEvent {
    /// The spool has grown.
    Spooled(Spooled),
    /// The result of [`Command::Seal`].
    Sealed(Option<SealedFile>),
    /// The spool was sealed because of [`Command::SplitAfter`].
    Split(SealedFile),
    Ended(WatchEnd),
    /// The spool is lost.
    SpoolFailed(String),
}

#[derive(Debug)]
pub(crate) enum Command {
    /// Watch from this revision, if etcd's previous revision matches the observed or given fingerprint.
    Open(Revision, Option<Fingerprint>),
    /// End a watch that makes no progress.
    End,
    /// Stop reading the watch until [`Command::Resume`].
    Pause,
    Resume,
    /// Stop reading until [`Command::SplitAfter`] or [`Command::Release`], and acknowledge on the channel.
    Hold(oneshot::Sender<()>),
    /// Release the hold, and seal as soon as the spool reaches this revision.
    SplitAfter(Revision),
    /// Release the hold.
    Release,
    /// Seal the spool if it still starts at this revision.
    Seal(Option<Revision>),
}

/// A running capture. Dropping it stops the task and discards the spool.
#[derive(Debug)]
pub(crate) struct Capture {
    commands: mpsc::UnboundedSender<Command>,
    task: JoinHandle<()>,
}

impl Capture {
    /// Starts a task that waits for commands and reports events tagged with `number`.
    pub(crate) fn start(
        options: Options,
        etcd: Etcd,
        number: u64,
        event_sender: mpsc::Sender<(u64, CaptureEvent)>,
    ) -> Self {
        let (commands, received) = mpsc::unbounded_channel();
        let work = CaptureTask {
            options,
            etcd,
            number,
            event_sender,
            watch: None,
            paused: false,
            is_held: false,
            last_read: Instant::now(),
            next: Revision::FIRST,
            split: None,
            before: None,
            state: SpoolState::default(),
        };
        let task = tokio::spawn(work.run(received));
        Self { commands, task }
    }

    /// Sends a command. A capture that has ended ignores it.
    pub(crate) fn send(&self, command: Command) {
        let _ = self.commands.send(command);
    }

    /// Puts the watch on hold. The receiver resolves when reading has stopped.
    pub(crate) fn hold(&self) -> oneshot::Receiver<()> {
        let (held, is_held) = oneshot::channel();
        self.send(Command::Hold(held));
        is_held
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct CaptureTask {
    options: Options,
    etcd: Etcd,
    number: u64,
    event_sender: mpsc::Sender<(u64, CaptureEvent)>,
    watch: Option<Watch>,
    paused: bool,
    is_held: bool,
    /// When the task last waited for a watch response.
    last_read: Instant,
    /// The next expected revision.
    next: Revision,
    split: Option<Revision>,
    /// etcd's fingerprint of the revision that precedes the watch.
    before: Option<Fingerprint>,
    state: SpoolState,
}

enum Input {
    Command(Command),
    Response(Result<Vec<Change>, druid_etcd::Error>),
}

/// State that moves to a blocking thread for each append.
#[derive(Default)]
struct SpoolState {
    spool: Option<Spool>,
    leases: Leases,
    /// The fingerprint of the last revision, from all of its events.
    last: Option<Fingerprint>,
    /// The events up to this revision are late.
    backlog_end: i64,
}

/// A longer interruption makes the timestamps of the waiting events unreliable.
const MAX_READ_DELAY: Duration = Duration::from_secs(1);
/// The end of a backlog for which etcd has reported no revision. Every event is late until etcd does.
const UNKNOWN_BACKLOG_END: i64 = i64::MAX;
const WATCH_OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait for a watch response restarts after this time. Keep-alives detect a dead connection, and the snapshotter
/// detects a stalled watch.
const WATCH_POLL_TIMEOUT: Duration = Duration::from_mins(1);

impl CaptureTask {
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        loop {
            let reads = self.watch.is_some() && !self.paused && !self.is_held;
            if reads && self.last_read.elapsed() > MAX_READ_DELAY {
                self.note_backlog().await;
            }

            let batch = async {
                match self.watch.as_mut().filter(|_| reads) {
                    Some(watch) => watch.next(WATCH_POLL_TIMEOUT).await,
                    None => std::future::pending().await,
                }
            };
            let input = tokio::select! {
                biased;
                command = commands.recv() => command.map(Input::Command),
                batch = batch => Some(Input::Response(batch.map(|batch| batch.events))),
            };
            if reads {
                self.last_read = Instant::now();
            }

            match input {
                None => return,
                Some(Input::Command(command)) => self.execute(command).await,
                Some(Input::Response(Ok(events))) => self.receive(events).await,
                Some(Input::Response(Err(error))) => {
                    if !matches!(error.kind, Kind::DeadlineExceeded(_)) {
                        self.ended(&error).await;
                    }
                }
            }
        }
    }

    async fn execute(&mut self, command: Command) {
        match command {
            Command::Open(from, before) => self.open(from, before).await,
            Command::Pause => self.paused = true,
            Command::Resume => self.paused = false,
            Command::End => {
                if self.watch.take().is_some() {
                    self.send_event(CaptureEvent::Ended(WatchEnd::Stalled))
                        .await;
                }
            }
            Command::Hold(held) => {
                self.is_held = true;
                // If the requester is gone, a release follows.
                let _ = held.send(());
            }
            Command::SplitAfter(revision) => {
                self.split = Some(revision);
                self.is_held = false;
                self.split().await;
            }
            Command::Release => self.is_held = false,
            Command::Seal(start) => {
                if self.state.spool.as_ref().map(|it| it.has.start) != start {
                    self.send_event(CaptureEvent::Sealed(None)).await;
                } else if let Some(sealed) = self.seal().await {
                    self.send_event(CaptureEvent::Sealed(sealed)).await;
                }
                // The watch can outlive a failed query, which must not make all further deltas late.
                if self.watch.is_some() && self.state.backlog_end == UNKNOWN_BACKLOG_END {
                    self.note_backlog().await;
                }
            }
        }
    }

    /// The watch still delivers the events that it has buffered after etcd has stopped, so a failed query marks them too.
    async fn note_backlog(&mut self) {
        let revision = (self.etcd)().local_revision(WATCH_OPEN_TIMEOUT).await;
        self.state.backlog_end = revision.unwrap_or(UNKNOWN_BACKLOG_END);
    }

    async fn open(&mut self, from: Revision, before: Option<Fingerprint>) {
        self.watch = None;
        self.paused = false;
        self.next = from;
        let client = (self.etcd)();
        let end = match self.compare_history(&client, from, before).await {
            Ok(History::Same) => None,
            Ok(History::Other) => Some(WatchEnd::OtherHistory),
            Ok(History::Unknown) => Some(WatchEnd::Compacted),
            Err(error) => return self.ended(&error).await,
        };
        if let Some(end) = end {
            return self.send_event(CaptureEvent::Ended(end)).await;
        }
        match client.watch(b"", from.get(), WATCH_OPEN_TIMEOUT).await {
            Ok(watch) => {
                self.state.backlog_end = watch.opened_at;
                self.watch = Some(watch);
                self.last_read = Instant::now();
            }
            Err(error) => self.ended(&error).await,
        }
    }

    /// Compares etcd's revision before `from` with the observed or given fingerprint. If there is none, as after a
    /// revision bump, the origins are compared, and etcd's fingerprint is recorded.
    async fn compare_history(
        &mut self,
        client: &Client,
        from: Revision,
        given: Option<Fingerprint>,
    ) -> Result<History, druid_etcd::Error> {
        let before = Revision::new(from.get() - 1).filter(|it| *it > Revision::FIRST);
        let Some(before) = before else {
            return Ok(History::Same);
        };
        let etcd = of_etcd(client, before).await?;
        let known = [self.state.last, self.before, given];
        let known = known.iter().flatten().find(|it| it.revision == before);
        let history = match known {
            Some(known) => known.compare(etcd),
            None if origin_of(client, self.options.data_dir.as_ref())
                .await?
                .is_some_and(|it| Some(it) != self.options.origin) =>
            {
                History::Other
            }
            None => History::Same,
        };
        self.before = etcd;
        let is_observed = self.state.last.is_some_and(|last| last.revision == before);
        if history == History::Same
            && !is_observed
            && matches!(
                has_all_events(client, before, ETCD_CALL_TIMEOUT).await,
                Ok(true)
            )
        {
            self.state.last = etcd;
        }
        Ok(history)
    }

    async fn ended(&mut self, error: &druid_etcd::Error) {
        self.watch = None;
        let end = match &error.kind {
            Kind::Compacted(_) => WatchEnd::Compacted,
            Kind::DeadlineExceeded(_)
            | Kind::Unreachable(_)
            | Kind::Unavailable(_)
            | Kind::Declined(_)
            | Kind::Tls(_)
            | Kind::RequestTimedOut(_)
            | Kind::LeaderChanged
            | Kind::NoLeader
            | Kind::NotLeader
            | Kind::FutureRevision
            | Kind::NoSpace
            | Kind::Refused(_)
            | Kind::Unauthenticated(_)
            | Kind::PermissionDenied(_)
            | Kind::BadAnswer(_)
            | Kind::NotRelayed(_)
            | Kind::Other { .. } => WatchEnd::Failed(error.to_string()),
        };
        self.send_event(CaptureEvent::Ended(end)).await;
    }

    async fn send_event(&mut self, event: CaptureEvent) {
        // The receiver is gone only if the driver has been dropped.
        let _ = self.event_sender.send((self.number, event)).await;
    }

    /// Spools the events up to the first revision that no delta can hold, and ends the watch there.
    async fn receive(&mut self, mut events: Vec<Change>) {
        let oversized = events.iter().find(|event| !fits_in_delta(event));
        let Some(revision) = oversized.and_then(|event| Revision::new(event.mod_revision())) else {
            return self.spool(events).await;
        };

        events.retain(|event| event.mod_revision() < revision.get());
        self.spool(events).await;
        if self.watch.take().is_some() {
            self.send_event(CaptureEvent::Ended(WatchEnd::Oversized(revision)))
                .await;
        }
    }

    /// Appends events, and seals at the split revision so that no delta spans it.
    async fn spool(&mut self, mut events: Vec<Change>) {
        if events.is_empty() {
            return;
        }
        // The queries take time, which must not date the events.
        let received_at = druid_common::clock::now();
        let client = (self.etcd)();
        self.state.leases.learn(&client, &events).await;
        while !events.is_empty() {
            let split = self.split.map_or(i64::MAX, Revision::get);
            let below = events.partition_point(|it| it.mod_revision() <= split);
            if below == 0 {
                self.split = None;
                continue;
            }
            let rest = events.split_off(below);
            if !self.append(events, received_at).await || !self.split().await {
                return;
            }
            events = rest;
        }
    }

    /// Seals the spool if it has reached the split revision. Reports a failure and then returns `false`.
    async fn split(&mut self) -> bool {
        let end = self.state.spool.as_ref().map(|it| it.has.to);
        if end.is_none() || end != self.split {
            return true;
        }
        self.split = None;
        match self.seal().await {
            Some(Some(sealed)) => self.send_event(CaptureEvent::Split(sealed)).await,
            Some(None) => {}
            None => return false,
        }
        true
    }

    /// Appends events to the spool. Reports a failure and then returns `false`.
    async fn append(&mut self, events: Vec<Change>, received_at: Timestamp) -> bool {
        let mut state = std::mem::take(&mut self.state);
        let options = self.options.clone();
        let next = self.next;
        let done = tokio::task::spawn_blocking(move || {
            let next = state.append(&options, next, &events, received_at);
            (state, next)
        });
        match done.await {
            Ok((state, Ok(next))) => {
                self.state = state;
                self.next = next;
                if let Some(has) = self.state.spool.as_ref().map(|it| it.has) {
                    self.send_event(CaptureEvent::Spooled(has)).await;
                }
                true
            }
            Ok((state, Err(AppendError::Gap { after, found }))) => {
                self.state = state;
                self.watch = None;
                if let Some(has) = self.state.spool.as_ref().map(|it| it.has) {
                    self.send_event(CaptureEvent::Spooled(has)).await;
                }
                self.send_event(CaptureEvent::Ended(WatchEnd::Gap { after, found }))
                    .await;
                false
            }
            Ok((_, Err(AppendError::Spool(error)))) => self.fail_spool(error.to_string()).await,
            Err(error) => self.fail_spool(error.to_string()).await,
        }
    }

    async fn fail_spool(&mut self, why: String) -> bool {
        self.watch = None;
        self.state = SpoolState::default();
        self.send_event(CaptureEvent::SpoolFailed(why)).await;
        false
    }

    /// Seals the spool. Reports a failure and then returns `None`.
    async fn seal(&mut self) -> Option<Option<SealedFile>> {
        let Some(spool) = self.state.spool.take() else {
            return Some(None);
        };
        let end = self.state.last;
        match tokio::task::spawn_blocking(move || spool.seal(end)).await {
            Ok(Ok(sealed)) => Some(Some(sealed)),
            Ok(Err(error)) => {
                self.fail_spool(error.to_string()).await;
                None
            }
            Err(error) => {
                self.fail_spool(error.to_string()).await;
                None
            }
        }
    }
}

fn fits_in_delta(event: &Change) -> bool {
    match event {
        Change::Put(kv) => Encoder::fits(&kv.key, &kv.value),
        Change::Delete { key, .. } => Encoder::fits(key, &[]),
    }
}

enum AppendError {
    Gap { after: Revision, found: Revision },
    Spool(SpoolError),
}

impl SpoolState {
    /// Appends events and returns the next expected revision.
    fn append(
        &mut self,
        options: &Options,
        mut next: Revision,
        events: &[Change],
        now: Timestamp,
    ) -> Result<Revision, AppendError> {
        for event in events {
            let found = Revision::new(event.mod_revision())
                .ok_or_else(|| AppendError::Spool(SpoolError::Revision(event.mod_revision())))?;
            let same_revision = self.spool.as_ref().is_some_and(|it| it.has.to == found);
            if found != next && !same_revision {
                let after = Revision::new(next.get() - 1).unwrap_or(Revision::FIRST);
                return Err(AppendError::Gap { after, found });
            }
            let spool = match &mut self.spool {
                Some(spool) => spool,
                none @ None => {
                    let spool =
                        Spool::create(&options.directory, options.packing, found, self.last);
                    none.insert(spool.map_err(AppendError::Spool)?)
                }
            };
            spool
                .push(event, now, self.backlog_end, &self.leases)
                .map_err(AppendError::Spool)?;
            next = found.next();
        }
        let last = events
            .chunk_by(|a, b| a.mod_revision() == b.mod_revision())
            .next_back();
        self.last = last.and_then(fingerprint);
        Ok(next)
    }
}

/// Returns a client for the local member. Called for each use, because certificates are rotated.
pub(crate) type Etcd = Arc<dyn Fn() -> Client + Send + Sync>;
