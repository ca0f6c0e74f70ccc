//! Tests for `continuity`, and the in-memory backup store that they share with the model of a member's life.

use std::collections::BTreeMap;
use std::convert::Infallible;

use druid_backup_core::delta::{Change, Event};
use druid_backup_core::history::LastRevision;
use druid_backup_core::names::{Key, Name, Prefix};
use druid_backup_core::timeline::{Author, Placement};
use jiff::Timestamp;

use super::*;
use crate::recovery::{Lineage, lineage};

pub(crate) const OWN: &str = "ns/own";
pub(crate) const SECOND: &str = "ns/second";

/// The write that created each revision.
pub(crate) type Writes = BTreeMap<Revision, u8>;

pub(crate) fn fingerprint(writes: &Writes, revision: Revision) -> Option<Fingerprint> {
    let mut last = LastRevision::default();
    last.push(&Event {
        key: &[*writes.get(&revision)?],
        revision,
        change: Change::Delete,
        time: Timestamp::UNIX_EPOCH,
        is_late: false,
    });
    last.fingerprint()
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    pub(crate) cluster: ClusterId,
    pub(crate) revision: Revision,
    pub(crate) writes: Writes,
}

impl Disk {
    pub(crate) fn empty() -> Self {
        Self {
            cluster: ClusterId(0),
            revision: Revision::FIRST,
            writes: Writes::new(),
        }
    }

    pub(crate) fn with(&self, writes: &[u8]) -> Self {
        let mut disk = self.clone();
        for write in writes {
            disk.revision = disk.revision.next();
            disk.writes.insert(disk.revision, *write);
        }
        disk
    }

    /// After a crash, the last write is only in the WAL.
    pub(crate) fn local(&self, crashed: bool) -> LocalHistory {
        let pending = crashed && self.writes.contains_key(&self.revision);
        let database = Revision::new(self.revision.get() - i64::from(pending)).unwrap();
        LocalHistory {
            database,
            fingerprint: fingerprint(&self.writes, database),
            reached: self.revision,
            pending: fingerprint(&self.writes, self.revision).filter(|_| pending),
            cluster: Some(self.cluster),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Writes>,
    pub(crate) listing: Listing,
}

impl Bucket {
    /// The clock advances by one second with each object.
    pub(crate) fn author(&self, disk: &Disk, writer: &str) -> Author {
        Author {
            origin: None,
            cluster: disk.cluster.to_string(),
            writer: Some(writer.to_owned()),
            now: self.now(),
            salt: 0,
        }
    }

    /// Stores the delta that follows revision `after`, or else a full snapshot.
    pub(crate) fn put(&mut self, timeline: Timeline, disk: &Disk, after: Option<Revision>) {
        let (kind, start) = after.map_or(("Full", 0), |it| ("Incr", it.next().get()));
        let name = format!(
            "{kind}-{start:08}-{:08}-{}.gz",
            disk.revision,
            self.objects.len() + 1
        );
        let prefix = Prefix::parse("p").unwrap();
        let key = Key::new(&prefix, Name::parse(&name).unwrap()).in_layout(timeline.layout());
        let mut writes = disk.writes.clone();
        writes.retain(|at, _| Some(*at) > after);
        self.objects.insert(key.to_string(), writes);
        let listing = Listing::read(
            &prefix,
            self.objects.keys().map(|it| (it.as_str(), Some(1))),
        );
        let timelines = self.listing.timelines().all().iter().cloned();
        self.listing = listing.with_timelines(timelines.chain([timeline]));
    }

    /// Stores a snapshot in `v2/` without regard to timelines.
    pub(crate) fn put_shared(&mut self, disk: &Disk, after: Option<Revision>) {
        self.put(self.listing.timelines().all()[0].clone(), disk, after);
    }

    /// Replays the newest chain of the selected timeline, as a new cluster.
    pub(crate) fn replay(&self, listing: &Listing) -> Disk {
        let chain = listing.newest().unwrap();
        let mut writes = self.objects[&chain.base.key.to_string()].clone();
        for delta in &chain.deltas {
            writes.extend(self.objects[&delta.object.key.to_string()].range(delta.after.next()..));
        }
        Disk {
            cluster: ClusterId(self.objects.len() as u64),
            revision: chain.to,
            writes,
        }
    }

    /// Restores with a revision bump, on a new timeline.
    pub(crate) fn fork(&mut self, writer: &str) -> Disk {
        let listing = self.listing.select(None, Some(writer)).unwrap();
        let mut disk = self.replay(&listing);
        let first = listing.timelines().bumped_revision(Revision::FIRST);
        let (parent, fork) = (Some(listing.timeline().id), Some(disk.revision));
        let (placement, author) = (Placement::Shared { first }, self.author(&disk, writer));
        let timeline = listing
            .timelines()
            .start(Reason::Restore, parent, fork, placement, &author);
        disk.revision = first;
        self.put(timeline, &disk, None);
        disk
    }

    /// Returns the time of the latest snapshot.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_second(self.objects.len().try_into().unwrap()).unwrap()
    }

    /// Like [`Self::fork`], but the snapshot is dated like the record, as a restore stores it.
    pub(crate) fn fail_restore(&mut self, writer: &str) {
        self.fork(writer);
        let mut timeline = self.listing.timeline().clone();
        timeline.record.as_mut().unwrap().created = self.now();
        self.listing = self.listing.clone().with_timelines([timeline]);
    }

    pub(crate) fn compare(&self, listing: &Listing, local: &LocalHistory) -> History {
        self.compare_after(None, listing, local)
    }

    pub(crate) fn compare_after(
        &self,
        hold: Option<TaskHold>,
        listing: &Listing,
        local: &LocalHistory,
    ) -> History {
        let read = |it: &Object, at| {
            Ok::<_, Infallible>(fingerprint(&self.objects[&it.key.to_string()], at))
        };
        compare_at_start(listing, Some(OWN), local, hold, read).unwrap()
    }

    fn continues(&self, disk: &Disk) -> History {
        self.compare(&self.listing, &disk.local(false))
    }
}

fn disk(writes: &[u8]) -> Disk {
    Disk::empty().with(writes)
}

/// An empty full snapshot and one delta.
fn bucket(writes: &[u8]) -> Bucket {
    let mut bucket = Bucket::default();
    bucket.put_shared(&Disk::empty(), None);
    bucket.put_shared(&disk(writes), Some(Revision::FIRST));
    bucket
}

#[test]
fn all_members_of_an_etcd_have_the_same_writer() {
    for pod in [
        "etcd-main-0",
        "etcd-main-12",
        "etcd-main-192.0.2.7",
        "etcd-main-2001:db8::1",
    ] {
        assert_eq!(writer("ns", pod).as_deref(), Some("ns/etcd-main"), "{pod}");
    }
    assert_eq!(writer("ns", "etcd-node"), None);
}

#[test]
fn content_decides_within_a_timeline() {
    let bucket = bucket(b"abc");
    assert_eq!(bucket.continues(&disk(b"")), History::Same);
    assert_eq!(bucket.continues(&disk(b"ab")), History::Same);
    assert_eq!(bucket.continues(&disk(b"ax")), History::Other);
    let compacted = LocalHistory {
        fingerprint: None,
        ..disk(b"ab").local(false)
    };
    assert_eq!(
        bucket.compare(&bucket.listing, &compacted),
        History::Unknown
    );
}

#[test]
fn foreign_base_outweighs_an_own_delta() {
    let mut bucket = bucket(b"ab");
    bucket.put_shared(&disk(b"axyz"), None);
    assert_eq!(bucket.continues(&disk(b"ab")), History::Other);
}

#[test]
fn overlapping_deltas_after_the_data_must_agree() {
    for (second, expected) in [(b"abcd", History::Same), (b"abxy", History::Other)] {
        let mut bucket = bucket(b"abc");
        bucket.put_shared(&disk(second), Revision::new(3));
        assert_eq!(bucket.continues(&disk(b"a")), expected);
    }
}

#[test]
fn data_and_wal_must_end_at_or_before_every_fork() {
    let mut bucket = bucket(b"ab");
    let restored = bucket.fork(OWN);
    bucket.fork(OWN);
    assert_eq!(bucket.continues(&disk(b"ab")), History::Same);
    assert_eq!(bucket.continues(&disk(b"abc")), History::Unknown);
    assert_eq!(bucket.continues(&restored.with(b"c")), History::Unknown);
    assert_eq!(
        bucket.compare(&bucket.listing, &disk(b"abc").local(true)),
        History::Unknown
    );
}

#[test]
fn data_at_a_bump_is_identified_by_its_cluster_id() {
    let mut bucket = bucket(b"ab");
    let restored = bucket.fork(OWN);
    bucket.put_shared(&restored.with(b"c"), Some(restored.revision));
    assert_eq!(bucket.continues(&restored), History::Same);
    let other = Disk {
        cluster: ClusterId(99),
        ..restored
    };
    assert_eq!(bucket.continues(&other), History::Other);
}

#[test]
fn nothing_is_continued_across_or_beside_another_writer() {
    let mut across = bucket(b"ab");
    across.fork(SECOND);
    assert_eq!(across.continues(&disk(b"ab")), History::Other);
    let mut beside = bucket(b"ab");
    beside.fork(OWN);
    beside.put_shared(&disk(b"abx"), Revision::new(3));
    assert_eq!(beside.continues(&disk(b"a")), History::Other);
}

#[test]
fn backup_of_the_same_cluster_id_must_have_the_writes_in_the_wal() {
    let mut bucket = bucket(b"a");
    let restored = bucket.fork(OWN);
    bucket.put_shared(&restored.with(b"bcd"), Some(restored.revision));
    for (writes, expected) in [(b"bc", History::Same), (b"bx", History::Unknown)] {
        let local = restored.with(writes).local(true);
        assert_eq!(bucket.compare(&bucket.listing, &local), expected);
        let read = |it: &Object, at| {
            Ok::<_, Infallible>(fingerprint(&bucket.objects[&it.key.to_string()], at))
        };
        let found = lineage::compare(&bucket.listing, Some(OWN), &local, read).unwrap();
        assert_eq!(
            matches!(found, Lineage::Unknown { .. }),
            expected == History::Unknown
        );
    }
}
