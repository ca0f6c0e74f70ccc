//! A model of the cluster, the platform and the user that is small enough for an exhaustive search. The real decision
//! code sees it as an ordinary [`druid_upgrade::etcd::cluster::Observation`].
#![allow(clippy::unwrap_used, reason = "test code")]

mod checks;
mod cluster;
mod decisions;
mod images;

use std::fmt;
use std::rc::Rc;

use cluster::{Cluster, Image, Member, PodTemplate, SnapshotPhase, State, name, number};
use decisions::decide;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{
    Act, DesiredState, Limits, MemberPhase, MemberRestart, Needs, Phase, Policy, Record,
    SnapshotState, Step,
};
use jiff::{SignedDuration, Timestamp};

use crate::key::Shared;

/// Two versions with adjacent minor versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Versions {
    pub(crate) old: Version,
    pub(crate) new: Version,
    /// Whether a rollback from `new` to `old` requires etcd's downgrade job.
    pub(crate) job: bool,
}

impl Versions {
    pub(crate) const SHIPPED: Self = Self {
        old: Version::new(3, 4, 34),
        new: Version::new(3, 5, 27),
        job: false,
    };
    pub(crate) const WITH_JOB: Self = Self {
        old: Version::new(3, 5, 34),
        new: Version::new(3, 6, 15),
        job: true,
    };
}

/// The clock is constant, so that states are comparable. [`Event::Expire`] instead sets the record's timestamps to
/// [`PAST`], which expires every timeout.
const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);
const PAST: Timestamp = Timestamp::constant(1_700_000_000, 0);

/// How often the environment may inject each kind of event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) crash: u8,
    pub(crate) stale: u8,
    pub(crate) fail: u8,
    pub(crate) evict: u8,
    pub(crate) flip: u8,
    pub(crate) leader: u8,
    pub(crate) expire: u8,
    pub(crate) snapshot: u8,
    pub(crate) reject: u8,
    pub(crate) pause: u8,
    pub(crate) acknowledge: u8,
    pub(crate) diverge: u8,
    pub(crate) alarm: u8,
    pub(crate) template: u8,
    pub(crate) image_vector: u8,
    pub(crate) link: u8,
}

/// The parameters of one search.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub(crate) struct Setup {
    pub(crate) members: usize,
    pub(crate) versions: Versions,
    pub(crate) change: Change,
    pub(crate) broken: Broken,
    /// A stopped member is recreated in a separate event, from the template of that moment.
    pub(crate) delayed_create: bool,
    /// New members wait for their volumes, and snapshots are queued.
    pub(crate) slow: bool,
    /// Running members change their version through a patch of their pod.
    pub(crate) in_place: bool,
    pub(crate) backup: bool,
    pub(crate) hold_last: bool,
    pub(crate) pause_after: Option<usize>,
    pub(crate) budget: Budget,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            members: 3,
            versions: Versions::SHIPPED,
            change: Change::Up,
            broken: Broken::Nothing,
            delayed_create: false,
            slow: false,
            in_place: false,
            backup: true,
            hold_last: false,
            pause_after: None,
            budget: Budget::default(),
        }
    }
}

/// The change that the user requests at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Up,
    Down,
    /// The template changes and the version stays.
    Same,
    /// The version and the template change together.
    UpAndTemplate,
    DownAndTemplate,
}

impl Change {
    fn source_and_target(self, versions: Versions) -> (PodTemplate, PodTemplate) {
        let Versions { old, new, .. } = versions;
        let pod = |version, template| PodTemplate { version, template };
        match self {
            Self::Up => (pod(old, 0), pod(new, 0)),
            Self::Down => (pod(new, 0), pod(old, 0)),
            Self::Same => (pod(old, 0), pod(old, 1)),
            Self::UpAndTemplate => (pod(old, 0), pod(new, 1)),
            Self::DownAndTemplate => (pod(new, 0), pod(old, 1)),
        }
    }
}

/// What prevents members from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Broken {
    Nothing,
    /// The new version, although it passes the image check.
    Version,
    /// The image of the new version is missing or contains another version, and the image check finds that.
    Image,
    /// Admission gives each pod of the new version an image that cannot be pulled, and no check finds that.
    Admission,
    /// This template, on either version.
    Template(u8),
}

const TEMPLATE_COUNT: u8 = 3;

const MAX_MEMBERS: usize = 5;

/// History that only the invariants use. The engine cannot observe it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Audit {
    attempt: u32,
    restarts: [u8; MAX_MEMBERS],
    snapshots: u8,
    leader_transfers: u8,
    /// The members that the engine has restarted and that have not been up since.
    disrupted: [bool; MAX_MEMBERS],
    /// Whether an event justifies a second restart of a member.
    faults: bool,
    /// The number of events that justify another snapshot.
    snapshot_faults: u8,
    leader_faults: u8,
    /// Whether the members' data has differed since the start of the attempt.
    began_diverged: bool,
    /// The members whose start timeout has elapsed.
    timed_out: [bool; MAX_MEMBERS],
    /// Whether the snapshot timeout has elapsed.
    snapshot_timed_out: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ModelState {
    cluster: Cluster,
    record: Shared<Record>,
    target: PodTemplate,
    paused: bool,
    acknowledged: u32,
    captured: Option<Shared<(Cluster, String)>>,
    broken: Broken,
    delayed_create: bool,
    slow: bool,
    budget: Budget,
    audit: Audit,
}

/// One atomic step of the engine or the environment. A `usize` is the index of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Start,
    Engine,
    EngineCrashesBeforeActing,
    Capture,
    EngineActsOnCaptured,
    Created(usize),
    Mounted(usize),
    Starts(usize),
    Fails(usize),
    Recovers(usize),
    /// The member's pod is deleted and recreated from the current template.
    Evicted(usize),
    Elected(usize),
    LeaderMoves(usize),
    ClusterVersionChanges,
    /// The member migrates its data to the storage version that matches the cluster version.
    StorageMigrated(usize),
    DowngradeJobEnds,
    SnapshotAdvances,
    SnapshotFails,
    SnapshotRejected,
    SnapshotTooOld,
    TargetFlips,
    TemplateChanges,
    Rendered,
    Pause,
    Resume,
    Acknowledge,
    Expire,
    Diverge,
    Repaired,
    Alarm,
    Disarmed,
    /// Two followers can no longer reach each other.
    LinkBreaks(usize, usize),
    LinkReturns,
    ImageChecked,
    /// The image vector gets a wrong image for the new version, or a correct one again.
    ImageVectorChanges,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl ModelState {
    pub(crate) fn new(setup: &Setup) -> Self {
        let (from, target) = setup.change.source_and_target(setup.versions);
        let member = Member {
            pod: from,
            state: State::Up,
            incarnation: 1,
            format: from.version,
            lingering_version: None,
        };
        Self {
            cluster: Cluster {
                members: vec![member; setup.members],
                template: from,
                leader: Some(setup.members - 1),
                version: from.version,
                versions: setup.versions,
                job: false,
                snapshot_name: String::new().into(),
                snapshot: SnapshotPhase::Absent,
                diverged: false,
                alarm: false,
                broken_link: None,
                image: if setup.broken == Broken::Image {
                    Image::Checking
                } else {
                    Image::Accepted
                },
            },
            record: Record::new(from.member_template(), NOW).into(),
            target,
            paused: false,
            acknowledged: 0,
            captured: None,
            broken: setup.broken,
            delayed_create: setup.delayed_create,
            slow: setup.slow,
            budget: setup.budget.clone(),
            audit: Audit::new(0, setup.broken != Broken::Nothing),
        }
    }

    pub(crate) fn targets_new_version(&self) -> bool {
        self.target.version == self.cluster.versions.new
    }

    fn want(&self, setup: &Setup) -> DesiredState {
        DesiredState {
            target: self.target.member_template(),
            snapshot: setup.backup,
            policy: Policy {
                paused: self.paused,
                pause_after: setup.pause_after,
                hold_last: setup.hold_last,
            },
            acknowledged: self.acknowledged,
            // The model's clock stands still, so a backoff would never end.
            limits: Limits {
                snapshot_backoff: SignedDuration::ZERO,
                ..Limits::default()
            },
        }
    }

    /// Returns the events that are enabled in this state.
    pub(crate) fn events(&self) -> Vec<Event> {
        let mut events = vec![Event::Engine];
        let budget = &self.budget;
        let mut add_if = |is_enabled: bool, event: Event| {
            if is_enabled {
                events.push(event);
            }
        };
        add_if(budget.crash > 0, Event::EngineCrashesBeforeActing);
        add_if(budget.stale > 0 && self.captured.is_none(), Event::Capture);
        add_if(self.captured.is_some(), Event::EngineActsOnCaptured);
        for (m, member) in self.cluster.members.iter().enumerate() {
            let is_up = member.state == State::Up;
            let is_leader = self.cluster.leader == Some(m);
            let is_leaderless = self.cluster.leader.is_none();
            let has_quorum = self.cluster.up_count() >= self.cluster.quorum();
            add_if(member.state == State::Gone, Event::Created(m));
            add_if(member.state == State::Waiting, Event::Mounted(m));
            add_if(member.state == State::Starting, Event::Starts(m));
            add_if(member.state == State::Down, Event::Recovers(m));
            add_if(is_up && budget.fail > 0, Event::Fails(m));
            add_if(is_up && budget.evict > 0, Event::Evicted(m));
            add_if(is_up && is_leaderless && has_quorum, Event::Elected(m));
            add_if(
                is_up && !is_leader && !is_leaderless && budget.leader > 0,
                Event::LeaderMoves(m),
            );
        }
        add_if(
            self.cluster.next_version() != self.cluster.version,
            Event::ClusterVersionChanges,
        );
        for m in 0..self.cluster.members.len() {
            add_if(self.cluster.needs_migration(m), Event::StorageMigrated(m));
        }
        add_if(self.cluster.is_job_over(), Event::DowngradeJobEnds);
        let snapshot = self.cluster.snapshot;
        let is_running = matches!(snapshot, SnapshotPhase::Taking | SnapshotPhase::Verifying);
        add_if(
            is_running || snapshot == SnapshotPhase::Queued,
            Event::SnapshotAdvances,
        );
        add_if(is_running && budget.snapshot > 0, Event::SnapshotFails);
        add_if(
            snapshot == SnapshotPhase::Verifying && budget.snapshot > 0,
            Event::SnapshotTooOld,
        );
        add_if(
            snapshot == SnapshotPhase::Taking && budget.reject > 0,
            Event::SnapshotRejected,
        );
        add_if(budget.flip > 0, Event::TargetFlips);
        add_if(budget.template > 0, Event::TemplateChanges);
        let lags = self.cluster.template.template != self.target.template;
        add_if(lags, Event::Rendered);
        add_if(budget.pause > 0 && !self.paused, Event::Pause);
        add_if(self.paused, Event::Resume);
        let halted = self.record.halt.is_some() && self.acknowledged != self.record.attempt;
        add_if(budget.acknowledge > 0 && halted, Event::Acknowledge);
        add_if(budget.expire > 0, Event::Expire);
        add_if(budget.diverge > 0 && !self.cluster.diverged, Event::Diverge);
        add_if(self.cluster.diverged, Event::Repaired);
        add_if(budget.alarm > 0 && !self.cluster.alarm, Event::Alarm);
        add_if(self.cluster.alarm, Event::Disarmed);
        add_if(self.cluster.image == Image::Checking, Event::ImageChecked);
        add_if(self.can_change_image(), Event::ImageVectorChanges);
        events.extend(self.link_events());
        events
    }

    /// A member that cannot reach the leader is unhealthy, which [`Event::Fails`] covers.
    fn link_events(&self) -> Vec<Event> {
        if self.cluster.broken_link.is_some() {
            return vec![Event::LinkReturns];
        }
        if self.budget.link == 0 {
            return Vec::new();
        }

        let followers = (0..self.cluster.members.len()).filter(|m| self.cluster.leader != Some(*m));
        let mut events = Vec::new();
        for one in followers.clone() {
            let later = followers.clone().filter(|other| *other > one);
            events.extend(later.map(|other| Event::LinkBreaks(one, other)));
        }
        events
    }

    /// Returns the state after the event, or the violated invariant.
    pub(crate) fn after(&self, event: Event, setup: &Setup) -> Result<Self, String> {
        Ok(self.after_with_step(event, setup)?.0)
    }

    /// Like [`Self::after`], and also returns the engine's step if the engine ran.
    pub(crate) fn after_with_step(
        &self,
        event: Event,
        setup: &Setup,
    ) -> Result<(Self, Option<Rc<Step>>), String> {
        let mut next = self.clone();
        let mut step = None;
        match event {
            Event::Start => {}
            Event::Engine => step = Some(next.engine(setup, None, false)?),
            Event::EngineCrashesBeforeActing => {
                next.budget.crash -= 1;
                step = Some(next.engine(setup, None, true)?);
            }
            Event::Capture => {
                next.budget.stale -= 1;
                next.captured = Some((self.cluster.clone(), self.record.snapshot_name()).into());
            }
            Event::EngineActsOnCaptured => {
                let captured = next.captured.take();
                step = Some(next.engine(setup, captured.as_deref(), false)?);
            }
            Event::TargetFlips => {
                next.budget.flip -= 1;
                next.audit.faults = true;
                next.audit.snapshot_faults += 1;
                let version = self.target.version;
                let Versions { old, new, .. } = self.cluster.versions;
                next.target.version = if version == new { old } else { new };
            }
            Event::TemplateChanges => {
                next.budget.template -= 1;
                next.audit.faults = true;
                next.audit.snapshot_faults += 1;
                next.target.template = (self.target.template + 1) % TEMPLATE_COUNT;
            }
            Event::Rendered => next.cluster.template.template = self.target.template,
            Event::Pause => {
                next.budget.pause -= 1;
                next.paused = true;
            }
            Event::Resume => next.paused = false,
            Event::Acknowledge => {
                next.budget.acknowledge -= 1;
                next.acknowledged = self.record.attempt;
            }
            Event::Expire => next.expire(),
            Event::ImageChecked => next.finish_image_check(),
            Event::ImageVectorChanges => next.change_image(),
            Event::Created(_)
            | Event::Mounted(_)
            | Event::Starts(_)
            | Event::Fails(_)
            | Event::Recovers(_)
            | Event::Evicted(_)
            | Event::Elected(_)
            | Event::LeaderMoves(_)
            | Event::ClusterVersionChanges
            | Event::StorageMigrated(_)
            | Event::DowngradeJobEnds
            | Event::SnapshotAdvances
            | Event::SnapshotFails
            | Event::SnapshotRejected
            | Event::SnapshotTooOld
            | Event::Diverge
            | Event::Repaired
            | Event::Alarm
            | Event::LinkBreaks(..)
            | Event::LinkReturns
            | Event::Disarmed => next.apply_to_cluster(event),
        }
        Ok((next, step))
    }

    fn apply_to_cluster(&mut self, event: Event) {
        match event {
            Event::Created(m) => self.create(m),
            Event::Starts(m) => self.finish_start(m),
            Event::Fails(m) => {
                self.budget.fail -= 1;
                self.audit.faults = true;
                self.audit.leader_faults += 1;
                self.cluster.members[m].state = State::Down;
            }
            Event::Evicted(m) => self.evict(m),
            Event::Mounted(m) | Event::Recovers(m) => {
                self.cluster.members[m].state = State::Starting;
                self.cluster.members[m].lingering_version = None;
            }
            Event::Elected(m) => self.cluster.leader = Some(m),
            Event::LeaderMoves(m) => {
                self.budget.leader -= 1;
                self.audit.leader_faults += 1;
                self.cluster.leader = Some(m);
            }
            Event::ClusterVersionChanges => self.cluster.version = self.cluster.next_version(),
            Event::StorageMigrated(m) => self.cluster.members[m].format = self.cluster.version,
            Event::DowngradeJobEnds => self.cluster.job = false,
            Event::SnapshotAdvances => self.advance_snapshot(),
            Event::SnapshotFails => self.fail_snapshot(),
            Event::SnapshotTooOld => {
                self.budget.snapshot -= 1;
                self.audit.snapshot_faults += 1;
                self.cluster.snapshot = SnapshotPhase::TooOld;
            }
            Event::SnapshotRejected => {
                self.budget.reject -= 1;
                self.audit.snapshot_faults += 1;
                self.cluster.snapshot = SnapshotPhase::Rejected;
            }
            Event::Diverge => {
                self.budget.diverge -= 1;
                self.cluster.diverged = true;
            }
            Event::Repaired => {
                self.cluster.diverged = false;
                self.audit.began_diverged = false;
            }
            Event::Alarm => {
                self.budget.alarm -= 1;
                self.cluster.alarm = true;
            }
            Event::Disarmed => self.cluster.alarm = false,
            Event::LinkBreaks(one, other) => {
                self.budget.link -= 1;
                self.cluster.broken_link = Some([one, other]);
            }
            Event::LinkReturns => self.cluster.broken_link = None,
            Event::Start
            | Event::Engine
            | Event::EngineCrashesBeforeActing
            | Event::Capture
            | Event::EngineActsOnCaptured
            | Event::TargetFlips
            | Event::TemplateChanges
            | Event::Rendered
            | Event::Pause
            | Event::Resume
            | Event::Acknowledge
            | Event::ImageChecked
            | Event::ImageVectorChanges
            | Event::Expire => {}
        }
        self.cluster.drop_lost_leader();
    }

    fn fail_snapshot(&mut self) {
        self.budget.snapshot -= 1;
        self.audit.snapshot_faults += 1;
        let taking = self.cluster.snapshot == SnapshotPhase::Taking;
        self.cluster.snapshot = if taking {
            SnapshotPhase::Failed
        } else {
            SnapshotPhase::Damaged
        };
    }

    fn advance_snapshot(&mut self) {
        let snapshot = &mut self.cluster.snapshot;
        if *snapshot == SnapshotPhase::Queued {
            *snapshot = SnapshotPhase::Taking;
        } else if *snapshot == SnapshotPhase::Taking {
            *snapshot = SnapshotPhase::Taken;
        } else if *snapshot == SnapshotPhase::Verifying {
            *snapshot = SnapshotPhase::Verified;
        }
    }

    fn evict(&mut self, m: usize) {
        self.budget.evict -= 1;
        self.audit.faults = true;
        self.audit.leader_faults += 1;
        self.create(m);
    }

    fn restart(&mut self, m: usize, in_place: bool) {
        let ran = self.cluster.members[m].pod.version;
        let patched = in_place && self.cluster.is_up(m) && ran != self.cluster.template.version;
        self.cluster.members[m].state = State::Gone;
        if patched || !self.delayed_create {
            self.create(m);
        }
        self.cluster.members[m].lingering_version = patched.then_some(ran);
        if patched {
            self.cluster.members[m].state = State::Waiting;
        }
    }

    /// Recreates a member from the current template.
    fn create(&mut self, m: usize) {
        let pod = self.admitted(self.cluster.template);
        let member = &mut self.cluster.members[m];
        member.pod = pod;
        member.lingering_version = None;
        member.state = if self.slow {
            State::Waiting
        } else {
            State::Starting
        };
        member.incarnation += 1;
        self.audit.timed_out[m] = false;
    }

    fn finish_start(&mut self, m: usize) {
        let unreadable = !self
            .cluster
            .can_read(m, self.cluster.members[m].pod.version);
        let member = &mut self.cluster.members[m];
        member.lingering_version = None;
        let broken = match self.broken {
            Broken::Nothing => false,
            Broken::Version | Broken::Image | Broken::Admission => {
                member.pod.version == self.cluster.versions.new
            }
            Broken::Template(template) => member.pod.template == template,
        };
        if broken || unreadable || member.pod.template == PodTemplate::REWRITTEN {
            member.state = State::Failing;
        } else {
            member.state = State::Up;
            self.audit.disrupted[m] = false;
        }
    }

    fn expire(&mut self) {
        self.budget.expire -= 1;
        self.audit.faults = true;
        self.audit.snapshot_faults += 1;
        // Only searches with `slow` check these flags. In other searches they would only add states.
        if self.slow {
            for (m, member) in self.cluster.members.iter().enumerate() {
                self.audit.timed_out[m] |= member.state != State::Waiting;
            }
            self.audit.snapshot_timed_out |= self.cluster.snapshot != SnapshotPhase::Queued;
        }
        let mut record = Record::clone(&self.record);
        record.started = PAST;
        record.cleared = record.cleared.map(|_| PAST);
        record.begun = record.begun.take().map(|(what, _)| (what, PAST));
        record.waiting = record.waiting.take().map(|(code, _)| (code, PAST));
        record.links_awaited = record.links_awaited.map(|_| PAST);
        if let Some(current) = &mut record.current {
            current.since = PAST;
        }
        match &mut record.snapshot.state {
            SnapshotState::Missing => {}
            SnapshotState::Asked { at, .. } | SnapshotState::Verified { at, .. } => *at = PAST,
        }
        self.record = record.into();
    }

    /// Mirrors one round of the real engine: decide, make the requested reads, persist the record, confirm a disruptive
    /// action with a second observation, and act.
    fn engine(
        &mut self,
        setup: &Setup,
        captured: Option<&(Cluster, String)>,
        crashes: bool,
    ) -> Result<Rc<Step>, String> {
        let want = self.want(setup);
        let before = self.record.clone();
        let mut needs = Needs::Nothing;
        let mut step = Rc::new(Step::Observe(Needs::Nothing));
        for _ in 0..4 {
            // Only the first observation can be stale. Requested reads are always live.
            let (cluster, snapshot) = match captured.filter(|_| needs == Needs::Nothing) {
                Some((cluster, snapshot)) => (cluster, Some(snapshot)),
                None => (&self.cluster, None),
            };
            let decision = decide(&want, &self.record, cluster, snapshot, &needs);
            self.check_timeouts(&decision.record)?;
            self.reset_audit_on_new_attempt(&decision.record);
            self.record = decision.record;
            step = decision.step;
            match &*step {
                Step::Observe(more) => needs = more.clone(),
                Step::Done | Step::Act(_) | Step::Wait(_) | Step::Refuse(_) | Step::Halt(_) => {
                    break;
                }
            }
        }
        if let Step::Observe(needs) = &*step {
            return Err(format!("the engine observes {needs:?} forever"));
        }
        let Step::Act(act) = &*step else {
            if *step == Step::Done && captured.is_none() {
                self.check_done()?;
            }
            if captured.is_none() {
                self.check_stopped(&step)?;
            }
            return Ok(step);
        };
        if crashes {
            return Ok(step);
        }
        if act.needs_live_observation() {
            let needs = self.record.needs_to_confirm(&needs);
            let confirmation = decide(&want, &self.record, &self.cluster, None, &needs);
            self.reset_audit_on_new_attempt(&confirmation.record);
            self.record = confirmation.record;
            if confirmation.step != step {
                // Nothing has changed between two live observations, so the action would never be carried out.
                if captured.is_none() {
                    return Err(format!(
                        "the engine decides to {act}, but the confirmation yields: {}",
                        confirmation.step
                    ));
                }
                return Ok(confirmation.step);
            }
        }
        self.act(act, setup, before.current.as_ref())?;
        if let Some(after) = self.record.after_act(act) {
            self.record = after.into();
        }
        Ok(step)
    }

    fn reset_audit_on_new_attempt(&mut self, record: &Record) {
        if record.attempt != self.audit.attempt {
            let faults = self.broken != Broken::Nothing
                || record.continues_unfinished_attempt()
                || record.current.is_some();
            let before = self.audit.clone();
            self.audit = Audit::new(record.attempt, faults);
            self.audit.disrupted = before.disrupted;
            self.audit.timed_out = before.timed_out;
            self.audit.began_diverged = self.cluster.diverged;
        }
    }

    fn act(
        &mut self,
        act: &Act,
        setup: &Setup,
        before: Option<&MemberRestart>,
    ) -> Result<(), String> {
        let want = &self.want(setup);
        if self.record.halt.is_some() && !self.reverts_failed_member(act) {
            return Err(format!("acts while halted: {act}"));
        }
        match act {
            Act::TakeSnapshot(name) => {
                if *self.cluster.snapshot_name != *name {
                    self.cluster.snapshot_name = name.clone().into();
                    self.cluster.snapshot = if self.slow {
                        SnapshotPhase::Queued
                    } else {
                        SnapshotPhase::Taking
                    };
                    self.audit.snapshot_timed_out = false;
                    self.audit.snapshots += 1;
                }
                self.check_snapshots(want)?;
            }
            Act::VerifySnapshot(name) => {
                if *self.cluster.snapshot_name == *name
                    && self.cluster.snapshot == SnapshotPhase::Taken
                {
                    self.cluster.snapshot = SnapshotPhase::Verifying;
                }
            }
            Act::StartDowngradeJob(minor) => {
                let Versions { old, new, job } = self.cluster.versions;
                if !job || *minor != old.minor || self.cluster.version != new {
                    return Err(format!("etcd would reject this action: {act}"));
                }
                self.cluster.job = true;
            }
            Act::CancelDowngradeJob => self.cluster.job = false,
            Act::ForceRaftSnapshot => panic!("the model has no data directories"),
            Act::SetTemplate(version) => {
                self.check_template(*version)?;
                // The action selects only the version. The rest comes from the current spec.
                self.cluster.template = PodTemplate {
                    version: *version,
                    ..self.target
                };
            }
            Act::MoveLeader { from, to } => {
                self.check_leader_transfer(number(from), number(to), want)?;
                self.audit.leader_transfers += u8::from(!self.is_reverting());
                self.cluster.leader = Some(number(to));
            }
            Act::Restart {
                member,
                incarnation,
            } => {
                let m = number(member);
                let pod = self.cluster.members[m].pod.member_template();
                let is_repeat = before.is_some_and(|it| it.member == *member && it.from != pod);
                if !self.reverts_failed_member(act) {
                    self.check_restart(m, *incarnation, is_repeat, want)?;
                }
                self.audit.restarts[m] += 1;
                // Restarting a member that crash-loops or has not started disrupts nothing.
                let idle =
                    [State::Failing, State::Waiting].contains(&self.cluster.members[m].state);
                self.audit.disrupted[m] |= !idle;
                self.restart(m, setup.in_place && !is_repeat);
                self.cluster.drop_lost_leader();
            }
        }
        Ok(())
    }

    /// Ends all transient faults, advances everything that is pending, and runs one round of the engine. The fault in
    /// [`Broken`] remains.
    pub(crate) fn fair_round(&self, setup: &Setup) -> Result<(Self, Rc<Step>), String> {
        let mut next = self.clone();
        next.paused = false;
        next.captured = None;
        next.cluster.diverged = false;
        next.cluster.alarm = false;
        next.cluster.broken_link = None;
        for m in 0..next.cluster.members.len() {
            if next.cluster.members[m].state == State::Gone {
                next.create(m);
            }
            if next.cluster.members[m].state != State::Up {
                next.finish_start(m);
            }
            next.audit.timed_out[m] = self.slow;
        }
        next.cluster.drop_lost_leader();
        if next.cluster.leader.is_none() && next.cluster.up_count() >= next.cluster.quorum() {
            next.cluster.leader = (0..next.cluster.members.len()).find(|m| next.cluster.is_up(*m));
        }
        next.cluster.version = next.cluster.next_version();
        for m in 0..next.cluster.members.len() {
            if next.cluster.needs_migration(m) {
                next.cluster.members[m].format = next.cluster.version;
            }
        }
        next.cluster.job &= !next.cluster.is_job_over();
        next.advance_snapshot();
        next.finish_image_check();
        next.audit.snapshot_timed_out = self.slow;
        let step = next.engine(setup, None, false)?;
        Ok((next, step))
    }

    /// Returns the state after the user has removed the cause of every failure and acknowledged the halt.
    pub(crate) fn remedied(&self) -> Self {
        let mut next = self.clone();
        next.broken = Broken::Nothing;
        next.cluster.image = Image::Accepted;
        next.acknowledged = self.record.attempt;
        next
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.broken != Broken::Nothing
    }

    pub(crate) fn is_up(&self, member: &MemberName) -> bool {
        self.cluster.is_up(number(member))
    }

    /// Whether a member's version cannot read that member's data.
    pub(crate) fn has_unreadable_data(&self) -> bool {
        let mut members = self.cluster.members.iter().enumerate();
        members.any(|(m, it)| !self.cluster.can_read(m, it.pod.version))
    }

    /// Whether a member crash-loops for a reason that the attempt neither caused nor can fix. Such a failure requires
    /// manual intervention.
    pub(crate) fn has_foreign_failure(&self) -> bool {
        let is_replaced = |m: usize, member: &Member| {
            let current = self.record.current.as_ref();
            current
                .is_some_and(|c| number(&c.member) == m && c.from != member.pod.member_template())
        };
        let keeps_version = self.record.direction() == Direction::Same;
        let foreign = |(m, member): (usize, &Member)| {
            let awaits_fix = keeps_version && member.pod != self.target;
            // The engine is responsible for every member that its upgrade has made fail.
            let upgraded = self.record.direction() == Direction::Upgrade
                && self.record.phase != Phase::Done
                && self.record.cleared.is_some()
                && self
                    .record
                    .current
                    .as_ref()
                    .is_none_or(|it| it.from.version != member.pod.version)
                && member.pod == self.target
                && self.record.members.get(&name(m)) != Some(&MemberPhase::Replaced);
            member.state == State::Failing && !is_replaced(m, member) && !awaits_fix && !upgraded
        };
        self.cluster.members.iter().enumerate().any(foreign)
    }

    fn is_reverting(&self) -> bool {
        let current = self.record.current.as_ref();
        current.is_some_and(|current| current.failed.is_some())
    }

    /// Returns the state without its budget and history, which do not affect termination.
    pub(crate) fn without_history(&self) -> Self {
        let mut same = self.clone();
        same.budget = Budget::default();
        same.audit = Audit::new(self.audit.attempt, true);
        same.captured = None;
        same
    }
}

impl Audit {
    fn new(attempt: u32, faults: bool) -> Self {
        Self {
            attempt,
            restarts: [0; MAX_MEMBERS],
            snapshots: 0,
            leader_transfers: 0,
            disrupted: [false; MAX_MEMBERS],
            faults,
            snapshot_faults: 0,
            leader_faults: 0,
            began_diverged: false,
            timed_out: [false; MAX_MEMBERS],
            snapshot_timed_out: false,
        }
    }
}

/// `Event::Expire` exercises a timeout only if `PAST` is earlier than that timeout.
#[test]
fn expiry_exceeds_every_timeout() {
    let limits = Limits::default();
    let gone = NOW.duration_since(PAST);
    for limit in [
        limits.member,
        limits.snapshot,
        limits.snapshot_age,
        limits.wait,
    ] {
        assert!(limit > SignedDuration::ZERO && limit < gone);
    }
}
