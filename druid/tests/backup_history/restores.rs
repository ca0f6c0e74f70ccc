//! Runs every kind of restore, and starts etcd on the result.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use nix::sys::signal::Signal;

use super::expectation::Expectation;
use super::host::Exit;
use super::member::Member;
use super::plan::{Bump, Clock, KillAt, Target};
use super::world::World;

/// The size of a database without keys, with a margin.
const OVERHEAD_BYTES: u64 = 96 << 10;

impl World {
    /// Restores to a scratch directory. Returns false after a permitted refusal.
    pub(super) fn probe(&self, expected: &Expectation, clock: Clock) -> bool {
        let scratch = Member::prepare(self.host.settings.release);
        let line = format!(
            "restore {} --bump-revision=0 {}",
            expected.arguments,
            scratch.restore_flags()
        );
        self.check_probe(scratch, expected, &self.host.run(&line, clock))
    }

    pub(super) fn check_probe(
        &self,
        mut scratch: Member,
        expected: &Expectation,
        exit: &Exit,
    ) -> bool {
        if exit.succeeded() {
            scratch.start();
            self.identify(&scratch, expected, exit);
        } else {
            expected.check_refusal(exit);
        }
        exit.succeeded()
    }

    pub(super) fn restore(
        &mut self,
        target: Target,
        Bump(bump): Bump,
        clock: Clock,
        kill: Option<KillAt>,
    ) {
        let expected = self.expect(target);
        self.watched_moment = None;
        self.member.kill();
        let (old_database, compacted) = (self.member.database().ino(), bump > 0);
        let flags = format!("--bump-revision={bump} --mark-compacted={compacted}");
        let exit = self.run_on_member(
            &format!("restore {} {flags}", expected.arguments),
            clock,
            kill,
        );
        if exit.succeeded() || self.member.database().ino() != old_database {
            return self.start_restored(&expected, &exit, compacted);
        }
        if exit.code.is_some() || kill.is_none() {
            expected.check_refusal(&exit);
        }
        self.start_unchanged();
    }

    pub(super) fn lose_volume(&mut self, clock: Clock, kill: Option<KillAt>) {
        let expected = self.expect_latest("lost volume", "");
        self.detach_volume();
        let mut exit = self.initialize(clock, kill);
        if exit.code.is_none() {
            exit = self.initialize(clock, None);
        }
        if exit.succeeded() {
            self.start_restored(&expected, &exit, true);
        } else {
            expected.check_refusal(&exit);
            self.reattach_volume();
        }
    }

    pub(super) fn fail_restore(&mut self, kill: KillAt) {
        self.detach_volume();
        self.initialize(Clock::Correct, Some(kill));
        self.reattach_volume();
        self.has_unreported_failure = true;
    }

    fn initialize(&self, clock: Clock, kill: Option<KillAt>) -> Exit {
        let store = "--storage-provider=Local --store-container=store";
        let line = format!("initialize {store} -e {}", self.member.url());
        self.run_on_member(&line, clock, kill)
    }

    fn run_on_member(&self, line: &str, clock: Clock, kill: Option<KillAt>) -> Exit {
        let line = format!("{line} {}", self.member.restore_flags());
        let mut command = self.host.command(&line, clock);
        command.envs(kill.map(|it| ("FAULT_KILL_AT_FSYNC", it.0.to_string())));
        self.host.spawn(&mut command).wait()
    }

    fn detach_volume(&mut self) {
        self.stop_snapshotter(Signal::SIGKILL);
        self.member.kill();
        let data = self.member.data_dir();
        let _ = fs::remove_dir_all(data.with_file_name("detached"));
        fs::rename(data, data.with_file_name("detached")).unwrap();
    }

    fn reattach_volume(&mut self) {
        let data = self.member.data_dir();
        let _ = fs::remove_dir_all(data);
        fs::rename(data.with_file_name("detached"), data).unwrap();
        self.start_unchanged();
    }

    fn start_unchanged(&mut self) {
        self.member.start();
        let (old, new) = (
            &self.record.states[self.record.current()],
            self.member.read(),
        );
        assert!(
            new == (old.revision, old.data),
            "a failed restore changed the data: {new:?}"
        );
    }

    fn start_restored(&mut self, expected: &Expectation, exit: &Exit, compacted: bool) {
        let size = self.member.database().len();
        self.member.start();
        let source = self.identify(&self.member, expected, exit);
        let (revision, data) = self.member.read();
        let fits = !compacted || size <= 2 * data.bytes + OVERHEAD_BYTES;
        assert!(
            fits,
            "compacted history is written: {size} bytes for {data:?}"
        );
        self.record.add_restore(source, revision, &self.snapshots());
        self.record.add_moment();
    }
}
