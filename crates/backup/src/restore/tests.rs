//! Restore tests on local stores, both synthetic and written from a real etcd.

mod acceptance;
mod agreement;
mod cases;
mod copying;
mod corrupt_member;
mod corruption;
mod disk;
mod etcd;
mod flips;
mod forks;
mod layout;
mod member;
mod offline;
mod passes;
mod progress;
mod random;
mod targets;
mod timelines;
mod users;
mod verification;
mod writers;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use druid_backup_core::delta::{Change, Encoder, Event};
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Prefix;
use druid_backup_core::point::Target;
use druid_backup_core::replay::Plan;
use druid_backup_core::restorable::{BaseChoice, Loss, ReadSoFar};
use druid_common::files::read_at::FileAt;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{self, PageSize, Sink as _, Writer};
use druid_etcd_format::mvcc::{KeyValue, Lease, RowKey, bucket, meta};
use druid_store::codec::{Packer, Packing};
use druid_store::local::Local;
use druid_store::location::Location;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use test_support::damage::Damage;
use tokio::runtime::Runtime;

use super::compact::{CompactError, Compacted, compact};
use super::database::{self, Replayed, RestoreError};
use super::progress::Unobserved;
use super::source::{RestoreSource, Users};
use super::survey;

/// The rows of a bucket.
type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A store in a directory.
struct Fixture {
    runtime: Runtime,
    root: TempDir,
    prefix: &'static str,
}

impl Fixture {
    fn new() -> Self {
        Self::at("p")
    }

    fn at(prefix: &'static str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = { runtime }.worker_threads(2).enable_all().build().unwrap();
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("store").join(prefix).join("v2")).unwrap();
        Self {
            runtime,
            root,
            prefix,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        let store = self.root.path().join("store").join(self.prefix);
        store.join("v2").join(name)
    }

    fn put(&self, name: &str, bytes: &[u8]) -> &Self {
        fs::write(self.path(name), bytes).unwrap();
        self
    }

    fn full(&self, history: &History, last: i64, created: i64) -> &Self {
        self.put(
            &format!("Full-00000000-{last:08}-{created}"),
            &history.full(last, &[]),
        )
    }

    fn delta(&self, history: &History, first: i64, last: i64, created: i64) -> &Self {
        self.put(
            &format!("Incr-{first:08}-{last:08}-{created}"),
            &history.delta(first, last),
        )
    }

    fn location(&self) -> Location {
        Location {
            store: Arc::new(Local::new(self.root.path().join("store"))),
            prefix: Prefix::parse(self.prefix).unwrap(),
            address: "the test's".to_owned(),
        }
    }

    fn listing(&self) -> Listing {
        self.runtime.block_on(self.location().listing()).unwrap()
    }

    fn survey(&self) -> ReadSoFar {
        let (location, listing) = (self.location(), self.listing());
        let handle = self.runtime.handle();
        survey::survey(handle, &location, &listing, self.root.path(), &Unobserved).unwrap()
    }

    fn restore(&self) -> Result<RestoredDatabase, RestoreError> {
        self.restore_with(Loss::Refused, BaseChoice::Newest)
    }

    fn restore_with(
        &self,
        loss: Loss,
        base_choice: BaseChoice,
    ) -> Result<RestoredDatabase, RestoreError> {
        self.source(&self.listing(), Target::Latest, |source| {
            self.replay_and_test(&RestoreSource {
                base_choice,
                loss,
                ..source
            })
        })
    }

    fn restore_to(&self, target: Target) -> Result<RestoredDatabase, RestoreError> {
        self.source(&self.listing(), target, |source| {
            self.replay_and_test(&source)
        })
    }

    /// Every restore in these tests also checks that a test restore predicts its result.
    fn replay_and_test(
        &self,
        source: &RestoreSource<'_>,
    ) -> Result<RestoredDatabase, RestoreError> {
        let restored = self.replay(source);
        let tested = database::test(source, &Plan::without_members(), &Unobserved);

        let result = restored.as_ref().map(|restored| &restored.replayed);
        assert_eq!(
            tested.as_ref().map_err(ToString::to_string),
            result.map_err(ToString::to_string)
        );
        restored
    }

    fn source<T>(
        &self,
        listing: &Listing,
        target: Target,
        run: impl FnOnce(RestoreSource<'_>) -> T,
    ) -> T {
        run(RestoreSource {
            runtime: self.runtime.handle(),
            location: &self.location(),
            listing,
            base_choice: BaseChoice::Newest,
            target,
            loss: Loss::Refused,
            users: Users::Newest { replaced: None },
            spool: self.root.path(),
        })
    }

    #[expect(
        clippy::unwrap_in_result,
        reason = "the error is what is tested, not the disk"
    )]
    fn replay(&self, source: &RestoreSource<'_>) -> Result<RestoredDatabase, RestoreError> {
        let plan = Plan::without_members();
        let file = tempfile::tempfile_in(self.root.path()).unwrap();
        let replayed = database::replay(source, &plan, &file, self.root.path(), &Unobserved)?;
        Ok(RestoredDatabase { replayed, file })
    }

    fn compact(&self, listing: &Listing, writer: Option<&str>) -> Result<Compacted, CompactError> {
        self.source(listing, Target::Latest, |source| {
            compact(&source, writer, druid_common::clock::now(), &Unobserved)
        })
    }

    fn refused(&self) -> String {
        self.restore().map(drop).unwrap_err().to_string()
    }
}

struct RestoredDatabase {
    replayed: Replayed,
    file: File,
}

impl RestoredDatabase {
    fn revision(&self) -> i64 {
        self.replayed.report.revision.get()
    }

    fn rows(&self, of: &[u8]) -> Rows {
        let file = FileAt::new(self.file.try_clone().unwrap()).unwrap();
        let mut rows = Rows::new();
        bolt::walk(&file, |row| {
            if row.bucket == of {
                rows.insert(row.key.to_vec(), row.value.to_vec());
            }
            Ok::<(), ()>(())
        })
        .unwrap();
        rows
    }
}

fn revision(number: i64) -> Revision {
    Revision::new(number).unwrap()
}

fn second(number: i64) -> Timestamp {
    Timestamp::from_second(number).unwrap()
}

fn at_revision(number: i64) -> Target {
    Target::Revision(revision(number))
}

/// The change made at one revision.
#[derive(Clone)]
enum Operation {
    Put(Vec<u8>, Vec<u8>, i64, Option<i64>),
    Delete(Vec<u8>),
}

fn put(key: &str, value: &str) -> Vec<Operation> {
    vec![Operation::Put(key.into(), value.into(), 0, None)]
}

fn leased(key: &str, lease: i64, ttl: Option<i64>) -> Vec<Operation> {
    vec![Operation::Put(key.into(), b"leased".to_vec(), lease, ttl)]
}

/// The operations of each revision, starting at revision 2. Generates snapshots for any revision range.
#[derive(Default)]
struct History(Vec<Vec<Operation>>);

impl History {
    /// Creates a history with one put per revision, up to `last`.
    fn puts(last: i64) -> Self {
        Self(
            (2..=last)
                .map(|at| put(&format!("k{}", at % 7), &at.to_string()))
                .collect(),
        )
    }

    /// Like [`Self::puts`], with other values from revision `first` on.
    fn diverged(first: i64, last: i64) -> Self {
        let mut history = Self::puts(first - 1);
        history
            .0
            .extend((first..=last).map(|at| put("other", &at.to_string())));
        history
    }

    fn last(&self) -> i64 {
        1 + i64::try_from(self.0.len()).unwrap()
    }

    /// Visits each event in a revision range, with its index within its revision.
    fn events(&self, from: i64, to: i64, mut each: impl FnMut(u32, &Event<'_>)) {
        let mut living: BTreeMap<&[u8], (i64, i64)> = BTreeMap::new();
        for (at, changes) in (2..).zip(&self.0).take_while(|(at, _)| *at <= to) {
            for (sub, change) in (0..).zip(changes) {
                let (key, change) = match change {
                    Operation::Put(key, value, lease, lease_ttl) => {
                        let (created, version) = living.get(&**key).copied().unwrap_or((at, 0));
                        living.insert(key, (created, version + 1));
                        let change = Change::Put {
                            created: revision(created),
                            version: version + 1,
                            value,
                            lease: *lease,
                            lease_ttl: *lease_ttl,
                        };
                        (key, change)
                    }
                    Operation::Delete(key) => {
                        living.remove(&**key);
                        (key, Change::Delete)
                    }
                };
                if at >= from {
                    let event = Event {
                        key,
                        revision: revision(at),
                        change,
                        time: Timestamp::UNIX_EPOCH,
                        is_late: false,
                    };
                    each(sub, &event);
                }
            }
        }
    }

    /// Returns the rows of the `key` bucket up to a revision, as etcd stores them.
    fn rows(&self, to: i64) -> Rows {
        let mut rows = Rows::new();
        self.events(2, to, |sub, event| {
            let mut record = Vec::new();
            let (row, tombstone) = match event.change {
                Change::Put {
                    created,
                    version,
                    value,
                    lease,
                    ..
                } => {
                    let row = KeyValue {
                        key: event.key,
                        create_revision: created.get(),
                        mod_revision: event.revision.get(),
                        version,
                        value,
                        lease,
                    };
                    (row, false)
                }
                Change::Delete => {
                    let row = KeyValue {
                        key: event.key,
                        create_revision: 0,
                        mod_revision: 0,
                        version: 0,
                        value: b"",
                        lease: 0,
                    };
                    (row, true)
                }
            };
            row.encode(&mut record);
            let key = RowKey::new(event.revision, sub, tombstone);
            rows.insert(key.bytes().as_ref().to_vec(), record);
        });
        rows
    }

    /// Returns an uncompressed full snapshot.
    fn full(&self, to: i64, leases: &[Lease]) -> Vec<u8> {
        Self::snapshot(self.rows(to), leases, Rows::new())
    }

    /// Like [`Self::full`], from a member whose database is corrupt.
    fn damaged(&self, to: i64, damage: Damage) -> Vec<u8> {
        let mut snapshot = self.full(to, &[]);
        damage.apply_to(&mut snapshot);
        with_digest(&snapshot[..snapshot.len() - 32])
    }

    /// Like [`Self::full`], after a compaction at revision `at`. The history must have no deletions.
    fn compacted(&self, to: i64, at: i64) -> Vec<u8> {
        let rows = self.compacted_rows(to, at);
        let mark = RowKey::new(revision(at), 0, false)
            .bytes()
            .as_ref()
            .to_vec();
        Self::snapshot(
            rows,
            &[],
            Rows::from([(meta::FINISHED_COMPACTION.to_vec(), mark)]),
        )
    }

    fn compacted_rows(&self, to: i64, at: i64) -> Rows {
        let mut rows = self.rows(to);
        let mut latest = BTreeMap::new();
        for (row, record) in self.rows(at) {
            if let Some(earlier) =
                latest.insert(KeyValue::decode(&record).unwrap().key.to_vec(), row)
            {
                rows.remove(&earlier);
            }
        }
        rows
    }

    fn snapshot(rows: Rows, leases: &[Lease], marks: Rows) -> Vec<u8> {
        let mut buckets = BTreeMap::from([(bucket::KEY, rows)]);
        let leases = leases.iter().map(|lease| {
            let mut record = Vec::new();
            lease.encode(&mut record);
            (lease.id.to_be_bytes().to_vec(), record)
        });
        buckets.insert(bucket::LEASE, leases.collect());
        buckets.insert(bucket::META, marks);
        snapshot_of(buckets)
    }

    /// Returns an uncompressed delta in which revision N has the timestamp 10 N.
    fn delta(&self, from: i64, to: i64) -> Vec<u8> {
        self.stamped(from, to, |at, _| 10 * at)
    }

    /// `stamp` maps a revision and the index of an event to Unix seconds.
    fn stamped(&self, from: i64, to: i64, stamp: impl Fn(i64, i64) -> i64) -> Vec<u8> {
        let (mut encoder, mut out) = (Encoder::new(), Vec::new());
        self.events(from, to, |sub, event| {
            let time = second(stamp(event.revision.get(), sub.into()));
            encoder
                .push(
                    &Event {
                        time,
                        is_late: false,
                        ..event.clone()
                    },
                    &mut out,
                )
                .unwrap();
        });
        encoder.finish(&mut out).unwrap();
        out
    }
}

fn snapshot_of(buckets: BTreeMap<&[u8], Rows>) -> Vec<u8> {
    let mut writer = Writer::new(PageSize::DEFAULT);
    for (name, rows) in buckets {
        writer.bucket(name).unwrap();
        for (key, value) in rows {
            writer.row(&key, &value).unwrap();
        }
    }

    let mut file = writer.finish().metas;
    file.append(writer.out());
    with_digest(&file)
}

fn with_digest(database: &[u8]) -> Vec<u8> {
    [database, &Sha256::digest(database)].concat()
}

fn packed(packing: Packing, bytes: &[u8]) -> Vec<u8> {
    let mut packer = Packer::new(packing, 0, Vec::new()).unwrap();
    packer.write_all(bytes).unwrap();
    packer.finish().unwrap()
}

fn gz(bytes: &[u8]) -> Vec<u8> {
    packed(Packing::Gzip, bytes)
}
