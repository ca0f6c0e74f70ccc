//! The state machine: performs each action, and checks the invariants that the action could violate.

use std::fs::{self, File};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use test_support::etcd_gateway as gateway;

use super::host::{Host, Process, eventually};
use super::member::Member;
use super::plan::Clock::{self, Correct};
use super::plan::{Action, Settings};
use super::record::Record;
use super::store::{self, Snapshot};

/// Long enough for one delta snapshot and one garbage collection. On a busy machine, the test only finds less.
const ONE_PERIOD: Duration = Duration::from_millis(1600);

pub(super) struct World {
    pub(super) snapshotter: Option<Process>,
    pub(super) member: Member,
    pub(super) host: Host,
    pub(super) record: Record,
    pub(super) damage: Damage,
    /// The last moment, if the snapshotter has watched etcd ever since.
    pub(super) watched_moment: Option<usize>,
    /// Whether the destination of copies holds backups from a replaced store.
    pub(super) copy_is_foreign: bool,
    /// Whether the store has yet to learn, from the next backup, that the member continued after a failed restore.
    pub(super) has_unreported_failure: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    None,
    /// A snapshot is truncated, but the latest state restores without it.
    Bypassed,
    /// Restores may be refused until the next full snapshot.
    Blocking,
}

impl World {
    pub(super) fn new(settings: Settings) -> Self {
        let mut world = Self {
            snapshotter: None,
            member: Member::prepare(settings.release),
            host: Host::new(settings),
            record: Record::default(),
            damage: Damage::None,
            watched_moment: None,
            copy_is_foreign: false,
            has_unreported_failure: false,
        };
        world.member.start();
        world.write();
        world.snapshot("full", Correct);
        world.record.add_moment();
        world
    }

    pub(super) fn perform(&mut self, action: Action) {
        let revision = self.record.revision();
        self.host
            .log(&format!("=== {action:?} at revision {revision}"));
        match action {
            Action::Churn(seed) => {
                self.churn(seed);
                self.write_and_await_backup();
            }
            Action::MassDeletion { thousands } => {
                self.write_many(thousands);
                self.delete_many();
            }
            Action::CompactEtcd => {
                self.write_and_await_backup();
                gateway::compact(self.member.url(), self.record.revision());
            }
            Action::Start(clock) => {
                self.start_snapshotter(clock);
                self.write_and_await_backup();
            }
            Action::Stop => self.stop_after_write(Signal::SIGTERM),
            Action::Kill => self.stop_after_write(Signal::SIGKILL),
            Action::Snapshot(kind, clock) => {
                if self.snapshotter.is_some() {
                    // Both processes then have this revision to store, as after a change of leader.
                    self.write();
                }
                self.snapshot(kind, clock);
                self.check_latest();
                self.check_upstream_chain();
            }
            Action::Collect(clock) => {
                self.collect(clock);
                self.check_latest();
                self.check_retained();
            }
            Action::Idle => self.check_idle_retention(),
            Action::CompactStore(clock) => self.check_compaction(clock),
            Action::Copy(limit, clock) => self.check_copy(limit, clock),
            Action::RotateKey => self.host.install_key("key.txt", "keys/key.txt"),
            Action::Truncate(kind) => self.truncate(kind),
            Action::Outage => self.outage(),
            Action::NewStore(clock) => self.replace_store(clock),
            Action::Probe(target, clock) => _ = self.probe(&self.expect(target), clock),
            Action::SlowReader => self.check_slow_reader(),
            Action::Restore(target, bump, clock, kill) => self.restore(target, bump, clock, kill),
            Action::LoseVolume(clock, kill) => self.lose_volume(clock, kill),
            Action::FailedRestore(kill) => self.fail_restore(kill),
            Action::Verify => self.check_verify(),
        }
    }

    /// Ends every plan, so that a violation is found even if no later action would have exposed it.
    pub(super) fn finish(&mut self) {
        self.write_and_await_backup();
        self.perform(Action::Stop);
        self.perform(Action::Snapshot("delta", Correct));
        self.perform(Action::Collect(Correct));
        self.perform(Action::Verify);
        self.check_times();
    }

    pub(super) fn snapshots(&self) -> Vec<Snapshot> {
        store::list(&self.host.path("store"))
    }

    /// Returns the key of the new snapshot.
    pub(super) fn snapshot(&mut self, kind: &str, clock: Clock) -> String {
        let line = format!("snapshot store -e {} --once={kind}", self.member.url());
        let exit = self.host.run(&line, clock);
        assert!(exit.succeeded(), "a snapshot fails: {exit:?}");
        if kind == "full" && self.damage == Damage::Blocking {
            self.damage = Damage::Bypassed;
        }
        self.record_backup();
        exit.stdout.trim().to_owned()
    }

    fn record_backup(&mut self) {
        let state = self.record.current();
        self.has_unreported_failure &= self.record.last_stored == state;
        self.record.last_stored = state;
        if self.damage != Damage::Blocking {
            let exit = self.host.run("inspect store -o json", Correct);
            let report: Value = serde_json::from_str(&exit.stdout).unwrap_or_default();
            let Some(timeline) = report["restore"]["timeline"].as_str() else {
                panic!("no current timeline: {} {}", report["restore"], exit.stderr);
            };
            self.record.stored.insert(state, timeline.to_owned());
        }
    }

    /// Writes, requires a running snapshotter to store the write, and records a moment for restores to a time.
    pub(super) fn write_and_await_backup(&mut self) {
        let before = self.snapshots();
        self.write();
        let Some(snapshotter) = &self.snapshotter else {
            self.record.add_moment();
            return;
        };
        let has_write = |it: &Snapshot| it.last == self.record.revision() && !before.contains(it);
        let is_stored = || self.snapshots().iter().any(has_write);
        eventually(|| is_stored() || !snapshotter.is_running());
        assert!(is_stored(), "backups stopped: {}", snapshotter.stderr());
        if self
            .snapshots()
            .iter()
            .any(|it| has_write(it) && it.kind == "Full")
        {
            // A change is dated when the watch receives it, which a full snapshot can overtake.
            sleep(ONE_PERIOD);
        }
        self.record_backup();
        if let Some(previous) = self.watched_moment.replace(self.record.add_moment()) {
            self.record.moments[previous].covered = self.damage == Damage::None;
        }
    }

    pub(super) fn start_snapshotter(&mut self, clock: Clock) {
        self.stop_snapshotter(Signal::SIGTERM);
        let line = format!(
            "snapshot store -e {} --delta-snapshot-period=1s --garbage-collection-period=1100ms \
             --garbage-collection-policy=LimitBased --max-backups=2 --restore-window={}h",
            self.member.url(),
            u8::from(self.host.settings.window)
        );
        let mut command = self.host.command(&line, clock);
        let process = self.host.spawn(command.arg("--schedule=0 0 29 2 *"));
        let started = || process.stderr().contains("snapshotter started");
        eventually(|| started() || !process.is_running());
        assert!(started(), "no snapshotter starts: {}", process.stderr());
        self.snapshotter = Some(process);
    }

    pub(super) fn stop_snapshotter(&mut self, signal: Signal) {
        self.watched_moment = None;
        if let Some(process) = self.snapshotter.take() {
            process.signal(signal);
            process.wait();
        }
    }

    fn stop_after_write(&mut self, signal: Signal) {
        self.write();
        self.stop_snapshotter(signal);
        self.record.add_moment();
    }

    pub(super) fn collect(&mut self, clock: Clock) {
        self.start_snapshotter(clock);
        sleep(ONE_PERIOD);
        self.stop_snapshotter(Signal::SIGTERM);
    }

    fn truncate(&mut self, kind: &str) {
        self.stop_snapshotter(Signal::SIGTERM);
        let candidates = self.snapshots().into_iter().filter(|it| it.kind == kind);
        let written = |it: &Snapshot| it.path.metadata().unwrap().modified().unwrap();
        let Some(victim) = candidates.max_by_key(written) else {
            return;
        };
        let modified = written(&victim);
        let file = File::options().write(true).open(&victim.path).unwrap();
        file.set_len(file.metadata().unwrap().len() / 2).unwrap();
        file.set_modified(modified).unwrap();
        let exit = self.host.run("verify store", Correct);
        assert!(!exit.succeeded(), "verify misses damage: {exit:?}");
        self.record.release_promises();
        self.damage = Damage::Blocking;
        // A store that still restores now has to keep doing so.
        if self.check_latest() {
            self.damage = Damage::Bypassed;
        }
    }

    fn outage(&mut self) {
        self.watched_moment = None;
        self.host.rename("bucket", "unavailable");
        self.write();
        let line = format!("snapshot store -e {} --once=delta", self.member.url());
        let exit = self.host.run(&line, Correct);
        assert!(!exit.succeeded(), "an outage is not reported: {exit:?}");
        if self.snapshotter.is_some() {
            sleep(ONE_PERIOD);
        }
        self.host.rename("unavailable", "bucket");
        self.write_and_await_backup();
    }

    fn replace_store(&mut self, clock: Clock) {
        self.stop_snapshotter(Signal::SIGTERM);
        fs::remove_dir_all(self.host.path("bucket")).unwrap();
        fs::create_dir(self.host.path("bucket")).unwrap();
        self.record.release_promises();
        self.damage = Damage::None;
        self.copy_is_foreign = self.host.path("copy").exists();
        self.snapshot("full", clock);
    }
}
