//! The task that executes the snapshotter's actions.

mod audit;
mod delta_upload;
mod timeline;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::auth::AuthState;
use druid_backup_core::history::Fingerprint;
use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Name, UnixSeconds};
use druid_backup_core::snapshotter::{
    Action, Answer, Event, FullSnapshotReason, Lease, RequestedSnapshot, Sealed, Snapshotter,
    SnapshotterState,
};
use druid_backup_core::timeline::{TimelineId, TimelineStatus};
use druid_common::clock::now;
use druid_common::schedule::CronSchedule;
use druid_etcd::Client;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::Revision;
use druid_sidecar_core::metrics::Failure;
use druid_store::StoreError;
use druid_store::encrypted::upload_name;
use druid_store::location::Location;
use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use thiserror::Error;
use tokio::sync::{Mutex, broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::survey::{ETCD_CALL_TIMEOUT, OwnTimeline, SurveyError};
use super::{Etcd, Leadership, Leases, Notice, Order, SnapshotterOptions};
use crate::capture::{self, Capture, CaptureEvent, Command, SealedFile};
use crate::collect::{CollectionSummary, Collector};
use crate::full::{self, FullError};
use audit::{AuditReport, Baseline};
use delta_upload::{DeltaUploadError, upload_delta};
use timeline::Surveyed;

/// Timeout for the capture to acknowledge a hold.
const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Driver {
    machine: Snapshotter<CronSchedule>,
    options: SnapshotterOptions,
    etcd: Etcd,
    location: Location,
    state: watch::Sender<SnapshotterState>,
    leases: watch::Sender<Leases>,
    notices: broadcast::Sender<Notice>,
    completion_sender: mpsc::Sender<(TaskId, Completion)>,
    completions: mpsc::Receiver<(TaskId, Completion)>,
    event_sender: mpsc::Sender<(u64, CaptureEvent)>,
    capture_events: mpsc::Receiver<(u64, CaptureEvent)>,
    numbers: u64,
    capture: Option<(u64, Capture)>,
    /// The first revision of the most recently reported spool.
    spooled: Option<Revision>,
    files: BTreeMap<u64, SealedFile>,
    /// The fingerprint of the last sealed or stored revision.
    end: Option<Fingerprint>,
    tasks: BTreeMap<Task, Running>,
    requests: BTreeMap<u64, oneshot::Sender<Answer>>,
    /// Whether deltas are enabled or were requested. Only then does a survey compare histories.
    compares_history: bool,
    /// Set from a successful survey until the next [`Action::CancelAll`].
    own: Option<Arc<OwnTimeline>>,
    standing: watch::Sender<Option<TimelineStatus>>,
    /// A timeline that the next survey must leave to another writer.
    disputed: Option<TimelineId>,
    next_audit: Instant,
    /// Set while spot checks stand in for complete audits.
    baseline: Option<Box<Baseline>>,
    /// The time between complete listings, if the store is large.
    listing_interval: Option<Duration>,
    collected_at: Option<Instant>,
    handover_end: Instant,
    /// The users and roles of the newest full snapshot.
    stored_auth: Option<AuthState>,
    /// The snapshot that did not match the encryption keys in the last audit.
    outdated: Option<Key>,
    /// An outdated snapshot for which a full snapshot was taken. With a wrong clock, it can remain in the newest chain.
    replaced: Option<Key>,
    /// Whether this member has stored a full snapshot since the last [`Action::CancelAll`].
    has_taken_full: bool,
    /// The directory from which the next full snapshot is copied. After a failed copy, etcd sends one snapshot itself.
    copy_from: Option<DataDir>,
    collector: Arc<Mutex<Collector>>,
    finished: bool,
    chance: SmallRng,
}

/// A kind of background task. At most one task of each kind runs at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Survey,
    Audit,
    Revision,
    Full,
    Upload,
    Collect,
}

/// Identifies a task instance, so that results of superseded tasks can be ignored.
type TaskId = (Task, u64);

#[derive(Debug)]
struct Running {
    number: u64,
    handle: JoinHandle<()>,
    /// Dropping this sender makes the task clean up and end.
    cancel: Option<oneshot::Sender<()>>,
}

/// A message from a background task.
#[derive(Debug)]
enum Completion {
    Event(Event),
    Surveyed(Result<Box<Surveyed>, SurveyError>),
    Audited(Result<AuditReport, SurveyError>),
    SpotChecked(Box<Baseline>),
    /// The auth state was read before the snapshot started.
    Full(
        Result<Option<Object>, FullError>,
        Option<AuthState>,
        Duration,
    ),
    Delta(u64, Result<Object, DeltaUploadError>, Duration),
    Revision(Result<Revision, RevisionError>),
    Collected(Result<CollectionSummary, StoreError>),
    /// The audit before a garbage collection has failed.
    CollectionSkipped(SurveyError),
}

/// Why etcd's revision is unknown.
#[derive(Debug, Error)]
enum RevisionError {
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error("etcd reported invalid revision {0}")]
    Invalid(i64),
}

impl Driver {
    pub(super) fn new(
        options: SnapshotterOptions,
        etcd: Etcd,
        location: Location,
        leases: watch::Sender<Leases>,
        notices: broadcast::Sender<Notice>,
    ) -> Self {
        let machine = Snapshotter::new(options.config, options.schedule.clone());
        let state = watch::Sender::new(machine.state(now()));
        let (completion_sender, completions) = mpsc::channel(16);
        let (event_sender, capture_events) = mpsc::channel(4);
        let compares_history = options.config.delta_period.is_some();
        Self {
            copy_from: options.data_dir.clone(),
            collector: Arc::new(Mutex::new(Collector::new(
                options.retention,
                options.parts,
                options.temporary.clone(),
            ))),
            machine,
            options,
            etcd,
            location,
            state,
            leases,
            notices,
            completion_sender,
            completions,
            event_sender,
            capture_events,
            numbers: 0,
            capture: None,
            spooled: None,
            files: BTreeMap::new(),
            end: None,
            tasks: BTreeMap::new(),
            requests: BTreeMap::new(),
            compares_history,
            own: None,
            standing: watch::Sender::new(None),
            disputed: None,
            next_audit: Instant::now(),
            baseline: None,
            listing_interval: None,
            collected_at: None,
            handover_end: Instant::now(),
            stored_auth: None,
            outdated: None,
            replaced: None,
            has_taken_full: false,
            finished: false,
            chance: SmallRng::seed_from_u64(now().subsec_nanosecond().unsigned_abs().into()),
        }
    }

    pub(super) fn subscribe(
        &self,
    ) -> (
        watch::Receiver<SnapshotterState>,
        watch::Receiver<Option<TimelineStatus>>,
    ) {
        (self.state.subscribe(), self.standing.subscribe())
    }

    pub(super) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        while !self.finished {
            let sleep = self.machine.next_wakeup().map(|it| {
                let wait = it.duration_since(now()).max(SignedDuration::ZERO);
                // Wake at least once a minute to detect clock jumps.
                wait.unsigned_abs().min(Duration::from_mins(1)) + Duration::from_millis(1)
            });
            let sleep = tokio::time::sleep(sleep.unwrap_or(Duration::from_mins(1)));
            let may_audit = self.own.is_some() && !self.tasks.contains_key(&Task::Audit);
            let event = tokio::select! {
                order = orders.recv() => {
                    let Some(order) = order else { return };
                    self.order(order)
                }
                received = self.completions.recv() => {
                    received.and_then(|(task_id, completion)| self.on_completion(task_id, completion))
                }
                received = self.capture_events.recv() => {
                    received.and_then(|(number, event)| self.on_capture(number, event))
                }
                () = tokio::time::sleep_until(self.next_audit), if may_audit => {
                    self.audit();
                    None
                }
                () = sleep => Some(Event::Tick),
            };
            let Some(event) = event else { continue };
            self.feed(event);
            self.state.send_replace(self.machine.state(now()));
        }
    }

    fn feed(&mut self, event: Event) {
        let chance = self.chance.random_range(0..1000);
        for action in self.machine.on(event, now(), chance) {
            tracing::debug!(?action, "executing snapshotter action");
            self.act(action);
        }
    }

    fn order(&mut self, order: Order) -> Option<Event> {
        Some(match order {
            Order::Lead(Leadership::Leader) => Event::BecameLeader,
            Order::Lead(Leadership::Follower) => Event::BecameFollower,
            Order::Lead(Leadership::Unknown) => Event::LeaderUnknown,
            Order::Corrupt(key) => corrupt(&key),
            Order::Ask {
                wanted,
                within,
                answer,
            } => {
                self.compares_history |= wanted == RequestedSnapshot::Delta;
                let id = self.number();
                self.requests.insert(id, answer);
                let deadline = now().saturating_add(within).ok()?;
                Event::Requested {
                    id,
                    wanted,
                    deadline,
                }
            }
            Order::CompareAuth { auth, has_changed } => {
                // The requester may be gone.
                let _ = has_changed.send(self.has_auth_changed(auth));
                return None;
            }
            Order::Stop { within } => Event::Stop {
                deadline: now().saturating_add(within).ok()?,
            },
        })
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Survey => self.survey(),
            Action::QueryRevision => self.query_revision(),
            Action::OpenWatch { from } => self.open(from),
            Action::CloseWatch => self.capture = None,
            Action::EndWatch => self.command(Command::End),
            Action::PauseWatch => self.command(Command::Pause),
            Action::ResumeWatch => self.command(Command::Resume),
            Action::SplitAfter(revision) => self.command(Command::SplitAfter(revision)),
            Action::ReleaseWatch => self.command(Command::Release),
            Action::Seal => self.command(Command::Seal(self.spooled)),
            Action::Discard { id } => drop(self.files.remove(&id)),
            Action::Upload { id, created } => self.upload(id, created),
            Action::TakeFull {
                why,
                is_final,
                skip_at_revision,
            } => {
                tracing::info!(%why, is_final, "taking a full snapshot");
                self.take_full(is_final, skip_at_revision);
            }
            Action::CancelFull => self.cancel_full(),
            Action::RenewLease(lease) => self.leases.send_modify(|leases| match lease {
                Lease::Full { last, created } => leases.full = Some((last, created)),
                Lease::Delta { last } => leases.delta = Some((last, now())),
            }),
            Action::CollectGarbage => self.collect(),
            Action::Answer { id, answer } => {
                self.next_audit = Instant::now();
                if let Some(request) = self.requests.remove(&id) {
                    // The requester may be gone.
                    let _ = request.send(answer);
                }
            }
            Action::CancelAll => self.abandon(),
            Action::Finish => self.finished = true,
        }
    }

    fn command(&self, command: Command) {
        if let Some((_, capture)) = &self.capture {
            capture.send(command);
        }
    }

    /// Returns the ID that the next [`Self::spawn`] assigns, for a task that sends messages before it ends.
    fn next_task_id(&self, task: Task) -> TaskId {
        (task, self.numbers + 1)
    }

    fn spawn(
        &mut self,
        task: Task,
        cancel: Option<oneshot::Sender<()>>,
        work: impl Future<Output = Completion> + Send + 'static,
    ) {
        let number = self.number();
        let sender = self.completion_sender.clone();
        let handle = tokio::spawn(async move {
            let done = work.await;
            // The receiver is gone only if the driver has been dropped.
            let _ = sender.send(((task, number), done)).await;
        });
        let running = Running {
            number,
            handle,
            cancel,
        };
        if let Some(old) = self.tasks.insert(task, running) {
            old.handle.abort();
        }
    }

    fn on_completion(&mut self, (task, number): TaskId, completion: Completion) -> Option<Event> {
        // A task that was cancelled or replaced may already have sent its result.
        if self.tasks.get(&task)?.number != number {
            return None;
        }

        // Garbage collection reports its audit first, because it can run for much longer.
        let is_intermediate = matches!(
            (task, &completion),
            (Task::Collect, Completion::Audited(_))
                | (
                    _,
                    Completion::Event(Event::FullNamed { .. } | Event::FullStreamStarted { .. })
                )
        );
        if !is_intermediate {
            self.tasks.remove(&task);
        }

        Some(match completion {
            Completion::Revision(Ok(revision)) => Event::RevisionReceived(revision),
            Completion::Revision(Err(error)) => {
                tracing::warn!(why = %error, "reading the revision failed; will retry");
                self.notice(Notice::Failed(Failure::Etcd));
                Event::RevisionFailed(error.to_string())
            }
            Completion::Event(event) => event,
            Completion::Surveyed(Ok(surveyed)) => self.on_surveyed(*surveyed),
            Completion::Surveyed(Err(error)) => {
                tracing::warn!(%error, "comparing etcd with the backup store failed; will retry");
                let why = error.to_string();
                self.notice(Notice::Failed(FullError::from(error).class()));
                Event::SurveyFailed(why)
            }
            Completion::Audited(Ok(report)) => self.on_audited(report),
            Completion::SpotChecked(baseline) => {
                self.on_spot_checked(baseline);
                return None;
            }
            Completion::Audited(Err(error)) => {
                tracing::warn!(%error, "checking the backup store failed; will retry");
                return self.on_audit_failed(&error);
            }
            Completion::CollectionSkipped(error) => self.on_collection_skipped(error),
            Completion::Full(outcome, auth, took) => self.on_full(outcome, auth, took),
            Completion::Delta(id, outcome, took) => self.on_delta(id, outcome, took),
            Completion::Collected(round) => {
                if let Ok(CollectionSummary {
                    corrupt_base: Some((key, integrity)),
                    ..
                }) = &round
                    && integrity.is_repaired_by_new_snapshot(self.has_taken_full)
                {
                    self.feed(corrupt(key));
                }
                self.notice(Notice::Collected(round));
                Event::Collected
            }
        })
    }

    fn on_delta(
        &mut self,
        id: u64,
        outcome: Result<Object, DeltaUploadError>,
        took: Duration,
    ) -> Event {
        self.notice(Notice::Delta {
            outcome: outcome.as_ref().cloned().map_err(|_| Failure::Store),
            took,
        });

        match outcome {
            Ok(object) => {
                tracing::info!(object = %object.key, ?took, "delta snapshot uploaded");
                self.files.remove(&id);
                Event::DeltaDone { id, object }
            }
            Err(error) => {
                let why = error.to_string();
                tracing::warn!(%why, "delta snapshot upload failed; will retry");
                Event::DeltaFailed { id, why }
            }
        }
    }

    fn on_full(
        &mut self,
        outcome: Result<Option<Object>, FullError>,
        auth: Option<AuthState>,
        took: Duration,
    ) -> Event {
        let classified = match &outcome {
            Ok(object) => Ok(object.clone()),
            Err(error) => Err(error.class()),
        };
        self.notice(Notice::Full {
            outcome: classified,
            took,
        });
        self.copy_from = match &outcome {
            Err(error) if error.requires_stream() => None,
            Ok(_) | Err(_) => self.options.data_dir.clone(),
        };

        match outcome {
            Ok(Some(object)) => {
                tracing::info!(object = %object.key, ?took, "full snapshot taken");
                self.has_taken_full = true;
                self.stored_auth = auth;
                self.replaced = self.outdated.take();
                self.audit_after_full();
                Event::FullDone(object)
            }
            Ok(None) => Event::FullSkipped,
            Err(error) => {
                tracing::warn!(why = %error, "full snapshot failed");
                Event::FullFailed(error.to_string())
            }
        }
    }

    fn notice(&self, notice: Notice) {
        // There may be no receiver.
        let _ = self.notices.send(notice);
    }

    fn on_capture(&mut self, number: u64, event: CaptureEvent) -> Option<Event> {
        let current = self.capture.as_ref().is_some_and(|it| it.0 == number);
        if !current {
            return None;
        }
        Some(match event {
            CaptureEvent::Spooled(spool) => {
                self.spooled = Some(spool.start);
                Event::Spooled(spool)
            }
            CaptureEvent::Sealed(file) => Event::Sealed(file.map(|it| self.keep(it))),
            CaptureEvent::Split(file) => Event::Split(self.keep(file)),
            CaptureEvent::Ended(end) => {
                tracing::warn!(?end, "watch for delta snapshots ended");
                self.notice(Notice::Failed(Failure::Etcd));
                Event::WatchEnded(end)
            }
            CaptureEvent::SpoolFailed(why) => {
                tracing::warn!(%why, "spooling failed; events will be read from etcd again");
                self.notice(Notice::SpoolLost);
                Event::SpoolFailed(why)
            }
        })
    }

    fn keep(&mut self, file: SealedFile) -> Sealed {
        let id = self.number();
        let sealed = Sealed {
            id,
            start: file.start,
            last: file.last,
        };
        self.end = file.end;
        self.files.insert(id, file);
        sealed
    }

    fn query_revision(&mut self) {
        let client = (self.etcd)();
        self.spawn(Task::Revision, None, async move {
            Completion::Revision(read_revision(&client).await)
        });
    }

    fn open(&mut self, from: Revision) {
        if self.capture.is_none() {
            let options = capture::Options {
                data_dir: self.options.data_dir.clone(),
                directory: self.options.temporary.clone(),
                packing: self.options.packing,
                origin: self.own.as_ref().and_then(|it| it.origin),
            };
            let number = self.number();
            let event_sender = self.event_sender.clone();
            let capture = Capture::start(options, Arc::clone(&self.etcd), number, event_sender);
            self.capture = Some((number, capture));
        }
        self.command(Command::Open(from, self.end));
    }

    fn upload(&mut self, id: u64, created: Timestamp) {
        let (Some(sealed), Some(own)) = (self.files.get(&id).cloned(), self.own.clone()) else {
            return;
        };
        let store = Arc::clone(&self.location.store);
        let prefix = self.options.prefix.clone();
        let codec = self.options.packing.codec();
        let name = UnixSeconds::of(created)
            .and_then(|created| Name::delta(sealed.start, sealed.last, created, codec));
        let began = Instant::now();
        self.spawn(Task::Upload, None, async move {
            let outcome = match name {
                Some(name) => {
                    let name = upload_name(store.as_ref(), name);
                    own.audit().expect(&name);
                    let key = Key::new(&prefix, name).in_layout(own.timeline.layout());
                    let uploaded = upload_delta(store, key, &sealed).await;
                    if let Ok(delta) = &uploaded {
                        own.audit().record_upload(delta.key.clone());
                    }
                    uploaded
                }
                None => Err(DeltaUploadError::ClockBeforeEpoch),
            };
            Completion::Delta(id, outcome, began.elapsed())
        });
    }

    fn take_full(&mut self, is_final: bool, skip_at_revision: Option<Revision>) {
        let Some(own) = self.own.clone() else { return };
        let surveyor = self.surveyor();
        let options = self.options.clone();
        let data_dir = self.copy_from.clone();
        let missing_revision = self.revision_only_in_store();
        let held = self.capture.as_ref().map(|(_, capture)| capture.hold());
        let client = (self.etcd)();
        let store = Arc::clone(&self.location.store);
        let (cancel, cancelled) = oneshot::channel();
        let began = Instant::now();
        let (sender, mut message) = mpsc::channel(2);
        let task_id = self.next_task_id(Task::Full);
        let completions = self.completion_sender.clone();
        self.spawn(Task::Full, Some(cancel), async move {
            if let Some(held) = held {
                // A capture that has ended does not read either, so an error is harmless.
                let _ = tokio::time::timeout(HOLD_TIMEOUT, held).await;
            }
            // The audit also renews an expired auth token, which the stream cannot do.
            let (auth, request) = match AuditReport::take(&surveyor, &own, true).await {
                Ok((report, audited)) if report.permits_writes() => {
                    (report.auth, options.full_request(&audited.listing))
                }
                Ok((report, _)) => return Completion::Audited(Ok(report)),
                Err(error) => return Completion::Full(Err(error.into()), None, began.elapsed()),
            };
            let request = full::Request {
                data_dir,
                is_final,
                skip_at_revision,
                missing_revision,
                ..request
            };
            let pass_on = async {
                while let Some(event) = message.recv().await {
                    let _ = completions.send((task_id, Completion::Event(event))).await;
                }
            };
            let take = async {
                let taken = full::take(&request, &client, &store, &sender, cancelled).await;
                if let Ok(Some(object)) = &taken {
                    own.audit().expect(&object.key.name);
                }
                drop(sender);
                taken
            };
            let (taken, ()) = tokio::join!(take, pass_on);
            Completion::Full(taken, auth, began.elapsed())
        });
    }

    /// Returns a revision that the member has lost, provided that deltas can continue the stored chain. Otherwise an incomplete full
    /// snapshot is better than no backup of the later writes.
    fn revision_only_in_store(&self) -> Option<Revision> {
        if !self.machine.can_continue_without_full() {
            return None;
        }

        let report = self.options.data_dir.as_ref()?.scan_report().ok()??;
        report.missing_revision
    }

    /// Cancels cooperatively, so that the store can abort the upload. The task's result is ignored.
    fn cancel_full(&mut self) {
        if let Some(mut running) = self.tasks.remove(&Task::Full) {
            drop(running.cancel.take());
        }
    }

    fn abandon(&mut self) {
        self.cancel_full();
        for running in std::mem::take(&mut self.tasks).into_values() {
            running.handle.abort();
        }
        self.capture = None;
        self.end = None;
        self.own = None;
        self.has_taken_full = false;
        self.standing.send_replace(None);
        self.files.clear();
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.abandon();
    }
}

fn corrupt(key: &Key) -> Event {
    Event::FullRequired(FullSnapshotReason::Broken(format!("{key} is corrupt")))
}

async fn read_revision(client: &Client) -> Result<Revision, RevisionError> {
    let revision = client.revision(ETCD_CALL_TIMEOUT).await?;
    Revision::new(revision).ok_or(RevisionError::Invalid(revision))
}
