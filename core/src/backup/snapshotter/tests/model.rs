//! Random events against a model of etcd, the watch and the store. What is searched: whatever happens,
//! the store restores what etcd had at some time, all of it, and never parts of two histories.
//! It has to fail without each of the guards in [`DisabledGuard`].

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::backup::history::History;
use crate::backup::listing::{Chain, HAND_OVER, Listing};
use crate::backup::names::Kind;

/// What keeps the store whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DisabledGuard {
    Nothing,
    /// A delta is named for the time of its upload, and not for that of its cut.
    Cut,
    /// etcd is not asked whether it has the history of the store.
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
    Led,
    Deposed,
    Unknown,
    BreakWatch,
    LoseSpool,
    OtherWriter,
    /// etcd is restored by hand from one of the full snapshots.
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
        2 => Just(Op::Led),
        1 => Just(Op::Deposed),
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

/// A write, and when it was made.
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
    /// What is in it.
    writes: Vec<Write>,
    split: Option<i64>,
}

/// A full snapshot that is being taken.
#[derive(Clone, Copy, Debug)]
struct Full {
    is_final: bool,
    /// Its revision, and when that was asked for.
    named: Option<(i64, Timestamp)>,
    upper: Option<i64>,
}

struct ModelState {
    without: DisabledGuard,
    machine: Snapshotter<Hourly>,
    /// What the machine is still to hear.
    events: VecDeque<Event>,
    busy: bool,
    now: i64,
    revision: i64,
    compacted: i64,
    /// Which write made each revision of etcd, from 0. No two writes are the same.
    history: Vec<Write>,
    /// What etcd had before it was set back.
    before: Vec<Vec<Write>>,
    next_write: u64,
    store: Vec<Object>,
    /// What is in each object: a full snapshot begins at revision 0.
    contents: BTreeMap<Key, Vec<Write>>,
    /// What the store restores.
    restored: Vec<Write>,
    /// The last revision that was read, and the last that was cut or found in the store.
    ends: [Option<(i64, Write)>; 2],
    capture: Capture,
    sealed: BTreeMap<u64, Sealed>,
    /// What is in each of them.
    cut: BTreeMap<u64, Vec<Write>>,
    /// The time that the name of the delta has which is being uploaded.
    created: Timestamp,
    next_id: u64,
    jobs: BTreeMap<Job, VecDeque<i64>>,
    full: Option<Full>,
    unless: Option<Revision>,
    uppers: Vec<(i64, i64)>,
    asked: BTreeMap<u64, i64>,
    next_request: u64,
    failures: BTreeMap<Job, Vec<i64>>,
    opened: Vec<i64>,
    finished: bool,
    /// How many revisions came back when etcd was set back last.
    set_back_to: usize,
    /// Deltas with lower numbers were cut before that.
    set_back_at: u64,
    /// Another member led, and wrote, since the store was listed.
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
            unless: None,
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
            Action::AskRevision => self.job(Job::Revision, 0),
            Action::OpenWatch { from } => self.open(from.get()),
            Action::CloseWatch => self.capture = Capture::default(),
            Action::Pause => self.capture.paused = true,
            Action::Resume => self.capture.paused = false,
            Action::SplitAfter(revision) => {
                assert!(
                    self.capture.spool.is_none_or(|it| it.to <= revision),
                    "too late to split"
                );
                self.capture.split = Some(revision.get());
                self.capture.held = false;
                self.split();
            }
            Action::Release => self.capture.held = false,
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
                is_final, unless, ..
            } => {
                assert!(self.full.is_none());
                self.unless = unless;
                self.full = Some(Full {
                    is_final,
                    named: None,
                    upper: None,
                });
                self.capture.held = true;
                self.job(Job::Full, 0);
            }
            Action::CancelFull => {
                self.full = None;
                self.jobs.remove(&Job::Full);
            }
            Action::Renew(_) => {}
            Action::Collect => self.send(Event::Collected),
            Action::Answer { id, answer } => {
                let by = self.asked.remove(&id);
                assert!(by.is_some(), "answered twice");
                if let Answer::Taken(object) = answer {
                    assert!(self.store.contains(&object), "{object:?} was never written");
                }
            }
            Action::Abandon => {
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

    /// What etcd says of a revision, compared with a write that was there.
    fn compare(&self, (revision, write): (i64, Write)) -> History {
        match self.history.get(usize::try_from(revision).unwrap()) {
            _ if self.without == DisabledGuard::History => History::Same,
            Some(_) if revision < self.compacted => History::Unknown,
            Some(found) if *found == write => History::Same,
            Some(_) => History::Other,
            None => History::Unknown,
        }
    }

    /// An object is in the store from now on.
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

    /// The writes of these revisions.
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
        // A sidecar that goes on meanwhile notices by what it has read, if that is as new as the store.
        let read = self.ends[0].map(|it| it.0).filter(|it| *it > 1);
        if std::mem::take(&mut self.other_wrote) || read < self.reach() {
            self.send(Event::Deposed);
            self.send(Event::Led);
        }
        // etcd was stopped for it.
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

    /// Cuts where a full snapshot begins.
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
                let store = Box::new(view(&self.store));
                let end = store.end.as_ref().map(|it| {
                    let content = &self.contents[&it.key];
                    let last = match it.key.name.kind() {
                        // It may hold more than its name says.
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
            Job::Revision => self.send(Event::AtRevision(r(self.revision))),
            Job::Upload => {
                let id = u64::try_from(argument).unwrap();
                let sealed = self.sealed.remove(&id).unwrap();
                for (named, upper) in &self.uppers {
                    if sealed.start.get() == named + 1 && self.compacted <= *named {
                        assert!(sealed.last.get() >= *upper, "cut below the upper bound");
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
        match (full.named, full.upper) {
            (None, _) if self.unless == Some(r(self.revision)) => {
                self.full = None;
                self.send(Event::FullUnneeded);
                let held = self.capture.held && self.full.is_none();
                assert!(!held, "the watch is held back for nothing");
            }
            (None, _) => {
                let named = self.revision;
                full.named = Some((named, at(self.now)));
                self.full = Some(full);
                self.job(Job::Full, 0);
                self.send(Event::FullBegan { named: r(named) });
            }
            (Some(_), None) => {
                full.upper = Some(self.revision);
                self.full = Some(full);
                self.job(Job::Full, 0);
                let upper = r(self.revision);
                self.send(Event::FullBound { upper });
            }
            (Some((named, began)), Some(upper)) => {
                self.full = None;
                let object = super::full(named, began, full.is_final);
                self.push(object.clone(), self.written(0, upper));
                self.uppers.push((named, upper));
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

    /// Time passes; the machine is woken whenever it wants.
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
        let overdue = self.asked.values().find(|by| **by < self.now);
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
                let by = at(self.now + 100);
                self.send(Event::Asked {
                    id,
                    wanted: *wanted,
                    by,
                });
            }
            Op::Led => self.send(Event::Led),
            Op::Deposed => self.send(Event::Deposed),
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
                // Two write at once for some seconds, not all the time that a full snapshot may take.
                let began = self.full.and_then(|it| it.named).map(|it| it.1);
                let soon = began.is_none_or(|it| at(self.now).duration_since(it) <= HAND_OVER);
                // Pods are stopped to set etcd back: what their sidecars had still to write is written before
                // another leads, or never.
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

    /// What the store restores.
    fn reach(&self) -> Option<i64> {
        chain(&self.store).map(|it| it.to.get())
    }

    fn check(&self) {
        let state = self.machine.state(at(self.now));
        let reach = self.reach();
        if let Some(covered) = state.covered {
            assert!(
                Some(covered.get()) <= reach,
                "{covered} is said to be covered"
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

    /// Everything succeeds from now on.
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

/// What a restore would read.
fn chain(store: &[Object]) -> Option<Chain> {
    let keys: Vec<String> = store.iter().map(|it| it.key.to_string()).collect();
    let listed = keys.iter().map(|it| (it.as_str(), Some(100)));
    let listing = Listing::read(&Prefix::parse("p").unwrap(), listed);
    if listing.snapshots().is_empty() {
        return None;
    }
    let younger = listing.younger_but_lower().next();
    assert_eq!(younger, None, "taken for another history");
    Some(listing.newest().expect("the chain has a hole"))
}

/// No more than so many of `times` in any minute.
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
    model.send(Event::Led);
    for op in ops {
        model.run(op);
    }
    // A leader that is left alone covers everything, and then at the end, too.
    model.send(Event::Led);
    for _ in 0..300 {
        // Until etcd has passed what the store has of another history, nothing is written.
        while model.reach() >= Some(model.revision) && model.restored != model.history {
            model.write();
        }
        (0..20).for_each(|_| model.pump());
        model.reply(0);
        model.pass(1);
    }
    model.settle_writes();
    assert_eq!(model.restored, model.history);
    model.run(&Op::Write(5));
    let by = at(model.now + 30);
    model.send(Event::Stop { by });
    model.settle();
    assert!(model.finished);
    assert_eq!(model.restored, model.history);
    assert!(model.asked.is_empty());
}

#[test]
fn the_search_finds_what_each_guard_is_for() {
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
    fn whatever_happens_the_chain_is_whole_and_every_request_is_answered(
        ops in proptest::collection::vec(op(), 1..220)
    ) {
        live(&ops, DisabledGuard::Nothing);
    }

    #[test]
    fn what_always_fails_is_tried_a_bounded_number_of_times(
        ops in proptest::collection::vec(op(), 1..60), only in 0usize..4
    ) {
        let mut model = ModelState::new(DisabledGuard::Nothing);
        model.send(Event::Led);
        for op in &ops {
            model.run(op);
        }
        model.failures.clear();
        model.opened.clear();
        let bad = [Job::Survey, Job::Revision, Job::Full, Job::Upload][only];
        model.send(Event::Deposed);
        model.send(Event::Led);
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
    /// Until a delta was cut after the last write.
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
