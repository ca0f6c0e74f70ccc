//! The outer state machine: leadership, requests, shutdown, and the transitions into and out of [`Running`].

use druid_etcd_format::Revision;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::super::history::History;
use super::super::timeline::Conflict;
use super::failing::{FailingOps, Moment, Op};
use super::health::{Health, SnapshotterState};
use super::running::{RevisionRegressed, Running};
use super::shared::{PendingRequest, Role, Shared};
use super::view::StoreView;
use super::{
    Action, Answer, Config, Denial, Event, FullSnapshotReason, RequestedSnapshot, Schedule,
};

/// Backups are late after this many delta periods without confirmed coverage.
const PERIODS_UNTIL_LATE: i32 = 3;
/// Extra time for an upload before backups count as late.
const UPLOAD_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);
/// Enables the watch for a requested delta, but is too long to trigger a periodic delta.
const ON_DEMAND_DELTA_PERIOD: SignedDuration = SignedDuration::from_hours(10_000);
/// Number of consecutive failures after which the health is [`Health::Failing`].
const FAILURE_THRESHOLD: u32 = 2;

/// The snapshotter state machine. The documentation of [`super`] describes its rules.
#[derive(Debug)]
pub struct Snapshotter<S> {
    schedule: S,
    phase: Phase,
    shared: Shared,
    /// Whether a delta period was configured. `config.delta_period` is also set temporarily for on-demand deltas.
    periodic_deltas: bool,
    conflict: Option<Conflict>,
    unrestorable: Option<String>,
    /// See [`SnapshotterState::incomplete`].
    incomplete: Option<String>,
}

#[derive(Debug)]
enum Phase {
    Idle,
    Surveying {
        /// The sequence number at which the survey in progress started.
        running: Option<u64>,
    },
    Running(Box<Running>),
}

impl<S: Schedule> Snapshotter<S> {
    /// Creates an idle snapshotter.
    pub fn new(config: Config, schedule: S) -> Self {
        Self {
            schedule,
            periodic_deltas: config.delta_period.is_some(),
            phase: Phase::Idle,
            conflict: None,
            unrestorable: None,
            incomplete: None,
            shared: Shared {
                config,
                failing: FailingOps::default(),
                requests: Vec::new(),
                stop_deadline: None,
                catch_up_deadline: None,
                stop_sequence: 0,
                role: Role::Follower,
                full_failed: false,
                sequence: 0,
                actions: Vec::new(),
                diverged_since_last_full: false,
                finished: false,
                last_event_at: None,
            },
        }
    }

    /// Handles an event and returns the actions to execute, in order. `jitter` is a random number from 0 to 999 that
    /// keeps many sidecars from retrying simultaneously.
    pub fn on(&mut self, event: Event, now: Timestamp, jitter: u16) -> Vec<Action> {
        let moment = Moment { now, jitter };
        if self.shared.finished {
            return refuse_after_shutdown(&event);
        }
        self.compensate_clock_jump(now);
        self.shared.sequence += 1;
        self.handle_event(event, moment);
        self.step(moment);
        std::mem::take(&mut self.shared.actions)
    }

    /// Returns when the driver must send [`Event::Tick`] if no other event occurs.
    pub fn next_wakeup(&self) -> Option<Timestamp> {
        let now = self.shared.last_event_at?;
        let mut times: Vec<Timestamp> = self.shared.requests.iter().map(|it| it.deadline).collect();
        times.extend(self.shared.stop_deadline);
        times.extend(self.shared.catch_up_deadline);
        times.extend(self.shared.failing.0.values().map(|it| it.retry_at));
        match &self.phase {
            Phase::Idle | Phase::Surveying { .. } => {}
            Phase::Running(running) => times.extend(running.timers()),
        }
        times.into_iter().filter(|it| *it > now).min()
    }

    /// Returns whether deltas alone keep the store's newest chain current and restorable.
    pub fn can_continue_without_full(&self) -> bool {
        let Phase::Running(running) = &self.phase else {
            return false;
        };
        running.is_extending_chain() && self.unrestorable.is_none()
    }

    pub fn state(&self, now: Timestamp) -> SnapshotterState {
        let running = match &self.phase {
            Phase::Running(running) => Some(running.as_ref()),
            Phase::Idle | Phase::Surveying { .. } => None,
        };
        SnapshotterState {
            health: self.health(now),
            active: running.is_some(),
            base: running.and_then(|it| it.base.clone()),
            covered: running.and_then(|it| it.covered),
            observed: running.and_then(Running::highest_observed),
            as_of: running.and_then(|it| it.as_of),
            newest_delta: running.and_then(|it| it.newest_delta),
            spooled: running.map_or(0, Running::spooled),
            waiting: running.map_or(0, |it| it.queue.len()),
            full_running: running.is_some_and(|it| it.full.is_some()),
            incomplete: self.incomplete.clone(),
        }
    }

    fn health(&self, now: Timestamp) -> Health {
        let (as_of, since) = match &self.phase {
            Phase::Idle => return Health::Idle,
            Phase::Surveying { .. } => (None, now),
            Phase::Running(running) => (running.as_of, running.started),
        };
        let failing = |it: &&super::failing::FailingOp| it.failures >= FAILURE_THRESHOLD;
        if let Some(failure) = self.shared.failing.0.values().find(failing) {
            let why = failure.why.clone();
            return Health::Failing { message: why };
        }
        if let Some(why) = &self.unrestorable {
            let why = format!("the newest backup cannot be restored: {why}");
            return Health::Unrestorable { message: why };
        }
        let age = |it: Timestamp| now.duration_since(it).max(SignedDuration::ZERO);
        let newest = as_of.unwrap_or(since);
        let due = match self.shared.config.delta_period {
            Some(period) => Some(later(newest, period.saturating_mul(PERIODS_UNTIL_LATE))),
            // One scheduled snapshot may still be in progress, so backups are late only when the second is due.
            None => (self.schedule.next_after(newest)).and_then(|it| self.schedule.next_after(it)),
        };
        if due.is_some_and(|due| later(due, UPLOAD_GRACE_PERIOD) < now) {
            return Health::Late { age: age(newest) };
        }
        let age = as_of.map(age);
        self.conflict
            .clone()
            .map_or(Health::Healthy { age }, Health::Diverged)
    }

    /// Shifts all timers when the clock moves backward, so that their remaining durations stay the same.
    fn compensate_clock_jump(&mut self, now: Timestamp) {
        let last = self.shared.last_event_at.replace(now);
        let Some(previous) = last.filter(|it| *it > now) else {
            return;
        };
        let jump = previous.duration_since(now);
        let shift = |it: &mut Timestamp| *it = it.saturating_sub(jump).unwrap_or(Timestamp::MIN);
        self.shared
            .requests
            .iter_mut()
            .for_each(|it| shift(&mut it.deadline));
        self.shared.stop_deadline.iter_mut().for_each(shift);
        self.shared.catch_up_deadline.iter_mut().for_each(shift);
        let failing = self.shared.failing.0.values_mut();
        failing.for_each(|it| shift(&mut it.retry_at));
        match &mut self.phase {
            Phase::Idle | Phase::Surveying { .. } => {}
            Phase::Running(running) => {
                running.shift_timers(shift);
                running.next_full = self.schedule.next_after(now);
            }
        }
    }

    fn handle_event(&mut self, event: Event, moment: Moment) {
        match event {
            Event::Tick => {}
            Event::Audited {
                conflict,
                unrestorable,
            } => {
                self.conflict = conflict;
                self.unrestorable = unrestorable;
                self.shared.failing.clear(Op::Audit);
            }
            Event::AuditFailed(why) => self.shared.record_failure(Op::Audit, why, moment),
            Event::TimelineLost => self.reset_to_idle(),
            Event::BecameLeader => self.set_role(Role::Leader),
            Event::BecameFollower => self.set_role(Role::Follower),
            Event::LeaderUnknown => self.set_role(Role::Unknown),
            Event::Surveyed {
                store,
                etcd,
                history,
            } => self.on_surveyed(*store, etcd, history, moment),
            Event::SurveyFailed(why) => {
                if let Phase::Surveying { running } = &mut self.phase
                    && let Some(sequence) = running.take()
                {
                    // Only requests that preceded this survey fail. Later requests get their own attempt.
                    let answer = Answer::Refused(Denial::Failed(why.clone()));
                    self.shared.answer(&answer, |it| it.sequence <= sequence);
                    self.shared.record_failure(Op::Survey, why, moment);
                    if !self.shared.requests.is_empty() {
                        self.shared.failing.skip_backoff(Op::Survey, moment.now);
                    }
                }
            }
            Event::Requested {
                id,
                wanted,
                deadline,
            } => {
                let sequence = self.shared.sequence;
                self.shared.retry_now(wanted, moment.now);
                self.shared.requests.push(PendingRequest {
                    id,
                    wanted,
                    deadline,
                    sequence,
                    delta: None,
                });
            }
            Event::Stop { deadline } => self.begin_shutdown(deadline, moment.now),
            event @ (Event::RevisionReceived(_)
            | Event::RevisionFailed(_)
            | Event::Spooled(_)
            | Event::Sealed(_)
            | Event::Split(_)
            | Event::WatchEnded(_)
            | Event::SpoolFailed(_)
            | Event::FullNamed { .. }
            | Event::FullStreamStarted { .. }
            | Event::FullDone(_)
            | Event::FullRequired(_)
            | Event::FullSkipped
            | Event::FullFailed(_)
            | Event::DeltaDone { .. }
            | Event::DeltaFailed { .. }
            | Event::Collected) => self.forward_to_running(event, moment),
        }
    }

    fn forward_to_running(&mut self, event: Event, moment: Moment) {
        let Phase::Running(running) = &mut self.phase else {
            return;
        };
        if matches!(event, Event::FullDone(_)) {
            self.shared.diverged_since_last_full = false;
        }
        if let Err(RevisionRegressed) = running.handle_event(event, &mut self.shared, moment) {
            self.reset_to_idle();
            self.shared.diverged_since_last_full = true;
        }
    }

    fn set_role(&mut self, role: Role) {
        // The final flush completes even if leadership moves during shutdown.
        if self.shared.stop_deadline.is_some() {
            return;
        }
        self.shared.role = role;
        if role == Role::Follower {
            self.reset_to_idle();
        }
    }

    /// Cancels all work and becomes idle. The next leader reads the events that were not uploaded from etcd again.
    fn reset_to_idle(&mut self) {
        match self.phase {
            Phase::Idle => {}
            Phase::Surveying { .. } | Phase::Running(_) => {
                self.shared.emit(Action::CancelAll);
            }
        }
        for request in &mut self.shared.requests {
            request.delta = None;
        }
        self.shared.failing = FailingOps::default();
        self.phase = Phase::Idle;
    }

    fn on_surveyed(&mut self, store: StoreView, etcd: Revision, history: History, moment: Moment) {
        if !matches!(self.phase, Phase::Surveying { .. }) {
            return;
        }
        self.shared.failing.clear(Op::Survey);
        let due = self.full_snapshot_due_at_startup(&store, history, moment.now);
        // A chain that is broken or may belong to another history is never extended.
        let extend_chain = !matches!(
            due,
            Some(
                FullSnapshotReason::Diverged
                    | FullSnapshotReason::HistoryUnverified
                    | FullSnapshotReason::Broken(_)
                    | FullSnapshotReason::NoBase
            )
        );
        let next_full = self.schedule.next_after(moment.now);
        let running = Running::new(
            store,
            extend_chain,
            due,
            next_full,
            &self.shared,
            moment.now,
            etcd,
        );
        self.phase = Phase::Running(Box::new(running));
    }

    /// Returns why a new leader must take a full snapshot. Reasons that forbid extending the chain come first.
    fn full_snapshot_due_at_startup(
        &self,
        store: &StoreView,
        history: History,
        now: Timestamp,
    ) -> Option<FullSnapshotReason> {
        let Some(base) = &store.base else {
            return Some(FullSnapshotReason::NoBase);
        };
        if self.shared.diverged_since_last_full || history == History::Other {
            return Some(FullSnapshotReason::Diverged);
        }
        if let Some(why) = &store.broken {
            return Some(FullSnapshotReason::Broken(why.clone()));
        }
        // An unknown history is harmless if deltas are disabled, because no chain is extended, or if the store is at
        // the first revision, which all histories share.
        let deltas_enabled = self.shared.config.delta_period.is_some();
        let history_matters = deltas_enabled && store.covered != Some(Revision::FIRST);
        if history == History::Unknown && history_matters {
            return Some(FullSnapshotReason::HistoryUnverified);
        }
        if base.key.name.is_final() {
            return Some(FullSnapshotReason::FinalBase);
        }
        if self.shared.full_failed {
            return Some(FullSnapshotReason::Failed);
        }
        let created = base.key.name.created().time();
        if now.duration_since(created) > self.schedule.window() {
            return Some(FullSnapshotReason::BaseTooOld);
        }
        let missed = self
            .schedule
            .next_after(created)
            .is_some_and(|it| it <= now);
        missed.then_some(FullSnapshotReason::ScheduleMissed)
    }

    fn begin_shutdown(&mut self, deadline: Timestamp, now: Timestamp) {
        if self.shared.stop_deadline.is_some() {
            return;
        }
        self.shared.stop_deadline = Some(deadline);
        self.shared.catch_up_deadline = Some(later(now, deadline.duration_since(now) / 2));
        self.shared.stop_sequence = self.shared.sequence;
        for op in [Op::Upload, Op::Revision, Op::Watch] {
            self.shared.failing.skip_backoff(op, now);
        }
        let full = |it: &PendingRequest| matches!(it.wanted, RequestedSnapshot::Full { .. });
        self.shared.answer(&Answer::Refused(Denial::Stopping), full);
        if let Phase::Running(running) = &mut self.phase {
            running.cancel_full(&mut self.shared);
        }
    }

    /// Starts all work that is due.
    fn step(&mut self, moment: Moment) {
        let now = moment.now;
        self.expire_requests(now);
        self.toggle_on_demand_watch();
        if matches!(self.phase, Phase::Idle) && self.shared.role == Role::Leader {
            self.phase = Phase::Surveying { running: None };
        }
        let timed_out = self
            .shared
            .stop_deadline
            .is_some_and(|deadline| deadline <= now);
        let done = match &mut self.phase {
            Phase::Idle => {
                self.shared.refuse_all(match self.shared.role {
                    Role::Unknown => Denial::LeaderUnknown,
                    Role::Follower | Role::Leader => Denial::NotLeader,
                });
                true
            }
            Phase::Surveying { running } => {
                let ready = self.shared.failing.may_attempt(Op::Survey, now);
                if self.shared.stop_deadline.is_none() && running.is_none() && ready {
                    *running = Some(self.shared.sequence);
                    self.shared.emit(Action::Survey);
                }
                true
            }
            Phase::Running(running) => {
                running.step(&mut self.shared, &self.schedule, moment);
                running.is_flushed(&self.shared)
            }
        };
        if self.shared.stop_deadline.is_some() && (done || timed_out) {
            self.shared.refuse_all(Denial::Stopping);
            self.incomplete = self.unstored();
            self.reset_to_idle();
            self.shared.emit(Action::Finish);
            self.shared.finished = true;
        }
    }

    /// Describes the writes that a shutdown at this moment leaves out of the store.
    fn unstored(&self) -> Option<String> {
        let failure = self.shared.failing.0.values().next().map(|it| &it.why);
        let what = match &self.phase {
            Phase::Idle => None,
            Phase::Surveying { .. } => (self.periodic_deltas || failure.is_some())
                .then(|| "the backup had not started".to_owned()),
            Phase::Running(running) => running.unstored(self.periodic_deltas),
        }?;
        Some(match failure {
            Some(why) => format!("{what}: {why}"),
            None => what,
        })
    }

    /// Enables the watch only while a delta request is pending, if periodic deltas are disabled. Each change triggers a
    /// new survey, because a chain is extended only after its history is verified.
    fn toggle_on_demand_watch(&mut self) {
        let delta_requested = |it: &PendingRequest| it.wanted == RequestedSnapshot::Delta;
        let delta_requested = self.shared.requests.iter().any(delta_requested);
        let full = matches!(&self.phase, Phase::Running(running) if running.full.is_some());
        let needs_toggle = self.shared.config.delta_period.is_some() != delta_requested;
        if self.periodic_deltas || !needs_toggle || full || self.shared.stop_deadline.is_some() {
            return;
        }
        self.shared.config.delta_period = delta_requested.then_some(ON_DEMAND_DELTA_PERIOD);
        self.reset_to_idle();
    }

    fn expire_requests(&mut self, now: Timestamp) {
        let failing = self.shared.failing.0.values();
        let last_failure = failing
            .map(|it| format!("; {}", it.why))
            .next()
            .unwrap_or_default();
        let answer = Answer::Refused(Denial::TimedOut { last_failure });
        self.shared.answer(&answer, |it| it.deadline <= now);
    }
}

/// Refuses requests that arrive after shutdown and ignores all other events.
fn refuse_after_shutdown(event: &Event) -> Vec<Action> {
    if let Event::Requested { id, .. } = event {
        let answer = Answer::Refused(Denial::Stopping);
        return vec![Action::Answer { id: *id, answer }];
    }
    Vec::new()
}
