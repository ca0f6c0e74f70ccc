//! Runs random events against a model of etcd, the watch and the store. Invariant: the store always restores a complete
//! state that etcd once had, never a mix of two histories. Disabling any guard in [`DisabledGuard`] must make the
//! search fail.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::history::{History, object_covering};
use crate::listing::{Chain, LEADER_CHANGE_TOLERANCE, Listing};
use crate::names::Kind;

/// A safeguard to disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DisabledGuard {
    Nothing,
    /// Deltas are named after their upload time instead of their seal time.
    Cut,
    /// The histories of etcd and the store are not compared.
    History,
}

#[derive(Clone, Debug)]
enum Op {
    Write(u8),
    Pass(u8),
    Pump,
    Reply(u8),
    Fail(u8),
    Compact,
    Ask(RequestedSnapshot),
    Leader,
    Follower,
    Unknown,
    BreakWatch,
    LoseSpool,
    OtherWriter,
    /// etcd is restored manually from one of the full snapshots.
    SetBack(u8),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        8 => (1u8..9).prop_map(Op::Write),
        6 => (1u8..60).prop_map(Op::Pass),
        10 => Just(Op::Pump),
        14 => any::<u8>().prop_map(Op::Reply),
        3 => any::<u8>().prop_map(Op::Fail),
        1 => Just(Op::Compact),
        1 => any::<bool>().prop_map(|is_final| Op::Ask(RequestedSnapshot::Full { is_final })),
        2 => Just(Op::Ask(RequestedSnapshot::Delta)),
        2 => Just(Op::Leader),
        1 => Just(Op::Follower),
        1 => Just(Op::Unknown),
        1 => Just(Op::BreakWatch),
        1 => Just(Op::LoseSpool),
        1 => Just(Op::OtherWriter),
        1 => any::<u8>().prop_map(Op::SetBack),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Survey,
    Revision,
    Full,
    Upload,
}

/// A write and its time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Write {
    number: u64,
    time: i64,
}

#[derive(Debug, Default)]
struct Capture {
    open: bool,
    held: bool,
    paused: bool,
    /// The last revision that was read.
    read: i64,
    spool: Option<Spool>,
    /// The spooled writes.
    writes: Vec<Write>,
    split: Option<i64>,
}

/// A full snapshot in progress.
#[derive(Clone, Copy, Debug)]
struct Full {
    is_final: bool,
    /// The revision in the name, and the time of the query.
    named: Option<(i64, Timestamp)>,
    upper_bound: Option<i64>,
}

struct ModelState {
    without: DisabledGuard,
    machine: Snapshotter<Hourly>,
    /// Events not yet delivered to the state machine.
    events: VecDeque<Event>,
    busy: bool,
    now: i64,
    revision: i64,
    compacted: i64,
    /// The write that produced each revision, indexed from 0. Writes are unique.
    history: Vec<Write>,
    /// etcd's history before it was restored.
    before: Vec<Vec<Write>>,
    next_write: u64,
    store: Vec<Object>,
    /// The content of each object. A full snapshot starts at revision 0.
    contents: BTreeMap<Key, Vec<Write>>,
    /// The writes that a restore from the store would yield.
    restored: Vec<Write>,
    /// The last revision read, and the last revision sealed or found in the store.
    ends: [Option<(i64, Write)>; 2],
    capture: Capture,
    sealed: BTreeMap<u64, Sealed>,
    /// The content of each sealed delta.
    cut: BTreeMap<u64, Vec<Write>>,
    /// The name timestamp of the delta that is being uploaded.
    created: Timestamp,
    next_id: u64,
    jobs: BTreeMap<Job, VecDeque<i64>>,
    full: Option<Full>,
    skip_at_revision: Option<Revision>,
    uppers: Vec<(i64, i64)>,
    asked: BTreeMap<u64, i64>,
    next_request: u64,
    failures: BTreeMap<Job, Vec<i64>>,
    opened: Vec<i64>,
    finished: bool,
    /// The number of revisions that the last restore of etcd recovered.
    set_back_to: usize,
    /// Deltas with lower IDs were sealed before that restore.
    set_back_at: u64,
    /// Another leader has written snapshots since the store was listed.
    other_wrote: bool,
}

impl ModelState {
    fn new(without: DisabledGuard) -> Self {
        Self {
            without,
            machine: Snapshotter::new(config(), Hourly),
            events: VecDeque::new(),
            busy: false,
            now: 0,
            revision: 1,
            compacted: 0,
            history: vec![Write::default(); 2],
            before: Vec::new(),
            next_write: 1,
            store: Vec::new(),
            contents: BTreeMap::new(),
            restored: Vec::new(),
            ends: [None; 2],
            capture: Capture::default(),
            sealed: BTreeMap::new(),
            cut: BTreeMap::new(),
            created: at(0),
            next_id: 0,
            jobs: BTreeMap::new(),
            full: None,
            skip_at_revision: None,
            uppers: Vec::new(),
            asked: BTreeMap::new(),
            next_request: 0,
            failures: BTreeMap::new(),
            opened: Vec::new(),
            finished: false,
            set_back_to: 0,
            set_back_at: 0,
            other_wrote: false,
        }
    }

    fn send(&mut self, event: Event) {
        self.events.push_back(event);
        if std::mem::replace(&mut self.busy, true) {
            return;
        }
        while let Some(event) = self.events.pop_front() {
            for action in self.machine.on(event, at(self.now), 0) {
                self.act(action);
            }
            self.check();
        }
        self.busy = false;
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Survey => self.job(Job::Survey, 0),
            Action::QueryRevision => self.job(Job::Revision, 0),
            Action::OpenWatch { from } => self.open(from.get()),
            Action::CloseWatch => self.capture = Capture::default(),
            Action::EndWatch => {
                if std::mem::take(&mut self.capture.open) {
                    self.send(Event::WatchEnded(WatchEnd::Stalled));
                }
            }
            Action::PauseWatch => self.capture.paused = true,
            Action::ResumeWatch => self.capture.paused = false,
            Action::SplitAfter(revision) => {
                assert!(
                    self.capture.spool.is_none_or(|it| it.to <= revision),
                    "too late to split"
                );
                self.capture.split = Some(revision.get());
                self.capture.held = false;
                self.split();
            }
            Action::ReleaseWatch => self.capture.held = false,
            Action::Seal => {
                let sealed = self.seal();
                self.send(Event::Sealed(sealed));
            }
            Action::Discard { id } => drop(self.sealed.remove(&id)),
            Action::Upload { id, created } => {
                self.created = created;
                let first = self.sealed.keys().next();
                assert_eq!(first, Some(&id), "out of order");
                self.job(Job::Upload, i64::try_from(id).unwrap());
            }
            Action::TakeFull {
                is_final,
                skip_at_revision,
                ..
            } => {
                assert!(self.full.is_none());
                self.skip_at_revision = skip_at_revision;
                self.full = Some(Full {
                    is_final,
                    named: None,
                    upper_bound: None,
                });
                self.capture.held = true;
                self.job(Job::Full, 0);
            }
            Action::CancelFull => {
                self.full = None;
                self.jobs.remove(&Job::Full);
            }
            Action::RenewLease(_) => {}
            Action::CollectGarbage => self.send(Event::Collected),
            Action::Answer { id, answer } => {
                let deadline = self.asked.remove(&id);
                assert!(deadline.is_some(), "answered twice");
                if let Answer::Taken(object) = answer {
                    assert!(self.store.contains(&object), "{object:?} was never written");
                }
            }
            Action::CancelAll => {
                self.capture = Capture::default();
                self.sealed.clear();
                self.jobs.clear();
                self.full = None;
                self.ends = [None; 2];
            }
            Action::Finish => self.finished = true,
        }
    }

    fn open(&mut self, from: i64) {
        assert!(!self.capture.open, "opened twice");
        self.opened.push(self.now);
        let mut known = self.ends.iter().flatten().copied();
        let known = known.find(|it| it.0 + 1 == from);
        if known.is_none() {
            let before = from - 1;
            self.ends[0] = self.written(before, before).first().map(|it| (before, *it));
        }
        match known.map_or(History::Same, |it| self.compare(it)) {
            History::Same => {}
            History::Other => return self.send(Event::WatchEnded(WatchEnd::OtherHistory)),
            History::Unknown => return self.send(Event::WatchEnded(WatchEnd::Compacted)),
        }
        self.capture.open = true;
        self.capture.paused = false;
        let spooled = self.capture.spool.map(|it| it.to.get());
        assert!(
            spooled.is_none_or(|it| it + 1 == from),
            "a hole in the spool"
        );
        self.capture.read = from - 1;
    }

    /// Compares etcd's write at a revision with a previously observed write.
    fn compare(&self, (revision, write): (i64, Write)) -> History {
        match self.history.get(usize::try_from(revision).unwrap()) {
            _ if self.without == DisabledGuard::History => History::Same,
            Some(_) if revision < self.compacted => History::Unknown,
            Some(found) if *found == write => History::Same,
            Some(_) => History::Other,
            None => History::Unknown,
        }
    }

    /// Adds an object to the store.
    fn push(&mut self, object: Object, content: Vec<Write>) {
        self.contents.insert(object.key.clone(), content);
        self.store.push(object);
        let Some(chain) = chain(&self.store) else {
            return;
        };
        let mut restored = self.contents[&chain.base.key].clone();
        for delta in &chain.deltas {
            let content = &self.contents[&delta.object.key];
            let last = usize::try_from(delta.object.key.name.last().get()).unwrap();
            let new = (last + 1).saturating_sub(restored.len());
            restored.extend(&content[content.len() - new..]);
        }
        let mut histories = self.before.iter().chain([&self.history]);
        let names: Vec<String> = self.store.iter().map(|it| it.key.to_string()).collect();
        assert!(
            histories.any(|it| it.starts_with(&restored)),
            "parts of two histories are restored: {names:?} {:?}",
            restored.iter().map(|it| it.number).collect::<Vec<_>>(),
        );
        self.restored = restored;
    }

    /// Returns the writes in a revision range.
    fn written(&self, start: i64, last: i64) -> Vec<Write> {
        let [start, last] = [start, last].map(|it| usize::try_from(it).unwrap());
        self.history.get(start..=last).unwrap_or_default().to_vec()
    }

    fn write(&mut self) {
        self.revision += 1;
        self.history.push(Write {
            number: self.next_write,
            time: self.now,
        });
        self.next_write += 1;
    }

    fn set_back(&mut self, which: u8) {
        let fulls = self.store.iter().map(|it| &it.key);
        let fulls: Vec<&Key> = fulls.filter(|it| it.name.kind() == Kind::Full).collect();
        let Some(key) = fulls.get(usize::from(which) % fulls.len().max(1)) else {
            return;
        };
        let content = self.contents[*key].clone();
        self.before
            .push(std::mem::replace(&mut self.history, content));
        self.set_back_to = self.history.len();
        self.set_back_at = self.next_id;
        self.revision = i64::try_from(self.history.len()).unwrap() - 1;
        self.compacted = self.compacted.min(self.revision);
        let revision = self.revision;
        self.uppers.retain(|it| it.1 <= revision);
        // A sidecar that keeps running detects the restore only if it has read as far as the store reaches.
        let read = self.ends[0].map(|it| it.0).filter(|it| *it > 1);
        if std::mem::take(&mut self.other_wrote) || read < self.reach() {
            self.send(Event::BecameFollower);
            self.send(Event::BecameLeader);
        }
        // The restore stops etcd.
        self.run(&Op::BreakWatch);
        if self.full.take().is_some() {
            self.jobs.remove(&Job::Full);
            self.send(Event::FullFailed("gone".to_owned()));
        }
    }

    fn job(&mut self, job: Job, argument: i64) {
        self.jobs.entry(job).or_default().push_back(argument);
    }

    fn seal(&mut self) -> Option<Sealed> {
        let spool = self.capture.spool.take()?;
        let sealed = Sealed {
            id: self.next_id,
            start: spool.start,
            last: spool.to,
        };
        self.next_id += 1;
        self.sealed.insert(sealed.id, sealed);
        let read = std::mem::take(&mut self.capture.writes);
        self.ends[1] = read.last().map(|it| (spool.to.get(), *it));
        self.cut.insert(sealed.id, read);
        Some(sealed)
    }

    fn pump(&mut self) {
        let capture = &mut self.capture;
        if !capture.open || capture.held || capture.paused {
            return;
        }
        let next = capture.read + 1;
        if next <= self.compacted {
            capture.open = false;
            return self.send(Event::WatchEnded(WatchEnd::Compacted));
        }
        if next > self.revision {
            return;
        }
        capture.read = next;
        let write = self.history[usize::try_from(next).unwrap()];
        capture.writes.push(write);
        self.ends[0] = Some((next, write));
        let spool = capture.spool.get_or_insert(Spool {
            start: r(next),
            to: r(next),
            bytes: 0,
        });
        spool.to = r(next);
        spool.bytes += 300;
        let spool = *spool;
        self.send(Event::Spooled(spool));
        self.split();
    }

    /// Seals the spool at the revision of a full snapshot.
    fn split(&mut self) {
        let end = self.capture.spool.map(|it| it.to.get());
        if end.is_some() && end == self.capture.split {
            self.capture.split = None;
            let sealed = self.seal().unwrap();
            self.send(Event::Split(sealed));
        }
    }

    fn pick(&mut self, which: u8) -> Option<(Job, i64)> {
        let jobs: Vec<Job> = self.jobs.keys().copied().collect();
        let job = *jobs.get(usize::from(which) % jobs.len().max(1))?;
        let queue = self.jobs.get_mut(&job)?;
        let argument = queue.pop_front()?;
        if queue.is_empty() {
            self.jobs.remove(&job);
        }
        Some((job, argument))
    }

    fn reply(&mut self, which: u8) {
        let Some((job, argument)) = self.pick(which) else {
            return;
        };
        match job {
            Job::Survey => {
                self.other_wrote = false;
                if self.reach() > Some(self.revision) {
                    // The survey starts a new timeline, which is empty.
                    self.store.clear();
                    self.restored.clear();
                }
                let (store, listing) = (Box::new(view(&self.store)), listing(&self.store));
                let end = store
                    .covered
                    .and_then(|it| object_covering(&listing, it))
                    .map(|it| {
                        let content = &self.contents[&it.key];
                        let last = match it.key.name.kind() {
                            // The content may be newer than the name indicates.
                            Kind::Full => i64::try_from(content.len()).unwrap() - 1,
                            Kind::Delta { .. } => it.key.name.last().get(),
                        };
                        (last, *content.last().unwrap())
                    });
                let history = end.map_or(History::Unknown, |it| self.compare(it));
                self.ends[1] = end.filter(|_| history == History::Same);
                let etcd = r(self.revision);
                self.send(Event::Surveyed {
                    store,
                    etcd,
                    history,
                });
            }
            Job::Revision => self.send(Event::RevisionReceived(r(self.revision))),
            Job::Upload => {
                let id = u64::try_from(argument).unwrap();
                let sealed = self.sealed.remove(&id).unwrap();
                for (named, upper_bound) in &self.uppers {
                    if sealed.start.get() == named + 1 && self.compacted <= *named {
                        assert!(
                            sealed.last.get() >= *upper_bound,
                            "cut below the upper bound"
                        );
                    }
                }
                let created = match self.without {
                    DisabledGuard::Cut => at(self.now),
                    DisabledGuard::Nothing | DisabledGuard::History => self.created,
                };
                let object = delta(sealed.start.get(), sealed.last.get(), created);
                let content = self.cut.remove(&id).unwrap();
                self.push(object.clone(), content);
                self.send(Event::DeltaDone { id, object });
            }
            Job::Full => self.full_goes_on(),
        }
    }

    fn full_goes_on(&mut self) {
        let mut full = self.full.unwrap();
        match (full.named, full.upper_bound) {
            (None, _) if self.skip_at_revision == Some(r(self.revision)) => {
                self.full = None;
                self.send(Event::FullSkipped);
                let held = self.capture.held && self.full.is_none();
                assert!(!held, "the watch is held back for nothing");
            }
            (None, _) => {
                let named = self.revision;
                full.named = Some((named, at(self.now)));
                self.full = Some(full);
                self.job(Job::Full, 0);
                self.send(Event::FullNamed { named: r(named) });
            }
            (Some(_), None) => {
                full.upper_bound = Some(self.revision);
                self.full = Some(full);
                self.job(Job::Full, 0);
                let upper_bound = r(self.revision);
                self.send(Event::FullStreamStarted { upper_bound });
            }
            (Some((named, began)), Some(upper_bound)) => {
                self.full = None;
                let object = super::full(named, began, full.is_final);
                self.push(object.clone(), self.written(0, upper_bound));
                self.uppers.push((named, upper_bound));
                self.send(Event::FullDone(object));
            }
        }
    }

    fn fail(&mut self, which: u8) {
        let Some((job, argument)) = self.pick(which) else {
            return;
        };
        self.failures.entry(job).or_default().push(self.now);
        let why = "no".to_owned();
        match job {
            Job::Survey => self.send(Event::SurveyFailed(why)),
            Job::Revision => self.send(Event::RevisionFailed(why)),
            Job::Upload => {
                let id = u64::try_from(argument).unwrap();
                self.send(Event::DeltaFailed { id, why });
            }
            Job::Full => {
                self.full = None;
                self.send(Event::FullFailed(why));
            }
        }
    }

    /// Advances time and delivers every requested wakeup.
    fn pass(&mut self, seconds: i64) {
        let end = self.now + seconds;
        loop {
            let base = at(0);
            let wakeup = self.machine.next_wakeup().map(|it| {
                let millis = it.duration_since(base).as_millis();
                i64::try_from(millis)
                    .unwrap_or(i64::MAX)
                    .saturating_add(999)
                    .div_euclid(1000)
            });
            let Some(wakeup) = wakeup.filter(|it| *it <= end) else {
                break;
            };
            assert!(
                wakeup > self.now,
                "woken in the past: {wakeup} at {}",
                self.now
            );
            self.now = wakeup;
            self.send(Event::Tick);
        }
        self.now = end;
        let overdue = self.asked.values().find(|deadline| **deadline < self.now);
        assert_eq!(overdue, None, "a request hangs at {}", self.now);
    }

    fn run(&mut self, op: &Op) {
        match op {
            Op::Write(count) => {
                (0..*count).for_each(|_| self.write());
            }
            Op::Pass(seconds) => self.pass(i64::from(*seconds)),
            Op::Pump => (0..6).for_each(|_| self.pump()),
            Op::Reply(which) => self.reply(*which),
            Op::Fail(which) => self.fail(*which),
            Op::Compact => self.compacted = self.revision,
            Op::Ask(wanted) => {
                let id = self.next_request;
                self.next_request += 1;
                self.asked.insert(id, self.now + 100);
                let deadline = at(self.now + 100);
                self.send(Event::Requested {
                    id,
                    wanted: *wanted,
                    deadline,
                });
            }
            Op::Leader => self.send(Event::BecameLeader),
            Op::Follower => self.send(Event::BecameFollower),
            Op::Unknown => self.send(Event::LeaderUnknown),
            Op::BreakWatch => {
                if self.capture.open {
                    self.capture.open = false;
                    self.send(Event::WatchEnded(WatchEnd::Failed("gone".to_owned())));
                }
            }
            Op::LoseSpool => {
                if self.capture.open {
                    self.capture.open = false;
                    self.capture.spool = None;
                    self.capture.writes.clear();
                    self.send(Event::SpoolFailed("disk full".to_owned()));
                }
            }
            Op::OtherWriter => {
                // Two leaders overlap for a few seconds, not for the duration of a full snapshot.
                let began = self.full.and_then(|it| it.named).map(|it| it.1);
                let soon = began
                    .is_none_or(|it| at(self.now).duration_since(it) <= LEADER_CHANGE_TOLERANCE);
                // A restore stops the pods, so pending uploads complete before another member becomes leader, or never.
                let first = self.sealed.keys().next();
                let late = first.is_some_and(|id| *id < self.set_back_at);
                let goes_on = soon && !late && self.history.starts_with(&self.restored);
                if let Some(to) = self.reach().filter(|it| *it < self.revision && goes_on) {
                    let object = delta(to + 1, self.revision, at(self.now));
                    self.push(object, self.written(to + 1, self.revision));
                    self.other_wrote = true;
                }
            }
            Op::SetBack(which) => self.set_back(*which),
        }
    }

    /// Returns the latest restorable revision.
    fn reach(&self) -> Option<i64> {
        chain(&self.store).map(|it| it.to.get())
    }

    fn check(&self) {
        let state = self.machine.state(at(self.now));
        let reach = self.reach();
        if let Some(covered) = state.covered {
            assert!(
                Some(covered.get()) <= reach,
                "{covered} is reported as covered"
            );
        }
        if let Some(as_of) = state.as_of {
            let mut new = self.history.iter().zip(0..).skip(self.set_back_to);
            let missing = new.find(|(write, revision)| {
                at(write.time) < as_of && self.restored.get::<usize>(*revision) != Some(write)
            });
            let missing = missing.filter(|_| state.covered.is_some());
            assert_eq!(missing, None, "not in the store, covered as of {as_of}");
        }
    }

    /// Runs the model without further faults.
    fn settle(&mut self) {
        for _ in 0..4000 {
            if self.finished {
                break;
            }
            (0..20).for_each(|_| self.pump());
            self.reply(0);
            if self.jobs.is_empty() {
                self.pass(1);
            }
        }
    }
}

/// Returns the snapshot chain that a restore would read.
fn chain(store: &[Object]) -> Option<Chain> {
    let keys: Vec<String> = store.iter().map(|it| it.key.to_string()).collect();
    let listed = keys.iter().map(|it| (it.as_str(), Some(100)));
    let listing = Listing::read(&Prefix::parse("p").unwrap(), listed);
    if listing.snapshots().is_empty() {
        return None;
    }
    let younger = listing.newer_with_lower_revision().next();
    assert_eq!(younger, None, "taken for another history");
    Some(listing.newest().expect("the chain has a hole"))
}

/// Checks the rate of `times` in every one-minute window.
fn bounded(times: &[i64], most: usize) -> bool {
    times.iter().all(|from| {
        times
            .iter()
            .filter(|it| (*from..*from + 60).contains(*it))
            .count()
            <= most
    })
}

fn live(ops: &[Op], without: DisabledGuard) {
    let mut model = ModelState::new(without);
    model.send(Event::BecameLeader);
    for op in ops {
        model.run(op);
    }
    // An undisturbed leader backs up everything, including at shutdown.
    model.send(Event::BecameLeader);
    for _ in 0..300 {
        // A restore to the same revision of another history shows only in later writes.
        if model.reach() == Some(model.revision) && model.restored != model.history {
            model.write();
        }
        (0..20).for_each(|_| model.pump());
        model.reply(0);
        model.pass(1);
    }
    model.settle_writes();
    assert_eq!(model.restored, model.history);
    model.run(&Op::Write(5));
    let deadline = at(model.now + 30);
    model.send(Event::Stop { deadline });
    model.settle();
    assert!(model.finished);
    assert_eq!(model.restored, model.history);
    assert!(model.asked.is_empty());
}

#[test]
fn disabling_any_guard_violates_an_invariant() {
    for (without, fault) in [
        (DisabledGuard::Cut, "taken for another history"),
        (
            DisabledGuard::History,
            "parts of two histories are restored",
        ),
    ] {
        let config = ProptestConfig {
            cases: 1000,
            max_shrink_iters: 0,
            failure_persistence: None,
            ..ProptestConfig::default()
        };
        let chance = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let found = TestRunner::new_with_rng(config, chance).run(
            &proptest::collection::vec(op(), 1..220),
            |ops| {
                live(&ops, without);
                Ok(())
            },
        );
        let found = found.unwrap_err().to_string();
        assert!(found.contains(fault), "{without:?}: {found}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn chain_stays_intact_and_every_request_is_answered(
        ops in proptest::collection::vec(op(), 1..220)
    ) {
        live(&ops, DisabledGuard::Nothing);
    }

    #[test]
    fn persistent_failures_are_retried_at_a_bounded_rate(
        ops in proptest::collection::vec(op(), 1..60), only in 0usize..4
    ) {
        let mut model = ModelState::new(DisabledGuard::Nothing);
        model.send(Event::BecameLeader);
        for op in &ops {
            model.run(op);
        }
        model.failures.clear();
        model.opened.clear();
        let bad = [Job::Survey, Job::Revision, Job::Full, Job::Upload][only];
        model.send(Event::BecameFollower);
        model.send(Event::BecameLeader);
        for second in 0..400 {
            if second % 7 == 0 {
                model.run(&Op::Write(1));
                model.run(&Op::BreakWatch);
            }
            (0..20).for_each(|_| model.pump());
            while let Some(index) = model.jobs.keys().position(|it| *it != bad) {
                model.reply(u8::try_from(index).unwrap());
                (0..20).for_each(|_| model.pump());
            }
            if model.jobs.contains_key(&bad) {
                model.fail(0);
            }
            model.pass(1);
        }
        for (job, times) in &model.failures {
            prop_assert!(bounded(times, 9), "{:?}: {:?}", job, times);
        }
        prop_assert!(bounded(&model.opened, 30), "{:?}", model.opened);
    }
}

impl ModelState {
    /// Runs until a delta is sealed after the last write.
    fn settle_writes(&mut self) {
        for _ in 0..400 {
            (0..20).for_each(|_| self.pump());
            self.reply(0);
            if self.jobs.is_empty() {
                self.pass(1);
            }
        }
    }
}
