//! The restore test: replays the newest chain into a temporary file, and compares it with the members at one revision.

mod hashes;

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use druid_api::VerificationResult;
use druid_backup_core::CopyError;
use druid_backup_core::listing::Listing;
use druid_backup_core::point::Target;
use druid_backup_core::replay::{Plan, Retained};
use druid_backup_core::restorable::{BaseChoice, Loss, coverage_by_name};
use druid_backup_core::verification::{
    Cause, HashComparison, KeyDigest, MemberOutcome, ScratchBudget, ScratchFull, Tally, Verdict,
    compare_hash,
};
use druid_common::cancellation::{CancelOnDrop, CancellationToken};
use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::{Scratch, Volume};
use druid_common::files::volume::VolumeSpace;
use druid_etcd::{Client, Keys, RangeOptions};
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;
use druid_store::location::Location;
use druid_upgrade::etcd::hashkv::Hash;
use druid_util::units;
use tokio::runtime::Handle;

use super::database::{self, Replayed, RestoreError};
use super::progress::{BesideEtcd, ObservedFile, Observer, Progress};
use super::source::{RestoreSource, Users};
use crate::meter::{Channel, Meter};
use hashes::{HashGroup, MemberHashes, outcome_of_failure};

const REVISION_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_mins(5);
/// The interval between checks of the free space. A restore writes a few megabytes in this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The number of keys per range request adapts, so that a response has about this size.
const PAGE_BYTES: usize = 2 << 20;
const MIN_PAGE_KEYS: usize = 8;
const MAX_PAGE_KEYS: usize = 2048;

#[derive(Debug)]
pub struct RestoreTest {
    pub location: Location,
    /// Has the timeline to test selected.
    pub listing: Listing,
    /// The directory for unnamed temporary files.
    pub scratch: PathBuf,
    pub budget: ScratchBudget,
    /// The members to compare, in order of preference. Two of them must agree, unless there is only one.
    pub members: Vec<ComparedMember>,
    /// A revision that was uploaded before the store was listed.
    pub uploaded: Option<Revision>,
}

#[derive(Clone, Debug)]
pub struct ComparedMember {
    /// Identifies the member in messages.
    pub name: String,
    pub client: Client,
}

/// Ends a test that is not successful.
struct Stop(Verdict, String);

impl Stop {
    fn unavailable(why: impl std::fmt::Display) -> Self {
        Self(Verdict::Inconclusive(Cause::Unavailable), why.to_string())
    }
}

impl RestoreTest {
    /// Runs the test. Dropping the future cancels it. `permit` is held until the scratch space is free again.
    pub async fn run(self, permit: impl Send + 'static) -> VerificationResult {
        let runtime = Handle::current();
        let started = Instant::now();
        let awaited = CancelOnDrop::default();
        let cancellation = awaited.token();

        let work = tokio::task::spawn_blocking(move || {
            let mut run = Run {
                test: &self,
                runtime,
                cancellation,
                details: VerificationResult::default(),
            };
            let result = match run.execute() {
                Ok(message) => Verdict::Verified.because(message),
                Err(Stop(verdict, why)) => verdict.because(why),
            };
            drop(permit);
            VerificationResult {
                verdict: result.verdict,
                reason: result.reason,
                message: result.message,
                duration_milliseconds: started.elapsed().as_millis().try_into().ok(),
                ..run.details
            }
        });
        let result = work.await;
        drop(awaited);
        result.unwrap_or_else(|error| Verdict::Inconclusive(Cause::Unavailable).because(error))
    }
}

/// A test in progress. All methods block.
struct Run<'a> {
    test: &'a RestoreTest,
    runtime: Handle,
    cancellation: CancellationToken,
    details: VerificationResult,
}

impl Run<'_> {
    fn execute(&mut self) -> Result<String, Stop> {
        let revision = self.newest_revision()?;
        self.details.revision = Some(revision.get());
        let admitted = self.test.budget.admit(self.free_bytes()?);
        admitted.map_err(|it| self.no_space(it))?;

        let mut tally = Tally::new(revision, self.test.members.len());
        let hashes = MemberHashes::collect(&self.test.members, revision, &mut tally);
        let hashes = self.runtime.block_on(hashes);

        if let Some(compacted) = hashes.history_start() {
            // The test writes what a restore would, and in addition the history that the members have hashed.
            let database = self.restore(Retained::Hashed {
                revision,
                compacted,
            })?;
            self.compare(database, revision, &hashes.groups, &mut tally)?;
        } else if hashes.is_compacted {
            // Nothing can be compared, but the test still shows whether the backup restores.
            self.restore(Retained::LiveKeys)?;
        }

        let (verdict, message) = tally.conclude();
        if verdict != Verdict::Verified {
            return Err(Stop(verdict, message));
        }
        Ok(message + &self.lag(hashes.present - revision.get()))
    }

    /// Compares the restored database with each group, and records the outcome for its members.
    fn compare(
        &mut self,
        database: FileAt<Scratch>,
        revision: Revision,
        groups: &[HashGroup<'_>],
        tally: &mut Tally,
    ) -> Result<(), Stop> {
        let comparisons = groups
            .iter()
            .map(|group| self.compare_hash(&database, revision, group.hash))
            .collect::<Result<Vec<_>, _>>()?;
        // Reading a member's keys takes long, and needs no scratch space.
        drop(database);

        for (group, comparison) in groups.iter().zip(comparisons) {
            let (method, outcome) = match comparison {
                HashComparison::Equal => ("HashKV", MemberOutcome::Equal),
                HashComparison::Different => ("HashKV", MemberOutcome::Different),
                HashComparison::CompareKeys(restored) => (
                    "Range",
                    self.compare_keys(group.client, revision, restored)?,
                ),
                HashComparison::Compacted => ("HashKV", MemberOutcome::Compacted),
            };

            if matches!(outcome, MemberOutcome::Equal | MemberOutcome::Different) {
                self.details.method = Some(method.to_owned());
            }
            for name in &group.names {
                tally.record(name, outcome.clone());
            }
        }
        Ok(())
    }

    fn compare_hash(
        &self,
        database: &FileAt<Scratch>,
        revision: Revision,
        hash: Hash,
    ) -> Result<HashComparison, Stop> {
        let watchdog = Watchdog::new(self);
        watchdog.meter.start("hashing the database", None);
        compare_hash(ObservedFile(database, &watchdog), revision, hash).map_err(|error| {
            if let Some(stop) = watchdog.stop.take() {
                stop
            } else if matches!(error, CopyError::Read(_)) {
                Stop::unavailable(error)
            } else {
                Stop(
                    Verdict::NotRestorable,
                    format!("the restored database is invalid: {error}"),
                )
            }
        })
    }

    fn lag(&self, revisions: i64) -> String {
        let listing = &self.test.listing;
        let Some(newest) = listing.snapshots().last().filter(|_| revisions > 0) else {
            return String::new();
        };
        format!(
            "; it is {} behind the cluster, and its last snapshot is from {:.0}",
            units::counted(revisions.unsigned_abs(), "revision"),
            listing.date(newest)
        )
    }

    fn newest_revision(&self) -> Result<Revision, Stop> {
        let newest = coverage_by_name(&self.test.listing).map(|it| it.last);
        let why = match (newest, self.test.uploaded) {
            (None, _) => "the backup store has no snapshot".to_owned(),
            (Some(newest), Some(uploaded)) if newest < uploaded => format!(
                "the backup store ends at revision {newest}, although snapshots up to revision {uploaded} were uploaded"
            ),
            (Some(newest), _) => return Ok(newest),
        };
        Err(Stop(Verdict::NotRestorable, why))
    }

    fn restore(&mut self, retained: Retained) -> Result<FileAt<Scratch>, Stop> {
        let scratch = &self.test.scratch;
        let of_disk = |error| Stop::unavailable(format!("{}: {error}", scratch.display()));
        let file = Scratch::new(scratch, Volume::SharedWithEtcd).map_err(of_disk)?;
        let replayed = self.replay(retained, file.file())?;
        self.details.full_snapshot = Some(replayed.chain.base.key.name.to_string());
        self.details.delta_snapshots = replayed.chain.deltas.len().try_into().ok();

        // The test fails although the restore has succeeded, so that a new full snapshot replaces the corrupt one before the
        // other snapshots are lost too.
        if let Some((key, why)) = replayed.corrupt.first_key_value() {
            return Err(Stop(
                Verdict::NotRestorable,
                format!(
                    "{key} is corrupt: {why}; a restore still reaches revision {} from other snapshots; take a full \
                     snapshot to replace the corrupt one",
                    replayed.report.revision
                ),
            ));
        }
        if let Some(warning) = replayed.base_warning() {
            return Err(Stop(Verdict::NotRestorable, warning));
        }
        FileAt::new(file).map_err(of_disk)
    }

    fn replay(&self, retained: Retained, into: &File) -> Result<Replayed, Stop> {
        let test = self.test;
        let source = RestoreSource {
            runtime: &self.runtime,
            location: &test.location,
            listing: &test.listing,
            base_choice: BaseChoice::Newest,
            target: Target::Latest,
            loss: Loss::Refused,
            users: Users::OfBase,
            spool: &test.scratch,
        };
        let (plan, watchdog) = (
            Plan {
                retained,
                ..Plan::without_members()
            },
            Watchdog::new(self),
        );
        let replayed =
            database::replay(&source, &plan, into, &test.scratch, &BesideEtcd(&watchdog));
        replayed.map_err(|error| match (watchdog.stop.take(), error) {
            (Some(stop), _) => stop,
            (None, RestoreError::Refused(refusal)) => {
                Stop(Verdict::NotRestorable, refusal.to_string())
            }
            (None, error) => Stop::unavailable(error),
        })
    }

    /// Reads all keys of a member at `revision`, and compares them with the `restored` keys.
    fn compare_keys(
        &self,
        etcd: &Client,
        revision: Revision,
        restored: KeyDigest,
    ) -> Result<MemberOutcome, Stop> {
        let (mut digest, mut from, mut limit) = (KeyDigest::default(), vec![0], MIN_PAGE_KEYS);
        loop {
            self.require_caller()?;
            let options = RangeOptions {
                limit: limit.try_into().unwrap_or(i64::MAX),
                revision: revision.get(),
                serializable: true,
                ..RangeOptions::default()
            };
            let read = etcd.scan(Keys::Range(&from, &[0]), options, READ_TIMEOUT);
            let page = match self.runtime.block_on(read) {
                Ok(page) => page,
                Err(error) => return Ok(outcome_of_failure(&error)),
            };
            for kv in &page.kvs {
                digest.add(&KeyValue {
                    key: &kv.key,
                    create_revision: kv.create_revision,
                    mod_revision: kv.mod_revision,
                    version: kv.version,
                    value: &kv.value,
                    lease: kv.lease,
                });
            }
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                return Ok(if digest == restored {
                    MemberOutcome::Equal
                } else {
                    MemberOutcome::Different
                });
            };
            from = [last.key.as_slice(), &[0]].concat();
            let bytes: usize = page
                .kvs
                .iter()
                .map(|it| it.key.len() + it.value.len())
                .sum();
            limit = (limit * PAGE_BYTES / bytes.max(1))
                .min(limit * 2)
                .clamp(MIN_PAGE_KEYS, MAX_PAGE_KEYS);
        }
    }

    fn require_caller(&self) -> Result<(), Stop> {
        if self.cancellation.is_canceled() {
            return Err(Stop::unavailable("the restore test was canceled"));
        }
        Ok(())
    }

    fn require_space(&self) -> Result<(), Stop> {
        let checked = self.test.budget.check(self.free_bytes()?);
        checked.map_err(|it| self.no_space(it))
    }

    fn free_bytes(&self) -> Result<u64, Stop> {
        let scratch = &self.test.scratch;
        let volume = VolumeSpace::at(scratch)
            .map_err(|error| Stop::unavailable(format!("{}: {error}", scratch.display())))?;
        Ok(volume.free)
    }

    fn no_space(&self, full: ScratchFull) -> Stop {
        let why = format!("{}: {full}; expand the volume", self.test.scratch.display());
        Stop(Verdict::Inconclusive(Cause::NoSpace), why)
    }
}

/// Aborts the replay if the test is canceled or the volume fills up.
struct Watchdog<'a> {
    run: &'a Run<'a>,
    meter: Meter,
    next_check: Cell<Instant>,
    stop: Cell<Option<Stop>>,
}

impl<'a> Watchdog<'a> {
    fn new(run: &'a Run<'a>) -> Self {
        Self {
            run,
            meter: Meter::new(Channel::Log),
            next_check: Cell::new(Instant::now()),
            stop: Cell::new(None),
        }
    }
}

impl Observer for Watchdog<'_> {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        let (run, now) = (self.run, Instant::now());
        if now >= self.next_check.get() {
            if let Err(stop) = run.require_caller().and_then(|()| run.require_space()) {
                self.stop.set(Some(stop));
                return Err(io::Error::other("the restore test was aborted"));
            }
            self.next_check.set(now + CHECK_INTERVAL);
        }
        self.meter.observe(progress)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use druid_backup_core::names::Prefix;
    use druid_store::local::Local;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn running_restore_stops_without_a_caller_or_without_space() {
        let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../../druid/tests/data/store");
        let location = Location {
            store: Arc::new(Local::new(store.into())),
            prefix: Prefix::parse("").unwrap(),
            address: String::new(),
        };
        let scratch = tempfile::tempdir().unwrap();
        let awaited = CancelOnDrop::default();
        let canceled = CancelOnDrop::default().token();
        for (reserve, cancellation, expected) in [
            (0, awaited.token(), None),
            (0, canceled, Some(Cause::Unavailable)),
            (u64::MAX, awaited.token(), Some(Cause::NoSpace)),
        ] {
            let test = RestoreTest {
                listing: location.listing().await.unwrap(),
                location: location.clone(),
                scratch: scratch.path().to_owned(),
                budget: ScratchBudget {
                    database: 0,
                    reserve,
                },
                members: Vec::new(),
                uploaded: None,
            };
            let mut run = Run {
                test: &test,
                runtime: Handle::current(),
                cancellation,
                details: VerificationResult::default(),
            };
            let stop = tokio::task::block_in_place(|| run.restore(Retained::LiveKeys).err());
            assert_eq!(stop.map(|it| it.0), expected.map(Verdict::Inconclusive));
        }
    }
}
