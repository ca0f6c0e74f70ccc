//! The outer state machine: leadership, requests, shutdown, and the transitions into and out of [`Running`].
//!
//! **Only a survey enters [`Running`], and any doubt about the cluster's history leaves it.** Nothing that [`Running`] knew
//! about the store or about etcd outlives that phase, so each new leader verifies the chain before it extends it.

use druid_etcd_format::Revision;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use super::super::history::History;
use super::super::timeline::Conflict;
use super::failing::{FailingOps, Moment, Op};
use super::health::{Health, SnapshotterState};
use super::running::{Coverage, RevisionRegressed, Running};
use super::shared::{PendingRequest, Role, Shared, Shutdown};
use super::view::StoreView;
use super::{Action, Answer, Config, Denial, Event, FullSnapshotReason, Schedule};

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
    /// The member does not lead, or has only just become the leader.
    Idle,
    /// A survey starts as soon as the backoff allows.
    SurveyDue,
    Surveying {
        /// [`Shared::sequence`] when the survey started.
        sequence: u64,
    },
    Running(Box<Running>),
    /// The shutdown is complete.
    Finished,
}

impl Phase {
    fn running(&self) -> Option<&Running> {
        match self {
            Self::Running(running) => Some(running),
            Self::Idle | Self::SurveyDue | Self::Surveying { .. } | Self::Finished => None,
        }
    }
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
            shared: Shared::new(config),
        }
    }

    /// Handles an event and returns the actions to execute, in order. `jitter` is a random number from 0 to 999 that
    /// keeps many sidecars from retrying simultaneously.
    pub fn on(&mut self, event: Event, now: Timestamp, jitter: u16) -> Vec<Action> {
        let moment = Moment { now, jitter };
        if matches!(self.phase, Phase::Finished) {
            return refuse_after_shutdown(&event);
        }

        self.compensate_clock_jump(now);
        self.shared.sequence += 1;
        self.handle_event(event, moment);
        self.step(now);
        std::mem::take(&mut self.shared.actions)
    }

    /// Returns when the driver must send [`Event::Tick`] if no other event occurs.
    pub fn next_wakeup(&self) -> Option<Timestamp> {
        let now = self.shared.last_event_at?;

        let requests = self.shared.requests.iter();
        let mut times: Vec<Timestamp> = requests.map(|request| request.deadline).collect();
        if let Some(shutdown) = self.shared.shutdown {
            times.extend([shutdown.deadline, shutdown.catch_up_deadline]);
        }
        times.extend(self.shared.failing.all().map(|failure| failure.retry_at));
        times.extend(self.phase.running().into_iter().flat_map(Running::timers));

        times.into_iter().filter(|time| *time > now).min()
    }

    /// Returns whether deltas alone keep the store's newest chain current and restorable.
    pub fn can_continue_without_full(&self) -> bool {
        self.phase
            .running()
            .is_some_and(Running::is_extending_chain)
            && self.unrestorable.is_none()
    }

    pub fn state(&self, now: Timestamp) -> SnapshotterState {
        let running = self.phase.running();
        let coverage = running.map(|running| &running.coverage);

        SnapshotterState {
            health: self.health(now),
            active: running.is_some(),
            base: coverage.and_then(Coverage::base).cloned(),
            covered: coverage.and_then(Coverage::covered),
            observed: running.map(Running::highest_observed),
            as_of: coverage.and_then(Coverage::as_of),
            newest_delta: coverage.and_then(Coverage::newest_delta),
            spooled: running.map_or(0, Running::spooled_bytes),
            waiting: running.map_or(0, Running::queued_deltas),
            full_running: running.is_some_and(Running::is_taking_full),
            incomplete: self.incomplete.clone(),
        }
    }

    /// Returns the worst problem.
    fn health(&self, now: Timestamp) -> Health {
        let (as_of, active_since) = match &self.phase {
            Phase::Idle | Phase::Finished => return Health::Idle,
            Phase::SurveyDue | Phase::Surveying { .. } => (None, now),
            Phase::Running(running) => (running.coverage.as_of(), running.started),
        };

        let mut failures = self.shared.failing.all();
        if let Some(failure) = failures.find(|failure| failure.failures >= FAILURE_THRESHOLD) {
            let message = failure.why.clone();
            return Health::Failing { message };
        }
        if let Some(why) = &self.unrestorable {
            let message = format!("the newest backup cannot be restored: {why}");
            return Health::Unrestorable { message };
        }

        let age = |time: Timestamp| now.duration_since(time).max(SignedDuration::ZERO);
        let newest = as_of.unwrap_or(active_since);
        if self.late_after(newest).is_some_and(|limit| limit < now) {
            return Health::Late { age: age(newest) };
        }

        match &self.conflict {
            Some(conflict) => Health::Diverged(conflict.clone()),
            None => Health::Healthy {
                age: as_of.map(age),
            },
        }
    }

    /// Returns when a backup that was current at `newest` becomes late.
    fn late_after(&self, newest: Timestamp) -> Option<Timestamp> {
        let due = match self.shared.config.delta_period {
            Some(period) => later(newest, period.saturating_mul(PERIODS_UNTIL_LATE)),
            // One scheduled snapshot may still be in progress, so backups are late only when the second is due.
            None => self
                .schedule
                .next_after(self.schedule.next_after(newest)?)?,
        };
        Some(later(due, UPLOAD_GRACE_PERIOD))
    }

    /// Shifts all timers when the clock moves backward, so that their remaining durations stay the same.
    fn compensate_clock_jump(&mut self, now: Timestamp) {
        let last_event_at = self.shared.last_event_at.replace(now);
        let Some(previous) = last_event_at.filter(|previous| *previous > now) else {
            return;
        };
        let jump = previous.duration_since(now);
        let shift =
            |time: &mut Timestamp| *time = time.saturating_sub(jump).unwrap_or(Timestamp::MIN);

        for request in &mut self.shared.requests {
            shift(&mut request.deadline);
        }
        if let Some(shutdown) = &mut self.shared.shutdown {
            shift(&mut shutdown.deadline);
            shift(&mut shutdown.catch_up_deadline);
        }
        self.shared.failing.shift_retries(shift);

        if let Phase::Running(running) = &mut self.phase {
            running.shift_timers(shift);
            running.next_full = self.schedule.next_after(now);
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
            } => self.on_surveyed(*store, etcd, history, moment.now),
            Event::SurveyFailed(why) => self.on_survey_failed(why, moment),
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
        if self.shared.is_stopping() {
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
            Phase::Idle | Phase::Finished => {}
            Phase::SurveyDue | Phase::Surveying { .. } | Phase::Running(_) => {
                self.shared.emit(Action::CancelAll);
            }
        }
        for request in &mut self.shared.requests {
            request.delta = None;
        }
        self.shared.failing = FailingOps::default();
        self.phase = Phase::Idle;
    }

    fn on_surveyed(&mut self, store: StoreView, etcd: Revision, history: History, now: Timestamp) {
        if !matches!(self.phase, Phase::SurveyDue | Phase::Surveying { .. }) {
            return;
        }
        self.shared.failing.clear(Op::Survey);

        let full_due = self.full_snapshot_due_at_startup(&store, history, now);
        let next_full = self.schedule.next_after(now);
        let running = Running::new(store, etcd, full_due, next_full, &self.shared, now);
        self.phase = Phase::Running(Box::new(running));
    }

    /// Only the requests that preceded the survey fail. Later requests get their own attempt without backoff.
    fn on_survey_failed(&mut self, why: String, moment: Moment) {
        let Phase::Surveying { sequence } = self.phase else {
            return;
        };
        self.phase = Phase::SurveyDue;

        self.shared.record_failure(Op::Survey, why.clone(), moment);
        let answer = Answer::Refused(Denial::Failed(why));
        self.shared
            .answer(&answer, |request| request.precedes(sequence));

        if !self.shared.requests.is_empty() {
            self.shared.failing.skip_backoff(Op::Survey, moment.now);
        }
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
        let history_matters = self.shared.takes_deltas() && store.covered != Some(Revision::FIRST);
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
            .is_some_and(|scheduled| scheduled <= now);
        missed.then_some(FullSnapshotReason::ScheduleMissed)
    }

    fn begin_shutdown(&mut self, deadline: Timestamp, now: Timestamp) {
        if self.shared.is_stopping() {
            return;
        }
        self.shared.shutdown = Some(Shutdown {
            deadline,
            catch_up_deadline: later(now, deadline.duration_since(now) / 2),
            sequence: self.shared.sequence,
        });

        // The remaining time belongs to the final delta.
        for op in [Op::Upload, Op::Revision, Op::Watch] {
            self.shared.failing.skip_backoff(op, now);
        }
        let refusal = Answer::Refused(Denial::Stopping);
        self.shared.answer(&refusal, PendingRequest::wants_full);
        if let Phase::Running(running) = &mut self.phase {
            running.cancel_full(&mut self.shared);
        }
    }

    /// Starts all work that is due.
    fn step(&mut self, now: Timestamp) {
        self.expire_requests(now);
        self.toggle_on_demand_watch();
        if matches!(self.phase, Phase::Idle) && self.shared.role == Role::Leader {
            self.phase = Phase::SurveyDue;
        }

        match &mut self.phase {
            Phase::Idle => self.shared.refuse_all(match self.shared.role {
                Role::Unknown => Denial::LeaderUnknown,
                Role::Follower | Role::Leader => Denial::NotLeader,
            }),
            Phase::SurveyDue => self.start_survey_if_due(now),
            Phase::Running(running) => running.step(&mut self.shared, &self.schedule, now),
            Phase::Surveying { .. } | Phase::Finished => {}
        }

        if self.can_finish(now) {
            self.finish();
        }
    }

    fn start_survey_if_due(&mut self, now: Timestamp) {
        if !self.shared.is_stopping() && self.shared.failing.may_attempt(Op::Survey, now) {
            let sequence = self.shared.sequence;
            self.phase = Phase::Surveying { sequence };
            self.shared.emit(Action::Survey);
        }
    }

    /// A shutdown waits only for a final delta, and only until its deadline.
    fn can_finish(&self, now: Timestamp) -> bool {
        let Some(shutdown) = self.shared.shutdown else {
            return false;
        };

        let running = self.phase.running();
        shutdown.deadline <= now || running.is_none_or(|running| running.is_flushed(&self.shared))
    }

    fn finish(&mut self) {
        self.shared.refuse_all(Denial::Stopping);
        self.incomplete = self.unstored();

        self.reset_to_idle();
        self.phase = Phase::Finished;
        self.shared.emit(Action::Finish);
    }

    /// Describes the writes that a shutdown at this moment leaves out of the store.
    fn unstored(&self) -> Option<String> {
        let failure = self.shared.failing.first_cause();
        let what = match &self.phase {
            Phase::Idle | Phase::Finished => return None,
            Phase::SurveyDue | Phase::Surveying { .. } => {
                if !self.periodic_deltas && failure.is_none() {
                    return None;
                }
                "the backup had not started".to_owned()
            }
            Phase::Running(running) => running.unstored(self.periodic_deltas)?,
        };

        Some(match failure {
            Some(why) => format!("{what}: {why}"),
            None => what,
        })
    }

    /// Enables the watch only while a delta request is pending, if periodic deltas are disabled. Each change triggers a
    /// new survey, because a chain is extended only after its history is verified.
    fn toggle_on_demand_watch(&mut self) {
        if self.periodic_deltas || self.shared.is_stopping() {
            return;
        }
        // The new survey would cancel the full snapshot.
        if self.phase.running().is_some_and(Running::is_taking_full) {
            return;
        }

        let is_requested = self.shared.requests.iter().any(PendingRequest::wants_delta);
        if self.shared.takes_deltas() != is_requested {
            self.shared.config.delta_period = is_requested.then_some(ON_DEMAND_DELTA_PERIOD);
            self.reset_to_idle();
        }
    }

    fn expire_requests(&mut self, now: Timestamp) {
        let cause = self.shared.failing.first_cause();
        let last_failure = cause.map_or_default(|why| format!("; {why}"));

        let answer = Answer::Refused(Denial::TimedOut { last_failure });
        self.shared
            .answer(&answer, |request| request.deadline <= now);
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
