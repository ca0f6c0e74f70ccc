//! The promises about a backup store. Most are checked by restoring from it.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use test_support::wait::until;

use super::host::eventually;
use super::member::Member;
use super::plan::Clock::{self, Correct};
use super::plan::Target;
use super::store;
use super::world::{Damage, World};

/// Each sample starts an etcd.
const SAMPLES: usize = 4;

impl World {
    /// The last reported backup restores. Returns false if damage prevents that.
    pub(super) fn check_latest(&self) -> bool {
        self.probe(&self.expect(Target::Latest), Correct)
    }

    /// Garbage collection keeps abandoned writes and the restore window.
    pub(super) fn check_retained(&self) {
        let stride = self.record.stored.len().div_ceil(SAMPLES);
        for (position, state) in self.record.stored.keys().enumerate() {
            if position % stride == 0 || self.record.abandoned.contains(state) {
                self.probe(&self.expect_stored(*state), Correct);
            }
        }
    }

    /// A time never yields other data without a warning.
    pub(super) fn check_times(&self) {
        let stride = self.record.moments.len().div_ceil(SAMPLES);
        for (position, moment) in self.record.moments.iter().enumerate() {
            if position % stride == 0 || moment.covered {
                self.probe(&self.expect(Target::Time(position)), Correct);
            }
        }
    }

    /// `verify` raises no false alarm, and a restore test states how far the backup lags.
    pub(super) fn check_verify(&self) {
        if self.damage != Damage::None {
            return;
        }
        let exit = self.host.run("verify store", Correct);
        assert!(exit.succeeded(), "verify rejects an intact store: {exit:?}");
        if self.record.store_follows_member() && !self.has_unreported_failure {
            let line = format!("verify store --endpoints={}", self.member.url());
            let exit = self.host.run(&line, Correct);
            assert!(
                matches!(exit.code, Some(0 | 1)),
                "a restore test fails: {exit:?}"
            );
            let lags = self
                .snapshots()
                .iter()
                .all(|it| it.last < self.record.revision());
            let is_silent = exit.succeeded() && !exit.mentions("behind") && !exit.mentions("lag");
            assert!(!(lags && is_silent), "verify hides the lag: {exit:?}");
        }
    }

    /// Snapshot compaction keeps the data and the recipients.
    pub(super) fn check_compaction(&self, clock: Clock) {
        let exit = self.host.run("compact store", clock);
        // A record without a snapshot may belong to a restore that is still running.
        let is_pending = self.has_unreported_failure || !self.record.store_follows_member();
        assert!(
            exit.succeeded()
                || self.damage != Damage::None
                || (is_pending && exit.mentions("was replaced")),
            "compact fails: {exit:?}"
        );
        self.check_latest();
        if self.host.settings.encrypted {
            let arguments = "store --encryption-key=recovery.txt --allow-unauthenticated";
            self.probe(
                &self.expect_latest("recovery key's state", arguments),
                Correct,
            );
        }
    }

    /// A copy is complete and restores what its source restores, or it is refused for a reason.
    pub(super) fn check_copy(&mut self, limit: &str, clock: Clock) {
        let line = format!(
            "copy --source-storage-provider=Local --source-store-container=store \
             --storage-provider=Local --store-container=copy {limit}"
        );
        let (exit, is_damaged) = (self.host.run(&line, clock), self.damage != Damage::None);
        if exit.succeeded() {
            self.probe(&self.expect_latest("copy", "copy"), Correct);
            let exit = self.host.run("verify copy", Correct);
            assert!(
                exit.succeeded() || is_damaged,
                "a copy is incomplete: {exit:?}"
            );
        } else {
            assert!(self.copy_is_foreign || is_damaged, "copy fails: {exit:?}");
            let _ = fs::remove_dir_all(self.host.path("copy"));
            self.copy_is_foreign = false;
        }
    }

    /// The retention policy also applies to full snapshots of the same revision.
    pub(super) fn check_idle_retention(&mut self) {
        // After a restore, the first snapshot can start a timeline that the snapshotter's own replaces.
        self.snapshot("full", Correct);
        let keys = [(); 3].map(|()| {
            // Snapshot names have a resolution of one second.
            std::thread::sleep(Duration::from_secs(1));
            self.snapshot("full", Correct)
        });
        self.start_snapshotter(Correct);
        let store = self.host.path("store");
        let is_collected = || keys.iter().any(|it| !store.join(it).exists());
        until("retention applies to an idle cluster", is_collected);
        self.check_latest();
    }

    /// A restore survives the collection of the snapshots that it has listed.
    pub(super) fn check_slow_reader(&mut self) {
        self.write();
        self.snapshot("delta", Correct);
        let mut expected = self.expect_latest("store during a collection", "store");
        let scratch = Member::prepare(self.host.settings.release);
        let line = format!(
            "restore store --bump-revision=0 {}",
            scratch.restore_flags()
        );
        let mut command = self.host.command(&line, Correct);
        let reader = self.host.spawn(command.env("FAULT_PAUSE_AT_DELTA", "1"));
        eventually(|| !reader.is_running());
        self.write();
        expected.states.push(self.record.current());
        self.snapshot("full", Correct);
        self.collect(Correct);
        reader.signal(Signal::SIGCONT);
        self.check_probe(scratch, &expected, &reader.wait());
    }

    /// etcd-backup-restore reads the last full snapshot in `v2/` and all deltas after it. Only the first delta may overlap
    /// its predecessor. A cluster that is behind its store is a documented exception.
    pub(super) fn check_upstream_chain(&self) {
        let mut chain = store::list(&self.host.path("store/v2"));
        let is_current = chain.last().unwrap().last == self.record.revision();
        let earlier = &self.record.states[..self.record.last_restored];
        let is_ahead = earlier
            .iter()
            .all(|it| it.revision < self.record.revision());
        if !is_current || !is_ahead || self.snapshotter.is_some() || self.damage != Damage::None {
            return;
        }
        let base = chain.remove(chain.iter().rposition(|it| it.kind == "Full").unwrap());
        chain.retain(|it| it.last > base.last);
        let is_contiguous = chain.first().is_none_or(|it| it.first <= base.last + 1)
            && chain.windows(2).all(|it| it[1].first == it[0].last + 1);
        assert!(
            is_contiguous,
            "etcd-backup-restore rejects the chain: {base:?} {chain:?}"
        );
    }
}
