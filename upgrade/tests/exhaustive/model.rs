//! The world that the engine is searched against: small enough to be searched whole, and shown to
//! the engine as the same [`druid_upgrade::etcd::cluster::Observation`] that a real cluster is.
#![allow(clippy::unwrap_used, reason = "all of it is a test")]

mod checks;
mod cluster;
mod decisions;
mod images;

use std::fmt;
use std::rc::Rc;

use cluster::{Cluster, Image, Kind, Member, Snap, State, name, number};
use decisions::decide;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{
    Act, DesiredState, Limits, MemberPhase, Needs, Phase, Policy, Record, Replacement,
    SnapshotState, Step,
};
use jiff::{SignedDuration, Timestamp};

use crate::key::Shared;

/// Two releases, one series apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Releases {
    pub(crate) old: Version,
    pub(crate) new: Version,
    /// Whether the old one reads the data of the new one only after etcd's downgrade job.
    pub(crate) job: bool,
}

impl Releases {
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

/// Time stands still, so that states can be compared; [`Move::Expire`] moves everything that the
/// record remembers into a past in which every deadline has gone by.
const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);
const PAST: Timestamp = Timestamp::constant(1_700_000_000, 0);

/// How often the environment may do each of its things.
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
}

/// Where a search begins.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each of them may happen or not"
)]
pub(crate) struct Setup {
    pub(crate) members: usize,
    pub(crate) releases: Releases,
    pub(crate) way: Way,
    pub(crate) broken: Broken,
    /// A member that was stopped is created again some time later, from what is asked for by then.
    pub(crate) late: bool,
    /// Members that are created wait for their volumes, and snapshots for their turn.
    pub(crate) slow: bool,
    /// Members that are up get another release by a patch of their pods.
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
            releases: Releases::SHIPPED,
            way: Way::Up,
            broken: Broken::Nothing,
            late: false,
            slow: false,
            in_place: false,
            backup: true,
            hold_last: false,
            pause_after: None,
            budget: Budget::default(),
        }
    }
}

/// What is asked for in the beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Up,
    Down,
    /// Another template, and no other release.
    Same,
    /// Another template as well.
    UpAndTemplate,
    DownAndTemplate,
}

impl Way {
    fn ends(self, releases: Releases) -> (Kind, Kind) {
        let Releases { old, new, .. } = releases;
        let kind = |version, template| Kind { version, template };
        match self {
            Self::Up => (kind(old, 0), kind(new, 0)),
            Self::Down => (kind(new, 0), kind(old, 0)),
            Self::Same => (kind(old, 0), kind(old, 1)),
            Self::UpAndTemplate => (kind(old, 0), kind(new, 1)),
            Self::DownAndTemplate => (kind(new, 0), kind(old, 1)),
        }
    }
}

/// What does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Broken {
    Nothing,
    /// The new release, although the image check has no objection.
    Release,
    /// The image of the new version is missing or contains another version, and the image check finds that.
    Image,
    /// Admission gives each pod of the new version an image that cannot be pulled, and no check finds that.
    Admission,
    /// A template, of either release.
    Template(u8),
}

/// How many templates there are to choose from.
const TEMPLATES: u8 = 3;

/// The most that a search has.
const MEMBERS: usize = 5;

/// What is kept only to judge by.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Audit {
    attempt: u32,
    restarts: [u8; MEMBERS],
    snapshots: u8,
    moves: u8,
    /// Members that we have restarted and that were not up since.
    disrupted: [bool; MEMBERS],
    /// Something has happened that may make a second restart right.
    faults: bool,
    /// Something has happened that may make another snapshot right.
    snapshot_faults: u8,
    leader_faults: u8,
    /// The members differed when the attempt began, and still do.
    began_diverged: bool,
    /// Members that had all the time that they may take since they were started.
    had_time: [bool; MEMBERS],
    /// Whether the snapshot had, since it was begun.
    snapshot_had_time: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ModelState {
    cluster: Cluster,
    record: Shared<Record>,
    target: Kind,
    paused: bool,
    acknowledged: u32,
    captured: Option<Shared<(Cluster, String)>>,
    broken: Broken,
    late: bool,
    slow: bool,
    left: Budget,
    audit: Audit,
}

/// Something that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    Start,
    Engine,
    EngineDiesBeforeActing,
    Capture,
    EngineActsOnCaptured,
    Created(usize),
    Mounted(usize),
    Comes(usize),
    Fails(usize),
    Recovers(usize),
    /// Somebody else removes its pod, and it is made anew from the template of now.
    Evicted(usize),
    Elected(usize),
    LeaderMoves(usize),
    Agrees,
    /// Its data is written in the format of the series that the cluster has agreed on.
    Written(usize),
    DowngradeJobEnds,
    SnapshotGoesOn,
    SnapshotFails,
    SnapshotRejected,
    SnapshotTooOld,
    Flip,
    Template,
    Rendered,
    Pause,
    Resume,
    Acknowledge,
    Expire,
    Diverge,
    Repaired,
    Alarm,
    Disarmed,
    ImageChecked,
    /// The image vector gets a wrong image for the new version, or a correct one again.
    ImageVectorChanges,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl ModelState {
    pub(crate) fn new(setup: &Setup) -> Self {
        let (from, target) = setup.way.ends(setup.releases);
        let member = Member {
            kind: from,
            state: State::Up,
            incarnation: 1,
            format: from.version,
            still_answers: None,
        };
        Self {
            cluster: Cluster {
                members: vec![member; setup.members],
                template: from,
                leader: Some(setup.members - 1),
                agreed: from.version,
                releases: setup.releases,
                job: false,
                snapshot_name: String::new().into(),
                snapshot: Snap::Absent,
                diverged: false,
                alarm: false,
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
            late: setup.late,
            slow: setup.slow,
            left: setup.budget.clone(),
            audit: Audit::new(0, setup.broken != Broken::Nothing),
        }
    }

    /// Whether the new release is asked for.
    pub(crate) fn goes_up(&self) -> bool {
        self.target.version == self.cluster.releases.new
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
            limits: Limits::default(),
        }
    }

    /// Everything that can happen now.
    pub(crate) fn moves(&self) -> Vec<Move> {
        let mut moves = vec![Move::Engine];
        let left = &self.left;
        let mut may = |happens: bool, what: Move| {
            if happens {
                moves.push(what);
            }
        };
        may(left.crash > 0, Move::EngineDiesBeforeActing);
        may(left.stale > 0 && self.captured.is_none(), Move::Capture);
        may(self.captured.is_some(), Move::EngineActsOnCaptured);
        for (m, member) in self.cluster.members.iter().enumerate() {
            let leads = self.cluster.leader == Some(m);
            let nobody = self.cluster.leader.is_none();
            let quorate = self.cluster.ups() >= self.cluster.quorum();
            may(member.state == State::Gone, Move::Created(m));
            may(member.state == State::Waiting, Move::Mounted(m));
            may(member.state == State::Starting, Move::Comes(m));
            may(member.state == State::Down, Move::Recovers(m));
            may(member.state == State::Up && left.fail > 0, Move::Fails(m));
            may(
                member.state == State::Up && left.evict > 0,
                Move::Evicted(m),
            );
            may(
                member.state == State::Up && nobody && quorate,
                Move::Elected(m),
            );
            may(
                member.state == State::Up && !leads && !nobody && left.leader > 0,
                Move::LeaderMoves(m),
            );
        }
        may(
            self.cluster.agreement() != self.cluster.agreed,
            Move::Agrees,
        );
        for m in 0..self.cluster.members.len() {
            may(self.cluster.writes_anew(m), Move::Written(m));
        }
        may(self.cluster.is_job_over(), Move::DowngradeJobEnds);
        let snapshot = self.cluster.snapshot;
        let going = matches!(snapshot, Snap::Taking | Snap::Verifying);
        may(going || snapshot == Snap::Queued, Move::SnapshotGoesOn);
        may(going && left.snapshot > 0, Move::SnapshotFails);
        may(
            snapshot == Snap::Verifying && left.snapshot > 0,
            Move::SnapshotTooOld,
        );
        may(
            snapshot == Snap::Taking && left.reject > 0,
            Move::SnapshotRejected,
        );
        may(left.flip > 0, Move::Flip);
        may(left.template > 0, Move::Template);
        let lags = self.cluster.template.template != self.target.template;
        may(lags, Move::Rendered);
        may(left.pause > 0 && !self.paused, Move::Pause);
        may(self.paused, Move::Resume);
        let halted = self.record.halt.is_some() && self.acknowledged != self.record.attempt;
        may(left.acknowledge > 0 && halted, Move::Acknowledge);
        may(left.expire > 0, Move::Expire);
        may(left.diverge > 0 && !self.cluster.diverged, Move::Diverge);
        may(self.cluster.diverged, Move::Repaired);
        may(left.alarm > 0 && !self.cluster.alarm, Move::Alarm);
        may(self.cluster.alarm, Move::Disarmed);
        may(self.cluster.image == Image::Checking, Move::ImageChecked);
        may(self.can_change_image(), Move::ImageVectorChanges);
        moves
    }

    /// What the world is after `what`. An error is a broken promise.
    pub(crate) fn after(&self, what: Move, setup: &Setup) -> Result<Self, String> {
        Ok(self.after_saying(what, setup)?.0)
    }

    /// And what the engine decided, if it did.
    pub(crate) fn after_saying(
        &self,
        what: Move,
        setup: &Setup,
    ) -> Result<(Self, Option<Rc<Step>>), String> {
        let mut next = self.clone();
        let mut message = None;
        match what {
            Move::Start => {}
            Move::Engine => message = Some(next.engine(setup, None, false)?),
            Move::EngineDiesBeforeActing => {
                next.left.crash -= 1;
                message = Some(next.engine(setup, None, true)?);
            }
            Move::Capture => {
                next.left.stale -= 1;
                next.captured = Some((self.cluster.clone(), self.record.snapshot_name()).into());
            }
            Move::EngineActsOnCaptured => {
                let captured = next.captured.take();
                message = Some(next.engine(setup, captured.as_deref(), false)?);
            }
            Move::Flip => {
                next.left.flip -= 1;
                next.audit.faults = true;
                next.audit.snapshot_faults += 1;
                let version = self.target.version;
                let Releases { old, new, .. } = self.cluster.releases;
                next.target.version = if version == new { old } else { new };
            }
            Move::Template => {
                next.left.template -= 1;
                next.audit.faults = true;
                next.audit.snapshot_faults += 1;
                next.target.template = (self.target.template + 1) % TEMPLATES;
            }
            Move::Rendered => next.cluster.template.template = self.target.template,
            Move::Pause => {
                next.left.pause -= 1;
                next.paused = true;
            }
            Move::Resume => next.paused = false,
            Move::Acknowledge => {
                next.left.acknowledge -= 1;
                next.acknowledged = self.record.attempt;
            }
            Move::Expire => next.expire(),
            Move::ImageChecked => next.finish_image_check(),
            Move::ImageVectorChanges => next.change_image(),
            Move::Created(_)
            | Move::Mounted(_)
            | Move::Comes(_)
            | Move::Fails(_)
            | Move::Recovers(_)
            | Move::Evicted(_)
            | Move::Elected(_)
            | Move::LeaderMoves(_)
            | Move::Agrees
            | Move::Written(_)
            | Move::DowngradeJobEnds
            | Move::SnapshotGoesOn
            | Move::SnapshotFails
            | Move::SnapshotRejected
            | Move::SnapshotTooOld
            | Move::Diverge
            | Move::Repaired
            | Move::Alarm
            | Move::Disarmed => next.cluster_moves(what),
        }
        Ok((next, message))
    }

    fn cluster_moves(&mut self, what: Move) {
        match what {
            Move::Created(m) => self.create(m),
            Move::Comes(m) => self.comes(m),
            Move::Fails(m) => {
                self.left.fail -= 1;
                self.audit.faults = true;
                self.audit.leader_faults += 1;
                self.cluster.members[m].state = State::Down;
            }
            Move::Evicted(m) => self.evict(m),
            Move::Mounted(m) | Move::Recovers(m) => {
                self.cluster.members[m].state = State::Starting;
                self.cluster.members[m].still_answers = None;
            }
            Move::Elected(m) => self.cluster.leader = Some(m),
            Move::LeaderMoves(m) => {
                self.left.leader -= 1;
                self.audit.leader_faults += 1;
                self.cluster.leader = Some(m);
            }
            Move::Agrees => self.cluster.agreed = self.cluster.agreement(),
            Move::Written(m) => self.cluster.members[m].format = self.cluster.agreed,
            Move::DowngradeJobEnds => self.cluster.job = false,
            Move::SnapshotGoesOn => self.snapshot_goes_on(),
            Move::SnapshotFails => {
                self.left.snapshot -= 1;
                self.audit.snapshot_faults += 1;
                let taking = self.cluster.snapshot == Snap::Taking;
                self.cluster.snapshot = if taking { Snap::Failed } else { Snap::Damaged };
            }
            Move::SnapshotTooOld => {
                self.left.snapshot -= 1;
                self.audit.snapshot_faults += 1;
                self.cluster.snapshot = Snap::TooOld;
            }
            Move::SnapshotRejected => {
                self.left.reject -= 1;
                self.audit.snapshot_faults += 1;
                self.cluster.snapshot = Snap::Rejected;
            }
            Move::Diverge => {
                self.left.diverge -= 1;
                self.cluster.diverged = true;
            }
            Move::Repaired => {
                self.cluster.diverged = false;
                self.audit.began_diverged = false;
            }
            Move::Alarm => {
                self.left.alarm -= 1;
                self.cluster.alarm = true;
            }
            Move::Disarmed => self.cluster.alarm = false,
            Move::Start
            | Move::Engine
            | Move::EngineDiesBeforeActing
            | Move::Capture
            | Move::EngineActsOnCaptured
            | Move::Flip
            | Move::Template
            | Move::Rendered
            | Move::Pause
            | Move::Resume
            | Move::Acknowledge
            | Move::ImageChecked
            | Move::ImageVectorChanges
            | Move::Expire => {}
        }
        self.cluster.depose();
    }

    fn snapshot_goes_on(&mut self) {
        let snapshot = &mut self.cluster.snapshot;
        if *snapshot == Snap::Queued {
            *snapshot = Snap::Taking;
        } else if *snapshot == Snap::Taking {
            *snapshot = Snap::Taken;
        } else if *snapshot == Snap::Verifying {
            *snapshot = Snap::Verified;
        }
    }

    fn evict(&mut self, m: usize) {
        self.left.evict -= 1;
        self.audit.faults = true;
        self.audit.leader_faults += 1;
        self.create(m);
    }

    fn restart(&mut self, m: usize, in_place: bool) {
        let ran = self.cluster.members[m].kind.version;
        let patched = in_place && self.cluster.up(m) && ran != self.cluster.template.version;
        self.cluster.members[m].state = State::Gone;
        if patched || !self.late {
            self.create(m);
        }
        self.cluster.members[m].still_answers = patched.then_some(ran);
        if patched {
            self.cluster.members[m].state = State::Waiting;
        }
    }

    /// What was stopped is there again, from what the platform has by now.
    fn create(&mut self, m: usize) {
        let kind = self.admitted(self.cluster.template);
        let member = &mut self.cluster.members[m];
        member.kind = kind;
        member.still_answers = None;
        member.state = if self.slow {
            State::Waiting
        } else {
            State::Starting
        };
        member.incarnation += 1;
        self.audit.had_time[m] = false;
    }

    fn comes(&mut self, m: usize) {
        let unreadable = !self
            .cluster
            .can_read(m, self.cluster.members[m].kind.version);
        let member = &mut self.cluster.members[m];
        member.still_answers = None;
        let broken = match self.broken {
            Broken::Nothing => false,
            Broken::Release | Broken::Image | Broken::Admission => {
                member.kind.version == self.cluster.releases.new
            }
            Broken::Template(template) => member.kind.template == template,
        };
        if broken || unreadable || member.kind.template == Kind::REWRITTEN {
            member.state = State::Failing;
        } else {
            member.state = State::Up;
            self.audit.disrupted[m] = false;
        }
    }

    fn expire(&mut self) {
        self.left.expire -= 1;
        self.audit.faults = true;
        self.audit.snapshot_faults += 1;
        // Where nothing waits, everything has its time: no need to remember that.
        if self.slow {
            for (m, member) in self.cluster.members.iter().enumerate() {
                self.audit.had_time[m] |= member.state != State::Waiting;
            }
            self.audit.snapshot_had_time |= self.cluster.snapshot != Snap::Queued;
        }
        let mut record = Record::clone(&self.record);
        record.started = PAST;
        record.cleared = record.cleared.map(|_| PAST);
        record.begun = record.begun.take().map(|(what, _)| (what, PAST));
        record.waiting = record.waiting.take().map(|(code, _)| (code, PAST));
        if let Some(current) = &mut record.current {
            current.since = PAST;
        }
        match &mut record.snapshot.state {
            SnapshotState::Missing => {}
            SnapshotState::Asked { at, .. } | SnapshotState::Verified { at, .. } => *at = PAST,
        }
        self.record = record.into();
    }

    /// One round of the engine, as the driver does it: decide, look if asked to, write the record,
    /// look again before a disruptive act, act.
    fn engine(
        &mut self,
        setup: &Setup,
        captured: Option<&(Cluster, String)>,
        dies: bool,
    ) -> Result<Rc<Step>, String> {
        let want = self.want(setup);
        let before = self.record.clone();
        let mut needs = Needs::Nothing;
        let mut step = Rc::new(Step::Observe(Needs::Nothing));
        for _ in 0..4 {
            // Only the first look can be stale: one that was asked for is always live.
            let (cluster, snapshot) = match captured.filter(|_| needs == Needs::Nothing) {
                Some((cluster, snapshot)) => (cluster, Some(snapshot)),
                None => (&self.cluster, None),
            };
            let decision = decide(&want, &self.record, cluster, snapshot, &needs);
            self.check_blame(&decision.record)?;
            self.turn_page(&decision.record);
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
            return Err(format!("looks for ever at {needs:?}"));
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
        if dies {
            return Ok(step);
        }
        if act.needs_live_observation() {
            let needs = self.record.needs_to_confirm(&needs);
            let again = decide(&want, &self.record, &self.cluster, None, &needs);
            self.turn_page(&again.record);
            self.record = again.record;
            if again.step != step {
                // Nothing has changed between two live observations, so the action would never be carried out.
                if captured.is_none() {
                    return Err(format!(
                        "decides to {act}, and from its own record: {}",
                        again.step
                    ));
                }
                return Ok(again.step);
            }
        }
        self.act(act, setup, before.current.as_ref())?;
        if let Some(after) = self.record.after_act(act) {
            self.record = after.into();
        }
        Ok(step)
    }

    fn turn_page(&mut self, record: &Record) {
        if record.attempt != self.audit.attempt {
            let faults =
                self.broken != Broken::Nothing || record.inherited() || record.current.is_some();
            let before = self.audit.clone();
            self.audit = Audit::new(record.attempt, faults);
            self.audit.disrupted = before.disrupted;
            self.audit.had_time = before.had_time;
            self.audit.began_diverged = self.cluster.diverged;
        }
    }

    fn act(
        &mut self,
        act: &Act,
        setup: &Setup,
        before: Option<&Replacement>,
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
                        Snap::Queued
                    } else {
                        Snap::Taking
                    };
                    self.audit.snapshot_had_time = false;
                    self.audit.snapshots += 1;
                }
                self.check_snapshots(want)?;
            }
            Act::VerifySnapshot(name) => {
                if *self.cluster.snapshot_name == *name && self.cluster.snapshot == Snap::Taken {
                    self.cluster.snapshot = Snap::Verifying;
                }
            }
            Act::StartDowngradeJob(minor) => {
                let Releases { old, new, job } = self.cluster.releases;
                if !job || *minor != old.minor || self.cluster.agreed != new {
                    return Err(format!("no etcd takes this: {act}"));
                }
                self.cluster.job = true;
            }
            Act::CancelDowngradeJob => self.cluster.job = false,
            Act::ForceRaftSnapshot => panic!("the model has no data directories"),
            Act::SetTemplate(version) => {
                self.check_template(*version)?;
                // The platform can choose a release only.
                self.cluster.template = Kind {
                    version: *version,
                    ..self.target
                };
            }
            Act::MoveLeader { from, to } => {
                self.check_move(number(from), number(to), want)?;
                self.audit.moves += u8::from(!self.putting_back());
                self.cluster.leader = Some(number(to));
            }
            Act::Restart {
                member,
                incarnation,
            } => {
                let m = number(member);
                let kind = self.cluster.members[m].kind.member_template();
                let again = before.is_some_and(|it| it.member == *member && it.from != kind);
                if !self.reverts_failed_member(act) {
                    self.check_restart(m, *incarnation, again, want)?;
                }
                self.audit.restarts[m] += 1;
                // Nobody is disrupted that keeps ending by itself.
                let idle =
                    [State::Failing, State::Waiting].contains(&self.cluster.members[m].state);
                self.audit.disrupted[m] |= !idle;
                self.restart(m, setup.in_place && !again);
                self.cluster.depose();
            }
        }
        Ok(())
    }

    /// All faults end but that of a release that does not start, and everything that can go on goes
    /// on; then one round of the engine.
    pub(crate) fn fair(&self, setup: &Setup) -> Result<(Self, Rc<Step>), String> {
        let mut next = self.clone();
        next.paused = false;
        next.captured = None;
        next.cluster.diverged = false;
        next.cluster.alarm = false;
        for m in 0..next.cluster.members.len() {
            if next.cluster.members[m].state == State::Gone {
                next.create(m);
            }
            if next.cluster.members[m].state != State::Up {
                next.comes(m);
            }
            next.audit.had_time[m] = self.slow;
        }
        next.cluster.depose();
        if next.cluster.leader.is_none() && next.cluster.ups() >= next.cluster.quorum() {
            next.cluster.leader = (0..next.cluster.members.len()).find(|m| next.cluster.up(*m));
        }
        next.cluster.agreed = next.cluster.agreement();
        for m in 0..next.cluster.members.len() {
            if next.cluster.writes_anew(m) {
                next.cluster.members[m].format = next.cluster.agreed;
            }
        }
        next.cluster.job &= !next.cluster.is_job_over();
        next.snapshot_goes_on();
        next.finish_image_check();
        next.audit.snapshot_had_time = self.slow;
        let step = next.engine(setup, None, false)?;
        Ok((next, step))
    }

    /// The state after a person has removed the cause of every failure and acknowledged the halt.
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
        self.cluster.up(number(member))
    }

    /// Whether a member cannot start for no other reason than its release.
    pub(crate) fn is_on_data_that_it_cannot_read(&self) -> bool {
        let mut members = self.cluster.members.iter().enumerate();
        members.any(|(m, it)| !self.cluster.can_read(m, it.kind.version))
    }

    /// Whether a member is down for good, and the engine has no reason to touch it: it was not put
    /// on what does not start by the attempt. A person has to help.
    pub(crate) fn has_foreign_failure(&self) -> bool {
        let begun = |m: usize, member: &Member| {
            let current = self.record.current.as_ref();
            current
                .is_some_and(|c| number(&c.member) == m && c.from != member.kind.member_template())
        };
        let same = self.record.direction() == Direction::Same;
        let foreign = |(m, member): (usize, &Member)| {
            let helped = same && member.kind != self.target;
            // The engine is responsible for every member that its upgrade has made fail.
            let upgraded = self.record.direction() == Direction::Upgrade
                && self.record.phase != Phase::Done
                && self.record.cleared.is_some()
                && self
                    .record
                    .current
                    .as_ref()
                    .is_none_or(|it| it.from.version != member.kind.version)
                && member.kind == self.target
                && self.record.members.get(&name(m)) != Some(&MemberPhase::Replaced);
            member.state == State::Failing && !begun(m, member) && !helped && !upgraded
        };
        self.cluster.members.iter().enumerate().any(foreign)
    }

    fn putting_back(&self) -> bool {
        let current = self.record.current.as_ref();
        current.is_some_and(|current| current.failed.is_some())
    }

    /// The same world for the question whether it ends: what has been spent plays no part.
    pub(crate) fn unburdened(&self) -> Self {
        let mut same = self.clone();
        same.left = Budget::default();
        same.audit = Audit::new(self.audit.attempt, true);
        same.captured = None;
        same
    }
}

impl Audit {
    fn new(attempt: u32, faults: bool) -> Self {
        Self {
            attempt,
            restarts: [0; MEMBERS],
            snapshots: 0,
            moves: 0,
            disrupted: [false; MEMBERS],
            faults,
            snapshot_faults: 0,
            leader_faults: 0,
            began_diverged: false,
            had_time: [false; MEMBERS],
            snapshot_had_time: false,
        }
    }
}

/// So that a limit that nobody notices cannot be removed.
#[test]
fn the_past_is_past_every_limit() {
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
